//! Gives each host a node name and an address, and adds nodes for peers whose files are missing.
//!
//! A host is one node, however many networks it speaks VRRP on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::host::Host;
use super::host::instance::Instance;
use super::routers::{self, Routers};
use crate::draft::{Draft, Fate, NodeDraft, joined, name_of_address, named, numbered_name};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::vip::Vip;

/// A host and its node's name.
pub(crate) struct Named {
    /// The node's name.
    pub name: NodeName,
    /// The host's file.
    pub file: String,
    /// The host's own addresses, one for each network on which it speaks VRRP.
    pub addresses: Vec<IpAddr>,
    /// The host's configuration.
    pub host: Host,
}

/// A host as it was read.
pub(crate) struct Read {
    /// The host's file.
    pub path: PathBuf,
    /// The `config-id` of a condition, if the file is for several hosts.
    pub id: Option<String>,
    /// The host's configuration.
    pub host: Host,
}

/// The node that has an address. A node of several networks has several.
pub(crate) type Book = BTreeMap<IpAddr, NodeName>;

/// The evidence for the name of a host.
struct Clues {
    /// The host's own addresses.
    addresses: Vec<IpAddr>,
    /// The `config-id` of a condition.
    from_id: Option<NodeName>,
    from_path: NodeName,
    /// The `router_id`, unless another host has the same one.
    from_router_id: Option<NodeName>,
}

impl Clues {
    /// The name that a condition or `--nodes` confirms.
    fn certain_name(&self, nodes: &[(NodeName, IpAddr)]) -> Option<NodeName> {
        if let Some((name, _)) = nodes.iter().find(|(_, address)| self.addresses.contains(address))
        {
            return Some(name.clone());
        }
        if self.from_id.is_some() {
            return self.from_id.clone();
        }
        let mut guesses = std::iter::once(&self.from_path).chain(&self.from_router_id);
        guesses.find(|guess| nodes.iter().any(|(name, _)| name == *guess)).cloned()
    }
}

fn clues(hosts: &[Read]) -> Vec<Clues> {
    let paths: Vec<&PathBuf> = hosts.iter().map(|read| &read.path).collect();
    let routers = Routers::new(hosts.iter().map(|read| &read.host));
    let mut clues = Vec::new();
    for (at, from_path) in names_of_files(&paths).into_iter().enumerate() {
        let Read { id, host, .. } = &hosts[at];
        let namesakes = hosts.iter().filter(|other| other.host.router_id == host.router_id);
        let router_id = if namesakes.count() == 1 { host.router_id.as_ref() } else { None };
        clues.push(Clues {
            addresses: own_addresses(host, at, &routers),
            from_id: id.as_ref().map(|id| named(id, "node")),
            from_path,
            from_router_id: router_id.map(|id| named(id, "node")),
        });
    }
    clues
}

/// Gives each host a unique name. `nodes` is the value of `--nodes`.
pub(crate) fn name_hosts(
    hosts: Vec<Read>,
    nodes: &[(NodeName, IpAddr)],
    draft: &mut Draft,
) -> Vec<Named> {
    let clues = clues(&hosts);
    let certain: Vec<NodeName> = clues.iter().filter_map(|it| it.certain_name(nodes)).collect();
    let mut unused = nodes.iter().map(|(name, _)| name).filter(|name| !certain.contains(name));

    let mut named_hosts: Vec<Named> = Vec::new();
    for (Read { path, host, .. }, clues) in hosts.into_iter().zip(clues) {
        let file = path.display().to_string();
        let guess = clues.from_router_id.as_ref().unwrap_or(&clues.from_path);
        // A host whose address is missing in `--nodes` cannot be one of the unused nodes.
        let mut name = if let Some(name) = clues.certain_name(nodes) {
            name
        } else if clues.addresses.is_empty()
            && let Some(name) = unused.next()
        {
            let message = format!(
                "taken for node {name}, the next of --nodes; if that is wrong, add \
                 `--nodes {guess}=ADDRESS`"
            );
            draft.note(Fate::Differs, (&file, 1), message);
            name.clone()
        } else {
            guess.clone()
        };
        let is_free = |name: &NodeName| named_hosts.iter().all(|other| other.name != *name);
        if !is_free(&name) {
            name = numbered_name(clues.from_path.as_str(), "node", is_free);
        }
        named_hosts.push(Named { name, file, addresses: clues.addresses, host });
    }
    named_hosts
}

