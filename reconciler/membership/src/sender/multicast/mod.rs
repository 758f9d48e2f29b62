//! Replaces the unicast heartbeats of each pair of nodes by one multicast datagram, where the
//! network allows it.
//!
//! Each node sends one datagram to all others every half heartbeat. Nobody replies, because each
//! peer's next datagram carries the acknowledgement. From two peers on, that takes no more
//! datagrams than unicast.
//!
//! The nodes take *turns* at even distances, so half of the peers have sent a quarter of a
//! heartbeat after this node. A majority's acknowledgements therefore get at most three quarters of
//! a heartbeat old, compared with a whole one by unicast. Three nodes that are near each other send
//! in `bursts` instead.
//!
//! Switches may drop multicast, some only after minutes (IGMP snooping without a querier, RFC
//! 4541). So each node reports whose
//! multicast it receives, and two nodes that it does not connect in both directions continue with
//! unicast. Where it connects too few, the node probes it with exponential backoff.

mod bursts;
pub(crate) mod reception;
mod schedule;

use std::time::Duration;

use serde::Serialize;

use super::peer_table::PeerTable;
use super::round_trips::NEAR;
use crate::timing::{Timing, Tuning};
use rendezvip_lease::Peer;
use rendezvip_lease::Says;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

use bursts::Round;
use schedule::SendSchedule;
pub(crate) use schedule::Turn;

/// Number of nodes from which multicast saves datagrams.
pub const MULTICAST_FROM: usize = 3;
/// Replaces [`MULTICAST_FROM`] if the repository declares a heartbeat, which is then the interval
/// between the datagrams of each pair.
const DECLARED_FROM: usize = 9;
/// Number of connected peers from which multicast costs no more datagrams than unicast.
const MIN_CONNECTED_PEERS: usize = 2;

/// This node's use of multicast.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Multicaster {
    schedule: SendSchedule,
    allows_bursts: bool,
}

/// Whether multicast connects this node and the peer in both directions.
fn is_connected(table: &PeerTable<'_>, peer: &Peer) -> bool {
    table.link(peer).multicast.is_usable(table.now, table.timing)
        && table.is_heard(peer)
        && peer.says(table.me, table.knowledge.epoch(), Says::MULTICAST)
}

impl Multicaster {
    pub(crate) const fn allow_bursts(&mut self, are_supported: bool) {
        self.allows_bursts = are_supported;
    }

    pub(crate) const fn is_in_use(&self) -> bool {
        self.schedule.uses_multicast()
    }

    /// When the next datagram is due. `None` if the cluster is too small for multicast.
    pub(crate) const fn next_at(&self) -> Option<Instant> {
        self.schedule.next_multicast()
    }

    /// Whether multicast replaces the unicast heartbeats to this peer.
    pub(crate) fn serves(&self, table: &PeerTable<'_>, peer: &Peer) -> bool {
        self.is_in_use() && is_connected(table, peer)
    }

    /// Whether no peer needs unicast heartbeats.
    pub(crate) fn serves_all(&self, table: &PeerTable<'_>) -> bool {
        self.is_in_use() && table.peers.values().all(|peer| is_connected(table, peer))
    }

    /// Whether only silent and stopped peers need unicast heartbeats.
    pub(crate) fn serves_all_present(&self, table: &PeerTable<'_>) -> bool {
        let mut present = table.peers.values().filter(|peer| !peer.goodbye && table.is_heard(peer));
        self.is_in_use() && present.all(|peer| is_connected(table, peer))
    }

    /// The longest regular interval between two multicast datagrams of a node.
    pub(crate) fn interval(&self, table: &PeerTable<'_>) -> Duration {
        self.round(table).interval()
    }

    /// The longest round trip that changes neither the schedule nor the lease.
    pub(crate) fn harmless_round_trip(&self, table: &PeerTable<'_>) -> Duration {
        if self.round(table).has_bursts { bursts::MAX_ROUND_TRIP } else { NEAR }
    }

    fn round(&self, table: &PeerTable<'_>) -> Round {
        let has_bursts =
            self.allows_bursts && table.nodes() == bursts::NODES && table.tuning.is_adaptive();
        Round { heartbeat: table.timing.heartbeat, retry: table.timing.retry, has_bursts }
    }

    /// Chooses between multicast and unicast. While multicast is in use, the choice stands until
    /// the next datagram is due. Returns whether a choice was made.
    pub(crate) fn choose_transport(&mut self, table: &PeerTable<'_>) -> bool {
        let min_nodes =
            if table.tuning == Tuning::Declared { DECLARED_FROM } else { MULTICAST_FROM };
        if table.nodes() < min_nodes {
            self.schedule.disable_multicast();
            return true;
        }
        self.schedule.enable_multicast(table.now);
        if self.is_in_use() && !self.schedule.is_multicast_due(table.now) {
            return false;
        }
        let connected = table.peers.values().filter(|peer| is_connected(table, peer));
        let works = connected.take(MIN_CONNECTED_PEERS).count() == MIN_CONNECTED_PEERS;
        self.schedule.set_multicast_works(table.now, works);
        true
    }

