//! Tells the tuner how the network behaves.

use std::time::Duration;

use super::multicast::Multicaster;
use super::pacing::requests::late_after;
use super::peer_table::PeerTable;
use super::round_trips::NEAR;
use rendezvip_lease::Peer;

/// The sender's findings at one instant.
pub(crate) struct Network<'a> {
    pub(super) table: PeerTable<'a>,
    pub(super) multicaster: &'a Multicaster,
}

impl Network<'_> {
    /// Whether multicast connects this node with all present peers.
    pub(crate) fn is_connected(&self) -> bool {
        self.multicaster.serves_all_present(&self.table)
    }

    /// The longest regular interval between two multicast datagrams of a node.
    pub(crate) fn multicast_interval(&self) -> Duration {
        self.multicaster.interval(&self.table)
    }

    /// Time without a datagram after which this node asks the peer.
    pub(crate) fn late_after(&self, peer: &Peer) -> Duration {
        late_after(&self.table, self.multicaster, peer)
    }

    /// The round trip to the furthest voter that this node needs if the nearest one fails. A round
    /// trip that fits every lease counts as zero.
    pub(crate) fn needed_round_trip(&self) -> Duration {
        let table = &self.table;
        if !table.tuning.is_adaptive() || table.links().all(|it| it.round_trips.typical() <= NEAR) {
            return Duration::ZERO;
        }
        let heard = table.peers.values().filter(|peer| table.is_heard(peer));
        let mut times: Vec<_> = heard.map(|peer| table.link(peer).round_trips.typical()).collect();
        times.sort_unstable();
        let peers_in_majority = table.peers.len().div_ceil(2);
        // Counted from zero, this index is one peer more than a majority needs.
        let needed = times.get(peers_in_majority).or(times.last());
        needed.copied().filter(|time| *time > NEAR).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::ms;
    use crate::heartbeat::Flags;
    use crate::sender::fixture::ScriptedPeers;
    use rendezvip_lease::Says;

    #[test]
    fn only_needed_voters_lengthen_the_lease() {
        for (names, needed) in [("b c", 80), ("b c d e", 0)] {
            let mut peers = ScriptedPeers::new("a", names);
            peers.hear(0, names, Flags::empty(), Says::ACK);
            peers.set_round_trip("b", 80);
            let network = Network { table: peers.table(100), multicaster: &Multicaster::default() };
            assert_eq!(network.needed_round_trip(), ms(needed));
        }
    }
}
