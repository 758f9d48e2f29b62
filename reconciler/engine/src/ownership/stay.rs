//! The rule by which a node keeps a pool, waits for its failback, or leaves it to others.
//!
//! Each pool has a state machine, [`PoolState::decide`]. Its result is the node's *claim* to the
//! pool ([`PoolReadiness`]), which the placement obeys. `rendezvip plan` calls the same rule, with
//! facts from the status branch.
//!
//! A claim changes the owners, and the owners are among the facts. That loop cannot oscillate,
//! because owning a pool only ever starts a claim. Only checks, interfaces and the end of an
//! incarnation end one.

use std::collections::BTreeMap;

use super::failback::Damped;
use rendezvip_manifest::desired::{Desired, Failback, IfAllFail, Pool, PoolKind};
use rendezvip_placement::Ranking;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;

/// Whether a pool's VIPs stay away from a node that returns.
pub fn is_frozen(pool: &Pool) -> bool {
    pool.effective_failback() == Failback::Manual
}

/// Whether the owners of a pool can depend on its former owners.
pub fn sticks(pool: &Pool) -> bool {
    is_frozen(pool) || (!pool.health.is_empty() && pool.if_all_fail != IfAllFail::Release)
}

/// The relation of this node to one pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PoolState {
    /// Its phase.
    pub phase: Phase,
    /// The last return of the pool to this node.
    pub(super) damped: Option<Damped>,
    /// The earliest failback that the pool's virtual MAC addresses and this node's cable allow.
    pub(super) earliest_failback: Instant,
    /// Whether the daemon has just restarted, on a host that kept running.
    pub(super) follows_restart: bool,
}

/// The phases, from the weakest claim to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Phase {
    /// The node cannot serve the pool, or has left it to others because a check fails.
    #[default]
    Out,
    /// The node is only a spare while [`Facts::is_demoted`] holds. Afterwards it waits for
    /// `failback`, like a node that was dead.
    Demoted,
    /// The node has been able to serve the pool since then, and waits for `failback`.
    Waiting {
        /// The start of the wait.
        since: Instant,
    },
    /// The node may own the pool.
    Full,
    /// The node keeps the pool although a check fails.
    Keeping,
}

/// This node's state for one pool that it can carry.
#[derive(Debug, Clone, Copy)]
pub struct Facts {
    /// The node has a lease and does not drain. Otherwise it may not know the owners, and makes no
    /// lasting decision.
    pub does_claim_count: bool,
    /// The node may be a spare at most, for one of these reasons:
    ///
    /// - The cable of an interface that the pool needs loses packets.
    /// - Such an interface has no link, and `together` has moved the whole pool to a peer.
    /// - A peer takes the pool over from another program, such as keepalived.
    /// - The host has been out, and the pool's backup script has not ended yet.
    pub is_demoted: bool,
    /// The result of the pool's checks.
    pub health: CheckState,
}

/// The result of a pool's checks on this node, with the facts that matter then.
#[derive(Debug, Clone, Copy)]
pub enum CheckState {
    /// All checks pass.
    Passes {
        /// This node owns, or was the last to own, a VIP that another node could serve too.
        is_incumbent: bool,
        /// Another node owns VIPs of the pool, and a full claim could cause a failback.
        others_own: bool,
    },
    /// A check fails.
    Fails {
        /// This node was the last to own a VIP of the pool.
        is_last_owner: bool,
        /// Another node passes all checks, or with `ifAllFail: takeOver` fails fewer of them.
        has_healthier_peer: bool,
        /// This node serves VIPs of the pool, and no other could start them yet.
        is_needed: bool,
    },
}

/// This node's report about one pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolReadiness {
    /// It takes no VIP, except as the last resort of `ifAllFail: takeOver`.
    None,
    /// It takes VIPs only if no other node can.
    Spare {
        /// The end of its wait.
        until: Instant,
    },
    /// It takes its share, even if a check fails.
    Full,
}

/// The claim of a spare whose wait ends only when the facts change.
const SPARE_FOR_NOW: PoolReadiness = PoolReadiness::Spare { until: Instant::NEVER };

/// A node's states for the pools of `desired`, after those for the pools of `before`. A pool
/// with a new name continues those that had its addresses.
pub fn continued(
    pool_states: &BTreeMap<PoolName, PoolState>,
    before: Option<&Ranking>,
    desired: &Desired,
) -> BTreeMap<PoolName, PoolState> {
    let mut continued = BTreeMap::new();
    for (name, pool) in &desired.pools {
        let state = match pool_states.get(name) {
            Some(state) => *state,
            None => {
                let earlier = pool
                    .addresses
                    .iter()
                    .filter_map(|vip| pool_states.get(before?.declaring(*vip)?));
                earlier.copied().reduce(PoolState::merged).unwrap_or_default()
            }
        };
        continued.insert(name.clone(), state);
    }
    continued
}

