//! Pauses: times in which no quorum confirmed this node, and the care that follows them.
//!
//! In: echoes of peers, stalls, time. Out: each [`Pause`], whether the silence of a peer may be the network's fault, and peers that may
//! return at once. Not here: the lease that follows (`ladder`), VIPs that wait for their owner (`engine`).
//!
//! Safety does not depend on this file. It delays or advances proposals, and ends leases early.

use std::time::Duration;

use serde::Serialize;

use super::Protocol;
use crate::membership::peer::Peer;
use crate::membership::timing::Timing;
use crate::membership::view::View;
use crate::name::NodeName;
use crate::time::Instant;

/// For so long after it last heard a member, a node without a quorum asks it more often than once in a heartbeat.
const SEARCH: Duration = Duration::from_secs(30);
/// Maximum number of peers for that. With more, heartbeats are frequent enough.
const SEARCHED: usize = 8;

/// A time without a quorum's confirmation that a short lease does not survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Pause {
    /// Its end.
    pub ended: Instant,
    /// Its length, to within half a heartbeat. Zero while only the peers know it, because the clock stopped too.
    pub length: Duration,
    /// Whether this host stalled. Otherwise it reached no quorum.
    pub is_own: bool,
}

/// The pauses of this node.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Pauses {
    /// The longest patience of the cluster and its pools.
    pub patience: Duration,
    /// When the newest datagram left that a quorum echoed, and when the echo arrived. `None` after a planned change.
    confirmed: Option<(Instant, Instant)>,
    /// The longest stall since then.
    pub stall: Duration,
    /// Until then, a silent member may have been hit by the same fault that kept the quorum from this node.
    unsure_until: Instant,
    /// When the datagram left on which the last lease rested.
    pub leased_at: Instant,
    last: Option<Pause>,
    count: u64,
    total: Duration,
}

impl Protocol {
    /// Sets how long a silent peer may be merely paused.
    pub const fn set_patience(&mut self, patience: Duration) {
        self.pauses.patience = patience;
    }

    /// The last pause, and the number and total length of all that ended within the patience.
    pub const fn pauses(&self) -> (Option<Pause>, u64, Duration) {
        (self.pauses.last, self.pauses.count, self.pauses.total)
    }

    /// No later than this, a quorum last heard the incarnation that lapsed last.
    pub const fn last_leased_at(&self) -> Instant {
        self.pauses.leased_at
    }

    /// When this node last heard a peer that had a lease or was alone.
    pub fn heard_serving_at(&self, name: &NodeName) -> Instant {
        self.peers.get(name).map_or(Instant::ZERO, |peer| peer.serving_at)
    }

    /// The time of a peer's recent return. The peer needs D and a heartbeat to count as alone, and another heartbeat to report that.
    pub fn just_returned_at(&self, now: Instant, name: &NodeName) -> Option<Instant> {
        let peer = self.peers.get(name).filter(|peer| self.is_heard(now, peer))?;
        peer.contact.steady_since.filter(|since| now < *since + self.timing.silence + self.timing.heartbeat * 2)
    }

    /// The time after which a peer is silent.
    pub fn silence_for(&self, name: &NodeName) -> Duration {
        self.peers.get(name).map_or(self.timing.silence, |peer| self.silence_of(peer.contact.lease))
    }

    /// Maximum time from the return of a peer until a view has its eligibility.
    pub fn return_time(&self) -> Duration {
        self.timing.join / 2 + self.disk.longest
    }

    /// Did the peer say goodbye because its daemon stops? After a lapse it says goodbye too, and still reports what it could serve.
    pub fn has_stopped(&self, name: &NodeName) -> bool {
        self.peers
            .get(name)
            .is_some_and(|peer| peer.goodbye && peer.reported.eligibility == self.bodies.empty_eligibility)
    }

    /// Does this node exchange heartbeats with a later incarnation of the peer? After a lost quorum it is enough to hear that.
    pub fn is_back(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        self.present_epoch(name) > epoch
            && self.does_hear(now, name, &self.me).is_some_and(|hears| hears || self.is_unsure(now))
    }

    /// Reachable peers that have gone on from this view to one without this node's incarnation in it.
    pub fn gone_on_from<'a>(&'a self, now: Instant, view: &'a View) -> impl Iterator<Item = &'a NodeName> {
        let epoch = view.members().get(&self.me).map_or(0, |member| member.epoch);
        let has_gone_on = move |peer: &Peer| {
            let later = peer.reported.accepted.filter(|id| *id > view.id()).and_then(|id| self.bodies.views.get(&id));
            self.is_heard(now, peer) && !peer.goodbye && later.is_some_and(|later| !later.has(&self.me, epoch))
        };
        self.peers.iter().filter(move |(_, peer)| has_gone_on(peer)).map(|(name, _)| name)
    }

    /// Has this node been without a quorum until a moment ago?
    pub fn is_unsure(&self, now: Instant) -> bool {
        now < self.pauses.unsure_until
    }

