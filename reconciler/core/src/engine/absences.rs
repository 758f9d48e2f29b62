//! Owners that may be merely paused: which of their VIPs wait for them, and for how long.
//!
//! In: members that a view left out, their return, the patience of each pool. Out: VIPs that no other node starts, and a message that tells
//! the absent node so. Not here: this node's own absence (`resting`), the connections of a silent host (`connections`).
//!
//! A view leaves a silent member out at once and gives its VIPs to others. Those of single-instance pools wait for the patience. After a lost
//! quorum all VIPs wait for the nodes that return with it. Claims and former owners go by the awaited node, so the view after its
//! return gives it the same VIPs again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Engine;
use super::timer::Timer;
use crate::manifest::desired::{Partition, Pool};
use crate::membership::view::View;
use crate::name::NodeName;
use crate::placement::generation::Generation;
use crate::placement::node_eligibility::NodeEligibility;
use crate::placement::{Owners, Placement};
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::extension::Kind;

/// After a longer absence, an operator may have put a VIP on another host. So its owner probes it first.
const UNPROBED: Duration = Duration::from_secs(30);

/// The content of the extension: the sender still waits for a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Awaiting {
    pub node: NodeName,
    /// Pools whose wait is no longer than this may have moved. `None`: no VIP has.
    pub over: Option<Duration>,
    /// For how long the sender did not hear the node. Zero until it is back.
    pub missed_for: Duration,
}

/// A node that was left out without a goodbye. It may be this one.
#[derive(Debug)]
pub(super) struct Absence {
    /// The last view that had it, with that view's generation and owners.
    pub view: Arc<View>,
    by: Arc<Generation>,
    placement: Arc<Placement>,
    /// Its last sign of life.
    pub since: Instant,
    /// See [`Awaiting::over`].
    pub over: Option<Duration>,
    /// The same for `available` pools, which nodes take without a view.
    over_alone: Duration,
    /// When its next incarnation was first heard, or that of this node became a member.
    back_at: Option<Instant>,
    /// No wait ends before then.
    awaited_until: Instant,
    /// A view has the eligibility of its next incarnation.
    has_returned: bool,
    /// When the absence is forgotten.
    ends: Instant,
}

impl Absence {
    /// Its VIPs that still wait, each with the length of the wait.
    pub fn waiting<'a>(&'a self, name: &'a NodeName) -> impl Iterator<Item = (Vip, Duration)> + 'a {
        let desired = &self.by.desired;
        let pools = desired.pools.values().map(|pool| (pool, desired.wait(pool)));
        let is_strict = |pool: &Pool| pool.partition == Partition::Strict;
        let vips =
            pools.filter(move |(pool, wait)| Some(*wait) > self.over && (is_strict(pool) || *wait > self.over_alone));
        let vips = vips.flat_map(|(pool, wait)| pool.addresses.iter().map(move |vip| (*vip, wait)));
        vips.filter(move |(vip, _)| {
            self.by.ranking.index_of(*vip).and_then(|at| self.placement.owner(at)) == Some(name)
        })
    }

    /// The shortest wait that is not over.
    fn next_wait(&self) -> Option<Duration> {
        let desired = &self.by.desired;
        desired.pools.values().map(|pool| desired.wait(pool)).filter(|wait| Some(*wait) > self.over).min()
    }
}

/// All absences, and the VIPs that wait.
#[derive(Debug, Default)]
pub(super) struct Absences {
    pub by_node: BTreeMap<NodeName, Absence>,
    /// The node that each VIP waits for.
    pub awaited: Owners,
    has_changed: bool,
    /// The last view whose owners this node determined. It may accept several in one step.
    seen: Option<Arc<View>>,
}

impl Absences {
    /// The node that this VIP waits for.
    pub fn owner(&self, vip: Vip) -> Option<&NodeName> {
        self.awaited.get(&vip)
    }