impl PoolState {
    /// A state in this phase, without damping.
    pub const fn new(phase: Phase) -> Self {
        Self { phase, damped: None, earliest_failback: Instant::ZERO, follows_restart: false }
    }

    /// Advances the phase, and returns the claim. `facts` is `None` if the node cannot carry the
    /// pool.
    pub fn decide(&mut self, now: Instant, pool: &Pool, facts: Option<Facts>) -> PoolReadiness {
        let Some(Facts { does_claim_count, is_demoted, health }) = facts else {
            return self.leave();
        };
        let strongest = if is_demoted { SPARE_FOR_NOW } else { PoolReadiness::Full };
        match health {
            CheckState::Fails { .. } if pool.if_all_fail == IfAllFail::Release => self.leave(),
            // A spare owns only VIPs that no peer can serve. A full claim would attract the rest.
            CheckState::Fails { is_last_owner: true, has_healthier_peer: false, .. }
                if does_claim_count && matches!(self.phase, Phase::Waiting { .. }) =>
            {
                self.phase = Phase::Waiting { since: now };
                SPARE_FOR_NOW
            }
            // No peer is healthier, so the last owner keeps the pool.
            CheckState::Fails { is_last_owner, has_healthier_peer: false, .. }
                if is_last_owner || self.phase == Phase::Keeping =>
            {
                self.phase = if does_claim_count { Phase::Keeping } else { Phase::Out };
                strongest
            }
            // The node gives the pool up, but not before a peer could start its VIPs.
            CheckState::Fails { is_needed: true, .. } => match self.phase {
                Phase::Out => PoolReadiness::None,
                Phase::Demoted | Phase::Waiting { .. } => SPARE_FOR_NOW,
                Phase::Full | Phase::Keeping => strongest,
            },
            CheckState::Fails { .. } => self.leave(),
            CheckState::Passes { .. } if is_demoted => {
                self.phase = Phase::Demoted;
                SPARE_FOR_NOW
            }
            CheckState::Passes { is_incumbent, .. }
                if self.phase >= Phase::Full || (is_incumbent && does_claim_count) =>
            {
                self.phase = Phase::Full;
                PoolReadiness::Full
            }
            CheckState::Passes { others_own, .. } => {
                self.await_failback(now, pool, does_claim_count, others_own)
            }
        }
    }

    /// Makes the node wait for `failback` again, because its clients use another node.
    pub(super) const fn restart_wait(&mut self) {
        if matches!(self.phase, Phase::Waiting { .. } | Phase::Full) {
            self.phase = Phase::Out;
        }
    }

    const fn leave(&mut self) -> PoolReadiness {
        self.phase = Phase::Out;
        PoolReadiness::None
    }

    /// Only a failback waits and is damped. The node takes a pool without an owner at once.
    fn await_failback(
        &mut self,
        now: Instant,
        pool: &Pool,
        does_claim_count: bool,
        others_own: bool,
    ) -> PoolReadiness {
        let since = if let Phase::Waiting { since } = self.phase { since } else { now };
        self.phase = Phase::Waiting { since };
        let damped_until = self.damped.map_or(Instant::ZERO, |damped| damped.until);
        let until = self.failback(pool).due_at(since).max(damped_until).max(self.earliest_failback);
        if others_own && now < until {
            return PoolReadiness::Spare { until };
        }
        if does_claim_count {
            self.phase = Phase::Full;
            if others_own {
                self.damped = Some(Damped::after(self.damped, now));
            }
        }
        PoolReadiness::Full
    }

    /// The default wait is for a host whose services may still start. After a restart it would only
    /// leave more of the clients' data on the standby.
    fn failback(&self, pool: &Pool) -> Failback {
        let failback = pool.effective_failback();
        let skips_wait = self.follows_restart
            && pool.kind() == PoolKind::ActiveStandby
            && failback == Pool::default().failback;
        if skips_wait { Failback::AT_ONCE } else { failback }
    }

