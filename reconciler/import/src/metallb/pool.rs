//! A pool of MetalLB as a pool of VIPs.
//!
//! In: a pool, the advertisements that cover it, the Services that use it, the nodes. Out: a
//! `VipPool`, and today's owners. Not here: reading the objects (`objects`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::objects::{Objects, Pool, ends};
use super::parts::{self, Part};
use super::selection::{prefer, scores, select};
use super::yaml::Location;
use crate::draft::{Draft, Fate, Note, PoolDraft, named};
use rendezvip_core::digest::Digest;
use rendezvip_core::manifest::addresses::{self, Fault, MAX_VIPS, Range};
use rendezvip_core::manifest::diagnostic::Code;
use rendezvip_core::name::{NodeName, PoolName};
use rendezvip_core::vip::Vip;

/// The remedy for files that lack Services.
const LIST_SERVICES: &str =
    "add the output of `kubectl get services -A -o yaml` to import the addresses in use";

/// Reads an entry of a pool. Like MetalLB, it accepts a CIDR with host bits.
pub fn range(entry: &str) -> Result<Range, Fault> {
    let entry = entry.trim();
    let text = match entry.parse::<IpNet>() {
        Ok(net) => net.trunc().to_string(),
        Err(_) => entry.to_owned(),
    };
    addresses::parse(&text)
}

/// The widest entries, as many as must be left out so that the others fit into a repository. An
/// entry that is too wide by itself is reported as such.
fn too_wide<'a>(pools: impl Iterator<Item = &'a Pool>) -> BTreeSet<(String, Location)> {
    let entries = pools.flat_map(|pool| &pool.entries);
    let mut sizes: Vec<(u128, &(String, Location))> =
        entries.filter_map(|entry| Some((range(&entry.0).ok()?.size(), entry))).collect();
    sizes.sort();
    let mut sum: u128 = sizes.iter().map(|(size, _)| size).sum();
    let mut out = BTreeSet::new();
    while sum > MAX_VIPS as u128
        && let Some((size, entry)) = sizes.pop()
    {
        sum -= size;
        out.insert(entry.clone());
    }
    out
}

/// The used addresses of an entry that is too wide for a repository, such as the /64 of most IPv6
/// pools.
fn used_within(entry: &str, objects: &Objects) -> Vec<Vip> {
    let Some(Range { first, last }) = ends(entry) else { return Vec::new() };
    let used = objects.used.keys().filter(|address| (first..=last).contains(*address));
    used.filter_map(|address| Vip::new(*address).ok()).collect()
}

/// Do the files tell which addresses of a pool are in use? A cluster lists all Services with their
/// addresses. A repository may lack some, and those that ask for no address get any of the pool
/// that they name, or of a pool with `autoAssign`.
fn has_services(pool: &Pool, objects: &Objects) -> bool {
    // A pool with `services` keeps its unused addresses too.
    if objects.is_on_demand {
        return false;
    }
    let is_in = |range: Range| {
        objects.used.keys().any(|address| (range.first..=range.last).contains(address))
    };
    let is_complete = !objects.unaddressed.iter().any(|service| service.may_use(pool));
    let is_used = || pool.entries.iter().filter_map(|(entry, _)| ends(entry)).any(is_in);
    !objects.used.is_empty() && (objects.has_all_services || is_complete && is_used())
}

/// An imported pool.
pub struct Imported<'a> {
    /// The pool in MetalLB.
    pub from: &'a Pool,
    /// Those that it became.
    pub names: Vec<PoolName>,
}

/// Imports all pools.
pub fn all<'a>(pools: &'a [Pool], objects: &Objects, draft: &mut Draft) -> Vec<Imported<'a>> {
    let too_wide = too_wide(pools.iter().filter(|pool| !has_services(pool, objects)));
    let mut imported = Vec::new();
    for from in pools {
        let mut names = Vec::new();
        for part in parts::of(from, has_services(from, objects), objects, draft) {
            let name: PoolName = named(&part.name, "pool");
            let is_new = !draft.pools.contains_key(&name);
            pool(from, &name, &part, &too_wide, objects, draft);
            if is_new && draft.pools.contains_key(&name) {
                names.push(name);
            }
        }
        if !names.is_empty() {
            imported.push(Imported { from, names });
        }
    }
    imported
}