    /// Whether this VIP waits for a node that served it until a moment ago.
    pub fn was_just_served(&self, now: Instant, vip: Vip) -> bool {
        self.owner(vip).and_then(|name| self.by_node.get(name)).is_some_and(|absence| now < absence.since + UNPROBED)
    }

    /// The message for one peer, or for all. There is none if this node waits for none of them.
    pub fn message(&self, me: &NodeName, to: Option<&NodeName>) -> Option<Vec<u8>> {
        let absent = self.by_node.iter().filter(|(name, _)| *name != me && to.is_none_or(|to| to == *name));
        let awaiting = |(name, absence): (&NodeName, &Absence)| {
            let missed_for = absence.back_at.map_or(Duration::ZERO, |at| at.since(absence.since));
            Awaiting { node: name.clone(), over: absence.over, missed_for }
        };
        let all: Vec<Awaiting> = absent.map(awaiting).collect();
        (!all.is_empty()).then(|| Kind::Awaiting.message(&postcard::to_allocvec(&all).unwrap_or_default()))
    }
}

impl Engine {
    /// Begins the absence of a member of this view, unless it is absent already, could own nothing, or the cluster has no patience.
    pub(super) fn begin_absence(&mut self, view: &Arc<View>, name: &NodeName, since: Instant, over: Option<Duration>) {
        let by = self.generations.get(&view.body().generation).filter(|by| !by.desired.longest_patience().is_zero());
        let placed = by.cloned().zip(self.placements.get(&view.id()).cloned());
        let could_own =
            view.members().get(name).is_some_and(|it| it.eligibility != NodeEligibility::default().digest());
        let is_known = self.absences.by_node.get(name).is_some_and(|absence| !absence.has_returned);
        let Some((by, placement)) = placed.filter(|_| could_own && !is_known) else { return };
        let absence = Absence {
            view: view.clone(),
            by,
            placement,
            since,
            over,
            over_alone: Duration::ZERO,
            back_at: None,
            has_returned: false,
            awaited_until: Instant::ZERO,
            ends: Instant::NEVER,
        };
        self.absences.by_node.insert(name.clone(), absence);
        self.absences.has_changed = true;
    }

    /// This view was just accepted.
    pub(super) fn note_left_out(&mut self, now: Instant, view: &Arc<View>) {
        let Some(before) = &self.absences.seen.replace(view.clone()) else { return };
        for (name, member) in before.members() {
            let protocol = &self.protocol;
            if view.has(name, member.epoch) || name == protocol.me() || protocol.has_stopped(name) {
                continue;
            }
            // Others may have heard it for longer than this node.
            let silent_since = protocol.lease().map_or(Instant::ZERO, |_| now.before(protocol.silence_for(name)));
            let since = protocol.heard_serving_at(name).max(silent_since);
            // A view may bring the news of a lapse sooner than the node's own datagram.
            let is_unsure = protocol.is_unsure(now) || protocol.lease().is_none();
            let awaited_until = now + if is_unsure { protocol.timing().heartbeat / 2 } else { Duration::ZERO };
            self.begin_absence(before, name, since, (!is_unsure).then_some(Duration::ZERO));
            self.absences.by_node.get_mut(name).into_iter().for_each(|absence| absence.awaited_until = awaited_until);
        }
        self.follow_absences(now);
    }

