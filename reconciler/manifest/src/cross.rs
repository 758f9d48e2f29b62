//! Checks all documents against each other, and makes [`Desired`] from them.
//!
//! In: the draft of each document. Out: `Desired`, or all conflicts and broken references.
//! Of two conflicting documents the later by path and line gets the error, which names both.
//! Not here: a document by itself (`kinds`), the digest (`canonical`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::addresses::{MAX_VIPS, confuses_buggy_firmware, step};
use super::check::MAX_DECLARED;
use super::desired::{Attach, Cluster, Desired, Failover, Partition, Pool, TieBreaker};
use super::diagnostic::{Code, Diagnostic, Location, Span, meant, quoted};
use super::kinds::vip_pool::{Draft as PoolDraft, Entry};
use super::kinds::{Draft, NodeDraft, node};
use super::{
    attachments, failback, mac_assignment, nodes_from, release_0_7, sender_conflicts, services,
    single_instance,
};
use rendezvip_types::duration::written;
use rendezvip_types::name::{HostName, InterfaceName, NodeName};
use rendezvip_types::vip::Vip;
use rendezvip_wire::seal::MAX_PAYLOAD;

/// Number of IPv6 addresses on an interface above which multicast listening (MLD) makes adding more
/// slow.
const MANY_IPV6: usize = 1_000;

/// Number of neighbours per family that a Linux host remembers by default (gc_thresh3 in arp(7)).
/// Other systems are similar.
const NEIGHBOURS: usize = 1_024;

/// Largest number of VIPs that is known to work with the default heartbeat.
const MANY_VIPS: usize = 10_000;

/// Heartbeat interval per VIP that a larger cluster needs. In `cargo bench --bench scale`, 65,536
/// VIPs start with 1 s, hardly with 250 ms, and never with the default.
const HEARTBEAT_MICROS_PER_VIP: u64 = 15;

fn at(code: Code, place: &Location, message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(code, &place.file, place.span, message)
}

/// Checks the documents, and makes `Desired` if there is no error.
///
/// `allowed`: the prefixes that the node configurations allow, if known.
pub(super) fn check(
    draft: Draft,
    allowed: Option<&[IpNet]>,
    out: &mut Vec<Diagnostic>,
) -> Option<Desired> {
    let cluster = check_cluster(&draft, out);
    let nodes_from_place = draft.clusters.first().and_then(|(_, it)| it.nodes_from_place.clone());
    if let Some(place) = &nodes_from_place {
        nodes_from::check(&draft, place, out);
    }
    let vips = expand_vips(&draft, out);
    check_nodes(&draft, &vips, out);
    check_pool_names(&draft, out);
    // Collect in reverse, so that the first of two nodes with one name wins.
    let nodes: BTreeMap<&NodeName, &NodeDraft> =
        draft.nodes.iter().rev().map(|node| (&node.name, node)).collect();
    for pool in &draft.pools {
        check_references(pool, &nodes, &draft, out);
        single_instance::refuse_second_instance(pool, out);
    }
    check_host_names(&draft, &vips, out);
    too_many_checks(&draft, out);
    // The numbers of IPv4 and IPv6 VIPs in each pool.
    let mut sizes = vec![[0; 2]; draft.pools.len()];
    for claim in &vips {
        let family = if claim.vip.is_ipv4() { 0 } else { 1 };
        sizes[claim.pool][family] += 1;
    }
    let has_family: Vec<[bool; 2]> = sizes.iter().map(|size| size.map(|count| count > 0)).collect();
    sender_conflicts::check(&draft.pools, &has_family, &nodes, out);
    let mut addresses = vec![Vec::new(); draft.pools.len()];
    for claim in &vips {
        addresses[claim.pool].push(claim.vip);
    }
    let mut macs = Vec::new();
    // An earlier error may have left a field or an address out.
    if !out.iter().any(Diagnostic::is_error) {
        for (pool, vips) in draft.pools.iter().zip(&addresses) {
            attachments::check(pool, vips, &draft.nodes, out);
            pool.check_on_demand(out);
            services::check_reservations(&pool.reservations, vips, out);
        }
        macs = mac_assignment::assign(&draft.pools, &addresses, |it| it.fields.together, out);
    }
    if out.iter().any(Diagnostic::is_error) {
        return None;
    }
    if let Some(cluster) = &cluster {
        warn_of_pair(&draft, cluster, out);
        warn_of_fixed_heartbeat(&draft, cluster, out);
        warn_of_full_layout(&draft, out);
        for pool in &draft.pools {
            failback::warn_of_split_pool(pool, out);
            single_instance::warn_of_implied_wait(pool, cluster, out);
        }
    }
    warn_of_doubtful_settings(&draft, &nodes, &sizes, out);
    warn_of_neighbours(&draft, &sizes, out);
    if let Some(cluster) = &cluster {
        warn_of_short_heartbeat(&draft, cluster, &sizes, out);
    }
    if let Some(allowed) = allowed {
        warn_of_disallowed_vips(&draft, allowed, &vips, out);
    }
    let nodes = nodes.values().map(|node| (node.name.clone(), node.fields.clone())).collect();
    let former = release_0_7::meanings(&draft.pools, &addresses);
    let mut pools = BTreeMap::new();
    for ((pool, addresses), macs) in draft.pools.into_iter().zip(addresses).zip(macs) {
        pools.insert(pool.name?, Pool { addresses, macs, ..pool.fields });
    }
    let desired = Desired::new(cluster?, nodes, pools).with_former(former);
    if let Some(refusal) = nodes_from_place.and_then(|it| nodes_from::check_size(&desired, &it)) {
        out.push(refusal);
        return None;
    }
    Some(desired)
}

