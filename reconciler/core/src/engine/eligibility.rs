//! The pools and VIPs that this node can serve, as it reports them to the cluster.
//!
//! In: interfaces, health checks, refusals of the kernel, limits, current owners. Out: a [`NodeEligibility`]. Not here:
//! the delay after a return (`failback`), the empty eligibility of a node that drains or has no lease (`membership`),
//! the placement (`placement`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ipnet::IpNet;

use super::Engine;
use super::assignment::{FIRST_ELIGIBILITIES, renamed};
use super::event::Limits;
use super::failback::{self, Claims, Failback};
use super::links::Links;
use super::timer::Timer;
use super::vips::Vips;
use crate::manifest::desired::{IfAllFail, Pool};
use crate::name::{CheckName, InterfaceName, NodeName, PoolName};
use crate::note::{Note, Reason};
use crate::placement::generation::Generation;
use crate::placement::node_eligibility::NodeEligibility;
use crate::placement::{eligibility, interface_for, is_able};
use crate::time::Instant;
use crate::vip::Vip;

/// All former owners of a pool may have released it at once. Each waits this long for every one that precedes it by
/// name.
const TURN: Duration = Duration::from_millis(300);

/// Maximum number of allowed prefixes that fit in a heartbeat.
const MAX_PREFIXES: usize = 32;

/// The facts behind the node's eligibility.
#[derive(Debug, Default)]
pub(super) struct Eligibility {
    pub links: Links,
    pub failback: Failback,
    /// Whether the last eligibility counted, and whether other nodes could take the pools that fail here.
    computed_while: (bool, bool),
    /// Health checks that fail here.
    pub failing: BTreeSet<CheckName>,
    /// VIPs that another program added to the host.
    pub foreign: BTreeSet<Vip>,
    /// VIPs of the loaded generations that are not allowed on this host, with the reasons.
    pub forbidden: BTreeMap<Vip, String>,
    /// The prefixes that must contain all VIPs. They replace most forbidden VIPs in a report.
    allowed: Option<BTreeSet<IpNet>>,
    /// Pools that are left out because the node would refuse too many of their VIPs, with the number of these.
    withheld: BTreeMap<PoolName, usize>,
    /// Pools that the node keeps although their checks fail here, because they fail everywhere.
    kept: BTreeSet<PoolName>,
    /// Pools that the node has left to others, because their checks fail here.
    released: BTreeSet<PoolName>,
    /// Since when a pool that this node once owned has no owner.
    ownerless_since: BTreeMap<PoolName, Instant>,
}

/// Owners of the pools, from the accepted view and reports of its members.
pub(super) struct Ownership<'a> {
    /// The VIPs on this node.
    pub vips: &'a Vips,
    /// Pools of which this node owns something.
    pub own: &'a BTreeSet<PoolName>,
    /// Pools of which this node has owned something in this incarnation.
    pub once_own: &'a BTreeSet<PoolName>,
    /// Pools of which others own something.
    pub others_own: &'a BTreeSet<PoolName>,
    /// Pools whose checks fail here and that another member can serve. Empty while no node could start the VIPs that
    /// this one releases.
    pub others_able: Option<&'a BTreeSet<PoolName>>,
    /// Members that come before this one by name.
    pub before: &'a [&'a NodeName],
    /// VIPs that others own. Empty unless an interface of this node has returned.
    pub theirs: &'a BTreeSet<Vip>,
    /// The first reports are still arriving and no node holds anything, so no node is a spare yet.
    pub is_first: bool,
    /// Whether the eligibility counts: this node has a lease and does not drain. Without a lease it may not know which
    /// VIPs others hold, so it makes no lasting decision.
    pub eligibility_counts: bool,
    /// The generation in force.
    pub in_force: Option<&'a Generation>,
    /// Whether another member can serve the VIP of this pool, at least as a spare.
    pub others_can: &'a dyn Fn(&PoolName, Vip) -> bool,
    /// Interfaces of this node whose cable is bad.
    pub bad_cables: &'a BTreeSet<InterfaceName>,
}