fn pool(
    found: &Pool,
    name: &PoolName,
    part: &Part<'_>,
    too_wide: &BTreeSet<(String, Location)>,
    objects: &Objects,
    draft: &mut Draft,
) {
    let (file, line) = &found.place;
    let here = (&**file, *line);
    if draft.pools.contains_key(name) {
        return draft.leave_out(
            &found.name,
            here,
            format!(
                "another pool is called {name} here too; rename one of them, or give the output of `kustomize build` if one is a patch"
            ),
        );
    }
    let advertisements = &part.advertisements;
    if advertisements.is_empty() && !found.is_announced() {
        if objects.advertised {
            let message = format!("pool {}: no L2Advertisement announces it", found.name);
            return draft.note(Fate::Lost, here, message);
        }
        let message = format!(
            "pool {}: no file has an L2Advertisement, so every node may own it, on any interface",
            found.name
        );
        draft.note(Fate::Differs, here, message);
    }
    let has_services = has_services(found, objects);
    let mut pool = PoolDraft { avoid_buggy: found.avoid_buggy, ..PoolDraft::default() };
    let mut vips = BTreeSet::new();
    let mut has_unused = false;
    for (entry, place) in &found.entries {
        let here = (&*place.0, place.1);
        if too_wide.contains(&(entry.clone(), place.clone())) {
            let reason =
                format!("left out, as a repository holds at most {MAX_VIPS} VIPs; {LIST_SERVICES}");
            draft.leave_out(entry, here, reason);
            continue;
        }
        let range = range(entry);
        let inside: Vec<Vip> = match &range {
            Ok(range) => range.vips(found.avoid_buggy).collect(),
            Err(fault) if fault.code == Code::TooManyVips && has_services => {
                used_within(entry, objects)
            }
            Err(fault) => {
                let is_wide = fault.code == Code::TooManyVips;
                let reason = if is_wide {
                    format!("{}; {LIST_SERVICES}", fault.message)
                } else {
                    fault.message.clone()
                };
                draft.notes.insert(Note {
                    is_left_out: true,
                    ..Note::new(Fate::Lost, here, reason.clone())
                });
                draft.left_out.insert(entry.clone(), reason);
                continue;
            }
        };
        has_unused |=
            range.is_err() || inside.iter().any(|vip| !objects.used.contains_key(&vip.address()));
        let on_nodes: Vec<(NodeName, IpAddr)> = draft
            .nodes
            .iter()
            .filter(|(_, node)| inside.iter().any(|vip| vip.address() == node.address))
            .map(|(name, node)| (name.clone(), node.address))
            .collect();
        let taken = inside.iter().any(|vip| draft.owners.contains_key(vip) || vips.contains(vip));
        if has_services || !on_nodes.is_empty() || taken {
            for (node, address) in on_nodes {
                draft.note(
                    Fate::Lost,
                    here,
                    format!("{address}: not a VIP, but the address of node {node} itself"),
                );
            }
            let node_addresses: BTreeSet<IpAddr> =
                draft.nodes.values().map(|node| node.address).collect();
            let kept = inside.into_iter().filter(|vip| {
                part.has(vip.address())
                    && !node_addresses.contains(&vip.address())
                    && !draft.owners.contains_key(vip)
            });
            let kept: Vec<Vip> = kept.filter(|vip| vips.insert(*vip)).collect();
            pool.addresses.extend(runs(&kept));
        } else if let Ok(range) = range {
            let text = if range.is_single() {
                range.first.to_string()
            } else {
                entry.trim().parse::<IpNet>().map_or_else(
                    |_| format!("{}-{}", range.first, range.last),
                    |net| net.trunc().to_string(),
                )
            };
            pool.addresses.push(text);
            vips.extend(inside);
        }
    }
    if vips.is_empty() {
        let why = if has_services { "no Service uses it" } else { "no address that can be a VIP" };
        return draft.note(Fate::Lost, here, format!("pool {}: {why}", found.name));
    }
    if !has_services && !objects.is_on_demand {
        let message = format!(
            "pool {}: MetalLB announces addresses of Services only, rendezvip the whole pool ({}); add the output of `kubectl get services -A -o \
             yaml`, or shorten the pool",
            found.name,
            rendezvip_core::vip::count(vips.len())
        );
        draft.note(Fate::Differs, here, message);
    }
    if has_services && has_unused && !objects.has_all_services {
        let reason = format!(
            "the files lack Services, such as those of charts or other namespaces; {LIST_SERVICES}"
        );
        draft.leave_out(&format!("other addresses of pool {}", found.name), here, reason);
    }
    if let Some(first) = advertisements.first()
        && advertisements
            .iter()
            .any(|it| it.interfaces != first.interfaces && !it.node_selectors.is_empty())
    {
        let message = format!(
            "pool {}: its L2Advertisements name different interfaces for different nodes; here each node may use all of them, and takes the one \
             with an address of the VIP's subnet",
            found.name
        );
        draft.note(Fate::Differs, here, message);
    }
    // An advertisement without interfaces announces on all of them.
    if advertisements.iter().all(|it| !it.interfaces.is_empty()) {
        pool.interfaces.extend(advertisements.iter().flat_map(|it| it.interfaces.iter().cloned()));
    }
    if pool.interfaces.is_empty() {
        note_subnet(found, &vips, draft);
    }
    if !has_services && !objects.is_on_demand {
        for advertisement in advertisements.iter().filter(|it| !it.service_selectors.is_empty()) {
            let message = format!(
                "pool {}: L2Advertisement {} announces only some Services, and the files have none; add the output of `kubectl get services -A \
                 -o yaml`",
                found.name, advertisement.name
            );
            draft.note(Fate::Lost, here, message);
        }
    }
    let labels: BTreeMap<NodeName, BTreeMap<String, String>> =
        draft.nodes.iter().map(|(name, node)| (name.clone(), node.labels.clone())).collect();
    let (selected, are_known) = select(found, name, part, objects, &mut pool, draft);
    pool.endpoint_ports.clone_from(&part.health_ports);
    let are_known = are_known
        && (has_services || advertisements.iter().all(|it| it.service_selectors.is_empty()));
    let scores = scores(&labels, &selected, advertisements);
    prefer(found, &scores, advertisements, &mut pool, draft);
    pool.available = draft.nodes.len() == 2;
    for vip in &vips {
        // speaker/layer2_controller.go: the highest score, then ascending sha256(node + "#" + ip).
        let used = objects.used.get(&vip.address());
        let first = used.map_or(vip.address(), |used| used.first);
        let rank = |node: &&NodeName| {
            (
                Reverse(scores.get(*node).copied().unwrap_or(0)),
                Digest::of(format!("{node}#{first}").as_bytes()),
            )
        };
        let is_known = are_known && !used.is_some_and(|used| used.is_local);
        let elected = || selected.iter().filter(|_| is_known).min_by_key(rank).cloned();
        draft.owners.insert(*vip, objects.announcer(vip.address()).cloned().or_else(elected));
    }
    draft.pools.insert(name.clone(), pool);
}