fn check_cluster(draft: &Draft, out: &mut Vec<Diagnostic>) -> Option<Cluster> {
    let Some((first, cluster)) = draft.clusters.first() else {
        if !draft.incomplete {
            report_missing_cluster(draft, out);
        }
        return None;
    };
    for (place, _) in &draft.clusters[1..] {
        let second = at(Code::SecondCluster, place, "a second Cluster is declared");
        out.push(
            second
                .label(format!("the first is at {first}"))
                .help("a repository describes one cluster: remove one"),
        );
    }
    if draft.nodes.is_empty() && !draft.incomplete && cluster.nodes_from_place.is_none() {
        out.push(no_nodes(first));
    }
    let made = cluster.cluster()?;
    let places = &cluster.after_places;
    let itself = made.rollout.after.iter().zip(places).find(|(after, _)| **after == made.name);
    if let Some((_, place)) = itself {
        let help = "name a cluster that runs a commit first, or leave it out";
        out.push(at(Code::BadRollout, place, "a cluster cannot wait for itself").help(help));
    }
    Some(made)
}

/// Reports that the Cluster is missing, and the Nodes too if there are only pools.
fn report_missing_cluster(draft: &Draft, out: &mut Vec<Diagnostic>) {
    const WRITE_CLUSTER: &str = "add a file with `apiVersion: rendezvip/v1`, `kind: Cluster` and \
                                 `metadata: {name: …}`; only *.yaml and *.yml count";
    const TRY_POOLS: &str = "`rendezvip lab DIR` tries these pools as they are, and \
                             `rendezvip init DIR` adds a Cluster and Nodes for your hosts";
    let top = Location { file: Arc::from("."), span: Span::FIRST };
    if !draft.nodes.is_empty() {
        out.push(at(Code::NoCluster, &top, "no Cluster is declared").help(WRITE_CLUSTER));
    } else if draft.pools.is_empty() {
        out.push(at(Code::NoCluster, &top, "no manifests were found").help(WRITE_CLUSTER));
    } else {
        out.push(at(Code::NoCluster, &top, "no Cluster is declared").help(TRY_POOLS));
        out.push(no_nodes(&top));
    }
}

