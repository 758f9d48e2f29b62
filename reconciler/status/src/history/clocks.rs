//! Estimates how far the wall clocks of the nodes are apart, so that the history has one order.
//!
//! The median clock counts, and of two clocks the earlier one. A node whose own clock differs dates
//! its records by the median, so a clock that was never set does not disturb the history.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Smaller differences may come from messages that waited for a heartbeat.
const TOLERANCE_MS: u64 = 3_000;
/// How long the message that arrived fastest counts.
const EXPIRY: Duration = Duration::from_secs(30);

/// How long a peer stays known: its best message expires, and it gets as long to send another.
const RETENTION: Duration = EXPIRY.saturating_mul(2);

/// The clocks of the peers, as this node sees them.
#[derive(Debug, Default)]
pub struct Clocks(BTreeMap<NodeName, PeerClock>);

#[derive(Debug)]
struct PeerClock {
    /// By how many milliseconds the peer's clock is ahead of this node's.
    ahead: i64,
    at: Instant,
}

fn signed(time: WallTime) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

impl Clocks {
    /// A message arrived from a peer that sent it at the time `theirs`. This node's clock shows
    /// `ours`.
    pub(crate) fn received(
        &mut self,
        now: Instant,
        from: &NodeName,
        theirs: WallTime,
        ours: WallTime,
    ) {
        let ahead = signed(theirs).saturating_sub(signed(ours));
        // A message that waited makes the clock seem to be behind.
        if self.0.get(from).is_none_or(|known| ahead >= known.ahead || now >= known.at + EXPIRY) {
            self.0.insert(from.clone(), PeerClock { ahead, at: now });
        }
        self.0.retain(|_, peer| now < peer.at + RETENTION);
    }

    /// Whether this node has compared its clock with that of a peer.
    pub(crate) fn knows(&self, peer: &NodeName) -> bool {
        self.0.contains_key(peer)
    }

    /// Whether this node has not compared its clock with any other yet.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// By how many milliseconds the clock of the cluster is ahead of this node's.
    fn median(&self) -> i64 {
        let mut all: Vec<i64> = self.0.values().map(|peer| peer.ahead).chain([0]).collect();
        all.sort_unstable();
        all[(all.len() - 1) / 2]
    }

    /// The time of the cluster at which this node's clock shows `ours`.
    pub fn common(&self, ours: WallTime) -> WallTime {
        let ahead = self.median();
        if ahead.unsigned_abs() < TOLERANCE_MS {
            return ours;
        }
        WallTime::from_millis(ours.as_millis().saturating_add_signed(ahead))
    }

    /// Nodes whose clock differs from that of the cluster, this node, `me`, among them. Each with
    /// the milliseconds by which its clock is ahead.
    pub fn wrong<'a>(&'a self, me: &'a NodeName) -> impl Iterator<Item = (&'a NodeName, i64)> {
        let median = self.median();
        let all = self.0.iter().map(|(name, peer)| (name, peer.ahead)).chain([(me, 0)]);
        all.map(move |(name, ahead)| (name, ahead - median))
            .filter(|(_, ahead)| ahead.unsigned_abs() >= TOLERANCE_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::node;

    const TEN_MINUTES: u64 = 600_000;

    /// The findings of each node in a cluster whose clocks are ahead by these numbers of
    /// milliseconds.
    fn found(ahead: &[u64]) -> Vec<(Vec<(String, i64)>, u64)> {
        let names: Vec<NodeName> =
            ["edge-a", "edge-b", "edge-c"].map(node).into_iter().take(ahead.len()).collect();
        let clock = |at: usize| WallTime::from_millis(TEN_MINUTES * 9 + ahead[at]);
        let of = |me: usize| {
            let mut clocks = Clocks::default();
            for peer in (0..names.len()).filter(|peer| *peer != me) {
                for waited in [2_500, 40, 90_000] {
                    let sent = WallTime::from_millis(clock(peer).as_millis() - waited);
                    clocks.received(Instant::ZERO, &names[peer], sent, clock(me));
                }
            }
            let mut wrong: Vec<_> =
                clocks.wrong(&names[me]).map(|(name, ahead)| (name.to_string(), ahead)).collect();
            wrong.sort();
            (wrong, clocks.common(clock(me)).as_millis().abs_diff(TEN_MINUTES * 9))
        };
        (0..names.len()).map(of).collect()
    }

    #[test]
    fn clock_ahead_is_found_by_all() {
        for (wrong, common) in found(&[0, 0, TEN_MINUTES]) {
            assert!(
                matches!(&wrong[..], [(name, ahead)] if name == "edge-c" && ahead.abs_diff(600_000) < 100),
                "{wrong:?}"
            );
            assert!(common < 100, "{common}");
        }
        assert!(found(&[0, 900, 1_800]).iter().all(|(wrong, _)| wrong.is_empty()));
    }

    #[test]
    fn two_nodes_agree_on_a_clock() {
        for (wrong, common) in found(&[TEN_MINUTES, 0]) {
            assert_eq!(
                (wrong.len(), wrong[0].0.as_str(), common < 100),
                (1, "edge-a", true),
                "{wrong:?} {common}"
            );
        }
    }

    #[test]
    fn silent_peer_is_forgotten() {
        let mut clocks = Clocks::default();
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let [right, ahead] = [0, TEN_MINUTES].map(|more| WallTime::from_millis(TEN_MINUTES + more));
        clocks.received(at(0), &node("edge-b"), ahead, right);
        assert_eq!(clocks.wrong(&node("edge-a")).count(), 1);
        clocks.received(at(31), &node("edge-b"), right, right);
        assert_eq!(clocks.wrong(&node("edge-a")).count(), 0, "its clock was set");
        clocks.received(at(99), &node("edge-c"), right, right);
        assert_eq!(clocks.0.len(), 1);
    }
}