impl Eligibility {
    /// The eligibility at `now`, and the time at which it changes by itself.
    pub fn eligibility(
        &mut self,
        now: Instant,
        generation: &Generation,
        me: &NodeName,
        ownership: &Ownership<'_>,
    ) -> (NodeEligibility, Instant) {
        let mut next = ownership.vips.next_retry();
        let generations: Vec<&Generation> = [generation].into_iter().chain(ownership.in_force).collect();
        let mut eligibility = self.carried(now, &generations, ownership.vips, &mut next);
        self.hold_back(now, generation, me, ownership, &mut eligibility, &mut next);
        self.withheld = leave_out(&mut eligibility, &generations, me);
        self.kept.clear();
        let failing: BTreeSet<&PoolName> = generations.iter().flat_map(|by| self.failing_pools(by)).collect();
        self.released.retain(|pool| failing.contains(pool));
        // The placement asks for these only where the generation in force suspends the pool.
        let is_on_bad_cable = |pool: &Pool, vip: Vip, eligibility: &NodeEligibility| {
            let bad = ownership.bad_cables;
            !bad.is_empty() && interface_for(pool, eligibility, vip).is_some_and(|name| bad.contains(name))
        };
        let suspended = generations.iter().flat_map(|by| by.desired.pools.values()).filter(|pool| pool.suspend);
        for (pool, vip) in suspended.flat_map(|pool| pool.addresses.iter().map(move |vip| (pool, *vip))) {
            if ownership.vips.serves(vip) && !is_on_bad_cable(pool, vip, &eligibility) {
                eligibility.kept.insert(vip);
            }
        }
        for (name, pool) in &generation.desired.pools {
            let passes = self.check(now, name, pool, ownership, &mut eligibility, &mut next);
            let is_selected =
                || generations.iter().any(|by| by.desired.pools.get(name).is_some_and(|pool| by.has_carrier(pool, me)));
            let has_interface = || pool.addresses.iter().any(|vip| interface_for(pool, &eligibility, *vip).is_some());
            if !passes || eligibility.left_out.contains(name) || !is_selected() || !has_interface() {
                self.failback.unable(name);
                continue;
            }
            // Once the cable is sound, the pool returns as to a node that was dead.
            if pool.addresses.iter().any(|vip| is_on_bad_cable(pool, *vip, &eligibility)) {
                self.failback.unable(name);
                eligibility.spare.insert(name.clone());
                continue;
            }
            let claims = Claims {
                others_own: !ownership.is_first && ownership.others_own.contains(name),
                eligibility_counts: ownership.eligibility_counts,
                in_force: ownership.in_force.and_then(|by| by.desired.pools.get(name)),
            };
            // A VIP that only this node can serve does not bring the others back.
            let is_chosen = |vip: &Vip| ownership.vips.serves(*vip) && (ownership.others_can)(name, *vip);
            let serves_some = || pool.addresses.iter().any(is_chosen);
            if let Some(until) = self.failback.spare_until(now, (name, pool), &claims, serves_some) {
                eligibility.spare.insert(name.clone());
                next = next.min(until);
            }
        }
        self.check_in_force(now, generation, ownership, &mut eligibility, &mut next);
        // A check that no other pool has needs no exception.
        let fails = |name: &PoolName| {
            let pools = generations.iter().filter_map(|by| by.desired.pools.get(name));
            pools.flat_map(|pool| &pool.health).any(|it| eligibility.failing.contains(it))
        };
        eligibility.despite.retain(fails);
        // The active generation may have another name for a pool.
        for (name, pool) in ownership.in_force.iter().flat_map(|it| &it.desired.pools) {
            let newest = pool.addresses.first().and_then(|vip| generation.ranking.declaring(*vip));
            // The commit may split it, and this node may have VIPs of another part.
            let serves_some = || pool.addresses.iter().any(|vip| ownership.vips.serves(*vip));
            let is_renamed = !generation.desired.pools.contains_key(name) && !serves_some();
            if is_renamed && newest.is_some_and(|newest| eligibility.spare.contains(newest)) {
                eligibility.spare.insert(name.clone());
            }
        }
        self.failback.retain_declared(&generation.desired);
        (eligibility, next)
    }

    /// The interfaces that this node can use for VIPs, and the VIPs that it refuses.
    fn carried(
        &mut self,
        now: Instant,
        generations: &[&Generation],
        vips: &Vips,
        next: &mut Instant,
    ) -> NodeEligibility {
        let interfaces = self.links.usable_subnets(now, next);
        let is_named = |name: &InterfaceName| {
            generations.iter().flat_map(|by| by.desired.pools.values()).any(|pool| pool.interfaces.contains(name))
        };
        let mut down = self.links.down(&interfaces);
        down.retain(|name, _| is_named(name));
        // The allowed prefixes say the rest.
        let is_allowed = |vip: &Vip| {
            let allowed = self.allowed.as_ref();
            allowed.is_none_or(|allowed| allowed.iter().any(|net| net.contains(&vip.address())))
        };
        let forbidden = self.forbidden.keys().copied().filter(is_allowed);
        let refused =
            vips.refused().into_iter().map(|(vip, _)| vip).chain(self.foreign.iter().copied()).chain(forbidden);
        NodeEligibility {
            down,
            allowed: self.allowed.clone(),
            interfaces,
            refused: refused.filter(|vip| generations.iter().any(|it| it.declares(*vip))).collect(),
            ..NodeEligibility::default()
        }
    }

