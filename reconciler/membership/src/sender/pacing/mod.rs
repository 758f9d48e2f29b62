//! Decides when peers get regular heartbeats by unicast. `requests` adds datagrams for peers from
//! which something is late.
//!
//! Of each two nodes one sends a heartbeat every `heartbeat`. The other answers at once, and
//! otherwise sends only if something is late. All heartbeats of a cluster coincide, so that every
//! node has fresh acknowledgements right after each of them.

pub(crate) mod requests;

use std::time::Duration;

use serde::Serialize;

use super::multicast::Multicaster;
use super::peer_table::PeerTable;
use super::period::{next_period, shift_phase};
use super::round_trips::NEAR;
use rendezvip_lease::Peer;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The clock of this node's unicast heartbeats.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Pacer {
    /// When the next unicast heartbeat is due.
    beat_at: Instant,
}

impl Pacer {
    /// Creates a pacer whose first heartbeat is due now.
    pub(crate) const fn new(now: Instant) -> Self {
        Self { beat_at: now }
    }

    /// When the next unicast heartbeat is due.
    pub(crate) const fn next_heartbeat(&self) -> Instant {
        self.beat_at
    }

    /// Returns whether the unicast heartbeat is due, and schedules the next one if so.
    pub(crate) fn take_heartbeat(&mut self, now: Instant, interval: Duration) -> bool {
        if now < self.beat_at {
            return false;
        }
        self.beat_at = next_period(self.beat_at, now, interval);
        true
    }

    /// Moves this node's heartbeat towards one that has just arrived, if its sender is the first
    /// reachable node by name that initiates a pair with this one.
    pub(crate) fn follow(&mut self, table: &PeerTable<'_>, from: &NodeName) {
        let leader = table
            .earlier_peers()
            .find(|(name, peer)| initiates_pair(table, name, table.me) && table.is_heard(peer));
        if leader.is_some_and(|(name, _)| name == from) {
            let next = shift_phase(self.beat_at, table.now, Duration::ZERO, table.timing.heartbeat);
            self.beat_at = if next > self.beat_at { next } else { next.max(table.now) };
        }
    }
}

/// Whether this node sends the regular heartbeat to a peer that multicast does not serve. Nodes
/// that know different peers may disagree on who initiates, so both send to a silent peer.
pub(super) fn sends_heartbeat(table: &PeerTable<'_>, name: &NodeName, peer: &Peer) -> bool {
    initiates_pair(table, table.me, name) || table.is_silent(peer)
}

/// Whether the peer gets a request that measures the round trip.
pub(super) fn wants_sample(table: &PeerTable<'_>, multicaster: &Multicaster, peer: &Peer) -> bool {
    if !table.tuning.is_adaptive() || !table.is_heard(peer) {
        return false;
    }
    if !multicaster.serves(table, peer) {
        return table.link(peer).round_trips.wants_sample(table.now, None, NEAR);
    }
    let interval = multicaster.interval(table);
    table.link(peer).round_trips.wants_sample(
        table.now,
        Some(interval),
        multicaster.harmless_round_trip(table),
    )
}

/// Whether `one` sends the regular heartbeats between itself and `other`, which replies.
///
/// Each node initiates with half of its peers, so that it has the acknowledgements of a majority
/// right after its heartbeat. In the order of names, the earlier node initiates at an odd distance,
/// and the later node at an even one. With an even number of nodes, every second node would be one
/// peer short, so it also initiates with the node before it.
fn initiates_pair(table: &PeerTable<'_>, one: &NodeName, other: &NodeName) -> bool {
    let one = table.position_of(one);
    let other = table.position_of(other);
    let is_odd_distance = one.abs_diff(other) % 2 == 1;
    if one < other {
        return is_odd_distance;
    }
    let is_one_short = table.nodes().is_multiple_of(2) && one % 2 == 1;
    !is_odd_distance || (is_one_short && one == other + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, ms, name, names};
    use crate::heartbeat::Flags;
    use crate::sender::fixture::ScriptedPeers;
    use rendezvip_lease::Says;

    #[test]
    fn only_long_stalls_shift_heartbeats() {
        let mut pacer = Pacer::new(at(0));
        assert!(pacer.take_heartbeat(at(30), ms(120)));
        assert!(!pacer.take_heartbeat(at(119), ms(120)));
        assert_eq!(pacer.next_heartbeat(), at(120));
        assert!(pacer.take_heartbeat(at(1_000), ms(120)));
        assert_eq!(pacer.next_heartbeat(), at(1_120));
    }

    #[test]
    fn heartbeat_approaches_the_leader_gradually() {
        let mut peers = ScriptedPeers::new("b", "a c");
        peers.hear(0, "a c", Flags::BEAT, Says::empty());
        for (from, arrival, expected) in
            [("a", 5, 105), ("a", 40, 110), ("a", 70, 90), ("a", 95, 95), ("c", 40, 100)]
        {
            let mut pacer = Pacer::new(at(100));
            pacer.follow(&peers.table(arrival), &name(from));
            assert_eq!(pacer.next_heartbeat(), at(expected));
        }
    }

    #[test]
    fn each_heartbeat_reaches_a_majority() {
        for others in ["b", "b c", "b c d", "b c d e", "b c d e f"] {
            let peers = ScriptedPeers::new("a", others);
            let table = peers.table(0);
            let all = names(&format!("a {others}"));
            for one in &all {
                let mut votes = 1;
                for other in all.iter().filter(|other| *other != one) {
                    if initiates_pair(&table, one, other) {
                        votes += 1;
                    } else {
                        assert!(initiates_pair(&table, other, one), "{one} and {other}");
                    }
                }
                assert!(votes * 2 > all.len(), "{one} of {all:?}");
            }
        }
    }
}