    /// Ends the waits that are over, and determines the VIPs that still wait.
    pub(super) fn follow_absences(&mut self, now: Instant) {
        let mut absences = std::mem::take(&mut self.absences.by_node);
        let (before, mut next) = (absences.len(), Instant::NEVER);
        for (name, absence) in &mut absences {
            let over = (absence.over, absence.over_alone);
            next = next.min(self.follow_absence(now, name, absence));
            self.absences.has_changed |= over != (absence.over, absence.over_alone);
        }
        absences.retain(|name, absence| now < absence.ends && !self.protocol.has_stopped(name));
        self.absences.has_changed |= absences.len() < before;
        self.absences.by_node = absences;
        self.timers.set(Timer::Patience, next);
        if !std::mem::take(&mut self.absences.has_changed) {
            return;
        }
        // The successor of an absent node may be absent too, so the earliest absence counts.
        let mut in_order: Vec<(&NodeName, &Absence)> = self.absences.by_node.iter().collect();
        in_order.sort_by_key(|(_, absence)| std::cmp::Reverse(absence.view.id()));
        let waiting = in_order.into_iter().flat_map(|(name, it)| it.waiting(name).map(|(vip, _)| (vip, name.clone())));
        // Without a view, this node may have taken over from a daemon that said goodbye and is back.
        let is_taken = |vip: &Vip, name: &NodeName| name != self.protocol.me() && self.vips.alone().contains(vip);
        let awaited: BTreeMap<Vip, NodeName> = waiting.filter(|(vip, name)| !is_taken(vip, name)).collect();
        if awaited != *self.absences.awaited {
            self.absences.awaited = Arc::new(awaited);
            self.former_owners.look_again();
            self.assignment.probed_in = None;
            self.timers.set(Timer::Eligibility, Instant::ZERO);
        }
    }

    /// Returns when to look at this absence again.
    fn follow_absence(&self, now: Instant, name: &NodeName, absence: &mut Absence) -> Instant {
        let protocol = &self.protocol;
        let epoch = absence.view.members().get(name).map_or(0, |member| member.epoch);
        let has_next = |view: &&Arc<View>| view.members().get(name).is_some_and(|member| member.epoch > epoch);
        if protocol.accepted().filter(has_next).is_some_and(|view| self.is_eligible_in(view, name)) {
            absence.has_returned = true;
            // Its claims may follow its first report by a moment.
            absence.ends = absence.ends.min(now + protocol.timing().heartbeat);
        }
        let is_back = if name == protocol.me() { protocol.is_member() } else { protocol.is_back(now, name, epoch) };
        if is_back {
            absence.back_at.get_or_insert(now);
        }
        let (desired, lasted) = (&absence.by.desired, absence.back_at.unwrap_or(now).since(absence.since));
        let waits = desired.pools.values().map(|pool| desired.wait(pool));
        absence.over_alone = waits.filter(|wait| *wait <= lasted).max().unwrap_or_default();
        if name == protocol.me() {
            self.follow_peers(now, absence);
            return absence.ends;
        }
        let held_until = absence.back_at.map_or(absence.awaited_until, |at| at + protocol.return_time());
        let end_of = |wait: Duration| (absence.since + wait).max(held_until);
        while let Some(wait) = absence.next_wait() {
            if now < end_of(wait) {
                return end_of(wait).min(absence.ends);
            }
            absence.over = Some(wait);
        }
        absence.ends = absence.ends.min(end_of(absence.by.desired.longest_patience()));
        absence.ends
    }

    /// Whether a node without a view has to leave this VIP to its last owner for now. If the view names none, any peer may serve it.
    /// An owner that returns within the patience gets extra time to start serving.
    pub(super) fn waits_alone_for(&self, now: Instant, vip: Vip) -> bool {
        let (protocol, owner) = (&self.protocol, self.owner(vip));
        let Some(by) = self.in_force() else { return false };
        let wait = by.pool_of(vip).map_or(Duration::ZERO, |pool| by.desired.wait(pool));
        let may_be_paused = |peer: &NodeName| {
            let heard_at = protocol.heard_serving_at(peer);
            heard_at > Instant::ZERO
                && protocol.just_returned_at(now, peer).unwrap_or(now) < heard_at + wait
                && !protocol.has_stopped(peer)
                && !protocol.peers_heard(now).any(|(name, is_alone)| is_alone && name == peer)
        };
        !wait.is_zero() && protocol.peers().filter(|peer| owner.is_none_or(|owner| owner == *peer)).any(may_be_paused)
    }
}