/// The addresses of a host, from `unicast_src_ip`, or from the peers: the other hosts name it, and
/// it does not name itself.
fn own_addresses<'a>(host: &'a Host, at: usize, routers: &Routers<'a>) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for instance in &host.instances {
        let named_by_others: BTreeSet<IpAddr> = routers
            .others(at, instance)
            .flat_map(|(_, other)| other.peers.iter().copied())
            .collect();
        let mut left = named_by_others.into_iter().filter(|peer| !instance.peers.contains(peer));
        let only = match (left.next(), left.next()) {
            (Some(only), None) if !instance.peers.is_empty() => Some(only),
            _ => None,
        };
        if let Some(address) = instance.source.or(only)
            && !addresses.contains(&address)
        {
            addresses.push(address);
        }
    }
    addresses
}

/// A host name for each path: if possible, a part that no other path has.
pub(crate) fn names_of_files<P: AsRef<Path>>(paths: &[P]) -> Vec<NodeName> {
    let all: Vec<Vec<NodeName>> = paths.iter().map(|path| names_in_path(path.as_ref())).collect();
    let mut chosen = Vec::new();
    for names in &all {
        let unique =
            names.iter().find(|name| all.iter().filter(|it| it.contains(name)).count() == 1);
        chosen.push(unique.or(names.first()).cloned().unwrap_or_else(|| named("node", "node")));
    }
    chosen
}

/// The parts of a path that may be a host's name, the likeliest first. `edge-a.conf` is edge-a's,
/// and so are `edge-a/keepalived.conf`, `edge-a/etc/keepalived/keepalived.conf`,
/// `keepalived.conf.edge-a` and `edge-a-keepalived.conf.txt`.
fn names_in_path(path: &Path) -> Vec<NodeName> {
    const SEPARATORS: [char; 4] = ['-', '_', '.', ' '];
    const ENDS: [&str; 12] = [
        ".conf", ".cfg", ".txt", ".bak", ".old", ".orig", ".org", ".save", "_bak", "-bak", "_old",
        "~",
    ];
    let own = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_lowercase();
    let mut text = own.as_str();
    while let Some(rest) = ENDS.iter().find_map(|end| text.strip_suffix(end)) {
        text = rest;
    }
    let text = match text.split_once("keepalived") {
        Some((before, after)) => {
            let after = after.strip_prefix(".conf").unwrap_or(after);
            [before, after]
                .map(|part| part.trim_matches(SEPARATORS))
                .into_iter()
                .find(|part| !part.is_empty())
        }
        None => Some(text),
    };
    let folders = path.ancestors().skip(1).filter_map(|folder| folder.file_name()?.to_str());
    let folders = folders.filter(|name| !["keepalived", "etc"].contains(name));
    text.into_iter().chain(folders).map(|text| named(text, "node")).collect()
}

/// Puts a node for each host and each peer into the draft.
pub(crate) fn nodes_of(hosts: &[Named], nodes: &[(NodeName, IpAddr)], draft: &mut Draft) -> Book {
    draft.nodes =
        nodes.iter().map(|(name, address)| (name.clone(), NodeDraft::at(*address))).collect();
    let mut book: Book = nodes.iter().map(|(name, address)| (*address, name.clone())).collect();
    for host in hosts {
        for address in &host.addresses {
            book.entry(*address).or_insert_with(|| host.name.clone());
        }
    }
    let themselves = themselves(hosts, &book, draft);
    for host in hosts {
        if draft.nodes.contains_key(&host.name) {
            continue;
        }
        add_node(&host.name, &host.addresses, hosts, &book, (&host.file, 1), draft);
    }
    let networks = unknown_peers(hosts, &book, &themselves);
    let known_as = same_hosts(&networks);
    if networks.len() > 1 && known_as.is_empty() {
        let all = networks.iter().flat_map(|network| network.peers.keys());
        let all = joined(all);
        let message = format!(
            "unicast_peer: {all} are on different networks, so some may belong to one host, which \
             is one node; add the keepalived.conf of the others"
        );
        draft.note(Fate::Lost, (&hosts[0].file, 1), message);
    }
    for (peer, instance) in networks.into_iter().flat_map(|network| network.peers) {
        let first = known_as.get(&peer).copied().unwrap_or(peer);
        if first == peer {
            add_node(&name_of_address(peer), &[peer], hosts, &book, instance.place.at(), draft);
        } else {
            let message = format!(
                "peer {peer}: probably the same host as {first} on the other network; if not, add \
                 the keepalived.conf of both"
            );
            draft.note(Fate::Differs, instance.place.at(), message);
        }
        book.insert(peer, name_of_address(first));
    }
    book
}

/// Puts a node into the draft, with the first of its addresses at which the others can reach it.
/// Without one, it gets a placeholder.
fn add_node(
    name: &NodeName,
    addresses: &[IpAddr],
    hosts: &[Named],
    book: &Book,
    at: (&str, u32),
    draft: &mut Draft,
) {
    let own =
        addresses.iter().find(|address| Vip::new(**address).is_ok_and(|it| !it.is_link_local()));
    let node = match own {
        Some(address) => NodeDraft::at(*address),
        None => NodeDraft::somewhere(|address| is_taken(address, hosts, book, draft)),
    };
    if node.stand_in {
        let why = match addresses.first() {
            None => "no file has its address".to_owned(),
            Some(address) => format!("{address} is valid on one link only"),
        };
        let message = format!(
            "{name}: {why}, so nodes/ has a placeholder; enter the right one, or give `--nodes \
             NAME=ADDRESS`"
        );
        draft.note(Fate::Lost, at, message);
    }
    draft.nodes.insert(name.clone(), node);
}