fn no_nodes(place: &Location) -> Diagnostic {
    let help =
        "add a `kind: Node` for each machine, such as with `rendezvip node add NAME=ADDRESS`";
    at(Code::NoNodes, place, "no Node is declared").help(help)
}

/// A VIP, with the indexes of the pool and of the entry in `addresses` that declare it.
struct Declaration {
    vip: Vip,
    pool: usize,
    entry: usize,
}

/// Expands all entries up to the limit, and reports addresses that two entries claim. Returns
/// the earliest declaration of each VIP, sorted by address for binary search.
fn expand_vips(draft: &Draft, out: &mut Vec<Diagnostic>) -> Vec<Declaration> {
    let mut claims: Vec<Declaration> = Vec::new();
    let mut full = false;
    for (index, pool) in draft.pools.iter().enumerate() {
        let before = claims.len();
        for (number, entry) in pool.entries.iter().enumerate() {
            if full {
                break;
            }
            let room = MAX_VIPS - claims.len();
            let new = entry.range.vips(pool.avoid_buggy).take(room + 1);
            claims.extend(new.map(|vip| Declaration { vip, pool: index, entry: number }));
            if claims.len() > MAX_VIPS {
                claims.truncate(MAX_VIPS);
                full = true;
                let message = format!("the repository has more than {MAX_VIPS} VIPs from here on");
                let help = format!(
                    "a repository holds at most {MAX_VIPS} VIPs: make ranges smaller, or split the cluster"
                );
                out.push(at(Code::TooManyVips, &entry.place, message).help(help));
            }
        }
        if pool.entries_complete && claims.len() == before && !full {
            let message = if pool.entries.is_empty() {
                format!("pool {} has no addresses", quoted(&pool.written_name))
            } else {
                format!(
                    "pool {} has no addresses but those that avoidBuggyIPs skips",
                    quoted(&pool.written_name)
                )
            };
            let help = "give it an address, a range or a CIDR, or remove the pool";
            out.push(at(Code::NoAddresses, &pool.addresses_place, message).help(help));
        }
    }
    // Drafts are in order of path and line, so the first of two equal claims is the earlier one.
    claims.sort_by_key(|claim| (claim.vip, claim.pool, claim.entry));
    let mut reported = BTreeSet::new();
    let mut first = 0;
    for index in 1..claims.len() {
        let earlier = &claims[first];
        let later = &claims[index];
        if earlier.vip != later.vip {
            first = index;
        } else if reported.insert((later.pool, later.entry)) {
            let earlier_pool = &draft.pools[earlier.pool];
            let earlier_entry = &earlier_pool.entries[earlier.entry];
            let later_entry = &draft.pools[later.pool].entries[later.entry];
            let is_same_pool = earlier.pool == later.pool;
            out.push(clash(
                later.vip,
                is_same_pool,
                &earlier_pool.written_name,
                earlier_entry,
                later_entry,
            ));
        }
    }
    claims.dedup_by_key(|claim| claim.vip);
    claims
}

fn clash(
    vip: Vip,
    same_pool: bool,
    other_pool: &str,
    earlier: &Entry,
    later: &Entry,
) -> Diagnostic {
    let message = if same_pool {
        format!("`{vip}` is in pool {} twice", quoted(other_pool))
    } else {
        format!("`{vip}` is claimed by pool {} too", quoted(other_pool))
    };
    let mine = later.range;
    let theirs = earlier.range;
    // If the later range extends beyond the earlier one on only one side, suggest that remainder.
    let rest_after = (mine.first >= theirs.first && mine.last > theirs.last)
        .then(|| step(theirs.last, 1))
        .flatten();
    let rest_before = (mine.last <= theirs.last && mine.first < theirs.first)
        .then(|| step(theirs.first, -1))
        .flatten();
    let help = match (rest_after, rest_before) {
        (Some(start), _) if start == mine.last => format!("write `{start}` alone"),
        (Some(start), _) => format!("start this range at {start}"),
        (_, Some(end)) if end == mine.first => format!("write `{end}` alone"),
        (_, Some(end)) => format!("end this range at {end}"),
        _ => "remove it here or there".to_owned(),
    };
    at(Code::ClaimedTwice, &later.place, message)
        .label(format!("overlaps {} ({})", quoted(&earlier.text).trim_matches('`'), earlier.place))
        .help(help)
}