    /// A pool may have VIPs on several interfaces. If one of them returns, its VIPs wait for `failback` like those of a node that
    /// returns: otherwise a loose cable would move them with each loss of the link. A pool that this node had to leave altogether waits
    /// by itself, and needs the interface now if nobody serves it.
    fn hold_back(
        &mut self,
        now: Instant,
        generation: &Generation,
        me: &NodeName,
        ownership: &Ownership<'_>,
        eligibility: &mut NodeEligibility,
        next: &mut Instant,
    ) {
        if self.links.returned.is_empty() {
            return;
        }
        let failback = &self.failback;
        let until = |name: &InterfaceName, since: Instant| {
            let pools = generation.desired.pools.iter().filter(|(_, pool)| generation.has_carrier(pool, me));
            let here = pools.flat_map(|(of, pool)| pool.addresses.iter().map(move |vip| (of, pool, *vip)));
            let mut here =
                here.filter(|(_, pool, vip)| interface_for(pool, eligibility, *vip) == Some(name)).peekable();
            here.peek()?;
            here.try_fold(since, |until, (of, pool, vip)| {
                let delay = if failback.is_full(of) { failback::delay(pool) } else { Duration::ZERO };
                ownership.theirs.contains(&vip).then(|| until.max(since + delay))
            })
        };
        let held = self.links.returned.iter().filter_map(|(name, since)| Some((name.clone(), until(name, *since)?)));
        let held: Vec<(InterfaceName, Instant)> = held.filter(|(_, until)| now < *until).collect();
        self.links.returned.retain(|name, _| held.iter().any(|(held, _)| held == name));
        for (name, until) in held {
            *next = until.min(*next);
            let is_named = generation.desired.pools.values().any(|pool| pool.interfaces.contains(&name));
            if let Some(subnets) = eligibility.interfaces.remove(&name).filter(|_| is_named) {
                eligibility.down.insert(name, subnets);
            }
        }
    }

    /// Notes which checks of the pool fail. Returns whether the checks allow the node to have the pool.
    fn check(
        &mut self,
        now: Instant,
        name: &PoolName,
        pool: &Pool,
        ownership: &Ownership<'_>,
        eligibility: &mut NodeEligibility,
        next: &mut Instant,
    ) -> bool {
        let failing = self.failing_checks(pool);
        if failing.is_empty() {
            return true;
        }
        if !self.keeps(now, (name, pool), ownership, next) {
            eligibility.failing.extend(failing);
            return false;
        }
        eligibility.despite.insert(name.clone());
        // A check that only the newest generation requires does not decide yet who owns the pool.
        let in_force = ownership.in_force.and_then(|it| it.desired.pools.get(name));
        let counts = in_force.is_none_or(|pool| failing.iter().any(|check| pool.health.contains(check)));
        if ownership.others_able.is_some() && counts {
            self.kept.insert(name.clone());
        }
        true
    }

    /// The newest generation may wait for nodes that are still missing. Until then the checks of the active one count
    /// too.
    fn check_in_force(
        &mut self,
        now: Instant,
        newest: &Generation,
        ownership: &Ownership<'_>,
        eligibility: &mut NodeEligibility,
        next: &mut Instant,
    ) {
        for (name, pool) in ownership.in_force.iter().flat_map(|it| &it.desired.pools) {
            let failing = self.failing_checks(pool);
            let is_same = newest.desired.pools.get(name).is_some_and(|newer| newer.health == pool.health);
            if failing.is_empty() || is_same {
                continue;
            }
            if self.keeps(now, (name, pool), ownership, next) {
                eligibility.despite.insert(name.clone());
            } else {
                eligibility.failing.extend(failing);
            }
        }
    }

    fn failing_checks(&self, pool: &Pool) -> Vec<CheckName> {
        pool.health.iter().filter(|check| self.failing.contains(*check)).cloned().collect()
    }

