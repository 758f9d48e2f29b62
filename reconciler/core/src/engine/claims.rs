//! Adds this node's claims to its report: the pools for which it is a spare, and those that it keeps.
//!
//! In: the reports of all nodes, present and former owners, the generation in force and a pending one. Out: `spare`, `despite`
//! and `kept` of the report. Not here: the rule for one pool (`stay`), the facts about this host (`eligibility`).
//!
//! Only the generation in force decides. A pending one gets a preview of the same rule, so that its first view has the right
//! owners. The preview changes no state, and adds only claims that the generation in force ignores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::failback::{Damped, MacMoves};
use super::former_owners::is_frozen;
use super::stay::{Claim, Facts, Health, Phase, Standing, continued};
use crate::manifest::desired::Pool;
use crate::name::{InterfaceName, NodeName, PoolName};
use crate::note::{Note, Reason};
use crate::phrase::some;
use crate::placement::generation::Generation;
use crate::placement::node_eligibility::NodeEligibility;
use crate::placement::{eligibility, failing_count, interface_for, is_healthier};
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::level::Level;

/// Maximum number of pools that a note names.
const NAMED_POOLS: usize = 20;

/// The standing of this node in each pool.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pools: BTreeMap<PoolName, Standing>,
    /// The generation that declares these pools.
    by: Option<Arc<Generation>>,
    /// Pools of which this node keeps VIPs although their checks fail here.
    kept: BTreeSet<PoolName>,
    is_damping_unsaved: bool,
    mac_moves: MacMoves,
}

impl Claims {
    /// The standings for the pools of a generation.
    fn standings_in(&self, generation: &Generation) -> BTreeMap<PoolName, Standing> {
        continued(&self.pools, self.by.as_ref().map(|by| &by.ranking), &generation.desired)
    }

    /// Whether the node may own the pool, and has been able to serve some of it since then.
    pub fn is_full(&self, name: &PoolName) -> bool {
        self.pools.get(name).is_some_and(|standing| standing.phase >= Phase::Full)
    }

    /// A new incarnation has to wait for `failback` again.
    pub fn start_over(&mut self) {
        self.pools.values_mut().for_each(|standing| standing.phase = Phase::Out);
    }

    /// The time until which each pool must not return again, if that changed.
    pub fn take_damped(&mut self, now: Instant) -> Option<BTreeMap<PoolName, Instant>> {
        let damped = self.pools.iter().filter_map(|(name, standing)| Some((name.clone(), standing.damped?.until)));
        std::mem::take(&mut self.is_damping_unsaved).then(|| damped.filter(|(_, until)| now < *until).collect())
    }

    /// Restores the times that an earlier run of the daemon saved.
    pub fn set_damped(&mut self, now: Instant, damped: BTreeMap<PoolName, Instant>) {
        for (name, until) in damped {
            self.pools.entry(name).or_default().damped = Some(Damped::restored(now, until));
        }
    }

    /// An operator wants the pools back now.
    pub fn end_damping(&mut self) {
        self.mac_moves.forgive();
        for standing in self.pools.values_mut() {
            self.is_damping_unsaved |= standing.damped.take().is_some();
        }
    }

    /// Pools that stay here although their checks fail.
    pub fn note_of_kept(&self) -> Option<Note> {
        let message =
            || format!("all checks fail everywhere: {} stays at its last owner", some(&self.kept, NAMED_POOLS));
        (!self.kept.is_empty()).then(|| Note::new(Reason::AllChecksFailing, message()))
    }
}

/// A peer with its latest report, and its report in the view. It must be healthier by both before this node yields: the view
/// could not give it the pool earlier.
type Rival<'a> = (&'a NodeName, [&'a NodeEligibility; 2]);

/// The cluster as this node sees it, for the pools of one generation.
struct Situation<'a> {
    engine: &'a Engine,
    by: &'a Generation,
    /// This node's report without claims.
    report: &'a NodeEligibility,
    rivals: Vec<Rival<'a>>,
    bad_cables: &'a BTreeSet<InterfaceName>,
    /// The owners in the accepted view are provisional, because the first reports are still arriving.
    is_forming: bool,
    may_hand_over: bool,
    yield_delay: Duration,
}

