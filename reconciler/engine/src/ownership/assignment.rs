//! The conditions for starting a VIP that the accepted view assigns to this node.
//!
//! The previous owner must have stopped. In a new cluster the members must have reported their
//! eligibility, so that VIPs do not move again at once. A VIP that no node served until now needs a
//! probe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::changes::VipStart;
use super::unserved::Unserved;
use super::vips::{Attachment, Vips};
use crate::cluster::{Cluster, PlacedView};
use crate::freshness::Freshness;
use crate::health::Health;
use rendezvip_lease::{Start, View, ViewId};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Maximum time for which a cluster that serves nothing waits until all members have reported their
/// eligibility.
const ELIGIBILITY_WAIT: Duration = Duration::from_secs(1);

/// Maximum time between the two views of a handover. A pool whose checks fail everywhere has no
/// owner in the first one.
const BETWEEN_OWNERS: Duration = Duration::from_secs(1);

/// How long a VIP that a node has served outside of a view needs no probe. Its next owner may have
/// to wait for the members' eligibility, and then for the second view of a handover.
const RECENTLY_SERVED: Duration = ELIGIBILITY_WAIT.saturating_add(BETWEEN_OWNERS);
/// Minimum pause between two rounds with the same inputs.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// The pause is at least this long for each waiting VIP. More VIPs wait for longer, so a fixed
/// pause would cost quadratic time.
const ROUND_PAUSE_PER_VIP: Duration = Duration::from_micros(50);

/// One pass over the VIPs that this node must start.
#[derive(Debug)]
pub(crate) struct Round {
    pub starts: Vec<VipStart>,
    /// Each assigned VIP is in `starts` or waits for an absent peer. So a VIP that does not start
    /// now needs other inputs first.
    pub(super) is_complete: bool,
    pub(super) inputs: RoundInputs,
}

/// The versions of everything that can end the wait of a VIP after a complete round.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub(super) struct RoundInputs {
    pub view: Option<ViewId>,
    pub absences: u64,
    pub free_vips: u64,
}

#[derive(Debug, Default)]
pub(super) struct Assignment {
    unserved: Unserved,
    /// VIPs that a node served until just before a view named their owner, and until when that
    /// owner needs no probe.
    handed_over: BTreeMap<Vip, Instant>,
    /// The end of [`ELIGIBILITY_WAIT`], while the node waits.
    eligibility_wait_ends: Option<Instant>,
    /// Thousands of VIPs may wait for their probes, so not every step repeats a round.
    last_round: Freshness<RoundInputs>,
}

impl Assignment {
    pub(crate) fn next_deadline(&self, vips: &Vips) -> Instant {
        match self.eligibility_wait_ends {
            Some(end) if !vips.starting().is_empty() => end,
            _ => Instant::NEVER,
        }
    }

    pub(crate) fn awaits_eligibilities(&self, now: Instant) -> bool {
        self.eligibility_wait_ends.is_some_and(|end| now < end)
    }

    /// Whether a node served this VIP until a moment ago, although the previous view names no
    /// owner.
    pub(crate) fn is_handed_over(&self, now: Instant, vip: Vip) -> bool {
        self.handed_over.get(&vip).is_some_and(|until| now < *until)
    }

    pub(crate) fn is_unserved(&self, vip: Vip) -> bool {
        self.unserved.contains(vip)
    }

    /// Learns from the nodes' records which VIPs are served, and so need no probe before a start.
    pub(crate) fn read_records(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        has_conflict: impl Fn(Vip) -> bool,
    ) {
        self.unserved.read_records(cluster);
        let protocol = cluster.protocol();
        let me = cluster.me();
        // A peer that does not hear this node will not stop for it, which only a probe shows.
        let peers =
            protocol.peer_names().filter(|peer| protocol.does_hear(now, peer, me) == Some(true));
        for record in peers.chain([me]).filter_map(|name| cluster.record_of(name)) {
            for &vip in record.served.iter().filter(|vip| !has_conflict(**vip)) {
                self.unserved.remove(vip);
                self.handed_over.insert(vip, now + RECENTLY_SERVED);
            }
        }
    }

    pub(crate) fn forget_undeclared(&mut self, generation: &Generation) {
        self.unserved.forget_undeclared(generation);
    }

    /// Compares a new view with the one before it, to find the VIPs that need a probe.
    pub(crate) fn compare_owners(
        &mut self,
        now: Instant,
        before: Option<&PlacedView>,
        placed: &PlacedView,
        was_served_outside_view: impl Fn(Vip) -> bool,
    ) {
        self.handed_over.retain(|_, until| now < *until);
        for (index, ranked) in placed.generation.ranking.vips().iter().enumerate() {
            let vip = ranked.vip;
            let has_owner = placed.placement.owner(index).is_some();
            if has_owner && was_served_outside_view(vip) {
                self.handed_over.insert(vip, now + RECENTLY_SERVED);
            }
            let Some(before) = before else { continue };
            match before.owner(vip) {
                Some(previous)
                    if !has_owner && is_in_both(&before.view, &placed.view, previous) =>
                {
                    self.handed_over.insert(vip, now + BETWEEN_OWNERS);
                }
                None if has_owner && !self.is_handed_over(now, vip) => self.unserved.insert(vip),
                _ => {}
            }
        }
    }

