//! Times the multicast heartbeats of a three-node cluster in bursts: the nodes exchange one round
//! at once, and sleep until the next.
//!
//! One node opens, both others reply, and the first one closes with a datagram that acknowledges
//! both replies. The next node by name opens the next burst. Four datagrams in two thirds of a
//! heartbeat are as many as with turns, and acknowledgements get no older. But a node wakes from a
//! long sleep once a round instead of three times, and after a death the silence began earlier on
//! average.
//!
//! A node whose peers reply too slowly sends a plain heartbeat when it should open. The others then
//! take turns too, because bursts beside turns would cost up to 40 % more datagrams.

use std::time::Duration;

use serde::Serialize;

use rendezvip_types::time::Instant;

/// The cluster size for bursts. With more nodes, one closing datagram would not be a majority.
pub(super) const NODES: usize = 3;
/// The longest round trip that allows bursts. Acknowledgements age by two round trips.
pub(super) const MAX_ROUND_TRIP: Duration = Duration::from_millis(4);
/// How long a node opens no burst after a peer has declined to, unless a peer opens one first.
const PAUSE_AFTER_DECLINE: Duration = Duration::from_secs(30);

/// The durations of a round of multicast heartbeats.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round {
    /// The interval between unicast heartbeats.
    pub heartbeat: Duration,
    /// The interval between repeated requests.
    pub retry: Duration,
    /// Whether the cluster may send in bursts.
    pub has_bursts: bool,
}

impl Round {
    /// The longest regular interval between two multicast datagrams of a node.
    pub(crate) fn interval(self) -> Duration {
        if self.has_bursts { self.heartbeat * 2 / 3 } else { self.turn_interval() }
    }

    /// The interval while the nodes take turns. Three nodes then send as often as by unicast.
    pub(crate) fn turn_interval(self) -> Duration {
        self.heartbeat / 2
    }

    /// The time after which the opener closes a burst although a reply is missing. A peer may
    /// open one `retry` late, and its datagram gets as long again.
    fn burst_limit(self) -> Duration {
        self.retry * 2
    }
}

/// The start of a burst.
#[derive(Debug, Clone, Copy, Serialize)]
struct Opening {
    at: Instant,
    /// The position of the opening node among the sorted names.
    opener: usize,
}

impl Opening {
    const fn next_opener(self) -> usize {
        (self.opener + 1) % NODES
    }
}

/// This node's part in the last burst.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Burst {
    opened: Option<Opening>,
    /// This node still has to reply or close.
    is_owed: bool,
    /// This node opens no burst before this time.
    paused_until: Option<Instant>,
}

impl Burst {
    /// Whether the burst is recent enough to set the time of the next multicast.
    pub(crate) fn is_recent(&self, now: Instant, round: Round) -> bool {
        self.opened.is_some_and(|opening| now < opening.at + round.heartbeat)
    }

    fn running(&self, now: Instant, round: Round) -> Option<Opening> {
        self.opened.filter(|opening| now < opening.at + round.burst_limit())
    }

    /// Notes a multicast datagram that opens no burst, from the peer at position `sender`.
    pub(crate) fn note_plain_datagram(&mut self, now: Instant, round: Round, sender: usize) {
        let Some(opening) = self.opened else { return };
        let is_next_burst_due =
            now >= opening.at + round.interval() / 2 && self.is_recent(now, round);
        if is_next_burst_due && sender == opening.next_opener() {
            self.paused_until = Some(now + PAUSE_AFTER_DECLINE);
        }
    }

    /// Whether a peer has recently declined to open a burst.
    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    /// Opens a burst. Returns when this node closes it at the latest.
    pub(super) fn open(&mut self, now: Instant, round: Round, own_position: usize) -> Instant {
        debug_assert!(own_position < NODES, "only three nodes send in bursts");
        self.opened = Some(Opening { at: now, opener: own_position });
        self.is_owed = true;
        now + round.burst_limit()
    }

    /// Joins the burst that the peer at position `opener` has opened.
    pub(crate) fn join(&mut self, now: Instant, round: Round, opener: usize) {
        self.opened = Some(match self.running(now, round) {
            // Of two openers, all nodes count the same one.
            Some(running) => Opening { at: running.at, opener: running.opener.min(opener) },
            None => Opening { at: now, opener },
        });
        self.is_owed = true;
        self.paused_until = None;
    }

    /// Whether this node can close the burst, given that all peers have echoed what it sent at
    /// `echoed_at`.
    pub(crate) fn can_close(&self, now: Instant, round: Round, echoed_at: Instant) -> bool {
        self.is_owed && self.running(now, round).is_some_and(|opening| echoed_at >= opening.at)
    }

    /// Records that this node replies or closes now, and returns when it opens the next burst.
    /// `None` if it owes no datagram.
    pub(crate) fn finish(
        &mut self,
        now: Instant,
        round: Round,
        own_position: usize,
    ) -> Option<Instant> {
        let opening = self.opened?;
        if !self.is_owed || !self.is_recent(now, round) {
            return None;
        }
        self.is_owed = false;
        // If the next opener fails, both other nodes open a moment later, and each replies to the
        // other.
        let is_next_opener = own_position == opening.next_opener();
        let delay = if is_next_opener { Duration::ZERO } else { round.retry };
        Some(opening.at + round.interval() + delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    const ROUND: Round = Round {
        heartbeat: Duration::from_millis(90),
        retry: Duration::from_millis(6),
        has_bursts: true,
    };

    #[test]
    fn next_node_by_name_opens_first() {
        for (own_position, opens_at) in [(0, 160), (1, 166)] {
            let mut burst = Burst::default();
            burst.join(at(100), ROUND, 2);
            assert_eq!(burst.finish(at(100), ROUND, own_position), Some(at(opens_at)));
            assert_eq!(burst.finish(at(101), ROUND, own_position), None, "one reply is enough");
        }
    }

    #[test]
    fn lower_of_two_openers_counts() {
        let mut burst = Burst::default();
        burst.open(at(100), ROUND, 1);
        burst.join(at(101), ROUND, 0);
        assert_eq!(burst.finish(at(101), ROUND, 1), Some(at(160)));
    }

    #[test]
    fn declining_opener_pauses_bursts() {
        let mut burst = Burst::default();
        burst.open(at(100), ROUND, 0);
        burst.note_plain_datagram(at(103), ROUND, 1);
        burst.note_plain_datagram(at(150), ROUND, 2);
        assert!(!burst.is_paused(at(150)), "a reply, and news from the third node");
        burst.note_plain_datagram(at(160), ROUND, 1);
        assert!(burst.is_paused(at(166)));
        burst.join(at(500), ROUND, 1);
        assert!(!burst.is_paused(at(500)));
    }

    #[test]
    fn stalled_node_abandons_its_burst() {
        let mut burst = Burst::default();
        burst.open(at(100), ROUND, 0);
        assert_eq!(burst.finish(at(190), ROUND, 0), None);
    }
}