    /// Whether this node keeps a pool although its checks fail. If they fail everywhere, the last owner keeps it, unless the pool
    /// wants no owner then.
    /// Owners that noticed this at the same moment have all released the pool, because the others seemed healthy. Then
    /// the first of them by name takes it back.
    fn keeps(
        &mut self,
        now: Instant,
        (pool, declared): (&PoolName, &Pool),
        ownership: &Ownership<'_>,
        next: &mut Instant,
    ) -> bool {
        if declared.if_all_fail == IfAllFail::Release {
            return false;
        }
        // With `takeOver`, a node may own VIPs of a pool that it has released. That is no reason to claim it in the next view.
        let stays_released = self.released.remove(pool) && declared.if_all_fail == IfAllFail::TakeOver;
        let are_others_able = ownership.others_able.map_or(stays_released, |able| able.contains(pool));
        self.released.extend(are_others_able.then(|| pool.clone()));
        let is_own = ownership.own.contains(pool);
        if are_others_able || is_own || ownership.others_own.contains(pool) || !ownership.once_own.contains(pool) {
            self.ownerless_since.remove(pool);
            return is_own && !are_others_able;
        }
        // A claim begins in a settled view, and outlasts the view that it causes. That view may give this node nothing.
        if ownership.others_able.is_none() && !self.ownerless_since.contains_key(pool) {
            return false;
        }
        // Nodes that may not have the pool do not count.
        let active = ownership.in_force.and_then(|by| Some((by, by.desired.pools.get(pool)?)));
        let may_have = |name: &&&NodeName| active.is_none_or(|(by, pool)| by.has_carrier(pool, name));
        let rank = ownership.before.iter().filter(may_have).count();
        let wait = TURN.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX));
        let turn = *self.ownerless_since.entry(pool.clone()).or_insert(now) + wait;
        *next = (*next).min(if now < turn { turn } else { Instant::NEVER });
        now >= turn
    }

    /// Pools with a check that fails here.
    pub fn failing_pools<'a>(&self, generation: &'a Generation) -> impl Iterator<Item = &'a PoolName> {
        let pools = generation.desired.pools.iter();
        pools.filter(|(_, pool)| pool.health.iter().any(|check| self.failing.contains(check))).map(|(name, _)| name)
    }

    /// Finds the VIPs of these generations that are not allowed on this host.
    pub fn forbid<'a>(&mut self, limits: &Limits, generations: impl Iterator<Item = &'a Generation>) {
        let vips = generations.flat_map(|generation| generation.ranking.vips()).map(|ranked| ranked.vip);
        self.forbidden = vips.filter_map(|vip| Some((vip, limits.forbids(vip)?))).collect();
        // If the prefixes do not fit in a heartbeat, the report names each VIP outside of them.
        let prefixes = limits.prefixes.as_ref().map(IpNet::aggregate).filter(|prefixes| prefixes.len() <= MAX_PREFIXES);
        self.allowed = prefixes.map(|prefixes| prefixes.into_iter().collect());
    }

    /// Pools that stay here although their checks fail.
    pub fn note_of_kept(&self) -> Option<Note> {
        let names: Vec<&str> = self.kept.iter().map(PoolName::as_str).collect();
        let message = || format!("all checks fail everywhere: {} stays at its last owner", names.join(", "));
        (!names.is_empty()).then(|| Note::new(Reason::AllChecksFailing, message()))
    }

    /// Pools for which the node is not eligible because it would refuse too many of their VIPs.
    pub fn note_of_withheld(&self, vips: &Vips) -> Option<Note> {
        if self.withheld.is_empty() {
            return None;
        }
        let pools = self.withheld.iter().map(|(name, count)| format!("{name} ({count} VIPs)"));
        let pools: Vec<String> = pools.collect();
        let refused = vips.refused();
        let refused = refused.iter().map(|(_, refusal)| &refusal.reason);
        let reason = refused.chain(self.forbidden.values()).next().map_or("somebody else has it", String::as_str);
        let message = format!(
            "not offered, as too many VIPs of the pool cannot stand on this node: {}; of the first: {reason}",
            pools.join(", ")
        );
        Some(Note::new(Reason::NotOffered, message))
    }
}

