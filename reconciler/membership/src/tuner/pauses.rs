//! Detects pauses, which are times in which no quorum confirmed this node. After a pause the node
//! is slower to exclude silent peers, because the same fault may have hit them, and quicker to
//! readmit peers that return.

use std::ops::Range;
use std::time::Duration;

use serde::Serialize;

use crate::timing::Timing;
use rendezvip_types::time::Instant;

/// The ports of a switch return one by one, and further apart after a longer outage. So a node
/// waits for silent members this many times as long as its quorum was overdue.
const WAIT_PER_OUTAGE: u32 = 4;

/// A time without a quorum's confirmation that a short lease does not survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Pause {
    /// When the pause ended.
    pub ended: Instant,
    /// The length of the pause, to within half a heartbeat.
    pub length: Duration,
    /// Whether this host stalled. Otherwise it reached no quorum.
    pub is_own: bool,
}

/// A pause in which no time passed on this host's clock.
#[derive(Debug, Clone, Copy, Serialize)]
struct UnmeasuredPause {
    ended: Instant,
    is_own: bool,
}

/// The pauses since the daemon started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct PauseSummary {
    /// The last pause, once its length is known.
    pub last: Option<Pause>,
    /// The number of pauses that ended within the patience.
    pub count: u64,
    /// The total length of the counted pauses.
    pub total: Duration,
}

/// The newest datagram of this node that a quorum has echoed.
#[derive(Debug, Clone, Copy, Serialize)]
struct QuorumEcho {
    sent_at: Instant,
    arrived_at: Instant,
}

/// The time between two confirmations by a quorum.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Gap {
    previous: QuorumEcho,
    ended: Instant,
    /// The longest stall of this host in the gap.
    stall: Duration,
}

impl Gap {
    /// How old the previous confirmation became. Like a lease, it ages from the send.
    pub(crate) const fn age(&self) -> Duration {
        self.ended.since(self.previous.sent_at)
    }

    /// The gap as a pause. `interval` is the regular time between two confirmations.
    fn to_pause(self, interval: Duration) -> Pause {
        let gap = self.ended.since(self.previous.arrived_at);
        // A stall is measured from the deadline that it missed, so it seems too short. It is the
        // cause if it explains a third of the gap, or half of the delay.
        let delay = gap.saturating_sub(interval);
        let is_own = self.stall > gap / 3 || self.stall > delay / 2;
        // The stall began between the last echo and that deadline.
        let length = if is_own { (gap + self.stall) / 2 } else { gap };
        Pause { ended: self.ended, length, is_own }
    }
}

/// The pauses of this node.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Pauses {
    /// The longest patience of the cluster and its pools.
    patience: Duration,
    /// The last confirmation. `None` without a lease, and after a planned change.
    confirmed: Option<QuorumEcho>,
    /// The longest stall since the last confirmation.
    stall: Duration,
    /// The last stall that was longer than the declared lease.
    long_stall: Range<Instant>,
    /// Until this time, a silent member may have been hit by the same fault that kept the quorum
    /// from this node.
    unsure_until: Instant,
    /// When the datagram left on which the last lost lease rested.
    leased_at: Instant,
    /// The last pause, while only the peers know its length.
    unmeasured: Option<UnmeasuredPause>,
    summary: PauseSummary,
}

impl Pauses {
    pub(crate) const fn set_patience(&mut self, patience: Duration) {
        self.patience = patience;
    }

    pub(crate) const fn patience(&self) -> Duration {
        self.patience
    }

    /// Whether any pool waits for a paused node.
    pub(crate) const fn has_patience(&self) -> bool {
        !self.patience.is_zero()
    }

    pub(crate) const fn summary(&self) -> PauseSummary {
        self.summary
    }

    pub(crate) const fn unsure_until(&self) -> Instant {
        self.unsure_until
    }

    pub(crate) const fn last_leased_at(&self) -> Instant {
        self.leased_at
    }

    pub(crate) const fn note_lost_lease(&mut self, leased_at: Instant) {
        self.leased_at = leased_at;
    }

    /// Records by how much a step of this node was late.
    pub(crate) fn note_stall(&mut self, stall: Duration) {
        self.stall = self.stall.max(stall);
    }

    pub(crate) const fn note_long_stall(&mut self, stall: Range<Instant>) {
        self.long_stall = stall;
    }

    pub(crate) fn last_long_stall(&self) -> Range<Instant> {
        self.long_stall.clone()
    }

    /// Extends the wait for silent members, if this node should have heard a quorum by `due`. The
    /// wait is at least the time for a reply, and at most `settle`.
    pub(crate) fn expect_quorum(&mut self, now: Instant, timing: &Timing, due: Instant) {
        if now <= due {
            return;
        }
        let wait = timing.reply_time() + now.since(due) * WAIT_PER_OUTAGE;
        self.unsure_until = self.unsure_until.max(now + wait.min(timing.settle));
    }