/// Size of one node in a heartbeat: its name five times, and numbers. A test of
/// `membership::heartbeat` checks it.
const fn bytes_of_node(name_len: usize) -> usize {
    5 * name_len + 64
}

/// Room for nodes in a heartbeat.
const ROOM_FOR_NODES: usize = MAX_PAYLOAD - 4_096;

/// Maximum number of nodes with names of this length. A node whose heartbeat is too long would lose
/// its lease.
pub fn nodes_that_fit(name_len: usize) -> usize {
    ROOM_FOR_NODES / bytes_of_node(name_len)
}

fn too_many_nodes(draft: &Draft, out: &mut Vec<Diagnostic>) {
    let mut bytes = 0;
    let beyond = draft.nodes.iter().position(|node| {
        bytes += bytes_of_node(node.name.as_str().len());
        bytes > ROOM_FOR_NODES
    });
    if let Some(most) = beyond {
        let message = format!(
            "a heartbeat has room for {most} nodes with names like these, and this is one more"
        );
        let help =
            "split the cluster, or give the nodes shorter names: each heartbeat names them all";
        out.push(at(Code::TooManyNodes, &draft.nodes[most].place, message).help(help));
    }
}

fn too_many_checks(draft: &Draft, out: &mut Vec<Diagnostic>) {
    let mut checks = BTreeSet::new();
    let beyond = draft.pools.iter().find(|pool| {
        checks.extend(pool.fields.checks.keys());
        checks.len() > MAX_DECLARED
    });
    if let Some(pool) = beyond {
        let message = format!(
            "the pools of a cluster declare at most {MAX_DECLARED} different checks, and this pool adds more"
        );
        let help = "give pools of one service the same check, or split the cluster";
        out.push(at(Code::OutOfRange, &pool.place, message).help(help));
    }
}

fn check_nodes(draft: &Draft, vips: &[Declaration], out: &mut Vec<Diagnostic>) {
    too_many_nodes(draft, out);
    let mut names: BTreeMap<&NodeName, &Location> = BTreeMap::new();
    let mut addresses: BTreeMap<IpAddr, (&NodeDraft, &Location)> = BTreeMap::new();
    for node in &draft.nodes {
        if let Some(first) = names.get(&node.name) {
            let twice =
                at(Code::NodeTwice, &node.place, format!("node `{}` is declared twice", node.name));
            out.push(
                twice
                    .label(format!("first at {first}"))
                    .help("remove one, or give it another name"),
            );
        } else {
            names.insert(&node.name, &node.place);
        }
    }
    let valid = draft.nodes.iter().filter(|node| node.address_place.is_some());
    let all = valid.flat_map(|node| {
        let places = node.address_place.iter().chain(&node.other_places);
        node.fields.addresses().zip(places).map(move |(ip, place)| (node, ip, place))
    });
    for (node, ip, place) in all {
        if ip.is_ipv4() != node.fields.address.is_ipv4() {
            let message =
                format!("`{ip}` is of another family than the address of node `{}`", node.name);
            out.push(
                at(Code::BadNodeAddress, place, message)
                    .help("a node has one socket: use IPv4 or IPv6 for all paths"),
            );
        }
        // A second declaration of one name already has `NodeTwice`. An address that a single
        // declaration repeats is still an error.
        if let Some((other, first)) = addresses.get(&ip)
            && (other.name != node.name || std::ptr::eq(*other, node))
        {
            let message = format!("node `{}` has the address of node `{}`", node.name, other.name);
            let twice = at(Code::NodeAddressTwice, place, message);
            out.push(
                twice
                    .label(format!("`{ip}` is at {first} too"))
                    .help("each node has an address of its own"),
            );
        } else {
            addresses.entry(ip).or_insert((node, place));
        }
        let Ok(index) = vips.binary_search_by(|claim| claim.vip.address().cmp(&ip)) else {
            continue;
        };
        let pool = &draft.pools[vips[index].pool];
        let entry = &pool.entries[vips[index].entry];
        let help = "a VIP moves and a node's address stays: leave it out of the pool, or give the node another";
        let diagnostic = if entry.place > *place {
            at(
                Code::VipIsNode,
                &entry.place,
                format!("`{ip}` is the address of node `{}`", node.name),
            )
            .label(format!("declared at {place}"))
        } else {
            at(
                Code::VipIsNode,
                place,
                format!("`{ip}` is a VIP of pool {}", quoted(&pool.written_name)),
            )
            .label(format!("claimed at {}", entry.place))
        };
        out.push(diagnostic.help(help));
    }
}