impl Engine {
    /// Reports which VIPs this node can serve, if that may have changed.
    pub(super) fn update_eligibility(&mut self, now: Instant) {
        let eligibility_counts = self.protocol.lease().is_some() && !self.protocol.is_draining();
        // A pool whose checks fail here is released as soon as others may start it.
        let lets_go = !self.eligibility.failing.is_empty() && self.protocol.may_hand_over();
        if !self.timers.is_due(Timer::Eligibility, now)
            && (eligibility_counts, lets_go) == self.eligibility.computed_while
        {
            return;
        }
        self.eligibility.computed_while = (eligibility_counts, lets_go);
        let Some(newest) = self.generations.newest().cloned() else {
            // Loading one is an event, after which the eligibility is computed again.
            self.timers.set(Timer::Eligibility, Instant::NEVER);
            return;
        };
        let in_force = self.in_force().cloned();
        // A commit without this node may have other requirements for the rest. Until it is active, the previous one
        // counts here.
        let generation = in_force.clone().filter(|_| self.departure.undeclared).unwrap_or(newest);
        let members = self.protocol.accepted().into_iter().flat_map(|view| view.members().keys());
        let before: Vec<&NodeName> = members.filter(|name| *name < self.protocol.me()).collect();
        let theirs =
            if self.eligibility.links.returned.is_empty() { BTreeSet::new() } else { self.theirs(&generation) };
        let by_new_name = |names: &BTreeSet<PoolName>| match &in_force {
            Some(by) => renamed(names, by, &generation),
            None => names.clone(),
        };
        let others_able = self.others_able(now).map(|pools| by_new_name(&pools));
        let others_can = |pool: &PoolName, vip: Vip| {
            let members = self.protocol.accepted().into_iter().flat_map(|view| view.members());
            members.filter(|(name, _)| *name != self.protocol.me()).any(|(name, member)| {
                let reported = self.protocol.eligibility_body(&member.eligibility).map(|reported| &**reported);
                eligibility(&generation.desired, reported, name, pool, vip).is_able()
            })
        };
        let bad_cables = self.bad_cables(&generation);
        let ownership = Ownership {
            vips: &self.vips,
            own: &by_new_name(&self.assignment.own),
            once_own: &by_new_name(&self.assignment.once_own),
            others_own: &self.others_own(&generation),
            others_able: others_able.as_ref(),
            before: &before,
            theirs: &theirs,
            is_first: !self.alone.by_others
                && self.assignment.without_eligibility_since.is_some_and(|since| now < since + FIRST_ELIGIBILITIES),
            eligibility_counts,
            in_force: in_force.as_deref(),
            others_can: &others_can,
            bad_cables: &bad_cables,
        };
        let (eligibility, due) = self.eligibility.eligibility(now, &generation, self.protocol.me(), &ownership);
        // Each report of another node may change whether it could take the pools that fail here.
        let fails = self.eligibility.failing_pools(&generation).next().is_some();
        let due = if fails { due.min(now + self.protocol.timing().heartbeat) } else { due };
        self.timers.set(Timer::Eligibility, due);
        self.protocol.set_eligibility(now, eligibility);
    }

    /// Pools of this generation of which others own VIPs in the accepted view, or may serve VIPs without a view.
    /// Compares addresses, because a pool may have been renamed.
    fn others_own(&self, generation: &Generation) -> BTreeSet<PoolName> {
        let pools = generation.desired.pools.iter();
        let theirs = pools.filter(|(_, pool)| pool.addresses.iter().any(|vip| self.is_theirs(*vip)));
        theirs.map(|(name, _)| name.clone()).collect()
    }

    fn theirs(&self, generation: &Generation) -> BTreeSet<Vip> {
        let vips = generation.ranking.vips().iter().map(|ranked| ranked.vip);
        vips.filter(|vip| self.is_theirs(*vip)).collect()
    }

    /// Whether another node owns the VIP in the accepted view, or may serve it without a view.
    fn is_theirs(&self, vip: Vip) -> bool {
        match self.protocol.accepted().and_then(|view| self.owner_in(view, vip)) {
            Some(owner) => owner != self.protocol.me(),
            None => self.alone.by_others && self.alone.may_serve(vip),
        }
    }