    /// The state for a pool that unites the addresses of two: the weaker phase, and the longer
    /// damping.
    fn merged(self, other: Self) -> Self {
        Self {
            phase: self.phase.min(other.phase),
            damped: self.damped.max(other.damped),
            earliest_failback: self.earliest_failback.max(other.earliest_failback),
            follows_restart: self.follows_restart,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::failback::LONGEST_DAMPING;
    use super::*;

    const fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    fn decide(
        pool_state: &mut PoolState,
        now: Instant,
        does_claim_count: bool,
        health: CheckState,
    ) -> PoolReadiness {
        pool_state.decide(
            now,
            &Pool::default(),
            Some(Facts { does_claim_count, is_demoted: false, health }),
        )
    }

    fn spare_until(
        pool_state: &mut PoolState,
        now: Instant,
        others_own: bool,
        does_claim_count: bool,
    ) -> Option<Instant> {
        match decide(
            pool_state,
            now,
            does_claim_count,
            CheckState::Passes { is_incumbent: false, others_own },
        ) {
            PoolReadiness::Spare { until } => Some(until),
            PoolReadiness::Full => None,
            PoolReadiness::None => panic!("its checks pass"),
        }
    }

    #[test]
    fn failback_happens_once_in_three_minutes() {
        let mut pool_state = PoolState::default();
        assert_eq!(spare_until(&mut pool_state, at(1_000), true, true), Some(at(1_010)));
        assert_eq!(pool_state.damped, None);
        assert_eq!(spare_until(&mut pool_state, at(1_010), true, true), None);
        let until = pool_state.damped.unwrap().until;
        assert_eq!(until, at(1_190));
        // The node dies and comes back with the same disk.
        let mut pool_state =
            PoolState { damped: Some(Damped::restored(at(1_015), until)), ..PoolState::default() };
        assert_eq!(spare_until(&mut pool_state, at(1_020), true, true), Some(at(1_190)));
        assert_eq!(spare_until(&mut pool_state, at(1_100), true, true), Some(at(1_190)));
        assert_eq!(spare_until(&mut pool_state, at(1_190), true, true), None);
        // The other owner is dead, and damping does not delay a takeover.
        pool_state.phase = Phase::Out;
        assert_eq!(
            spare_until(&mut pool_state, at(1_200), true, true),
            Some(at(1_550)),
            "twice as long"
        );
        assert_eq!(spare_until(&mut pool_state, at(1_201), false, true), None);
    }

    /// The node fails again right after each return.
    #[test]
    fn damping_doubles_up_to_an_hour() {
        let mut pool_state = PoolState::default();
        let mut now = at(0);
        let mut waits = |pause: Duration, returns: usize| -> Vec<u64> {
            now = now + pause;
            let next = |_| {
                pool_state.phase = Phase::Out;
                let until =
                    spare_until(&mut pool_state, now, true, true).expect("others own the pool");
                let waited = until.since(now).as_secs();
                now = until;
                assert_eq!(spare_until(&mut pool_state, now, true, true), None);
                waited
            };
            (0..returns).map(next).collect()
        };
        assert_eq!(waits(Duration::ZERO, 7), [10, 180, 360, 720, 1_440, 2_880, 3_600]);
        assert_eq!(waits(LONGEST_DAMPING * 2, 2), [10, 180], "it was sound for an hour");
    }

    /// A node that has just booted knows no view, and a draining node gets no VIPs. Neither may use
    /// up its failback.
    #[test]
    fn eligibility_without_lease_decides_nothing() {
        let mut pool_state = PoolState::default();
        assert_eq!(spare_until(&mut pool_state, at(0), false, false), None);
        assert_eq!(
            spare_until(&mut pool_state, at(1), true, true),
            Some(at(10)),
            "others own the pool"
        );
        assert_eq!(spare_until(&mut pool_state, at(100), true, false), None);
        assert_eq!(pool_state.damped, None);
        assert_eq!(spare_until(&mut pool_state, at(101), true, true), None);
        assert_eq!(pool_state.damped.map(|damped| damped.until), Some(at(281)));
    }

    /// Gossip is on another interface that is up all the time, so that the node itself never left.
    #[test]
    fn failback_waits_for_the_interface() {
        let mut pool_state = PoolState::default();
        assert_eq!(spare_until(&mut pool_state, at(0), false, true), None);
        assert_eq!(pool_state.decide(at(100), &Pool::default(), None), PoolReadiness::None);
        assert_eq!(spare_until(&mut pool_state, at(102), true, true), Some(at(112)));
    }

    #[test]
    fn only_a_healthier_node_ends_a_claim() {
        let fails = |is_last_owner, has_healthier_peer| CheckState::Fails {
            is_last_owner,
            has_healthier_peer,
            is_needed: false,
        };
        let mut pool_state = PoolState::default();
        assert_eq!(decide(&mut pool_state, at(0), true, fails(false, false)), PoolReadiness::None);
        assert_eq!(decide(&mut pool_state, at(1), true, fails(true, false)), PoolReadiness::Full);
        assert_eq!(
            decide(&mut pool_state, at(2), true, fails(false, false)),
            PoolReadiness::Full,
            "it lost its VIPs"
        );
        assert_eq!(decide(&mut pool_state, at(3), true, fails(true, true)), PoolReadiness::None);
    }
}