fn check_pool_names(draft: &Draft, out: &mut Vec<Diagnostic>) {
    let mut names: BTreeMap<&str, &PoolDraft> = BTreeMap::new();
    for pool in draft.pools.iter().filter(|pool| pool.name.is_some()) {
        if let Some(first) = names.get(pool.written_name.as_str()) {
            let twice = at(
                Code::PoolTwice,
                &pool.place,
                format!("pool {} is declared twice", quoted(&pool.written_name)),
            );
            out.push(
                twice
                    .label(format!("first at {}", first.place))
                    .help("remove one, or give it another name"),
            );
        } else {
            names.insert(&pool.written_name, pool);
        }
    }
}

/// Reports names of addresses that are not in the pool, and warns of a name in two pools: DNS would
/// spread its clients over both.
fn check_host_names(draft: &Draft, vips: &[Declaration], out: &mut Vec<Diagnostic>) {
    // The first pool and VIP with each host name, per family (`true` is IPv4).
    let mut first: BTreeMap<(&HostName, bool), (usize, Vip)> = BTreeMap::new();
    // After one of these errors, it is unclear which pool has an address.
    let is_unclear = out.iter().any(|it| matches!(it.code, Code::ClaimedTwice | Code::TooManyVips));
    for (index, pool) in draft.pools.iter().enumerate() {
        for named in &pool.names {
            let vip = named.vip;
            let owner =
                vips.binary_search_by_key(&vip, |claim| claim.vip).ok().map(|at| vips[at].pool);
            if owner != Some(index) {
                if is_unclear || !pool.entries_complete {
                    continue;
                }
                let help = match owner.map(|owner| quoted(&draft.pools[owner].written_name)) {
                    Some(owner) => format!("move the line to pool {owner}, which has the address"),
                    None => "add it to `addresses`, or remove the line".to_owned(),
                };
                let message = format!(
                    "`{vip}` has a name here and is no address of pool {}",
                    quoted(&pool.written_name)
                );
                out.push(at(Code::NamesOther, &named.place, message).help(help));
                continue;
            }
            // A name has an IPv4 and an IPv6 address, and each may be in a pool of its own.
            for (name, place) in &named.names {
                let (other, address) = *first.entry((name, vip.is_ipv4())).or_insert((index, vip));
                if other != index {
                    let message = format!(
                        "`{name}` is a name of `{vip}`, and also of `{address}` in another pool"
                    );
                    let help = "if clients may use either, leave it: DNS gives them both; otherwise correct one of them";
                    out.push(at(Code::NameShared, place, message).help(help));
                }
            }
        }
    }
}