    /// Pools whose checks fail here and that another member currently can serve. Empty while no node could start the
    /// VIPs that this one releases.
    fn others_able(&self, now: Instant) -> Option<BTreeSet<PoolName>> {
        let view = self.protocol.accepted().filter(|_| self.protocol.may_hand_over())?;
        let others = view.members().iter().filter(|(name, _)| self.protocol.hears(now, name));
        let eligibilities: Vec<(&NodeName, &NodeEligibility)> = others
            .filter_map(|(name, member)| {
                let (epoch, latest) = self.protocol.peer_now(name)?;
                let latest = latest.filter(|_| epoch == member.epoch);
                Some((name, &**latest.or_else(|| self.protocol.eligibility_body(&member.eligibility))?))
            })
            .collect();
        // The newest generation may wait for nodes that are still missing, so the active one decides.
        let in_force = self.in_force()?;
        let is_able = |pool: &PoolName| {
            eligibilities.iter().any(|(name, eligibility)| is_able(&in_force.desired, eligibility, name, pool))
        };
        Some(self.eligibility.failing_pools(in_force).filter(|pool| is_able(pool)).cloned().collect())
    }
}

/// Limits the size of the report, so that it fits in a heartbeat. If the node refuses too many single VIPs, the pools
/// with most of them are left out. Returns these pools with their numbers of refused VIPs.
fn leave_out(
    eligibility: &mut NodeEligibility,
    generations: &[&Generation],
    me: &NodeName,
) -> BTreeMap<PoolName, usize> {
    let mut withheld = BTreeMap::new();
    if !is_too_long(&eligibility.refused) {
        return withheld;
    }
    // A VIP that no view would assign to this node needs no refusal.
    let mut refused = std::mem::take(&mut eligibility.refused);
    let is_carrier = |by: &Generation, vip: Vip| {
        by.pool_of(vip).is_some_and(|pool| by.has_carrier(pool, me) && interface_for(pool, eligibility, vip).is_some())
    };
    refused.retain(|vip| generations.iter().any(|by| is_carrier(by, *vip)));
    let names = |vip: Vip| generations.iter().filter_map(move |by| by.ranking.declaring(vip));
    let mut pools: BTreeMap<&PoolName, Vec<Vip>> = BTreeMap::new();
    for vip in &refused {
        names(*vip).next().into_iter().for_each(|name| pools.entry(name).or_default().push(*vip));
    }
    let mut pools: Vec<_> = pools.into_iter().collect();
    pools.sort_by_key(|(_, vips)| std::cmp::Reverse(vips.len()));
    for (pool, vips) in pools {
        if !is_too_long(&refused) {
            break;
        }
        withheld.insert(pool.clone(), vips.len());
        for vip in vips {
            refused.remove(&vip);
            eligibility.left_out.extend(names(vip).cloned());
        }
    }
    eligibility.refused = refused;
    withheld
}