    /// Returns the role of the datagram that is due now, if one is, and schedules the next one.
    pub(crate) fn take_turn(&mut self, table: &PeerTable<'_>) -> Option<Turn> {
        if !self.schedule.is_multicast_due(table.now) {
            return None;
        }
        let are_peers_near =
            table.links().all(|link| link.round_trips.typical() <= bursts::MAX_ROUND_TRIP);
        let own_position = table.position_of(table.me);
        Some(self.schedule.take_turn(table.now, self.round(table), own_position, are_peers_near))
    }

    /// Adjusts the schedule to a peer's multicast heartbeat.
    pub(crate) fn follow(&mut self, table: &PeerTable<'_>, from: &NodeName, opens_burst: bool) {
        let now = table.now;
        let round = self.round(table);
        if round.has_bursts {
            if opens_burst {
                self.schedule.handle_burst_opening(now, round, table.position_of(from));
            } else if let Some(echoed_at) = table.peers.values().map(|peer| peer.echoed_at).min() {
                self.schedule.handle_plain_datagram(now, round, table.position_of(from));
                self.schedule.handle_burst_reply(now, round, echoed_at);
            }
        }
        // Outside of bursts the nodes take turns, beginning with the first node by name whose
        // multicast arrives.
        let leader = table
            .earlier_peers()
            .find(|(_, peer)| table.link(peer).multicast.is_usable(now, table.timing));
        if leader.is_some_and(|(name, _)| name == from) {
            let turns_behind = table.position_of(table.me) - table.position_of(from);
            self.schedule.align_turn(now, round, turns_behind, table.nodes());
        }
    }

    /// Probes at once, because multicast may work now.
    pub(crate) const fn restart_probes(&mut self, now: Instant) {
        self.schedule.restart_probes(now);
    }

    /// Probes together with a peer whose multicast has begun to arrive.
    pub(crate) fn join_probes(&mut self, now: Instant, timing: &Timing) {
        self.schedule.join_probes(now, timing.heartbeat);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;
    use crate::heartbeat::Flags;
    use crate::sender::fixture::ScriptedPeers;

    fn connected(names: &str) -> ScriptedPeers {
        let mut peers = ScriptedPeers::new("a", names);
        peers.hear(0, names, Flags::MULTICAST, Says::MULTICAST);
        peers
    }

    fn chosen_at(millis: u64, peers: &ScriptedPeers) -> Multicaster {
        let mut multicaster = Multicaster::default();
        assert!(multicaster.choose_transport(&peers.table(millis)));
        multicaster
    }

    #[test]
    fn small_clusters_send_no_multicast() {
        assert_eq!(chosen_at(1, &connected("b")).next_at(), None);
        let mut peers = connected("b c");
        assert!(chosen_at(1, &peers).is_in_use());
        peers.set_tuning(Tuning::Declared);
        assert_eq!(chosen_at(1, &peers).next_at(), None);
    }

    #[test]
    fn multicast_needs_both_directions() {
        let mut peers = connected("b c d");
        peers.hear(1, "d", Flags::MULTICAST, Says::empty());
        let multicaster = chosen_at(1, &peers);
        assert!(multicaster.is_in_use() && !multicaster.serves_all_present(&peers.table(1)));
        peers.hear(2, "c", Flags::MULTICAST, Says::empty());
        assert!(!chosen_at(2, &peers).is_in_use(), "one connected peer is too few");
    }

    #[test]
    fn dropped_multicast_ends_its_use() {
        let mut peers = connected("b c");
        peers.hear(250, "b c", Flags::empty(), Says::MULTICAST);
        assert!(chosen_at(299, &peers).is_in_use());
        assert!(!chosen_at(300, &peers).is_in_use());
    }

    #[test]
    fn lossy_peer_gets_unicast_meanwhile() {
        let mut peers = connected("b c d");
        peers.link("d").multicast.avoid_until(at(50));
        let multicaster = chosen_at(1, &peers);
        assert!(!multicaster.serves_all(&peers.table(49)));
        assert!(multicaster.serves_all(&peers.table(50)));
    }

    #[test]
    fn bursts_need_three_near_nodes() {
        for (names, round_trip, turn) in
            [("b c", 4, Turn::OpensBurst), ("b c", 5, Turn::Plain), ("b c d", 4, Turn::Plain)]
        {
            let mut peers = connected(names);
            peers.set_round_trip("b", round_trip);
            let mut multicaster = chosen_at(10, &peers);
            multicaster.allow_bursts(true);
            assert_eq!(multicaster.take_turn(&peers.table(10)), Some(turn));
            assert_eq!(multicaster.take_turn(&peers.table(11)), None);
        }
    }
}
