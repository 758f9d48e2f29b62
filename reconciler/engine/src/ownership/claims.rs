//! Decides this node's *claims*: the fields of its eligibility that depend on who has had each VIP.
//! The placement has no memory, and sees only the eligibilities. So a node can keep a VIP, or delay
//! its failback, only through these fields:
//!
//! - `spare`: pools that the node takes only if no other can, for example during a failback delay.
//! - `left_out`: pools that it leaves to any other spare, because its data may be stale.
//! - `despite`: pools that it keeps although their checks fail here.
//! - `pinned`: VIPs of suspended pools that stay here.
//!
//! Only the generation in force decides. A pending one gets a preview of the same rule (`stay`), so
//! that its first view has the right owners. The preview changes no state, and adds only claims
//! that the generation in force ignores.
//!
//! A node has a *full* claim to a pool if it takes its usual share, and is no spare.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::failback::{Damped, MacMoves};
use super::pool_facts::{PoolFacts, Situation};
use super::stay::{Phase, PoolReadiness, PoolState, continued, is_frozen};
use crate::cluster::Commits;
use crate::event::RESTART_TIME;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::{InterfaceName, PoolName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;

/// Maximum number of pools that a note names.
const NAMED_POOLS: usize = 20;

/// The facts about this node's lease that its claims depend on.
#[derive(Debug, Default, PartialEq)]
pub(super) struct LeaseFacts {
    pub does_eligibility_count: bool,
    pub is_draining: bool,
    /// The node is out of a quorum's reach. That time does not count towards `failback.after`.
    pub is_apart: bool,
    /// A check fails here, and another node could start the VIPs now.
    pub may_release_failing: bool,
    /// The earliest failback that a loose cable allows.
    pub loose_until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Claims {
    pools: BTreeMap<PoolName, PoolState>,
    /// The generation that declares these pools.
    generation: Option<Arc<Generation>>,
    /// Pools of which this node keeps VIPs because their checks fail everywhere.
    failing_everywhere: BTreeSet<PoolName>,
    /// Interfaces on which a claim that has just become full would cause a failback.
    attracting: BTreeSet<InterfaceName>,
    /// The end of the wait for each pool that waits only for `failback`.
    failback_times: BTreeMap<PoolName, Instant>,
    is_damping_unsaved: bool,
    mac_moves: MacMoves,
    /// Until then the daemon counts as restarted.
    restarted_until: Instant,
    lease: LeaseFacts,
    /// Grows with each new incarnation, and whenever `lease` changes.
    version: u64,
}

impl Claims {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Whether the node may own the pool, and has been able to serve some of it since then.
    pub(crate) fn has_full_claim(&self, name: &PoolName) -> bool {
        self.pools.get(name).is_some_and(|state| state.phase >= Phase::Full)
    }

    pub(crate) const fn failback_times(&self) -> &BTreeMap<PoolName, Instant> {
        &self.failback_times
    }

    pub(crate) fn note(&self) -> Option<Note> {
        if self.failing_everywhere.is_empty() {
            return None;
        }
        let pools = some(&self.failing_everywhere, NAMED_POOLS);
        let message = format!("all checks fail everywhere: {pools} stays at its last owner");
        Some(Note::new(Reason::AllChecksFailing, message))
    }

    /// Only the daemon has restarted, so the host's services are as ready as before.
    pub(crate) fn note_restart(&mut self, now: Instant) {
        self.restarted_until = now + RESTART_TIME;
    }

    /// This host has paused for longer than a lease, and may do so again.
    pub(crate) fn note_pause(&mut self, ended: Instant) {
        self.mac_moves.note_pause(ended);
    }

    pub(crate) fn observe_lease(&mut self, lease: LeaseFacts) {
        if self.lease.is_apart && !lease.is_apart {
            for state in self.pools.values_mut() {
                state.restart_wait();
            }
        }
        if self.lease.is_draining && !lease.is_draining {
            self.end_claims_to_frozen_pools();
        }
        if lease != self.lease {
            self.lease = lease;
            self.version += 1;
        }
    }

    /// After a drain, a node gets its VIPs back at once, except in pools that never fail back.
    fn end_claims_to_frozen_pools(&mut self) {
        let Some(generation) = &self.generation else { return };
        for (name, state) in &mut self.pools {
            if generation.desired.pools.get(name).is_some_and(is_frozen) {
                state.restart_wait();
            }
        }
    }

    /// Makes a new incarnation wait for `failback` again.
    pub(crate) fn start_over(&mut self) {
        for state in self.pools.values_mut() {
            state.phase = Phase::Out;
        }
        self.version += 1;
    }

    /// The time until which each pool must not return to this node, if that has changed since the
    /// last call.
    pub(crate) fn take_unsaved_damping(
        &mut self,
        now: Instant,
    ) -> Option<BTreeMap<PoolName, Instant>> {
        if !self.is_damping_unsaved {
            return None;
        }
        self.is_damping_unsaved = false;
        let running = damping(&self.pools).filter(|(_, damped)| now < damped.until);
        Some(running.map(|(name, damped)| (name.clone(), damped.until)).collect())
    }

    /// Restores the times that an earlier run of the daemon saved.
    pub(crate) fn restore_damping(&mut self, now: Instant, damped: BTreeMap<PoolName, Instant>) {
        for (name, until) in damped {
            self.pools.entry(name).or_default().damped = Some(Damped::restored(now, until));
        }
    }

    pub(crate) fn take_attracting_interfaces(&mut self) -> BTreeSet<InterfaceName> {
        std::mem::take(&mut self.attracting)
    }

    pub(crate) fn end_damping(&mut self) {
        self.mac_moves.forgive();
        for state in self.pools.values_mut() {
            self.is_damping_unsaved |= state.damped.take().is_some();
        }
    }

    /// The node's eligibility with its claims, and the time at which a claim changes by itself.
    /// `is_lost` tells the pools that a meeting leaves to the peer.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        situation: &Situation<'_>,
        commits: &Commits,
        is_lost: impl Fn(&PoolName) -> bool,
    ) -> (NodeEligibility, Instant) {
        self.observe_mac_moves(now, situation, &commits.current);
        let claims = self.advance(now, situation, &commits.current, is_lost);
        let mut eligibility = situation.host.clone();
        let mut expires = Instant::NEVER;
        for (name, pool) in &commits.current.desired.pools {
            let Some(claim) = claims.get(name) else { continue };
            if situation.fails(pool) {
                eligibility.despite.insert(name.clone());
            }
            if let PoolReadiness::Spare { until } = claim {
                eligibility.spare.insert(name.clone());
                expires = expires.min(*until);
            }
            if situation.leaves_to_peers(&commits.current.desired, name, pool) {
                eligibility.left_out.insert(name.clone());
            }
        }
        self.preview_pending(now, situation, commits, &claims, &mut eligibility);
        for (_, pool) in commits.pools().filter(|(_, pool)| pool.suspend) {
            for vip in pool.addresses.iter().filter(|vip| situation.pins(pool, **vip)) {
                eligibility.pinned.insert(*vip);
            }
        }
        (eligibility, expires)
    }

    /// This node's state in each pool of a generation, in the order of the pools.
    fn states_in(&self, generation: &Generation) -> BTreeMap<PoolName, PoolState> {
        let states = continued(
            &self.pools,
            self.generation.as_ref().map(|last| &last.ranking),
            &generation.desired,
        );
        debug_assert!(states.keys().eq(generation.desired.pools.keys()));
        states
    }

    /// Applies the rule to each pool. Returns the claims, without the pools to which this node has
    /// none.
    fn advance(
        &mut self,
        now: Instant,
        situation: &Situation<'_>,
        generation: &Arc<Generation>,
        is_lost: impl Fn(&PoolName) -> bool,
    ) -> BTreeMap<PoolName, PoolReadiness> {
        let facts = PoolFacts::current(situation, &generation.desired, &generation.ranking);
        let mut states = self.states_in(generation);
        let mut claims = BTreeMap::new();
        self.failing_everywhere.clear();
        self.failback_times.clear();
        for ((name, pool), state) in generation.desired.pools.iter().zip(states.values_mut()) {
            let must_wait = self.lease.is_apart || is_lost(name);
            if must_wait {
                state.restart_wait();
            }
            let macs_stay_until = self.mac_moves.earliest_failback(pool.macs.values());
            state.earliest_failback =
                macs_stay_until.max(self.lease.loose_until.unwrap_or_default());
            // A claim that cannot count yet would only use up the failback.
            state.follows_restart = now < self.restarted_until && !must_wait;
            let was_full = state.phase >= Phase::Full;
            let claim = state.decide(now, pool, facts.of(name, pool, state.phase));
            if !was_full && state.phase == Phase::Full {
                self.attracting.extend(facts.interfaces_to_withhold(name, pool));
            }
            if claim == PoolReadiness::None {
                continue;
            }
            claims.insert(name.clone(), claim);
            if let (PoolReadiness::Spare { until }, Phase::Waiting { .. }) = (claim, state.phase) {
                self.failback_times.insert(name.clone(), until);
            }
            if state.phase == Phase::Keeping
                && pool.addresses.iter().any(|vip| situation.is_own(*vip))
            {
                self.failing_everywhere.insert(name.clone());
            }
        }
        self.is_damping_unsaved |= damping(&states).ne(damping(&self.pools));
        self.pools = states;
        self.generation = Some(generation.clone());
        claims
    }

    fn preview_pending(
        &self,
        now: Instant,
        situation: &Situation<'_>,
        commits: &Commits,
        current_claims: &BTreeMap<PoolName, PoolReadiness>,
        eligibility: &mut NodeEligibility,
    ) {
        let Some(pending) = &commits.pending else { return };
        let facts = PoolFacts::pending(situation, &pending.desired, &pending.ranking);
        for ((name, pool), mut state) in
            pending.desired.pools.iter().zip(self.states_in(pending).into_values())
        {
            let claim = state.decide(now, pool, facts.of(name, pool, state.phase));
            let fails_already =
                commits.current.desired.pools.get(name).is_some_and(|pool| situation.fails(pool));
            if claim != PoolReadiness::None && situation.fails(pool) && !fails_already {
                eligibility.despite.insert(name.clone());
            }
            if matches!(claim, PoolReadiness::Spare { .. }) && !current_claims.contains_key(name) {
                eligibility.spare.insert(name.clone());
            }
        }
    }

    /// Notes the owners of the virtual MAC addresses.
    fn observe_mac_moves(
        &mut self,
        now: Instant,
        situation: &Situation<'_>,
        generation: &Generation,
    ) {
        let macs = generation.desired.pools.values().flat_map(|pool| &pool.macs);
        self.mac_moves.note_owners(
            now,
            &macs.map(|(vip, mac)| (*mac, situation.possession(*vip).owner())).collect(),
        );
    }
}

fn damping(pools: &BTreeMap<PoolName, PoolState>) -> impl Iterator<Item = (&PoolName, Damped)> {
    pools.iter().filter_map(|(name, state)| Some((name, state.damped?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;
    use crate::ownership::fixture::{ME, PEER, TwoNodes, web};

    fn decide(claims: &mut Claims, nodes: &TwoNodes, millis: u64) -> (NodeEligibility, Instant) {
        let commits = Commits::new(&nodes.generation, &nodes.generation);
        claims.decide(at(millis), &nodes.situation(), &commits, |_| false)
    }

    #[test]
    fn returning_node_is_spare_until_failback() {
        let nodes = TwoNodes::new("failback: {after: 5s}");
        let mut claims = Claims::default();
        let (waiting, expires) = decide(&mut claims, &nodes, 0);
        assert_eq!((waiting.spare, expires), ([web()].into(), at(5_000)));
        let (full, _) = decide(&mut claims, &nodes, 5_000);
        assert!(full.spare.is_empty());
        assert_eq!(claims.take_unsaved_damping(at(5_000)), Some([(web(), at(185_000))].into()));
    }

    #[test]
    fn lost_meeting_ends_a_full_claim() {
        let mut nodes = TwoNodes { owners: [ME; 2], ..TwoNodes::new("") };
        let mut claims = Claims::default();
        decide(&mut claims, &nodes, 0);
        nodes.owners = [PEER; 2];
        let commits = Commits::new(&nodes.generation, &nodes.generation);
        for is_lost in [false, true] {
            claims.decide(at(1), &nodes.situation(), &commits, |_| is_lost);
            assert_eq!(claims.has_full_claim(&web()), !is_lost);
        }
    }

    #[test]
    fn failing_owner_stays_until_peer_recovers() {
        let mut nodes = TwoNodes { owners: [ME; 2], ..TwoNodes::new("health: [service]") };
        nodes.break_service(ME);
        nodes.break_service(PEER);
        let mut claims = Claims::default();
        let (keeping, _) = decide(&mut claims, &nodes, 0);
        assert!(keeping.despite.contains(&web()) && claims.note().is_some());
        nodes.hosts[PEER].failing.clear();
        let (yielding, _) = decide(&mut claims, &nodes, 1);
        assert!(yielding.despite.is_empty() && claims.note().is_none());
    }

    #[test]
    fn pending_suspension_pins_own_vips() {
        let nodes = TwoNodes { owners: [ME, PEER], ..TwoNodes::new("") };
        let commits = Commits::new(&nodes.generation, &TwoNodes::new("suspend: true").generation);
        let (claimed, _) = Claims::default().decide(at(0), &nodes.situation(), &commits, |_| false);
        assert_eq!([0, 1].map(|index| claimed.pinned.contains(nodes.vip(index))), [true, false]);
    }
}