/// Whether a list of refused VIPs exceeds its share of the 1 KiB for an eligibility report.
fn is_too_long(refused: &BTreeSet<Vip>) -> bool {
    const MAX_VIPS: usize = 64;
    const MAX_BYTES: usize = 800;
    // A tag, and the address.
    let bytes: usize = refused.iter().map(|vip| if vip.is_ipv4() { 6 } else { 18 }).sum();
    refused.len() > MAX_VIPS || bytes > MAX_BYTES
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, LazyLock};

    use super::super::event::LocalInterface;
    use super::*;
    use crate::manifest::{SourceFile, load};

    fn generation(addresses: &str) -> Generation {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n---\napiVersion: rendezvip/v1\n\
             kind: Node\nmetadata: {{name: edge-a}}\nspec: {{address: \"10.99.0.10:7847\"}}\n---\n\
             apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [{addresses}]}}\n"
        );
        let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
        Generation::new(Arc::new(loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics))), String::new())
    }

    fn eth(up: bool) -> BTreeMap<InterfaceName, LocalInterface> {
        let interface = |subnet: &str, usable: bool| LocalInterface {
            usable,
            subnets: [subnet.parse().unwrap()].into(),
            ..LocalInterface::default()
        };
        let name = |name: &str| InterfaceName::new(name).unwrap();
        [(name("eth0"), interface("10.99.0.0/16", up)), (name("eth1"), interface("10.98.0.0/16", true))].into()
    }

    static NO_POOLS: BTreeSet<PoolName> = BTreeSet::new();
    static NO_VIPS_OF_OTHERS: BTreeSet<Vip> = BTreeSet::new();
    static NO_INTERFACES: BTreeSet<InterfaceName> = BTreeSet::new();
    static NO_VIPS: LazyLock<Vips> = LazyLock::new(Vips::default);

    fn at_boot(others_own: &BTreeSet<PoolName>) -> Ownership<'_> {
        Ownership {
            vips: &NO_VIPS,
            own: &NO_POOLS,
            once_own: &NO_POOLS,
            others_own,
            others_able: Some(&NO_POOLS),
            before: &[],
            theirs: &NO_VIPS_OF_OTHERS,
            is_first: true,
            eligibility_counts: true,
            in_force: None,
            others_can: &|_, _| true,
            bad_cables: &NO_INTERFACES,
        }
    }

    fn eligibility_at(node: &mut Eligibility, now: Instant, generation: &Generation) -> (NodeEligibility, Instant) {
        node.eligibility(now, generation, &NodeName::new("edge-a").unwrap(), &at_boot(&NO_POOLS))
    }

    /// A node whose interfaces are up.
    fn node() -> Eligibility {
        let mut node = Eligibility::default();
        node.links.update(Instant::ZERO, eth(true), Duration::ZERO);
        node
    }

    #[test]
    fn flapping_interface_stays_usable() {
        let generation = generation("10.99.0.1");
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        let patience = Duration::from_millis(100);
        let mut node = Eligibility::default();
        let state = |node: &mut Eligibility, now| {
            let (eligibility, next) = eligibility_at(node, now, &generation);
            (eligibility.interfaces.len(), next)
        };
        node.links.update(at(0), eth(false), patience);
        assert_eq!(state(&mut node, at(0)), (1, Instant::NEVER), "it was never up");
        node.links.update(at(1_000), eth(true), patience);
        node.links.update(at(2_000), eth(false), patience);
        assert_eq!(state(&mut node, at(2_000)), (2, at(2_100)));
        // A further change of the interface does not prolong the wait.
        node.links.update(at(2_050), eth(false), patience);
        assert_eq!(state(&mut node, at(2_050)), (2, at(2_100)));
        node.links.update(at(2_060), eth(true), patience);
        assert_eq!(state(&mut node, at(2_100)), (2, Instant::NEVER));
        node.links.update(at(3_000), eth(false), patience);
        assert_eq!(state(&mut node, at(3_100)), (1, Instant::NEVER));
        node.links.update(at(4_000), eth(true), patience);
        node.links.update(at(5_000), BTreeMap::new(), patience);
        assert_eq!(state(&mut node, at(5_000)), (0, Instant::NEVER), "it is gone, and does not flap");
    }

    /// Gossip is on another interface that is up all the time, so that the node itself never left.
    #[test]
    fn failback_waits_for_the_interface() {
        let (generation, me) = (generation("10.99.0.1"), NodeName::new("edge-a").unwrap());
        let web = PoolName::new("web").unwrap();
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let mut node = node();
        let is_spare = |node: &mut Eligibility, now: Instant, others_own: bool| {
            let others_own = others_own.then(|| web.clone()).into_iter().collect();
            let ownership = Ownership { is_first: false, ..at_boot(&others_own) };
            node.eligibility(now, &generation, &me, &ownership).0.spare.contains(&web)
        };
        assert!(!is_spare(&mut node, at(0), false));
        // The cable is out: others take over.
        node.links.update(at(100), eth(false), Duration::ZERO);
        is_spare(&mut node, at(101), true);
        node.links.update(at(102), eth(true), Duration::ZERO);
        assert!(is_spare(&mut node, at(102), true) && is_spare(&mut node, at(111), true));
        assert!(!is_spare(&mut node, at(112), true), "the default failback of 10 s");
    }

    /// The other interface works, so the node never lost the whole pool.
    #[test]
    fn returned_interface_waits_for_failback() {
        let (generation, me) = (generation("10.99.0.1, 10.98.0.1"), NodeName::new("edge-a").unwrap());
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let mut node = node();
        let carries = |node: &mut Eligibility, now: Instant, theirs: &[&str]| {
            let theirs = theirs.iter().map(|vip| vip.parse().unwrap()).collect();
            let ownership = Ownership { is_first: false, theirs: &theirs, ..at_boot(&NO_POOLS) };
            node.eligibility(now, &generation, &me, &ownership).0.interfaces.len()
        };
        assert_eq!(carries(&mut node, at(0), &[]), 2);
        for seconds in [100, 120] {
            node.links.update(at(seconds), eth(false), Duration::ZERO);
            assert_eq!(carries(&mut node, at(seconds), &[]), 1);
            node.links.update(at(seconds + 1), eth(true), Duration::ZERO);
            assert_eq!(carries(&mut node, at(seconds + 1), &["10.99.0.1"]), 1, "another node has its VIP");
            assert_eq!(carries(&mut node, at(seconds + 11), &["10.99.0.1"]), 2, "the default failback of 10 s");
        }
        node.links.update(at(200), eth(false), Duration::ZERO);
        node.links.update(at(201), eth(true), Duration::ZERO);
        assert_eq!(carries(&mut node, at(201), &[]), 2, "nobody has it");
    }

    /// No other node can serve the pool `db`, so it must not wait for another pool's VIP on the same interface.
    #[test]
    fn returned_interface_serves_a_lost_pool_at_once() {
        let mut desired = (*generation("10.99.0.1, 10.98.0.1").desired).clone();
        let db = Pool { addresses: vec!["10.99.0.2".parse().unwrap()], ..Pool::default() };
        desired.pools.insert(PoolName::new("db").unwrap(), db);
        let (generation, me) = (Generation::new(Arc::new(desired), String::new()), NodeName::new("edge-a").unwrap());
        let theirs = ["10.99.0.1".parse().unwrap()].into();
        let ownership = Ownership { is_first: false, theirs: &theirs, ..at_boot(&NO_POOLS) };
        let mut node = node();
        for (up, carries) in [(true, 2), (false, 1), (true, 2)] {
            node.links.update(Instant::ZERO, eth(up), Duration::ZERO);
            let eligibility = node.eligibility(Instant::ZERO, &generation, &me, &ownership).0;
            assert_eq!(eligibility.interfaces.len(), carries);
        }
    }

    #[test]
    fn only_forbidden_vips_are_refused() {
        let limits = Limits {
            prefixes: Some(vec!["10.99.0.0/24".parse().unwrap()]),
            reserved: [("10.99.0.1".parse().unwrap(), "the gateway".to_owned())].into(),
        };
        let generation = generation("10.99.0.1-10.99.0.3, 10.99.1.7");
        let mut node = node();
        node.forbid(&limits, [&generation].into_iter());
        let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
        let refused: Vec<String> = eligibility.refused.iter().map(ToString::to_string).collect();
        assert_eq!(
            (refused.join(" ").as_str(), eligibility.interfaces.len(), node.withheld.len()),
            ("10.99.0.1", 2, 0)
        );
        assert_eq!(eligibility.allowed, limits.prefixes.map(|prefixes| prefixes.into_iter().collect()));
    }

    /// If a cable is unplugged, a VIP of that subnet does not move to another network.
    #[test]
    fn vip_keeps_to_its_subnet() {
        let generation = generation("10.99.0.1, 192.0.2.1");
        let mut pool = generation.desired.pools.values().next().unwrap().clone();
        pool.interfaces = ["eth1", "eth0"].map(|name| InterfaceName::new(name).unwrap()).into();
        let mut desired = (*generation.desired).clone();
        desired.pools.insert(PoolName::new("web").unwrap(), pool.clone());
        let generation = Generation::new(Arc::new(desired), String::new());
        let mut node = Eligibility::default();
        let mut on = |up: bool, vip: &str| {
            node.links.update(Instant::ZERO, eth(up), Duration::ZERO);
            let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
            interface_for(&pool, &eligibility, vip.parse().unwrap()).map(ToString::to_string)
        };
        assert_eq!(on(true, "10.99.0.1").as_deref(), Some("eth0"));
        assert_eq!(on(false, "10.99.0.1"), None);
        assert_eq!(on(false, "192.0.2.1").as_deref(), Some("eth1"), "no interface has its subnet");
        // The addresses of an interface may go before its link does.
        let mut without = eth(true);
        without.values_mut().next().unwrap().subnets.clear();
        node.links.update(Instant::ZERO, without, Duration::ZERO);
        let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
        assert_eq!(interface_for(&pool, &eligibility, "10.99.0.1".parse().unwrap()), None);
    }

    #[test]
    fn many_refused_vips_withhold_their_pool() {
        let generation = generation("10.99.1.0-10.99.1.199");
        let mut node = node();
        node.foreign = generation.ranking.vips().iter().map(|ranked| ranked.vip).collect();
        let eligibility = eligibility_at(&mut node, Instant::ZERO, &generation).0;
        let web = PoolName::new("web").unwrap();
        assert_eq!(node.withheld, [(web.clone(), 200)].into());
        assert_eq!((&eligibility.left_out, eligibility.interfaces.len()), (&[web].into(), 2));
        assert!(postcard::to_allocvec(&eligibility).unwrap().len() < 1024);
    }
}
