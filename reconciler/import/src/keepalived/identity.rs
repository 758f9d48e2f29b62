//! Which hosts the files describe, and which nodes they become.
//!
//! In: the hosts of all files, the nodes that the user gave. Out: a name and the addresses of each
//! host, and a node for each host and each peer. Not here: what the hosts do (`keepalived`).
//!
//! A host is one node, however many networks it speaks VRRP on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::host::Host;
use super::host::instance::Instance;
use super::routers::{self, Routers};
use crate::draft::{Draft, Fate, NodeDraft, name_of_address, named};
use rendezvip_core::name::{InterfaceName, NodeName};
use rendezvip_core::vip::Vip;

/// A host and its node's name.
pub struct Named {
    /// The node's name.
    pub name: NodeName,
    /// The host's file.
    pub file: String,
    /// Its own addresses, one for each network on which it speaks VRRP.
    pub addresses: Vec<IpAddr>,
    /// Its configuration.
    pub host: Host,
}

/// A host as it was read.
pub struct Read {
    /// Its file.
    pub path: PathBuf,
    /// The `config-id` of a condition, if the file is for several hosts.
    pub id: Option<String>,
    /// Its configuration.
    pub host: Host,
}

/// The node that has an address. A node of several networks has several.
pub type Book = BTreeMap<IpAddr, NodeName>;