/// Whether a node, a peer or a VIP already has this address.
fn is_taken(address: IpAddr, hosts: &[Named], book: &Book, draft: &Draft) -> bool {
    if book.contains_key(&address) || draft.nodes.values().any(|node| node.address == address) {
        return true;
    }
    let mut instances = hosts.iter().flat_map(|named| &named.host.instances);
    instances.any(|instance| {
        instance.peers.contains(&address)
            || instance.vips.keys().any(|vip| vip.address() == address)
    })
}

/// Peers without a file, on one network.
struct Network<'a> {
    /// The interface, and whether it is IPv4.
    id: (&'a InterfaceName, bool),
    /// The given hosts on the network.
    hosts: BTreeSet<&'a NodeName>,
    /// The peers, each with an instance that names it.
    peers: BTreeMap<IpAddr, &'a Instance>,
}

fn unknown_peers<'a>(
    hosts: &'a [Named],
    book: &Book,
    themselves: &BTreeSet<IpAddr>,
) -> Vec<Network<'a>> {
    let mut networks: Vec<Network<'a>> = Vec::new();
    for (host, instance) in
        hosts.iter().flat_map(|host| host.host.instances.iter().map(move |it| (host, it)))
    {
        for peer in instance
            .peers
            .iter()
            .filter(|peer| !book.contains_key(*peer) && !themselves.contains(*peer))
        {
            let id = (&instance.interface, peer.is_ipv4());
            let at = networks.iter().position(|network| network.id == id).unwrap_or_else(|| {
                networks.push(Network { id, hosts: BTreeSet::new(), peers: BTreeMap::new() });
                networks.len() - 1
            });
            networks[at].hosts.insert(&host.name);
            networks[at].peers.insert(*peer, instance);
        }
    }
    networks
}

/// The peers of a network by the last part of their address, such as `11` for 10.0.0.11.
fn by_last_part(network: &Network<'_>) -> BTreeMap<String, IpAddr> {
    let mut peers = BTreeMap::new();
    for peer in network.peers.keys() {
        let text = peer.to_string();
        peers.insert(text.rsplit(['.', ':']).next().unwrap_or_default().to_owned(), *peer);
    }
    peers
}

/// Maps each peer on a further network to the address of the same host on the first network.
///
/// Peers match if each network has only one, or if their addresses end alike. The result is empty
/// unless all peers match.
fn same_hosts(networks: &[Network<'_>]) -> BTreeMap<IpAddr, IpAddr> {
    let [first, others @ ..] = networks else { return BTreeMap::new() };
    let known = by_last_part(first);
    let mut known_as = BTreeMap::new();
    for other in others {
        let found = by_last_part(other);
        let is_single = known.len() == 1 && found.len() == 1;
        let is_same = other.hosts == first.hosts && (is_single || known.keys().eq(found.keys()));
        if !is_same || found.len() != other.peers.len() {
            return BTreeMap::new();
        }
        known_as.extend(found.into_values().zip(known.values().copied()));
    }
    known_as
}

/// Peers that are the given hosts themselves: every host lists all of them, itself included, and
/// none says which address is its own.
fn themselves(hosts: &[Named], book: &Book, draft: &mut Draft) -> BTreeSet<IpAddr> {
    let mut found = BTreeSet::new();
    let nameless: Vec<&Named> = hosts.iter().filter(|host| host.addresses.is_empty()).collect();
    let [first, rest @ ..] = &nameless[..] else { return found };
    for instance in first.host.instances.iter().filter(|instance| !instance.peers.is_empty()) {
        let peers: BTreeSet<IpAddr> =
            instance.peers.iter().filter(|peer| !book.contains_key(*peer)).copied().collect();
        let lists_all = |other: &&Named| {
            let mut same =
                other.host.instances.iter().filter(|other| routers::is_same(other, instance));
            same.any(|other| peers.iter().all(|peer| other.peers.contains(peer)))
        };
        if rest.is_empty() || peers.len() != nameless.len() || !rest.iter().all(lists_all) {
            continue;
        }
        let all = joined(&peers);
        let message = format!(
            "unicast_peer: {all} are the given hosts themselves, and no file says which of them \
             has which address"
        );
        draft.note(Fate::Lost, instance.place.at(), message);
        found.extend(peers);
    }
    found
}
