//! Derives all durations of the protocol from `spec.failover` of the Cluster. The two main ones are
//! the lease duration (L) and the time after which a peer counts as silent (D).
//!
//! docs/internals/protocol.md compares what these times cost and gain.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use rendezvip_lease::{ShortLease, Times};
use rendezvip_manifest::desired::{Failover, Profile};

/// After a change to a longer heartbeat, the acknowledgements of peers count only for the short
/// lease on their disks until they have written the longer one. Frequent requests keep the lease
/// alive until then.
const LONGEST_RETRY: Duration = Duration::from_millis(20);

/// From this number of peers on, their requests and replies can overload a busy host.
pub const MANY_PEERS: usize = 6;

/// The times of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// Interval between the regular unicast heartbeats of any two nodes.
    pub heartbeat: Duration,
    /// L: how long an acknowledgement is valid, counted from the send of the datagram that it
    /// acknowledges.
    pub lease: Duration,
    /// D: time without a datagram after which a peer is silent.
    pub silence: Duration,
    /// Time without a datagram after which a node requests a reply from its peer.
    pub late: Duration,
    /// Age of the majority's acknowledgements at which a node requests new ones.
    pub risk: Duration,
    /// Interval between two requests to a peer whose heartbeat or acknowledgement is late.
    /// It holds for up to five peers, as do the numbers of requests that this file states.
    pub retry: Duration,
    /// Delay of a timer that proves that this node itself stalled.
    pub stall: Duration,
    /// How long a majority must hear a node without a gap before a view names it.
    pub join: Duration,
    /// Maximum time that a change without urgency waits for the accepted view to settle.
    pub settle: Duration,
    /// Additional delay for each rank, so that one node proposes and the others see its proposal in
    /// time.
    pub rank_step: Duration,
    /// How long a peer's higher view may stay unacceptable before this node proposes an even higher
    /// one.
    pub blocked: Duration,
    /// Additional delay for each rank, on top of `blocked`.
    pub blocked_rank: Duration,
    /// How long a cluster that has never formed waits for all declared nodes.
    pub form: Duration,
}

impl Timing {
    /// The times for a heartbeat interval and a profile. All but `form` scale with the heartbeat.
    pub fn new(failover: Failover) -> Self {
        let beat = failover.heartbeat;
        let percent = |n: u32| beat * n / 100;
        // Requests begin at `risk`, just after a heartbeat was due. The rest of L has room for ten
        // of them, or for six with the fast profile. D adds the margin for clock rates.
        let (lease, silence, retry) = match failover.profile {
            Profile::Default => (percent(165), percent(168), percent(6)),
            Profile::Fast => (percent(130), percent(133), percent(4)),
        };
        Self {
            heartbeat: beat,
            lease,
            silence,
            late: percent(105),
            risk: percent(105),
            retry: retry.clamp(Duration::from_millis(1), LONGEST_RETRY),
            // A timer that is this late has cost at least three requests, so a peer may be silent
            // only because nobody asked it.
            stall: percent(20),
            // Twenty heartbeats without a gap, which a flapping link seldom delivers.
            join: percent(2000),
            // Three heartbeats, of which two may be lost.
            settle: percent(300),
            // Room for three requests, in which the next rank learns of a proposal.
            rank_step: percent(20),
            // Room for ten requests, which may still bring the bodies that the view lacks.
            blocked: percent(60),
            // Two rank steps: the higher view must arrive, and then be accepted.
            blocked_rank: percent(40),
            // This waits for hosts that start together, so it does not depend on the heartbeat.
            form: Duration::from_secs(10),
        }
    }

    /// The times while multicast connects all nodes, for any profile. Acknowledgements then get at
    /// most 75 % of a heartbeat old, so requests begin at 80 %, and L has room for four more.
    #[must_use]
    pub fn with_multicast(&self) -> Self {
        let percent = |n: u32| self.heartbeat * n / 100;
        Self { lease: percent(107), silence: percent(110), risk: percent(80), ..*self }
    }

    /// The times that the agreement needs.
    pub(crate) fn for_lease(&self, tuning: Tuning) -> Times {
        let Self { lease, silence, .. } = self.with_multicast();
        let short =
            (tuning != Tuning::Declared).then(|| ShortLease { lease, margin: silence - lease });
        Times { lease: self.lease, silence: self.silence, short, join: self.join }
    }

    /// Remaining validity of an acknowledgement when this node asks for a new one. It expires L
    /// after the send, and the node asks `risk` after the send.
    pub fn slack(&self) -> Duration {
        self.lease - self.risk
    }