fn check_references(
    pool: &PoolDraft,
    nodes: &BTreeMap<&NodeName, &NodeDraft>,
    draft: &Draft,
    out: &mut Vec<Diagnostic>,
) {
    // The missing node may be in an unreadable document.
    if draft.hides_nodes || nodes.is_empty() {
        return;
    }
    // A node with an invalid name has its own error, and must not cause a second one here.
    let has_nameless_candidate =
        draft.nameless.iter().any(|node| pool.can_be_owned_by(&node.fields));
    if !has_nameless_candidate && !nodes.values().any(|node| pool.can_be_owned_by(&node.fields)) {
        let place = pool.selector_place.as_ref().unwrap_or(&pool.place);
        let wanted: Vec<String> =
            pool.fields.selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let selects_witnesses = nodes.values().any(|node| pool.fields.selects(&node.fields));
        let message = match (pool.fields.selector.is_empty(), selects_witnesses) {
            (true, _) => {
                format!("no node can own pool {}: all have weight 0", quoted(&pool.written_name))
            }
            (false, true) => format!(
                "pool {} selects witnesses alone: all have weight 0",
                quoted(&pool.written_name)
            ),
            (false, false) => {
                format!(
                    "pool {} selects no node: none has {}",
                    quoted(&pool.written_name),
                    quoted(&wanted.join(", "))
                )
            }
        };
        let mut diagnostic = at(Code::SelectsNobody, place, message);
        if selects_witnesses {
            diagnostic = diagnostic
                .help("give one of them a weight above 0, or let the selector match another node");
        } else if let Some((key, _)) = pool.fields.selector.first_key_value() {
            let mut values: Vec<&str> = nodes
                .values()
                .filter_map(|n| n.fields.labels.get(key))
                .map(String::as_str)
                .collect();
            values.sort_unstable();
            values.dedup();
            values.truncate(5);
            diagnostic = diagnostic.help(if values.is_empty() {
                format!("no node has a label `{key}`: give it under `metadata.labels` of the Nodes")
            } else {
                format!(
                    "nodes have {}",
                    values.iter().map(|v| format!("`{key}: {v}`")).collect::<Vec<_>>().join(", ")
                )
            });
        }
        out.push(diagnostic);
    }
    for (name, place) in pool.fields.prefer.iter().zip(&pool.prefer_places) {
        let may_be_preferred_node = |node: &node::Draft| {
            node.written_name.is_empty() || meant(&node.written_name, &[name.as_str()]).is_some()
        };
        if nodes.contains_key(name) || draft.nameless.iter().any(may_be_preferred_node) {
            continue;
        }
        let known: Vec<&str> = nodes.keys().map(|name| name.as_str()).collect();
        let help = match meant(name.as_str(), &known) {
            Some(meant) => {
                format!("did you mean `{meant}`? If the node was removed, remove it here, too")
            }
            None => "declare it by a `kind: Node`, or leave it out".to_owned(),
        };
        out.push(
            at(Code::PreferUndeclared, place, format!("preferred node `{name}` is not declared"))
                .help(help),
        );
    }
}

/// Whether the address is in 192.0.2.0/24, which RFC 5737 reserves for documentation.
/// `rendezvip import` writes such an address if none of the files has the real one.
fn is_placeholder(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(v4) if v4.octets()[..3] == [192, 0, 2])
}

/// Warns of two nodes that cannot do without each other.
fn warn_of_pair(draft: &Draft, cluster: &Cluster, out: &mut Vec<Diagnostic>) {
    let strict = |pool: &PoolDraft| pool.fields.partition == Partition::Strict;
    let needs_quorum = draft.pools.is_empty() || draft.pools.iter().any(strict);
    if let [_, later] = &draft.nodes[..]
        && needs_quorum
        && cluster.tie_breaker != TieBreaker::Git
    {
        let message =
            "two nodes have no majority when one is gone, so strict pools stop with either of them";
        let help = "set `tieBreaker: git` in the Cluster; or declare a third machine with `weight: 0` as a witness; or let the \
                    pools be `partition: available`, which both nodes serve while the network between them is cut";
        out.push(at(Code::NoWitness, &later.place, message).help(help));
    }
}