/// Notes a VIP that is probably in no subnet of the nodes. MetalLB announces it on all interfaces,
/// rendezvip on none.
fn note_subnet(found: &Pool, vips: &BTreeSet<Vip>, draft: &mut Draft) {
    // The files have no prefix lengths, so these are the usual ones.
    let subnet =
        |address: IpAddr| IpNet::new(address, if address.is_ipv4() { 24 } else { 64 }).ok();
    let known = draft.nodes.values().filter(|node| !node.stand_in);
    let subnets: Vec<IpNet> = known.filter_map(|node| subnet(node.address)).collect();
    let is_outside = |vip: &&Vip| !subnets.iter().any(|net| net.contains(&vip.address()));
    let Some(vip) = vips.iter().find(is_outside).filter(|_| !subnets.is_empty()) else { return };
    let message = format!(
        "pool {} with {vip}: no known node address is near; a node serves a VIP only on an interface with an address of its subnet, so give \
         the nodes such addresses, or name `interfaces` in the pool",
        found.name
    );
    draft.note(Fate::Differs, (&*found.place.0, found.place.1), message);
}

/// Ascending addresses as ranges.
fn runs(vips: &[Vip]) -> Vec<String> {
    let follows = |a: &Vip, b: &Vip| match (a.address(), b.address()) {
        (IpAddr::V4(a), IpAddr::V4(b)) => a.to_bits().checked_add(1) == Some(b.to_bits()),
        (IpAddr::V6(a), IpAddr::V6(b)) => a.to_bits().checked_add(1) == Some(b.to_bits()),
        _ => false,
    };
    let run = |run: &[Vip]| match run {
        [one] => one.to_string(),
        [first, .., last] => format!("{first}-{last}"),
        [] => String::new(),
    };
    vips.chunk_by(follows).map(run).collect()
}