/// Finds a name for each host: that of the node whose address the user gave, the `config-id` of a
/// condition, the file's name or the `router_id` if the user named a node like it, the next of the
/// user's nodes, a `router_id` that no other host has, and else the file's name.
pub fn name_hosts(hosts: Vec<Read>, nodes: &[(NodeName, IpAddr)], draft: &mut Draft) -> Vec<Named> {
    let ids: Vec<&String> = hosts.iter().filter_map(|it| it.host.router_id.as_ref()).collect();
    let unique = |id: &String| ids.iter().filter(|other| **other == id).count() == 1;
    let of_files = names_of_files(&hosts.iter().map(|host| &host.path).collect::<Vec<_>>());
    let routers = Routers::new(hosts.iter().map(|host| &host.host));
    let found: Vec<(Option<NodeName>, NodeName, Vec<IpAddr>)> = (0..hosts.len())
        .map(|at| {
            let Read { id, host, .. } = &hosts[at];
            let addresses = own_addresses(&hosts[at].host, at, &routers);
            let is_given = |name: &NodeName| nodes.iter().any(|(given, _)| given == name);
            let by_address = nodes
                .iter()
                .find(|(_, address)| addresses.contains(address))
                .map(|(name, _)| name.clone());
            let by_id = id.as_ref().map(|id| named(id, "node"));
            let by_file = of_files[at].clone();
            let by_router: Option<NodeName> =
                host.router_id.as_ref().filter(|id| unique(id)).map(|id| named(id, "node"));
            let is_sure = by_address
                .or(by_id)
                .or(Some(by_file.clone()).filter(is_given))
                .or(by_router.clone().filter(is_given));
            (is_sure, by_router.unwrap_or(by_file), addresses)
        })
        .collect();
    let sure: BTreeSet<&NodeName> = found.iter().filter_map(|(sure, ..)| sure.as_ref()).collect();
    let left: Vec<NodeName> =
        nodes.iter().map(|(name, _)| name).filter(|name| !sure.contains(name)).cloned().collect();
    let mut left = left.into_iter();
    let mut taken = BTreeSet::new();
    let mut named_hosts = Vec::new();
    for ((Read { path, host, .. }, (sure, guess, addresses)), of_file) in
        hosts.into_iter().zip(found).zip(of_files)
    {
        let file = path.display().to_string();
        // An address that is not among the given ones belongs to another host.
        let by_order = if sure.is_none() && addresses.is_empty() { left.next() } else { None };
        if let Some(name) = &by_order {
            let message = format!(
                "taken for node {name}, the next of --nodes; if that is wrong, add `--nodes {guess}=ADDRESS`"
            );
            draft.note(Fate::Differs, (&file, 1), message);
        }
        let mut name = sure.or(by_order).unwrap_or(guess);
        let mut number = 2;
        while taken.contains(&name) {
            name = named(&format!("{of_file}-{number}"), "node");
            number += 1;
        }
        taken.insert(name.clone());
        named_hosts.push(Named { name, file, addresses, host });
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

/// For each path the part that no other path has.
pub fn names_of_files<P: AsRef<Path>>(paths: &[P]) -> Vec<NodeName> {
    let all: Vec<Vec<NodeName>> = paths.iter().map(|path| names_in_path(path.as_ref())).collect();
    let is_only = |at: usize, name: &NodeName| {
        all.iter().enumerate().all(|(other, names)| other == at || !names.contains(name))
    };
    let choose = |(at, names): (usize, &Vec<NodeName>)| {
        let only = names.iter().find(|name| is_only(at, name));
        only.or(names.first()).cloned().unwrap_or_else(|| named("node", "node"))
    };
    all.iter().enumerate().map(choose).collect()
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
pub fn nodes_of(hosts: &[Named], nodes: &[(NodeName, IpAddr)], draft: &mut Draft) -> Book {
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
        let all = all.map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let message = format!(
            "unicast_peer: {all} are on different networks, so some may belong to one host, which is one node; add the keepalived.conf of the \
             others"
        );
        draft.note(Fate::Lost, (&hosts[0].file, 1), message);
    }
    for (peer, instance) in networks.into_iter().flat_map(|network| network.peers) {
        let first = known_as.get(&peer).copied().unwrap_or(peer);
        if first == peer {
            add_node(&name_of_address(peer), &[peer], hosts, &book, instance.place.at(), draft);
        } else {
            let message = format!(
                "peer {peer}: probably the same host as {first} on the other network; if not, add the keepalived.conf of both"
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
    let instances = || hosts.iter().flat_map(|host| &host.host.instances);
    let taken = |address| {
        draft.nodes.values().any(|node| node.address == address)
            || book.contains_key(&address)
            || instances().any(|it| it.peers.contains(&address))
            || instances().flat_map(|it| it.vips.keys()).any(|vip| vip.address() == address)
    };
    let node = own.map_or_else(|| NodeDraft::somewhere(taken), |address| NodeDraft::at(*address));
    if node.stand_in {
        let why = match addresses.first() {
            None => "no file has its address".to_owned(),
            Some(address) => format!("{address} is valid on one link only"),
        };
        let message = format!(
            "{name}: {why}, so nodes/ has a placeholder; enter the right one, or give `--nodes NAME=ADDRESS`"
        );
        draft.note(Fate::Lost, at, message);
    }
    draft.nodes.insert(name.clone(), node);
}

/// Peers without a file, on one network.
struct Network<'a> {
    /// The interface, and whether it is IPv4.
    id: (&'a InterfaceName, bool),
    /// The given hosts on it.
    hosts: BTreeSet<&'a NodeName>,
    /// Each with an instance that names it.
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

/// For each peer the first address of its host. A host has one address on each network, so peers on
/// different networks are the same hosts if there is one on each, or as many with the same last
/// parts.
fn same_hosts(networks: &[Network<'_>]) -> BTreeMap<IpAddr, IpAddr> {
    let last = |address: &IpAddr| {
        address.to_string().rsplit(['.', ':']).next().unwrap_or_default().to_owned()
    };
    let by_last = |network: &Network<'_>| -> BTreeMap<String, IpAddr> {
        network.peers.keys().map(|peer| (last(peer), *peer)).collect()
    };
    let [first, others @ ..] = networks else { return BTreeMap::new() };
    let known = by_last(first);
    let mut known_as = BTreeMap::new();
    for other in others {
        let found = by_last(other);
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
        let all = peers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let message = format!(
            "unicast_peer: {all} are the given hosts themselves, and no file says which of them has which address"
        );
        draft.note(Fate::Lost, instance.place.at(), message);
        found.extend(peers);
    }
    found
}