impl Situation<'_> {
    fn facts(&self, name: &PoolName, pool: &Pool, phase: Phase) -> Option<Facts> {
        let (engine, me) = (self.engine, self.engine.protocol.me());
        let has_interface = || pool.addresses.iter().any(|vip| interface_for(pool, self.report, *vip).is_some());
        if !self.by.has_carrier(pool, me) || self.report.left_out.contains(name) || !has_interface() {
            return None;
        }
        let any = |holds: &dyn Fn(Vip) -> bool| pool.addresses.iter().any(|vip| holds(*vip));
        let health = match engine.eligibility.failing_checks(pool).count() {
            // A VIP that only this node can serve does not bring the others back.
            0 => Health::Passes {
                is_chosen: phase < Phase::Full && any(&|vip| self.is_own(vip) && self.others_can(name, vip)),
                others_own: phase < Phase::Full && any(&|vip| self.is_theirs(pool, vip)),
            },
            failing => Health::Fails {
                is_last_owner: any(&|vip| engine.former_owners.of(vip) == Some(me)),
                is_outdone: self.rivals.iter().any(|(rival, reports)| {
                    let count = |report| failing_count(&self.by.desired, report, rival, name);
                    reports.iter().all(|report| count(report).is_some_and(|theirs| is_healthier(pool, theirs, failing)))
                }),
                yield_delay: self.yield_delay,
                is_needed: !self.may_hand_over && any(&|vip| engine.vips.serves(vip)),
            },
        };
        let has_bad_cable = !self.bad_cables.is_empty() && any(&|vip| self.is_on_bad_cable(pool, vip));
        Some(Facts { counts: engine.eligibility_counts(), has_bad_cable, health })
    }

    fn is_on_bad_cable(&self, pool: &Pool, vip: Vip) -> bool {
        !self.bad_cables.is_empty()
            && interface_for(pool, self.report, vip).is_some_and(|it| self.bad_cables.contains(it))
    }

    /// The node that the VIP waits for, or else the owner in the accepted view, unless that is provisional.
    fn owner(&self, vip: Vip) -> Option<&NodeName> {
        self.engine.absences.owner(vip).or_else(|| self.engine.owner(vip).filter(|_| !self.is_forming))
    }

    /// Whether this node owns the VIP, or served it last, with a view or without one.
    fn is_own(&self, vip: Vip) -> bool {
        let (engine, me) = (self.engine, self.engine.protocol.me());
        let was_own =
            || engine.former_owners.of(vip) == Some(me) && !(engine.alone.by_others && engine.alone.may_serve(vip));
        self.owner(vip).map_or_else(|| engine.vips.alone().contains(&vip) || was_own(), |owner| owner == me)
    }

    /// Whether another node owns the VIP, or is about to get it back.
    fn is_theirs(&self, pool: &Pool, vip: Vip) -> bool {
        let (engine, protocol) = (self.engine, &self.engine.protocol);
        let is_back = |former: &NodeName| {
            former != protocol.me() && protocol.accepted().is_some_and(|view| view.members().contains_key(former))
        };
        let is_free = self.owner(vip).is_none() && !engine.vips.alone().contains(&vip);
        ((!self.is_forming || engine.absences.owner(vip).is_some()) && engine.is_theirs(vip))
            || (is_frozen(pool) && is_free && engine.former_owners.of(vip).is_some_and(is_back))
    }

    /// Whether another member can serve the VIP, at least as a spare, or can once it has its lease.
    fn others_can(&self, pool: &PoolName, vip: Vip) -> bool {
        let protocol = &self.engine.protocol;
        let Some(view) = protocol.accepted() else { return false };
        view.members().keys().filter(|name| *name != protocol.me()).any(|name| {
            let report = protocol.offer_of(name).or_else(|| self.engine.eligibility_in(view, name));
            eligibility(&self.by.desired, report, name, pool, vip).is_able()
        })
    }

    /// Notes the owners of the virtual MAC addresses, and a pause of this host.
    fn update_mac_moves(&self, now: Instant, moves: &mut MacMoves) {
        let macs = self.by.desired.pools.values().flat_map(|pool| &pool.macs);
        moves.note_owners(now, &macs.map(|(vip, mac)| (*mac, self.owner(*vip))).collect());
        let protocol = &self.engine.protocol;
        if let (Some(pause), ..) = protocol.pauses()
            && pause.is_own
            && pause.length > protocol.timing().lease
        {
            moves.note_pause(pause.ended);
        }
    }

    /// The VIPs of suspended pools that this node keeps.
    fn suspended(&self) -> impl Iterator<Item = Vip> {
        let pools = self.by.desired.pools.values().filter(|pool| pool.suspend);
        let vips = pools.flat_map(|pool| pool.addresses.iter().map(move |vip| (pool, *vip)));
        let was_own = |vip: Vip| self.engine.former_owners.of(vip) == Some(self.engine.protocol.me());
        let keeps = move |(pool, vip): &(&Pool, Vip)| {
            (self.engine.vips.serves(*vip) || was_own(*vip)) && !self.is_on_bad_cable(pool, *vip)
        };
        vips.filter(keeps).map(|(_, vip)| vip)
    }
}

