//! Converts the pools of MetalLB into `VipPool`s, and finds the node that announces each address
//! today.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::objects::{Advertisement, Objects, Pool, ends};
use super::parts::{self, Part};
use super::selection::{prefer, scores, select};
use super::yaml::Location;
use crate::draft::{Draft, Fate, Note, PoolDraft, joined, named};
use rendezvip_manifest::addresses::confuses_buggy_firmware;
use rendezvip_manifest::addresses::{self, Fault, MAX_VIPS, Range};
use rendezvip_manifest::desired::PoolKind;
use rendezvip_manifest::diagnostic::Code;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{InterfaceName, NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// The remedy for files that lack Services.
const LIST_SERVICES: &str =
    "add the output of `kubectl get services -A -o yaml` to import the addresses in use";

/// Reads an entry of a pool. Like MetalLB, it accepts a CIDR with host bits.
pub(crate) fn range(entry: &str) -> Result<Range, Fault> {
    let entry = entry.trim();
    let text = match entry.parse::<IpNet>() {
        Ok(net) => net.trunc().to_string(),
        Err(_) => entry.to_owned(),
    };
    addresses::parse(&text)
}

/// The widest entries, which the import leaves out so that the others fit into a repository.
/// [`range`] already refuses an entry that is too wide by itself.
fn too_wide<'a>(pools: impl Iterator<Item = &'a Pool>) -> BTreeSet<(String, Location)> {
    let entries = pools.flat_map(|pool| &pool.entries);
    let mut sizes = Vec::new();
    for entry in entries {
        let (text, _) = entry;
        if let Ok(range) = range(text) {
            sizes.push((range.size(), entry));
        }
    }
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
    if objects.is_on_demand || objects.used.is_empty() {
        return false;
    }
    if objects.has_all_services {
        return true;
    }
    let has_unknown_users = objects.unaddressed.iter().any(|service| service.may_use(pool));
    !has_unknown_users && objects.used_in(pool).next().is_some()
}

/// An imported pool.
pub(crate) struct Imported<'a> {
    /// The pool in MetalLB.
    pub from: &'a Pool,
    /// The pools that the import made of MetalLB's pool.
    pub names: Vec<PoolName>,
}

