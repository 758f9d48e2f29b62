//! Adapts this node's times to its host and its network. `pauses` measures the gaps between the
//! confirmations of a quorum, `strain` remembers how often they recur, and `ladder` chooses a lease
//! that outlasts them.
//!
//! A *confirmation* occurs whenever a quorum has echoed a newer datagram of this node. The
//! *patience* is the declared time for which a silent node may be merely paused.
//!
//! Any choice is safe, so each node changes its own lease from one datagram to the next, and needs
//! no vote.

mod ladder;
mod pauses;
mod strain;

use std::ops::Range;
use std::time::Duration;

use serde::Serialize;

use crate::knowledge::Knowledge;
use crate::sender::Network;
use crate::timing::{Timing, Tuning};
use rendezvip_lease::Peer;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

pub use ladder::LeaseCause;
use ladder::{Confirmation, Ladder, STABLE_VIEW};
use pauses::Pauses;
pub use pauses::{Pause, PauseSummary};
pub use strain::Strain;

/// The number of requests that a late peer must miss before it counts towards a lost quorum. One
/// lost packet is no pause.
const MISSED_REQUESTS: u32 = 2;

/// The time that the lease of a pair must leave for a push to git.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeForPush {
    pub needed: Duration,
    /// The longest lease.
    pub longest: Duration,
}

/// The pauses of this node, and the lease that follows from them. A method that returns `true`
/// calls for [`Self::adapt`].
#[derive(Debug, Clone, Default, Serialize)]
pub struct Tuner {
    ladder: Ladder,
    pauses: Pauses,
}

impl Tuner {
    pub(crate) const fn set_tuning(&mut self, tuning: Tuning) {
        self.ladder.set_tuning(tuning);
    }

    pub(crate) const fn set_unsteady(&mut self, is_unsteady: bool) -> bool {
        let is_change = self.ladder.is_unsteady() != is_unsteady;
        self.ladder.set_unsteady(is_unsteady);
        is_change
    }

    /// Returns to the declared lease, because the declared times have changed.
    pub(crate) const fn reset(&mut self) {
        self.pauses.forget_confirmation();
        self.ladder.reset();
    }

    /// Chooses the lease for the next datagrams.
    pub(crate) fn adapt(
        &mut self,
        now: Instant,
        knowledge: &Knowledge,
        network: &Network<'_>,
        push: Option<TimeForPush>,
    ) -> Duration {
        self.ladder.note_network(now, network.is_connected(), network.needed_round_trip());
        let is_view_stable = now >= knowledge.accepted_at() + STABLE_VIEW;
        let (lease, _) = self.choose_lease(now, knowledge.timing(), is_view_stable, push);
        self.ladder.ask_for(now, knowledge.timing(), lease);
        self.ladder.asked_lease(knowledge.timing())
    }

    /// The lease to ask for: the ladder's rung, or a longer one that leaves time to push a claim.
    /// The claim leaves when the rung would end.
    pub(crate) fn choose_lease(
        &self,
        now: Instant,
        timing: &Timing,
        is_view_stable: bool,
        push: Option<TimeForPush>,
    ) -> (Duration, LeaseCause) {
        let (rung, cause) = self.ladder.choose_rung(now, timing, is_view_stable);
        let Some(push) = push else { return (rung, cause) };
        // A later bid waits two bid steps, which are one heartbeat.
        let needed = rung + timing.heartbeat + push.needed;
        let step = timing.bid_step();
        let steps = needed.as_micros().div_ceil(step.as_micros().max(1));
        let lease = step.saturating_mul(u32::try_from(steps).unwrap_or(u32::MAX)).min(push.longest);
        if lease > rung { (lease, LeaseCause::Push) } else { (rung, cause) }
    }

    /// The lease that a node of a pair would ask for without a tie-breaker.
    pub(crate) fn lease_without_push(&self, now: Instant, timing: &Timing) -> Duration {
        let is_view_stable = false;
        self.ladder.choose_rung(now, timing, is_view_stable).0
    }

    /// The times that follow from the lease that this node asks for.
    pub(crate) fn own_times(&self, timing: &Timing) -> Timing {
        self.ladder.own_times(timing)
    }