fn warn_of_full_layout(draft: &Draft, out: &mut Vec<Diagnostic>) {
    let Some((_, document)) = draft.clusters.first() else { return };
    let Some(place) = &document.full_layout_place else { return };
    let help = "let your scripts read the revision and the conditions from status/state.yaml, and \
                remove `statusLayout`";
    out.push(at(Code::FullLayout, place, "the nodes write only the compact layout").help(help));
}

/// Warns of a heartbeat that looks like the default. Any other value is a deliberate choice.
fn warn_of_fixed_heartbeat(draft: &Draft, cluster: &Cluster, out: &mut Vec<Diagnostic>) {
    let Some((_, document)) = draft.clusters.first() else { return };
    let Some(place) = &document.heartbeat_place else { return };
    let heartbeat = cluster.failover.heartbeat;
    if heartbeat == Failover::default().heartbeat {
        let message = format!(
            "`heartbeat: {}` keeps the nodes from tuning their failover time",
            written(heartbeat)
        );
        let help = "remove `heartbeat`, unless you need a fixed failover time";
        out.push(at(Code::TuningOff, place, message).help(help));
    }
}

/// Warns of settings that work, but perhaps not as intended.
fn warn_of_doubtful_settings(
    draft: &Draft,
    nodes: &BTreeMap<&NodeName, &NodeDraft>,
    sizes: &[[usize; 2]],
    out: &mut Vec<Diagnostic>,
) {
    for node in &draft.nodes {
        let Some(place) = &node.address_place else { continue };
        let address = node.fields.address.ip();
        if is_placeholder(address) {
            let message =
                format!("`{address}` is a placeholder, not the address of node `{}`", node.name);
            let help = "enter the address at which the other nodes reach it; no network uses 192.0.2.0/24 (RFC 5737)";
            out.push(at(Code::Placeholder, place, message).help(help));
        }
    }
    let mut ipv6 = 0;
    for (index, pool) in draft.pools.iter().enumerate() {
        let owners: Vec<_> =
            nodes.values().filter(|node| pool.can_be_owned_by(&node.fields)).collect();
        if let [only] = owners.as_slice()
            && nodes.len() > 1
        {
            let place = pool.selector_place.as_ref().unwrap_or(&pool.place);
            let message = format!(
                "node `{}` alone can own pool {}: nobody takes over",
                only.name,
                quoted(&pool.written_name)
            );
            out.push(
                at(Code::OneOwner, place, message).help("let the selector match a second node"),
            );
        }
        for (name, place) in pool.fields.prefer.iter().zip(&pool.prefer_places) {
            // With `nodesFrom`, the nodes are unknown.
            if !nodes.is_empty() && owners.iter().all(|node| node.name != *name) {
                let message = format!(
                    "preferred node `{name}` cannot own pool {}",
                    quoted(&pool.written_name)
                );
                let help = "its weight is 0, or nodeSelector leaves it out";
                out.push(at(Code::PreferIdle, place, message).help(help));
            }
        }
        for entry in pool.entries.iter().filter(|entry| entry.range.is_single()) {
            if pool.avoid_buggy && confuses_buggy_firmware(entry.range.first) {
                let message =
                    format!("`{}` is skipped because of avoidBuggyIPs", entry.range.first);
                out.push(
                    at(Code::Skipped, &entry.place, message)
                        .help("leave it out, or set `avoidBuggyIPs: false`"),
                );
            }
        }
        if pool.fields.attach == Attach::Interface {
            let before = ipv6;
            ipv6 += sizes[index][1];
            if before <= MANY_IPV6 && ipv6 > MANY_IPV6 {
                let message = format!(
                    "{ipv6} IPv6 VIPs with `attach: interface`: a node that gets them needs seconds to add them"
                );
                let help = "set `attach: loopback`; above some 1,000 IPv6 addresses multicast listening makes an interface slow";
                out.push(at(Code::ManyIpv6, &pool.addresses_place, message).help(help));
            }
        }
    }
}