/// Imports all pools.
pub(crate) fn all<'a>(
    pools: &'a [Pool],
    objects: &Objects,
    draft: &mut Draft,
) -> Vec<Imported<'a>> {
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
    let Location { file, line } = &found.place;
    let here = (&**file, *line);
    if draft.pools.contains_key(name) {
        return draft.leave_out(
            &found.name,
            here,
            format!(
                "another pool is called {name} here too; rename one of them, or give the output \
                 of `kustomize build` if one is a patch"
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
    let Addresses { entries, vips, has_unused } =
        addresses_of(found, part, has_services, too_wide, objects, draft);
    if vips.is_empty() {
        let why = if has_services { "no Service uses it" } else { "no address that can be a VIP" };
        return draft.note(Fate::Lost, here, format!("pool {}: {why}", found.name));
    }
    if !has_services && !objects.is_on_demand {
        let message = format!(
            "pool {}: MetalLB announces addresses of Services only, rendezvip the whole pool \
             ({}); add the output of `kubectl get services -A -o yaml`, or shorten the pool",
            found.name,
            rendezvip_types::vip::count(vips.len())
        );
        draft.note(Fate::Differs, here, message);
    }
    if has_services && has_unused && !objects.has_all_services {
        let reason = format!(
            "the files lack Services, such as those of charts or other namespaces; {LIST_SERVICES}"
        );
        draft.leave_out(&format!("other addresses of pool {}", found.name), here, reason);
    }
    let mut pool = PoolDraft {
        addresses: entries,
        avoid_buggy: found.avoid_buggy,
        // MetalLB only answers for an address. So does a pool with `services` by default.
        is_detached: !objects.is_on_demand,
        interfaces: interfaces(found, advertisements, draft),
        endpoint_ports: part.health_ports.clone(),
        available: draft.nodes.len() == 2,
        kind: PoolKind::ActiveActive,
        ..PoolDraft::default()
    };
    if pool.interfaces.is_empty() {
        note_subnet(found, &vips, draft);
    }
    if !has_services && !objects.is_on_demand {
        for advertisement in advertisements.iter().filter(|it| !it.service_selectors.is_empty()) {
            let message = format!(
                "pool {}: L2Advertisement {} announces only some Services, and the files have \
                 none; add the output of `kubectl get services -A -o yaml`",
                found.name, advertisement.name
            );
            draft.note(Fate::Lost, here, message);
        }
    }
    let (selected, are_nodes_known) = select(found, name, part, objects, &mut pool, draft);
    let scores = scores(&draft.nodes, &selected, advertisements);
    prefer(found, &scores, advertisements, &mut pool, draft);

    let are_services_known =
        has_services || advertisements.iter().all(|it| it.service_selectors.is_empty());
    for vip in vips {
        let mut owner = objects.announcer(vip.address());
        if owner.is_none() && are_nodes_known && are_services_known {
            owner = elect(vip, &selected, &scores, objects);
        }
        draft.owners.insert(vip, owner.cloned());
    }
    draft.pools.insert(name.clone(), pool);
}

/// The node that MetalLB elects for a VIP. `None` if that depends on the endpoints of a Service.
fn elect<'a>(
    vip: Vip,
    nodes: &'a BTreeSet<NodeName>,
    scores: &BTreeMap<NodeName, u32>,
    objects: &Objects,
) -> Option<&'a NodeName> {
    let address = match objects.used.get(&vip.address()) {
        Some(used) if used.is_local => return None,
        Some(used) => used.first,
        None => vip.address(),
    };
    // speaker/layer2_controller.go: the highest score, then ascending sha256(node + "#" + ip).
    nodes.iter().min_by_key(|node| {
        let score = scores.get(*node).copied().unwrap_or(0);
        (Reverse(score), Digest::of(format!("{node}#{address}").as_bytes()))
    })
}

/// The addresses that one `VipPool` gets.
#[derive(Default)]
struct Addresses {
    /// The entries of `spec.addresses`.
    entries: Vec<String>,
    vips: BTreeSet<Vip>,
    /// Whether MetalLB's pool has addresses that no Service in the files uses.
    has_unused: bool,
}

fn addresses_of(
    found: &Pool,
    part: &Part<'_>,
    has_services: bool,
    too_wide: &BTreeSet<(String, Location)>,
    objects: &Objects,
    draft: &mut Draft,
) -> Addresses {
    let mut result = Addresses::default();
    for (entry, place) in &found.entries {
        let here = place.at();
        if too_wide.contains(&(entry.clone(), place.clone())) {
            let reason =
                format!("left out, as a repository holds at most {MAX_VIPS} VIPs; {LIST_SERVICES}");
            draft.leave_out(entry, here, reason);
            continue;
        }
        let range = range(entry);
        let mut vips: Vec<Vip> = match &range {
            Ok(range) => range.vips(found.avoid_buggy).collect(),
            Err(fault) if fault.code == Code::TooManyVips && has_services => {
                used_within(entry, objects)
            }
            Err(fault) => {
                leave_out_invalid(entry, fault, here, draft);
                continue;
            }
        };
        result.has_unused |=
            range.is_err() || vips.iter().any(|vip| !objects.used.contains_key(&vip.address()));

        let size = vips.len();
        remove_node_addresses(&mut vips, here, draft);
        vips.retain(|vip| part.has(vip.address()));
        vips.retain(|vip| !draft.owners.contains_key(vip) && !result.vips.contains(vip));
        let is_whole = !has_services && vips.len() == size;
        if let Some(edge) = vips.iter().find(|vip| confuses_buggy_firmware(vip.address())) {
            let message = format!(
                "the nodes refuse {edge} if it is the first or last address of their subnet; \
                 `avoidBuggyIPs: true` in the pool skips such addresses"
            );
            draft.note(Fate::Differs, here, message);
        }
        match range {
            Ok(range) if is_whole => result.entries.push(normalised(entry, range)),
            _ => result.entries.extend(runs(&vips)),
        }
        result.vips.extend(vips);
    }
    result
}