    /// Begins a step that was `due` earlier: notes a stall, and whether a quorum is overdue.
    pub(crate) fn begin(
        &mut self,
        now: Instant,
        due: Instant,
        knowledge: &Knowledge,
        network: &Network<'_>,
    ) {
        let timing = knowledge.timing();
        self.pauses.note_stall(now.since(due));
        if now.since(due) > timing.lease {
            self.pauses.note_long_stall(due..now);
        }
        let Some(view) = knowledge.accepted() else { return };
        if !self.has_patience() {
            return;
        }
        let overdue_at = |peer: &Peer| match peer.heard_at {
            Some(at) => at + network.late_after(peer) + timing.retry * MISSED_REQUESTS,
            None => Instant::ZERO,
        };
        self.pauses.expect_quorum(
            now,
            timing,
            knowledge.majority_until(view.configuration(), overdue_at),
        );
    }

    /// Handles the news that a quorum has echoed the datagram of `sent_at`. If that is newer than
    /// before, it is a confirmation. A long gap between two of them counts as a pause.
    pub(crate) fn note_echo(
        &mut self,
        now: Instant,
        sent_at: Instant,
        knowledge: &Knowledge,
        network: &Network<'_>,
    ) -> bool {
        self.ladder.note_echo(sent_at);
        let is_quorum_by_itself = sent_at == Instant::NEVER;
        let needs_echoes =
            knowledge.lease().is_some() && !knowledge.said_goodbye() && !is_quorum_by_itself;
        let Some(gap) = self.pauses.confirm(now, sent_at, needs_echoes) else { return false };

        // A gap counts as a pause even if an extended lease has survived it. The time for a long
        // round trip does not count.
        let unextended_lease = knowledge.asked_lease().min(knowledge.timing().lease);
        if gap.age() >= unextended_lease + network.needed_round_trip() {
            self.pauses.note_long_gap(gap, network.multicast_interval());
        }
        self.note_confirmation_age(now, gap.age(), knowledge.timing(), network)
    }

    /// Lengthens the lease if a quorum's confirmation came late. `age` is how old the previous
    /// confirmation had become.
    pub(crate) fn note_confirmation_age(
        &mut self,
        now: Instant,
        age: Duration,
        timing: &Timing,
        network: &Network<'_>,
    ) -> bool {
        let confirmation = Confirmation {
            age,
            multicast_interval: network.multicast_interval(),
            lost_quorum_recently: self.lost_quorum_recently(now),
        };
        self.ladder.note_confirmation(now, timing, confirmation)
    }

    /// Takes the length of the last pause from a peer's report, if this host could not measure it
    /// because its clock stopped.
    pub(crate) fn learn_pause(
        &mut self,
        now: Instant,
        length: Duration,
        timing: &Timing,
        network: &Network<'_>,
    ) -> bool {
        self.pauses.learn_length(length)
            && self.note_confirmation_age(
                now,
                length + network.multicast_interval(),
                timing,
                network,
            )
    }

    /// Keeps the next gap between two confirmations from counting, because it is planned.
    pub(crate) const fn forget_confirmation(&mut self) {
        self.pauses.forget_confirmation();
    }

    /// Records a pause in which this host's clock stopped too.
    pub(crate) const fn note_freeze(&mut self, now: Instant) {
        self.pauses.note_freeze(now);
    }

    /// Records the loss of a lease that rested on the datagram of `leased_at`.
    pub(crate) const fn note_lost_lease(&mut self, leased_at: Instant) {
        self.pauses.note_lost_lease(leased_at);
    }

    /// Stops waiting for a silent peer after this node has won a tie. The node reaches the git
    /// server, so the network works.
    pub(crate) const fn trust_silence(&mut self) {
        self.pauses.trust_silence();
    }

    /// Whether any pool waits for a paused node.
    pub(crate) const fn has_patience(&self) -> bool {
        self.pauses.has_patience()
    }

    /// Whether a peer that returns now, and was last heard at `heard_at`, has only paused.
    pub(crate) fn is_within_patience(&self, now: Instant, heard_at: Instant) -> bool {
        self.pauses.is_within_patience(now, heard_at)
    }

    /// The end of [`Self::lost_quorum_recently`].
    pub(crate) const fn unsure_until(&self) -> Instant {
        self.pauses.unsure_until()
    }

    /// Whether this node has lacked a quorum until a moment ago. Silent peers may then be victims
    /// of the same fault.
    pub fn lost_quorum_recently(&self, now: Instant) -> bool {
        now < self.pauses.unsure_until()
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
