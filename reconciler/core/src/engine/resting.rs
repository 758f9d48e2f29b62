//! This node's own absence: the VIPs that it expects back after a lost lease.
//!
//! In: the lapse, the peers' messages about this node. Out: VIPs that are still this node's, and those whose services keep running. Not here:
//! the wait of the peers (`absences`).
//!
//! A VIP of a single-instance pool *rests*: the fence is closed for it, but the host accepts its traffic and no hook runs. The rest ends
//! before any successor's wait does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::absences::{Absence, Awaiting};
use super::timer::Timer;
use crate::manifest::desired::Attach;
use crate::name::NodeName;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::level::Level;

/// VIPs that rest, and what the peers say about this node.
#[derive(Debug, Default)]
pub(super) struct Resting {
    ends: BTreeMap<Vip, Instant>,
    /// The same VIPs, for the host and for reports.
    pub vips: Arc<BTreeSet<Vip>>,
    /// Peers whose last heartbeat awaited this node, each with [`Awaiting::over`].
    awaiting: BTreeMap<NodeName, Option<Duration>>,
    /// When this node last heard any peer, and last began to announce a VIP.
    heard_at: Instant,
    pub announced_at: Instant,
}

impl Engine {
    /// The incarnation has ended unplanned. Call this before its VIPs stop.
    pub(super) fn begin_rest(&mut self, now: Instant) {
        let (me, since) = (self.protocol.me().clone(), self.protocol.last_leased_at());
        let Some(view) = self.protocol.accepted().cloned() else { return };
        // A node of level 1 takes over at once.
        if self.vips.serves_nothing() || self.protocol.is_draining() || self.level_of(&view) < Level::SECOND {
            return;
        }
        self.begin_absence(&view, &me, since, None);
        let waiting = self.absences.by_node.get(&me).into_iter().flat_map(|absence| absence.waiting(&me));
        // Clocks may differ by 1 %, and the lease may have changed just now.
        let ends = waiting.map(|(vip, wait)| (vip, since + wait * 97 / 100));
        let rests =
            |(vip, end): &(Vip, Instant)| now < *end && self.vips.serves(*vip) && !self.vips.alone().contains(vip);
        let ends: Vec<(Vip, Instant)> = ends.filter(rests).collect();
        self.resting.ends.extend(ends);
        self.resting.vips = Arc::new(self.resting.ends.keys().copied().collect());
    }

    /// Until when the host accepts the traffic of a VIP that has just stopped, because it rests.
    pub(super) fn rests_until(&self, vip: Vip, attach: Attach) -> Option<Instant> {
        self.resting.ends.get(&vip).copied().filter(|_| attach == Attach::Interface)
    }

    /// Ends the rest of VIPs that are back, or will not be.
    pub(super) fn end_rests(&mut self, now: Instant) {
        if self.resting.ends.is_empty() {
            return;
        }
        let mut ends = std::mem::take(&mut self.resting.ends);
        let is_over = |(vip, end): &(&Vip, &Instant)| {
            let vip = **vip;
            let is_expected =
                self.absences.owner(vip) == Some(self.protocol.me()) || self.vips.starting().contains(&vip);
            let goes_on = now < **end && is_expected && !self.has_failing_check(vip);
            if self.vips.serves(vip) { self.vips.attached().contains(&vip) } else { !goes_on }
        };
        let over: Vec<Vip> = ends.iter().filter(is_over).map(|(vip, _)| *vip).collect();
        over.iter().for_each(|vip| _ = ends.remove(vip));
        for vip in over.iter().filter(|vip| !self.connections.keeps(**vip)) {
            self.vips.end_linger_by(*vip, now);
        }
        if !over.is_empty() {
            self.resting.vips = Arc::new(ends.keys().copied().collect());
        }
        let next = ends.values().copied().filter(|end| now < *end).min();
        self.timers.set(Timer::RestEnd, next.unwrap_or(Instant::NEVER));
        self.resting.ends = ends;
    }

    /// A peer's heartbeat has arrived, with this message about the nodes that it awaits, if any.
    pub(super) fn hear_of_absence(&mut self, now: Instant, from: &NodeName, content: Option<&[u8]>) {
        let all: Vec<Awaiting> = content.and_then(|content| postcard::from_bytes(content).ok()).unwrap_or_default();
        match all.into_iter().find(|awaiting| awaiting.node == *self.protocol.me()) {
            Some(Awaiting { over, missed_for, .. }) => {
                self.resting.awaiting.insert(from.clone(), over);
                self.protocol.was_missed_for(now, missed_for.min(Duration::from_secs(86_400)));
            }
            None => _ = self.resting.awaiting.remove(from),
        }
    }

    /// A VIP is still this node's only if no peer may have started it.
    pub(super) fn follow_peers(&self, now: Instant, absence: &mut Absence) {
        let gone_on = self.protocol.gone_on_from(now, &absence.view);
        let over = gone_on.map(|name| self.resting.awaiting.get(name).copied().unwrap_or(Some(Duration::MAX)));
        absence.over = over.fold(absence.over, Option::max);
        if self.protocol.is_draining() {
            absence.over = Some(Duration::MAX);
        }
    }

    /// A peer's heartbeat has arrived. If none did for a while, the switch may have dropped this node's announcements as well.
    pub(super) fn repeat_lost_announcements(&mut self, now: Instant) {
        let (last, timing) = (std::mem::replace(&mut self.resting.heard_at, now), self.protocol.timing());
        if now > last + timing.silence && self.resting.announced_at + timing.heartbeat > last {
            let announced: Vec<Vip> = self.held().filter(|vip| self.has_announced(*vip)).collect();
            self.announcer.again(now, &announced);
        }
    }
}
