//! Builds this node's [`NodeEligibility`]: the report from which all nodes compute which VIPs it
//! may own.
//!
//! `Health::eligibility` calls three steps in order. They list the usable interfaces, hide those
//! that wait for a failback, and shorten the list of refused VIPs so that it fits in a heartbeat.

use std::collections::{BTreeMap, BTreeSet};

use super::links::{Links, Subnets};
use crate::cluster::Commits;
use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::{InterfaceName, NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Limits for the list of refused VIPs, so that a usual eligibility stays within 1 KiB.
const MAX_REFUSED_VIPS: usize = 64;
const MAX_REFUSED_BYTES: usize = 800;

/// An eligibility that lists these interfaces, and those that a pool names and that are down.
/// An interface behind a dead switch port counts as down.
pub(super) fn of_interfaces(
    mut interfaces: Subnets,
    links: &Links,
    commits: &Commits,
    is_dead: impl Fn(&InterfaceName) -> bool,
) -> NodeEligibility {
    let uplinks: BTreeSet<&InterfaceName> =
        commits.pools().filter_map(|(_, pool)| Some(&pool.uplink.as_ref()?.interface)).collect();
    interfaces.retain(|name, _| !is_dead(name));
    // Only an uplink carries VIPs without having a subnet.
    interfaces.retain(|name, subnets| !subnets.is_empty() || uplinks.contains(name));
    let mut down = links.down(&interfaces);
    down.retain(|name, _| commits.pools().any(|(_, pool)| pool.interfaces.contains(name)));
    NodeEligibility { interfaces, down, ..NodeEligibility::default() }
}

/// Reports an interface whose link has returned as still down, until its VIPs may fail back.
/// Otherwise a loose cable would move them each time. Returns the end of each such delay.
///
/// This matters for pools with VIPs on several interfaces. If the node lost a whole pool, its claim
/// waits instead (`ownership::stay`).
pub(super) fn delay_returned_interfaces(
    now: Instant,
    eligibility: &mut NodeEligibility,
    links: &mut Links,
    generation: &Generation,
    me: &NodeName,
    failback_delay: impl Fn(&PoolName, &Pool, Vip) -> Option<Failback>,
) -> BTreeMap<InterfaceName, Instant> {
    let mut delayed = BTreeMap::new();
    for (name, since) in links.returned() {
        let until = delay_of(name, eligibility, generation, me, &failback_delay).due_at(*since);
        if now < until {
            delayed.insert(name.clone(), until);
        }
    }
    links.retain_returned(|name| delayed.contains_key(name));
    for name in delayed.keys() {
        let Some(subnets) = eligibility.interfaces.remove(name) else { continue };
        if generation.desired.pools.values().any(|pool| pool.interfaces.contains(name)) {
            eligibility.down.insert(name.clone(), subnets);
        }
    }
    delayed
}

/// The longest failback delay among the VIPs of an interface.
fn delay_of(
    interface: &InterfaceName,
    eligibility: &NodeEligibility,
    generation: &Generation,
    me: &NodeName,
    failback_delay: impl Fn(&PoolName, &Pool, Vip) -> Option<Failback>,
) -> Failback {
    let mut longest = Failback::AT_ONCE;
    for (name, pool) in &generation.desired.pools {
        if !generation.has_possible_owner(pool, me) {
            continue;
        }
        let is_here = |vip: &Vip| interface_for(pool, eligibility, *vip) == Some(interface);
        // The node needs all interfaces of such a pool to replace an owner that has lost one.
        let needs_all = pool.together && pool.addresses.iter().any(is_here);
        for vip in &pool.addresses {
            let is_wanted = !pool.is_on_demand() || eligibility.offers.get(*vip).is_some();
            let can_carry = || {
                interface_for(pool, eligibility, *vip).is_some()
                    && !eligibility.refused.contains(vip)
            };
            if !is_wanted || !(is_here(vip) || (needs_all && can_carry())) {
                continue;
            }
            match failback_delay(name, pool, *vip) {
                Some(delay) => longest = longest.max(delay),
                // No other node serves this VIP, so it needs the interface now.
                None => return Failback::AT_ONCE,
            }
        }
    }
    longest
}

/// If the list of refused VIPs is too long, leaves out the pools that have most of them. Returns
/// these pools with their numbers of refused VIPs.
pub(super) fn withhold_refused_pools(
    eligibility: &mut NodeEligibility,
    commits: &Commits,
    me: &NodeName,
) -> BTreeMap<PoolName, usize> {
    let mut withheld = BTreeMap::new();
    if !is_too_long(&eligibility.refused) {
        return withheld;
    }
    // A VIP that no view would assign to this node needs no refusal.
    let mut refused = std::mem::take(&mut eligibility.refused);
    refused.retain(|vip| {
        commits.iter().any(|generation| could_carry(eligibility, generation, me, *vip))
    });

    let mut by_pool: BTreeMap<&PoolName, Vec<Vip>> = BTreeMap::new();
    for vip in &refused {
        if let Some(pool) = pools_of(commits, *vip).next() {
            by_pool.entry(pool).or_default().push(*vip);
        }
    }
    let mut largest_first: Vec<_> = by_pool.into_iter().collect();
    largest_first.sort_by_key(|(_, vips)| std::cmp::Reverse(vips.len()));
    for (pool, vips) in largest_first {
        if !is_too_long(&refused) {
            break;
        }
        withheld.insert(pool.clone(), vips.len());
        for vip in vips {
            refused.remove(&vip);
            eligibility.left_out.extend(pools_of(commits, vip).cloned());
        }
    }
    eligibility.refused = refused;
    withheld
}

fn could_carry(
    eligibility: &NodeEligibility,
    generation: &Generation,
    me: &NodeName,
    vip: Vip,
) -> bool {
    let Some(pool) = generation.pool_of(vip) else { return false };
    generation.has_possible_owner(pool, me) && interface_for(pool, eligibility, vip).is_some()
}

/// The name of a VIP's pool in each generation. A pending commit may rename the pool.
fn pools_of(commits: &Commits, vip: Vip) -> impl Iterator<Item = &PoolName> {
    commits.iter().filter_map(move |generation| generation.ranking.declaring(vip))
}

fn is_too_long(refused: &BTreeSet<Vip>) -> bool {
    // Each entry has a tag and the address.
    let bytes: usize = refused.iter().map(|vip| if vip.is_ipv4() { 6 } else { 18 }).sum();
    refused.len() > MAX_REFUSED_VIPS || bytes > MAX_REFUSED_BYTES
}