    /// Ends the wait for silent members, because the network is known to work.
    pub(crate) const fn trust_silence(&mut self) {
        self.unsure_until = Instant::ZERO;
        self.forget_confirmation();
    }

    /// Whether a peer that returns now, and was last heard at `heard_at`, has only paused. The
    /// ports of a switch return one by one, so the patience also counts from a lost quorum.
    pub(crate) fn is_within_patience(&self, now: Instant, heard_at: Instant) -> bool {
        now <= heard_at.max(self.unsure_until) + self.patience
    }

    /// Records that a quorum has echoed the datagram of `sent_at`. Returns the gap that this ends.
    /// The next gap counts only if a lease of this node depends on such echoes.
    pub(crate) fn confirm(
        &mut self,
        now: Instant,
        sent_at: Instant,
        needs_echoes: bool,
    ) -> Option<Gap> {
        let previous = self.confirmed;
        if previous.is_some_and(|previous| sent_at <= previous.sent_at) {
            return None;
        }
        self.confirmed = needs_echoes.then_some(QuorumEcho { sent_at, arrived_at: now });
        let stall = std::mem::take(&mut self.stall);
        Some(Gap { previous: previous?, ended: now, stall })
    }

    /// Keeps the next gap between two confirmations from counting, because it is planned.
    pub(crate) const fn forget_confirmation(&mut self) {
        self.confirmed = None;
    }

    /// Records a long gap as a pause, unless it overlaps the last one. `interval` is the regular
    /// time between two confirmations.
    pub(crate) fn note_long_gap(&mut self, gap: Gap, interval: Duration) {
        let overlaps = self.summary.last.is_some_and(|last| gap.previous.sent_at < last.ended)
            || self.unmeasured.is_some_and(|last| gap.previous.sent_at < last.ended);
        if overlaps {
            return;
        }
        let pause = gap.to_pause(interval);
        if pause.length.is_zero() {
            self.add_unmeasured(pause.ended, pause.is_own);
        } else {
            self.add(pause);
        }
    }

    /// Records a pause in which this host's clock stopped too.
    pub(crate) const fn note_freeze(&mut self, now: Instant) {
        let is_own = true;
        self.add_unmeasured(now, is_own);
        self.forget_confirmation();
    }

    /// Takes the length of the last pause from a peer. Returns whether it was unknown until now.
    pub(crate) fn learn_length(&mut self, length: Duration) -> bool {
        let Some(UnmeasuredPause { ended, is_own }) = self.unmeasured else { return false };
        if length.is_zero() {
            return false;
        }
        self.add(Pause { ended, length, is_own });
        true
    }

    const fn add_unmeasured(&mut self, ended: Instant, is_own: bool) {
        self.unmeasured = Some(UnmeasuredPause { ended, is_own });
        self.summary.last = None;
    }

    fn add(&mut self, pause: Pause) {
        self.unmeasured = None;
        self.summary.last = Some(pause);
        if pause.length <= self.patience {
            self.summary.count += 1;
            self.summary.total += pause.length;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, ms};

    fn confirmed_at_100() -> Pauses {
        let mut pauses = Pauses::default();
        pauses.set_patience(ms(3_000));
        assert!(pauses.confirm(at(100), at(99), true).is_none());
        pauses
    }

    #[test]
    fn stall_tells_host_from_network() {
        for (stall, length, is_own) in [(960, 980, true), (5, 1_000, false)] {
            let mut pauses = confirmed_at_100();
            pauses.note_stall(ms(stall));
            let gap = pauses.confirm(at(1_100), at(1_099), true).unwrap();
            assert_eq!(gap.age(), ms(1_001));
            pauses.note_long_gap(gap, ms(50));
            let last = Some(Pause { ended: at(1_100), length: ms(length), is_own });
            assert_eq!(pauses.summary(), PauseSummary { last, count: 1, total: ms(length) });
        }
    }

    #[test]
    fn planned_gap_is_no_pause() {
        let mut pauses = confirmed_at_100();
        pauses.forget_confirmation();
        assert!(pauses.confirm(at(1_100), at(1_099), true).is_none());
    }

    #[test]
    fn freeze_counts_once_within_patience() {
        for (length, count) in [(3_000, 1), (3_001, 0)] {
            let mut pauses = confirmed_at_100();
            pauses.note_freeze(at(110));
            assert!(pauses.learn_length(ms(length)));
            assert!(!pauses.learn_length(ms(length)), "a second peer reports the same pause");
            assert_eq!(pauses.summary().count, count);
        }
    }

    #[test]
    fn wait_grows_with_the_outage() {
        for (now, unsure_until) in [(1_000, 0), (1_010, 1_068), (9_000, 9_300)] {
            let mut pauses = confirmed_at_100();
            pauses.expect_quorum(at(now), &Timing::default(), at(1_000));
            assert_eq!(pauses.unsure_until(), at(unsure_until));
        }
    }
}
