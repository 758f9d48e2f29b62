//! Reports confirmations and stalls to the part `adaptive`, and asks for the lease that it chooses.
//!
//! Any choice is safe. Each datagram names the L that counts for it, and D for a peer outlasts
//! every L that the peer named (`hear`). So each node changes its own L from one datagram to the
//! next, and needs no vote.

use std::ops::Range;
use std::time::Duration;

use super::{LeaseCause, PauseSummary, Protocol, Strain, Tuning};
use crate::adaptive::ladder::{Confirmation, STABLE_VIEW, needed_round_trip};
use crate::pacing::requests::late_after;
use crate::peer::Peer;
use crate::timing::Timing;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// The number of requests that a late peer must miss before it counts towards a lost quorum. One
/// lost packet is no pause.
const MISSED_REQUESTS: u32 = 2;

impl Protocol {
    /// Sets how this node chooses its lease.
    pub fn set_tuning(&mut self, now: Instant, tuning: Tuning) {
        if self.ladder.tuning() != tuning {
            self.ladder.set_tuning(tuning);
            self.adapt_lease(now);
        }
    }

    /// Sets whether this node keeps failing. It then asks for no long lease, so that its peers can
    /// replace it.
    pub fn set_unsteady(&mut self, now: Instant, is_unsteady: bool) {
        if self.ladder.is_unsteady() != is_unsteady {
            self.ladder.set_unsteady(is_unsteady);
            self.adapt_lease(now);
        }
    }

    /// The lease that this node asks for now.
    pub fn asked_lease(&self) -> Duration {
        self.ladder.asked_lease(&self.timing)
    }

    /// The time after which peers declare this node dead once the view is stable, and the reason.
    pub fn failover_time(&self, now: Instant) -> (Duration, LeaseCause) {
        let is_view_stable = true;
        let (lease, cause) = self.choose_lease(now, is_view_stable);
        (self.silence_for_lease(lease), cause)
    }

    /// The lease to ask for: the ladder's rung, or a longer one if the tie-breaker needs time for a
    /// push.
    fn choose_lease(&self, now: Instant, is_view_stable: bool) -> (Duration, LeaseCause) {
        let (lease, cause) = self.ladder.choose_rung(now, &self.timing, is_view_stable);
        match self.tie_lease(lease) {
            Some(for_push) if for_push > lease => (for_push, LeaseCause::Push),
            _ => (lease, cause),
        }
    }

    /// The times that follow from the lease that this node asks for.
    pub(super) fn own_times(&self) -> Timing {
        self.ladder.own_times(&self.timing)
    }

    /// The lease that a node of a pair would ask for without a tie-breaker.
    pub(super) fn lease_without_push(&self, now: Instant) -> Duration {
        let is_view_stable = false;
        let (lease, _) = self.ladder.choose_rung(now, &self.timing, is_view_stable);
        lease
    }

    /// Chooses the lease for the next datagrams. No datagram of this step may be composed yet.
    pub(super) fn adapt_lease(&mut self, now: Instant) {
        let table = self.peer_table(now);
        let is_connected = self.multicaster.serves_all_present(&table);
        let round_trip = needed_round_trip(&table);
        self.ladder.note_network(now, is_connected, round_trip);
        let before = self.asked_lease();
        let (lease, _) = self.choose_lease(now, now >= self.current.accepted_at + STABLE_VIEW);
        self.ladder.ask_for(now, &self.timing, lease);
        // Peers may forget a longer lease once they hear of a shorter one, so earlier
        // acknowledgements must shrink with it. They never forget the declared lease.
        let covered = self.asked_lease().max(self.timing.lease);
        if covered < before {
            self.shorten_acks(now, covered);
        }
    }