    /// Begins or ends [`ELIGIBILITY_WAIT`] after a new view.
    pub(crate) fn await_eligibilities(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        are_vips_served: bool,
    ) {
        if !cluster.expects_an_eligibility()
            || self.eligibility_wait_ends.is_some_and(|end| now >= end)
        {
            self.eligibility_wait_ends = None;
        } else if cluster.protocol().is_member() && !are_vips_served {
            self.eligibility_wait_ends.get_or_insert(now + ELIGIBILITY_WAIT);
        }
    }

    /// Shortens [`ELIGIBILITY_WAIT`] if peers have served VIPs without a quorum, because they stop
    /// for the first view with owners. Only the nodes of a pair wait for each other.
    pub(crate) fn hurry_after_minority(&mut self, now: Instant, cluster: &Cluster) {
        let mut records =
            cluster.protocol().peers_heard(now).filter_map(|(peer, _)| cluster.record_of(peer));
        if let Some(end) = &mut self.eligibility_wait_ends
            && cluster.partner().is_none()
            && records.any(|record| !record.served.is_empty())
        {
            *end = (now + cluster.timing().heartbeat).min(*end);
        }
    }

    /// Returns whether a round could start any VIP now.
    pub(crate) fn begin_round(&mut self, now: Instant, inputs: RoundInputs) -> bool {
        if self.awaits_eligibilities(now) {
            return false;
        }
        self.eligibility_wait_ends = None;
        self.last_round.is_stale(now, &inputs)
    }

    /// Ends a round after which this number of VIPs still wait.
    pub(crate) fn end_round(&mut self, now: Instant, round: &Round, waiting: usize) {
        let pause = ROUND_PAUSE_PER_VIP
            .saturating_mul(u32::try_from(waiting).unwrap_or(u32::MAX))
            .max(ROUND_PAUSE);
        self.last_round =
            Freshness::new(round.inputs, if round.is_complete { now + pause } else { now });
    }
}

/// Whether the record of an owner shows that it already serves its VIPs. After a restart with a
/// long lease on disk, this node may have missed the views in which its peers served without it.
pub(super) fn does_peer_serve(cluster: &Cluster, placed: &PlacedView) -> bool {
    cluster.protocol().peer_names().any(|peer| {
        let Some(record) = cluster.record_of(peer) else { return false };
        let has_won = record.tie.as_ref().is_some_and(|tie| tie.won_with.is_some());
        (has_won || record.started == Some(placed.view.id()))
            && (0..placed.placement.len()).any(|index| placed.placement.owner(index) == Some(peer))
    })
}

/// Whether the same incarnation of a node is a member of both views.
fn is_in_both(before: &View, view: &View, name: &NodeName) -> bool {
    before.members().get(name).is_some_and(|member| view.has(name, member.epoch))
}

/// The assigned VIPs for which no other node can answer any more. This is the rule that prevents
/// two owners.
pub(super) fn released_vips(
    now: Instant,
    cluster: &Cluster,
    view: &View,
    vips: &Vips,
    may_be_alone: &BTreeSet<Vip>,
) -> Vec<Vip> {
    let starting = vips.starting().iter().copied();
    match cluster.protocol().may_start(now) {
        Start::Nothing => Vec::new(),
        Start::All => starting.collect(),
        Start::After(before) => {
            let is_released = |vip: &Vip| match cluster.owner_in(&before, *vip) {
                // The lease of an owner that the view left out is over. A member must report that
                // it has stopped.
                Some(owner) => {
                    let is_left_out = !is_in_both(&before, view, owner);
                    is_left_out || cluster.protocol().is_known_clean(owner)
                }
                // Members fence an on-demand VIP only once it has an owner. Before that, another
                // announcer on their hosts could reply to the probes.
                None if cluster.pool_of(*vip).is_some_and(|pool| pool.is_on_demand()) => false,
                // A node without a view may still serve a VIP that had no owner.
                None => !may_be_alone.contains(vip),
            };
            starting.filter(is_released).collect()
        }
    }
}

/// How this node would attach a VIP of a view. `None` if it cannot have the VIP.
pub(crate) fn attachment_in(
    cluster: &Cluster,
    health: &Health,
    view: &View,
    vip: Vip,
) -> Option<Attachment> {
    // The eligibility excludes a forbidden VIP already. Check again, so that no repository can
    // assign it.
    if health.forbids(vip) {
        return None;
    }
    let pool = cluster.generation(&view.body().generation)?.pool_of(vip)?;
    let interface = interface_for(pool, cluster.eligibility_in(view, cluster.me())?, vip)?;
    Some(Attachment::new(interface, pool, vip))
}
