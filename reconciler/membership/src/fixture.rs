//! Helpers for unit tests that need peers, but no protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::heartbeat::{Flags, Heartbeat, PeerReport, Says};
use super::peer::Peer;
use super::peer_table::PeerTable;
use super::timing::{Timing, Tuning};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

const EPOCH: u64 = 7;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn at(millis: u64) -> Instant {
    Instant::from_micros(millis * 1_000)
}

pub(crate) fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

pub(crate) fn names(text: &str) -> BTreeSet<NodeName> {
    text.split(' ').map(name).collect()
}

/// The peers of a node that booted at 0, with the default times.
pub(crate) struct ScriptedPeers {
    me: NodeName,
    timing: Timing,
    pub tuning: Tuning,
    peers: BTreeMap<NodeName, Peer>,
}

impl ScriptedPeers {
    pub(crate) fn new(me: &str, peers: &str) -> Self {
        Self {
            me: name(me),
            timing: Timing::default(),
            tuning: Tuning::UpTo(ms(3_000)),
            peers: names(peers).into_iter().map(|name| (name, Peer::default())).collect(),
        }
    }

    pub(super) fn peer(&mut self, peer: &str) -> &mut Peer {
        self.peers.get_mut(&name(peer)).unwrap()
    }

    /// Delivers a heartbeat of each sender, with its report on this node.
    pub(crate) fn hear(&mut self, millis: u64, senders: &str, flags: Flags, says: Says) {
        let report = PeerReport { name: self.me.clone(), epoch: EPOCH, counter: 1, says };
        let heartbeat = Heartbeat { flags, peers: vec![report], ..Heartbeat::default() };
        let Timing { silence, lease, .. } = self.timing;
        for sender in senders.split(' ') {
            let peer = self.peer(sender);
            peer.hear(at(millis), EPOCH, peer.counter + 1, &heartbeat);
            peer.postpone_silence(at(millis) + silence, Some(lease));
        }
    }

    pub(crate) fn set_round_trip(&mut self, peer: &str, millis: u64) {
        let round_trips = &mut self.peer(peer).round_trips;
        for counter in 1..=3 {
            round_trips.asked(at(0), counter);
            round_trips.echoed(at(millis), counter, Some(at(0)));
        }
    }

    pub(super) fn table(&self, millis: u64) -> PeerTable<'_> {
        PeerTable {
            now: at(millis),
            me: &self.me,
            epoch: EPOCH,
            boot: Instant::ZERO,
            timing: &self.timing,
            tuning: self.tuning,
            peers: &self.peers,
        }
    }
}