    /// Comes before the events of a step. The longer a quorum was overdue, the longer its last members may take to return.
    pub(super) fn notice_overdue_quorum(&mut self, now: Instant) {
        let Some(view) = self.accepted().filter(|_| !self.pauses.patience.is_zero()) else { return };
        let Timing { retry, settle, .. } = self.timing;
        let due = |peer: &Peer| peer.contact.heard_at.map_or(Instant::ZERO, |at| at + self.late_of(peer) + retry * 2);
        let overdue = now.since(self.majority_until(view.configuration(), due));
        if !overdue.is_zero() {
            let wait = retry * 3 + overdue.min(settle) * 4;
            self.pauses.unsure_until = self.pauses.unsure_until.max(now + wait.min(settle));
        }
    }

    /// After a pause, the datagrams in the socket tell an old story, until a quorum answers a new one.
    pub(super) fn may_know_old_news(&mut self, now: Instant) -> bool {
        let Some(view) = self.accepted().filter(|_| self.is_unsure(now)) else { return false };
        let is_old = self.majority_until(view.configuration(), |peer| peer.echo_until.unwrap_or_default()) <= now;
        // Proposals that wait for silent members are due then, too.
        self.wake(self.pauses.unsure_until);
        is_old
    }

    /// Should this node ask a silent peer out of turn?
    pub(super) fn searches(&self, now: Instant, peer: &Peer) -> bool {
        self.is_unsure(now) && self.peers.len() <= SEARCHED && !peer.goodbye && now < peer.serving_at + SEARCH
    }

    /// A peer is heard again. If it was steady before and has only paused, its next incarnation need not prove that again.
    pub(super) fn welcome(&mut self, now: Instant, name: &NodeName) {
        let (patience, join) = (self.pauses.patience, self.timing.join);
        if patience.is_zero() || self.has_stopped(name) {
            return;
        }
        let is_unsure = self.is_unsure(now);
        let Some(peer) = self.peers.get_mut(name) else { return };
        let Some((since, last)) = peer.contact.steady_since.zip(peer.contact.heard_at) else { return };
        if last >= since + join && (is_unsure || now <= last + patience) {
            peer.trusted = Some((peer.epoch, now + join));
        }
        if peer.trusted.is_some_and(|(_, until)| now < until) {
            self.tell_all();
        }
    }

    /// A peer's echo has arrived.
    pub(super) fn note_confirmation(&mut self, now: Instant) {
        let Some(view) = self.accepted() else { return };
        let sent = self.majority_until(view.configuration(), |peer| peer.echoed_at);
        let has_lease = self.lease.is_some() && !self.own.goodbye && sent != Instant::NEVER;
        let before = self.pauses.confirmed;
        if before.is_some_and(|(before, _)| sent <= before) {
            return;
        }
        self.pauses.confirmed = has_lease.then_some((sent, now));
        let stall = std::mem::take(&mut self.pauses.stall);
        let Some((sent, arrived)) = before else { return };
        let (age, gap) = (now.since(sent), now.since(arrived));
        let is_new = self.pauses.last.is_none_or(|last| sent >= last.ended);
        if is_new && age >= self.asked_lease().min(self.timing.lease) + self.needed_round_trip(now) {
            // A stall began before the deadline that it missed, and after the last echo.
            let is_own = stall > (gap / 3).min(gap.saturating_sub(self.multicast_interval()) / 2);
            self.add_pause(Pause { ended: now, length: if is_own { (gap + stall) / 2 } else { gap }, is_own });
        }
        self.note_age(now, age);
    }

    /// This node has won a tie. It reaches the git server, so the silence of its peer is no fault of the whole network.
    pub(super) fn trust_silence(&mut self) {
        self.pauses.unsure_until = Instant::ZERO;
        self.forget_confirmation();
        self.tell_all();
    }

    /// The next gap between two confirmations is planned.
    pub(super) const fn forget_confirmation(&mut self) {
        self.pauses.confirmed = None;
    }

    fn add_pause(&mut self, pause: Pause) {
        self.pauses.last = Some(pause);
        if !pause.length.is_zero() && pause.length <= self.pauses.patience {
            self.pauses.count += 1;
            self.pauses.total += pause.length;
        }
    }

    /// A peer calls this node gone while its acknowledgement still counts here. So this host's clock has stopped for a while, and no
    /// acknowledgement is as young as it seems.
    pub(super) fn wake_from_freeze(&mut self, now: Instant) {
        self.peers.values_mut().for_each(|peer| (peer.ack_until, peer.echo_until) = (None, None));
        self.pace.shorten(Duration::ZERO);
        if self.lease.is_some() {
            (self.lease, self.lapses_at) = (self.lease.min(Some(now)), now);
            self.add_pause(Pause { ended: now, length: Duration::ZERO, is_own: true });
            self.forget_confirmation();
            self.wake(now);
        }
    }

    /// A peer missed this node for so long. That is news if the clock of this host stopped.
    pub fn was_missed_for(&mut self, now: Instant, length: Duration) {
        if let Some(last) = self.pauses.last.filter(|last| last.length.is_zero() && !length.is_zero()) {
            self.add_pause(Pause { length, ..last });
            self.note_age(now, length + self.multicast_interval());
        }
    }
}