/// Warns of segments with more VIPs than neighbours remember. Pools that name no interface count as
/// one segment.
fn warn_of_neighbours(draft: &Draft, sizes: &[[usize; 2]], out: &mut Vec<Diagnostic>) {
    let mut counts: BTreeMap<(Option<&InterfaceName>, usize), usize> = BTreeMap::new();
    for (pool, size) in draft.pools.iter().zip(sizes) {
        for (family, count) in size.iter().enumerate() {
            let interface = pool.fields.interfaces.first();
            let sum = counts.entry((interface, family)).or_default();
            let before = *sum;
            *sum += count;
            if before <= NEIGHBOURS && *sum > NEIGHBOURS {
                let family = ["IPv4", "IPv6"][family];
                let place = interface.map_or_else(
                    || "one segment".to_owned(),
                    |it| format!("the segment of `{it}`"),
                );
                let message = format!(
                    "{sum} {family} VIPs on {place}: a neighbour with usual settings remembers {NEIGHBOURS}"
                );
                let help = "on routers and hosts that talk to all of them raise net.ipv4.neigh.default.gc_thresh1 to 3 (ipv6 too), or \
                            the like; otherwise they repeat their ARP and neighbour discovery requests";
                out.push(at(Code::ManyNeighbours, &pool.addresses_place, message).help(help));
            }
        }
    }
}

/// Warns if a change of owners may keep a node busy for longer than its lease, which causes the
/// next change.
fn warn_of_short_heartbeat(
    draft: &Draft,
    cluster: &Cluster,
    sizes: &[[usize; 2]],
    out: &mut Vec<Diagnostic>,
) {
    let vips: usize = sizes.iter().flatten().sum();
    // Round up to a multiple of 100 ms.
    let needed =
        Duration::from_millis((vips as u64 * HEARTBEAT_MICROS_PER_VIP).div_ceil(100_000) * 100);
    if vips <= MANY_VIPS || cluster.failover.heartbeat >= needed {
        return;
    }
    let largest = draft.pools.iter().zip(sizes).max_by_key(|(_, [v4, v6])| v4 + v6);
    if let Some((pool, _)) = largest {
        let message = format!(
            "the heartbeat is too short for {vips} VIPs: nodes may lose their leases again and again"
        );
        let help = format!("set `failover: {{heartbeat: {}}}` in the Cluster", written(needed));
        out.push(at(Code::ShortHeartbeat, &pool.addresses_place, message).help(help));
    }
}

fn warn_of_disallowed_vips(
    draft: &Draft,
    allowed: &[IpNet],
    vips: &[Declaration],
    out: &mut Vec<Diagnostic>,
) {
    // For each entry: the first address outside, and their number.
    let mut outside: BTreeMap<(usize, usize), (Vip, usize)> = BTreeMap::new();
    for claim in vips {
        if !allowed.iter().any(|net| net.contains(&claim.vip.address())) {
            outside.entry((claim.pool, claim.entry)).or_insert((claim.vip, 0)).1 += 1;
        }
    }
    for ((pool, entry), (first, count)) in outside {
        let entry = &draft.pools[pool].entries[entry];
        let message = match count {
            1 => format!("`{first}` is in no prefix that a node allows, so nobody takes it"),
            _ => format!(
                "`{first}` and {} more are in no prefix that a node allows, so nobody takes them",
                count - 1
            ),
        };
        let nets: Vec<String> = allowed.iter().take(8).map(|net| format!("`{net}`")).collect();
        let help = match nets.is_empty() {
            true => "`allow.prefixes` of every node configuration is empty".to_owned(),
            false => format!("the node configurations allow {}", nets.join(", ")),
        };
        out.push(at(Code::OutsideAllow, &entry.place, message).help(help));
    }
}