    /// The interval between two requests to one of so many peers. A busy host makes all of them
    /// late, and their requests would keep it busy. Each further peer is another chance of a reply,
    /// so fewer requests are enough.
    pub(crate) fn retry_among(&self, peers: usize, renews_lease: bool) -> Duration {
        if peers < MANY_PEERS {
            return self.retry;
        }
        // The slack has room for five requests to six peers, and for half as many to twelve.
        let tenths = u32::try_from(2 * peers / MANY_PEERS).unwrap_or(u32::MAX);
        let interval = (self.slack() / 10).saturating_mul(tenths).max(self.retry);
        if renews_lease { interval.min(LONGEST_RETRY) } else { interval }
    }

    /// How long datagrams repeat a change: three heartbeats, of which two may be lost.
    pub(crate) fn repeat_news(&self) -> Duration {
        self.heartbeat * 3
    }

    /// The time in which a live peer replies: three requests, of which two may be lost.
    pub(crate) fn reply_time(&self) -> Duration {
        self.retry * 3
    }

    /// Time without a datagram after which a peer is late, and has missed a request too.
    pub(crate) fn overdue(&self) -> Duration {
        self.late + self.retry
    }

    /// Replaces `join` for a node that a quorum or a VIP needs. A single datagram keeps a node from
    /// being silent for D, so it takes 2 D to prove that more have followed.
    pub(crate) fn urgent_join(&self) -> Duration {
        self.silence * 2
    }

    /// How long a node waits for peers to admit it before it acts by itself: `join`, and as long
    /// again for a second attempt.
    pub(crate) fn admission_timeout(&self) -> Duration {
        self.join * 2
    }

    /// An upper bound for the views that readmit a steady node. Half of `join` is enough for three
    /// views that each wait for `settle`.
    pub fn readmission(&self) -> Duration {
        self.join / 2
    }

    /// The least time for which a node holds back a view that would cost its lease: one heartbeat
    /// to bring the view to the new voters, and one for their acknowledgements.
    pub(crate) fn hold_back(&self) -> Duration {
        self.heartbeat * 2
    }

    /// The distance between two bids for the ticket. A lease with a tie-breaker allows for two such
    /// steps, and is a multiple of one.
    pub(crate) fn bid_step(&self) -> Duration {
        self.heartbeat / 2
    }

    /// Time without news of a lease after which a node is alone: D for all known leases to end, and
    /// one heartbeat to hear of a new one.
    pub(crate) fn alone_after(&self) -> Duration {
        self.silence + self.heartbeat
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::new(Failover::default())
    }
}

/// How a node chooses its lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum Tuning {
    /// The repository declares the heartbeat, which determines the lease.
    #[default]
    Declared,
    /// `profile: fast`: only multicast decides.
    Fast,
    /// The node adapts its lease, up to this duration.
    UpTo(Duration),
}

impl Tuning {
    /// Whether the lease follows stalls, losses and round trips.
    pub(crate) const fn is_adaptive(self) -> bool {
        matches!(self, Self::UpTo(_))
    }

    /// Whether a peer that asks for `lease` uses the times of [`Timing::with_multicast`].
    pub(crate) fn is_multicast_lease(self, timing: &Timing, lease: Duration) -> bool {
        self != Self::Declared && lease <= timing.with_multicast().lease
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_outlasts_lease_despite_clock_drift() {
        for profile in [Profile::Default, Profile::Fast] {
            for millis in [20, 50, 100, 1000, 10_000] {
                let timing =
                    Timing::new(Failover::declared(Duration::from_millis(millis), profile));
                assert!(timing.late < timing.lease, "{timing:?}");
                for timing in [timing, timing.with_multicast()] {
                    assert!(
                        timing.silence.as_micros() * 10_000 > timing.lease.as_micros() * 10_101,
                        "{timing:?}"
                    );
                    assert!(timing.risk < timing.lease, "{timing:?}");
                }
            }
        }
    }

    #[test]
    fn only_leases_need_frequent_requests() {
        let timing = Timing::new(Failover::declared(Duration::from_secs(1), Profile::Default));
        assert_eq!(timing.retry_among(11, true), LONGEST_RETRY);
        assert_eq!(timing.retry_among(11, false), Duration::from_millis(180));
    }

    #[test]
    fn short_lease_has_room_for_three_requests() {
        let timing = Timing::new(Failover::declared(Duration::from_millis(100), Profile::Fast));
        assert!(timing.retry_among(14, true) * 2 < timing.slack());
    }

    #[test]
    fn default_timing_matches_the_protocol() {
        let timing = Timing::default();
        let millis = |d: Duration| d.as_millis();
        let lease = millis(timing.lease);
        let silence = millis(timing.silence);
        assert_eq!((lease, silence, millis(timing.late), millis(timing.retry)), (165, 168, 105, 6));
        assert_eq!(millis(timing.join), 2000);
    }
}