    /// Handles a peer's echo. Once a quorum has echoed a newer datagram than before, that is a
    /// *confirmation*. A long gap between two of them counts as a pause, and may lengthen the
    /// lease.
    pub(super) fn note_confirmation(&mut self, now: Instant) {
        let Some(view) = self.accepted() else { return };
        // The send time of the newest datagram that a quorum has echoed.
        let sent_at = self.majority_until(view.configuration(), |peer| peer.echoed_at);
        self.ladder.note_echo(sent_at);
        let is_quorum_by_itself = sent_at == Instant::NEVER;
        let needs_echoes = self.lease.is_some() && !self.own.goodbye && !is_quorum_by_itself;
        let Some(gap) = self.pauses.confirm(now, sent_at, needs_echoes) else { return };

        // A gap counts as a pause even if an extended lease has survived it. The time for a long
        // round trip does not count.
        let unextended_lease = self.asked_lease().min(self.timing.lease);
        let shortest_pause = unextended_lease + needed_round_trip(&self.peer_table(now));
        if gap.age() >= shortest_pause {
            self.pauses.note_long_gap(gap, self.multicast_interval(now));
        }
        self.note_confirmation_age(now, gap.age());
    }

    /// Lengthens the lease if a quorum's confirmation came late. `age` is how old the previous
    /// confirmation had become.
    pub(super) fn note_confirmation_age(&mut self, now: Instant, age: Duration) {
        let confirmation = Confirmation {
            age,
            multicast_interval: self.multicast_interval(now),
            lost_quorum_recently: self.lost_quorum_recently(now),
        };
        if self.ladder.note_confirmation(now, &self.timing, confirmation) {
            self.adapt_lease(now);
        }
    }

    /// Keeps this node and its peers from taking the gap that begins now for a stall.
    pub const fn note_lost_link(&mut self, now: Instant) {
        self.ladder.note_own_lost_link(now);
    }

    /// Handles the [`Self::lost_link_message`] of a peer.
    pub const fn hear_of_lost_link(&mut self, now: Instant) {
        self.ladder.note_lost_link(now);
    }

    /// The message that this node has lost a link, until a quorum has received it. The other node
    /// of a pair misses its confirmations too, and cannot see the cause.
    pub fn lost_link_message(&self) -> Option<Vec<u8>> {
        self.ladder.has_unreported_loss().then(|| Kind::LostLink.message(&[]))
    }

    /// Takes the length of the last pause from a peer's report, if this host could not measure it
    /// because its clock stopped.
    pub fn was_missed_for(&mut self, now: Instant, length: Duration) {
        if self.pauses.learn_length(length) {
            self.note_confirmation_age(now, length + self.multicast_interval(now));
        }
    }

    fn multicast_interval(&self, now: Instant) -> Duration {
        self.multicaster.interval(&self.peer_table(now))
    }

    /// Notes whether the heartbeats of a quorum are overdue. Call this before the events of a step.
    pub(super) fn notice_overdue_quorum(&mut self, now: Instant) {
        if !self.pauses.has_patience() {
            return;
        }
        let Some(view) = self.accepted() else { return };
        let table = self.peer_table(now);
        let requests = self.timing.retry * MISSED_REQUESTS;
        let overdue_at = |peer: &Peer| match peer.contact.heard_at {
            Some(at) => at + late_after(&table, &self.multicaster, peer) + requests,
            None => Instant::ZERO,
        };
        let due = self.majority_until(view.configuration(), overdue_at);
        self.pauses.expect_quorum(now, &self.timing, due);
    }

    /// Whether this node has lacked a quorum until a moment ago. Silent peers may then be victims
    /// of the same fault.
    pub fn lost_quorum_recently(&self, now: Instant) -> bool {
        now < self.pauses.unsure_until()
    }

    /// Sets how long a silent peer may be merely paused.
    pub const fn set_patience(&mut self, patience: Duration) {
        self.pauses.set_patience(patience);
    }

    /// The longest patience of the cluster and its pools.
    pub const fn patience(&self) -> Duration {
        self.pauses.patience()
    }

    /// The last stall of this node that was longer than the declared lease.
    pub fn last_stall(&self) -> Range<Instant> {
        self.pauses.last_long_stall()
    }

    /// When the datagram left on which this node's last lost lease rested.
    pub const fn last_leased_at(&self) -> Instant {
        self.pauses.last_leased_at()
    }

    /// The pauses of this node.
    pub const fn pauses(&self) -> PauseSummary {
        self.pauses.summary()
    }

    /// The strain of each rung, if it changed.
    pub fn take_strains(&mut self) -> Option<Vec<Strain>> {
        self.ladder.take_strains()
    }

    /// Restores the strains that an earlier run of the daemon saved.
    pub fn restore_strains(&mut self, now: Instant, strains: &[Strain]) {
        self.ladder.restore_strains(now, strains);
    }
}