fn leave_out_invalid(entry: &str, fault: &Fault, here: (&str, u32), draft: &mut Draft) {
    let mut reason = fault.message.clone();
    if fault.code == Code::TooManyVips {
        reason += &format!("; {LIST_SERVICES}");
    }
    // The reason names the entry already, which `Draft::leave_out` would repeat.
    draft.notes.insert(Note { is_left_out: true, ..Note::new(Fate::Lost, here, reason.clone()) });
    draft.left_out.insert(entry.to_owned(), reason);
}

fn remove_node_addresses(vips: &mut Vec<Vip>, here: (&str, u32), draft: &mut Draft) {
    for (name, node) in &draft.nodes {
        if let Some(at) = vips.iter().position(|vip| vip.address() == node.address) {
            let vip = vips.remove(at);
            let message = format!("{vip}: not a VIP, but the address of node {name} itself");
            draft.notes.insert(Note::new(Fate::Lost, here, message));
        }
    }
}

/// An entry in the spelling that manifests accept.
fn normalised(entry: &str, range: Range) -> String {
    if range.is_single() {
        return range.first.to_string();
    }
    match entry.trim().parse::<IpNet>() {
        Ok(network) => network.trunc().to_string(),
        Err(_) => format!("{}-{}", range.first, range.last),
    }
}

/// The interfaces on which MetalLB announces a pool. An empty set stands for all.
fn interfaces(
    found: &Pool,
    advertisements: &[&Advertisement],
    draft: &mut Draft,
) -> BTreeSet<InterfaceName> {
    let here = found.place.at();
    if let Some(first) = advertisements.first()
        && advertisements
            .iter()
            .any(|it| it.interfaces != first.interfaces && !it.node_selectors.is_empty())
    {
        let message = format!(
            "pool {}: its L2Advertisements name different interfaces for different nodes; here \
             each node may use all of them, and takes the one with an address of the VIP's subnet",
            found.name
        );
        draft.note(Fate::Differs, here, message);
    }
    if advertisements.iter().any(|it| it.interfaces.is_empty()) {
        return BTreeSet::new();
    }
    let all: BTreeSet<_> = advertisements.iter().flat_map(|it| it.interfaces.clone()).collect();
    if advertisements.iter().any(|it| it.interfaces.len() > 1) {
        let message = format!(
            "pool {}: MetalLB announces on all of {}, and a node only on one: that with an \
             address of the VIP's subnet; clients behind the others lose the VIPs",
            found.name,
            joined(&all)
        );
        draft.note(Fate::Differs, here, message);
    }
    all
}

/// Notes a VIP that is probably in no subnet of the nodes. MetalLB announces it on all interfaces,
/// rendezvip on none.
fn note_subnet(found: &Pool, vips: &BTreeSet<Vip>, draft: &mut Draft) {
    // The files have no prefix lengths, so these are the usual ones.
    let subnet =
        |address: IpAddr| IpNet::new(address, if address.is_ipv4() { 24 } else { 64 }).ok();
    let known = draft.nodes.values().filter(|node| !node.stand_in);
    let subnets: Vec<IpNet> = known.filter_map(|node| subnet(node.address)).collect();
    if subnets.is_empty() {
        return;
    }
    let is_outside = |vip: &&Vip| !subnets.iter().any(|net| net.contains(&vip.address()));
    let Some(vip) = vips.iter().find(is_outside) else { return };
    let message = format!(
        "pool {} with {vip}: no known node address is near; a node serves a VIP only on an \
         interface with an address of its subnet, so give the nodes such addresses, or name \
         `interfaces` in the pool",
        found.name
    );
    draft.note(Fate::Differs, found.place.at(), message);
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
