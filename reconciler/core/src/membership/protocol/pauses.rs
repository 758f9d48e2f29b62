//! Detects pauses, which are times in which no quorum confirmed this node. After a pause the node
//! is slower to exclude silent peers, because the same fault may have hit them, and quicker to
//! readmit peers that return.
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

/// How long a node without a quorum keeps sending extra requests to a member that it no longer
/// hears.
const SEARCH: Duration = Duration::from_secs(30);
/// The maximum number of peers for those extra requests ([`SEARCH`]). With more peers, regular
/// heartbeats are frequent enough.
const MAX_SEARCHED_PEERS: usize = 8;

/// A time without a quorum's confirmation that a short lease does not survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Pause {
    /// When the pause ended.
    pub ended: Instant,
    /// The length of the pause, to within half a heartbeat. It is zero while only the peers know
    /// it, because this host's clock stopped too.
    pub length: Duration,
    /// Whether this host stalled. Otherwise it reached no quorum.
    pub is_own: bool,
}

/// The pauses of this node.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Pauses {
    /// The longest patience of the cluster and its pools.
    pub patience: Duration,
    /// When the newest datagram left that a quorum echoed, and when the echo arrived. `None` after
    /// a planned change.
    confirmed: Option<(Instant, Instant)>,
    /// The longest stall since the last confirmation.
    pub stall: Duration,
    /// Until this time, a silent member may have been hit by the same fault that kept the quorum
    /// from this node.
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

    /// When the datagram left on which this node's last lost lease rested.
    pub const fn last_leased_at(&self) -> Instant {
        self.pauses.leased_at
    }

    /// When this node last heard a peer that had a lease or was alone.
    pub fn heard_serving_at(&self, name: &NodeName) -> Instant {
        self.peers.get(name).map_or(Instant::ZERO, |peer| peer.serving_at)
    }

    /// The time of a peer's recent return. The peer needs D and a heartbeat to count as alone, and
    /// another heartbeat to report that.
    pub fn just_returned_at(&self, now: Instant, name: &NodeName) -> Option<Instant> {
        let peer = self.peers.get(name).filter(|peer| self.is_heard(now, peer))?;
        peer.contact
            .steady_since
            .filter(|since| now < *since + self.timing.silence + self.timing.heartbeat * 2)
    }

    /// The time after which a peer is silent.
    pub fn silence_for(&self, name: &NodeName) -> Duration {
        self.peers.get(name).map_or(self.timing.silence, |peer| self.silence_of(peer.contact.lease))
    }

    /// Maximum time from the return of a peer until a view has its eligibility.
    pub fn return_time(&self) -> Duration {
        self.timing.join / 2 + self.disk.longest
    }

    /// Like [`Self::return_time`], for a peer that must first prove that it is steady.
    pub fn rejoin_time(&self) -> Duration {
        self.timing.join + self.return_time()
    }

    /// Did the peer say goodbye because its daemon stops? After a lapse it says goodbye too, and
    /// still reports what it could serve.
    pub fn has_stopped(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| {
            peer.goodbye && peer.reported.eligibility == self.bodies.empty_eligibility
        })
    }

    /// Whether this node exchanges heartbeats with an incarnation of the peer after `epoch`. Just
    /// after a lost quorum, hearing the peer is enough.
    pub fn is_back(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        self.present_epoch(name) > epoch
            && self
                .does_hear(now, name, &self.me)
                .is_some_and(|hears| hears || self.lost_quorum_recently(now))
    }

    /// The reachable peers that have moved from `view` to a later view without this node's
    /// incarnation.
    pub fn peers_that_moved_on<'a>(
        &'a self,
        now: Instant,
        view: &'a View,
    ) -> impl Iterator<Item = &'a NodeName> {
        let epoch = view.members().get(&self.me).map_or(0, |member| member.epoch);
        let has_gone_on = move |peer: &Peer| {
            let later = peer
                .reported
                .accepted
                .filter(|id| *id > view.id())
                .and_then(|id| self.bodies.views.get(&id));
            self.is_heard(now, peer)
                && !peer.goodbye
                && later.is_some_and(|later| !later.has(&self.me, epoch))
        };
        self.peers.iter().filter(move |(_, peer)| has_gone_on(peer)).map(|(name, _)| name)
    }

    /// Whether this node has lacked a quorum until a moment ago. Silent peers may then be victims
    /// of the same fault.
    pub fn lost_quorum_recently(&self, now: Instant) -> bool {
        now < self.pauses.unsure_until
    }

    /// Extends `unsure_until` while a quorum is overdue: the longer it is, the longer its last
    /// members may take to return. Call this before the events of a step.
    pub(super) fn notice_overdue_quorum(&mut self, now: Instant) {
        if self.pauses.patience.is_zero() {
            return;
        }
        let Some(view) = self.accepted() else { return };
        let Timing { retry, settle, .. } = self.timing;
        let due = |peer: &Peer| {
            peer.contact.heard_at.map_or(Instant::ZERO, |at| at + self.late_after(peer) + retry * 2)
        };
        let overdue = now.since(self.majority_until(view.configuration(), due));
        if !overdue.is_zero() {
            let wait = retry * 3 + overdue.min(settle) * 4;
            self.pauses.unsure_until = self.pauses.unsure_until.max(now + wait.min(settle));
        }
    }

    /// Whether the peers' reports may be stale. After a pause, old datagrams wait in the socket, so
    /// a quorum must first echo a new one.
    pub(super) fn may_have_stale_reports(&mut self, now: Instant) -> bool {
        if !self.lost_quorum_recently(now) {
            return false;
        }
        let Some(view) = self.accepted() else { return false };
        let is_old = self
            .majority_until(view.configuration(), |peer| peer.echo_until.unwrap_or_default())
            <= now;
        // Proposals that wait for silent members are due then, too.
        self.wake(self.pauses.unsure_until);
        is_old
    }

    /// Should this node ask a silent peer between regular heartbeats?
    pub(super) fn searches_for(&self, now: Instant, peer: &Peer) -> bool {
        self.lost_quorum_recently(now)
            && self.peers.len() <= MAX_SEARCHED_PEERS
            && !peer.goodbye
            && now < peer.serving_at + SEARCH
    }

    /// Handles the return of a peer. If it was steady before and has only paused, its next
    /// incarnation need not prove that again.
    pub(super) fn handle_peer_return(&mut self, now: Instant, name: &NodeName) {
        let patience = self.pauses.patience;
        let join = self.timing.join;
        if patience.is_zero() || self.has_stopped(name) {
            return;
        }
        let Some(peer) = self.peers.get_mut(name) else { return };
        let Some(since) = peer.contact.steady_since else { return };
        let Some(last) = peer.contact.heard_at else { return };
        // The ports of a switch return one by one, so the patience also counts from a lost quorum.
        if last >= since + join && now <= last.max(self.pauses.unsure_until) + patience {
            peer.trusted = Some((peer.epoch, now + join));
        }
        if peer.trusted.is_some_and(|(_, until)| now < until) {
            self.tell_all();
        }
    }

    /// Handles a peer's echo. If it completes a quorum after a long gap, the gap is recorded as a
    /// pause.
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
        let age = now.since(sent);
        let gap = now.since(arrived);
        let is_new = self.pauses.last.is_none_or(|last| sent >= last.ended);
        if is_new && age >= self.asked_lease().min(self.timing.lease) + self.needed_round_trip(now)
        {
            // A stall began before the deadline that it missed, and after the last echo.
            let is_own = stall > (gap / 3).min(gap.saturating_sub(self.multicast_interval()) / 2);
            self.add_pause(Pause {
                ended: now,
                length: if is_own { (gap + stall) / 2 } else { gap },
                is_own,
            });
        }
        self.note_confirmation_age(now, age);
    }

    /// Stops waiting for a silent peer after this node has won a tie. The node reaches the git
    /// server, so the network works.
    pub(super) fn trust_silence(&mut self) {
        self.pauses.unsure_until = Instant::ZERO;
        self.forget_confirmation();
        self.tell_all();
    }

    /// Keeps the next gap between two confirmations from counting as a pause, because it is
    /// planned.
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

    /// Ends the lease after this host's clock has stopped for a while, which makes acknowledgements
    /// seem younger than they are. The sign is a peer that declares this node gone while its
    /// acknowledgement still counts here.
    pub(super) fn wake_from_freeze(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.ack_until = None;
            peer.echo_until = None;
        }
        self.sent_log.shorten(Duration::ZERO);
        if self.lease.is_some() {
            self.lease = self.lease.min(Some(now));
            self.lapses_at = now;
            self.add_pause(Pause { ended: now, length: Duration::ZERO, is_own: true });
            self.forget_confirmation();
            self.wake(now);
        }
    }

    /// Takes the length of the last pause from a peer's report, if this host could not measure it
    /// because its clock stopped.
    pub fn was_missed_for(&mut self, now: Instant, length: Duration) {
        if let Some(last) =
            self.pauses.last.filter(|last| last.length.is_zero() && !length.is_zero())
        {
            self.add_pause(Pause { length, ..last });
            self.note_confirmation_age(now, length + self.multicast_interval());
        }
    }
}