impl Engine {
    /// Adds the claims to a report. Returns it with the time at which a claim changes by itself.
    pub(super) fn claim(
        &mut self,
        now: Instant,
        in_force: &Arc<Generation>,
        pending: Option<&Generation>,
        facts: &NodeEligibility,
    ) -> (NodeEligibility, Instant) {
        let (mut report, mut next) = (facts.clone(), Instant::NEVER);
        let bad_cables = self.bad_cables(in_force);
        let mut mac_moves = std::mem::take(&mut self.claims.mac_moves);
        let mut situation = Situation {
            engine: self,
            by: in_force,
            report: facts,
            rivals: self.rivals(now).collect(),
            bad_cables: &bad_cables,
            is_forming: self.awaits_first_eligibilities(now),
            may_hand_over: self.protocol.may_hand_over(),
            yield_delay: self.yield_delay(now),
        };
        situation.update_mac_moves(now, &mut mac_moves);
        let fails = |pool: &Pool| self.eligibility.failing_checks(pool).next().is_some();
        let mut standings = self.claims.standings_in(in_force);
        let (mut kept, mut claimed) = (BTreeSet::new(), BTreeSet::new());
        for ((name, pool), standing) in in_force.desired.pools.iter().zip(standings.values_mut()) {
            standing.macs_stay_until = mac_moves.earliest_failback(pool.macs.values());
            let claim = standing.decide(now, pool, situation.facts(name, pool, standing.phase));
            if claim == Claim::None {
                continue;
            }
            claimed.insert(name);
            report.despite.extend(fails(pool).then(|| name.clone()));
            if let Claim::Spare { until } = claim {
                report.spare.insert(name.clone());
                next = next.min(until);
            }
            let is_keeping = standing.phase == Phase::Keeping { outdone: None };
            kept.extend((is_keeping && pool.addresses.iter().any(|vip| situation.is_own(*vip))).then(|| name.clone()));
        }
        situation.suspended().for_each(|vip| report.kept.insert(vip));
        let damping = |pools: &BTreeMap<PoolName, Standing>| -> Vec<_> {
            pools.iter().filter_map(|(name, standing)| Some((name.clone(), standing.damped?))).collect()
        };
        let is_damping_unsaved = self.claims.is_damping_unsaved || damping(&standings) != damping(&self.claims.pools);
        let claims = Claims { pools: standings, by: Some(in_force.clone()), kept, is_damping_unsaved, mac_moves };

        if let Some(pending) = pending {
            // A peer that has not loaded the commit does not run its checks yet.
            situation.rivals.retain(|(name, _)| self.protocol.newest_of(name) == self.protocol.loaded().first());
            let situation = Situation { by: pending, may_hand_over: true, yield_delay: Duration::ZERO, ..situation };
            for ((name, pool), mut standing) in
                pending.desired.pools.iter().zip(claims.standings_in(pending).into_values())
            {
                let claim = standing.decide(now, pool, situation.facts(name, pool, standing.phase));
                if claim != Claim::None && fails(pool) && !in_force.desired.pools.get(name).is_some_and(fails) {
                    report.despite.insert(name.clone());
                }
                if matches!(claim, Claim::Spare { .. }) && !claimed.contains(name) {
                    report.spare.insert(name.clone());
                }
            }
            situation.suspended().for_each(|vip| report.kept.insert(vip));
        }
        self.claims = claims;
        (report, next)
    }

    /// The peers that this node reaches. One without a lease is eligible for nothing, unless it is alone.
    fn rivals(&self, now: Instant) -> impl Iterator<Item = Rival<'_>> {
        self.protocol.peers().filter(move |name| self.protocol.hears(now, name)).filter_map(|name| {
            let latest = self.protocol.peer_now(name)?.1.map(|latest| &**latest);
            let view = self.protocol.accepted().filter(|_| self.protocol.lease().is_some());
            let in_view = view.map_or(latest, |view| self.eligibility_in(view, name))?;
            Some((name, [latest.unwrap_or(in_view), in_view]))
        })
    }

    /// A node of the first level hides the failing checks of a pool that it keeps, and yields to any node that claims the pool. If
    /// this node yielded at the same time, both would claim the pool again. So it waits, longer for each node before it by name.
    fn yield_delay(&self, now: Instant) -> Duration {
        if self.eligibility.failing.is_empty() || self.level(now) >= Level::SECOND {
            return Duration::ZERO;
        }
        let turn = self.peer_levels(now).filter(|(name, level)| *name < self.protocol.me() && *level >= Level::SECOND);
        self.protocol.timing().settle.saturating_mul(u32::try_from(turn.count() + 1).unwrap_or(u32::MAX))
    }

    /// Whether the VIP waits for another node, or another node owns it in the accepted view or may serve it without a view.
    pub(super) fn is_theirs(&self, vip: Vip) -> bool {
        match self.absences.owner(vip).or_else(|| self.owner(vip)) {
            Some(owner) => owner != self.protocol.me(),
            None => self.alone.by_others && self.alone.may_serve(vip),
        }
    }
}
