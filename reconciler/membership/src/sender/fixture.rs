//! Helpers for unit tests that need peers, but no protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use super::link::Link;
use super::peer_table::PeerTable;
use crate::fixture::{at, ms, name, names};
use crate::heartbeat::{Flags, Heartbeat};
use crate::knowledge::Knowledge;
use crate::timing::{Timing, Tuning};
use rendezvip_lease::{OnDisk, PeerReport, Says, Startup, Statement};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

const EPOCH: u64 = 7;

/// The peers of a node that booted at 0, with the default times.
pub(super) struct ScriptedPeers {
    knowledge: Knowledge,
    links: BTreeMap<NodeName, Link>,
}

impl ScriptedPeers {
    pub(super) fn new(me: &str, peers: &str) -> Self {
        let on_disk = OnDisk::default();
        let startup =
            Startup { me: name(me), epoch: EPOCH, on_disk, at: at(0), without: Vec::new() };
        let mut knowledge = Knowledge::new(startup, Timing::default());
        knowledge.load(Digest::of(b"one"), names(&format!("{me} {peers}")));
        knowledge.track(&names(peers));
        let links = names(peers).into_iter().map(|name| (name, Link::default())).collect();
        let mut peers = Self { knowledge, links };
        peers.set_tuning(Tuning::UpTo(ms(3_000)));
        peers
    }

    pub(super) fn set_tuning(&mut self, tuning: Tuning) {
        self.knowledge.set_times(at(0), Timing::default(), tuning);
    }

    pub(super) fn link(&mut self, peer: &str) -> &mut Link {
        self.links.get_mut(&name(peer)).unwrap()
    }

    /// Delivers a heartbeat of each sender, with its report on this node.
    pub(super) fn hear(&mut self, millis: u64, senders: &str, flags: Flags, says: Says) {
        let report =
            PeerReport { name: self.knowledge.me().clone(), epoch: EPOCH, counter: 1, says };
        let heartbeat = Heartbeat { flags, peers: vec![report], ..Heartbeat::default() };
        for sender in names(senders) {
            let counter = self.knowledge.peers()[&sender].counter + 1;
            let said = heartbeat.statement();
            self.knowledge.request().hear(at(millis), &sender, EPOCH, counter, &said).unwrap();
            self.knowledge.note_heartbeat(at(millis), &sender, &heartbeat, false);
            if flags.contains(Flags::MULTICAST) {
                self.link(sender.as_str()).multicast.note_datagram(at(millis));
            }
        }
    }

    /// Lets the peer acknowledge a datagram that left at 0, and asked for this lease.
    pub(super) fn acknowledge(&mut self, peer: &str, lease: Duration) {
        let agreement = self.knowledge.request();
        let said = Statement { lease: Some(lease), longest: lease, ..Statement::default() };
        let counter = agreement.number_datagram(at(0), &said);
        let report =
            PeerReport { name: agreement.me().clone(), epoch: EPOCH, counter, says: Says::ACK };
        let reply =
            Statement { peers: vec![report].into(), longest: lease, ..Statement::default() };
        agreement.hear(at(0), &name(peer), EPOCH, 1, &reply).unwrap();
    }

    pub(super) fn set_round_trip(&mut self, peer: &str, millis: u64) {
        let round_trips = &mut self.link(peer).round_trips;
        for counter in 1..=3 {
            round_trips.asked(at(0), counter);
            round_trips.echoed(at(millis), counter, Some(at(0)));
        }
    }

    pub(super) fn table(&self, millis: u64) -> PeerTable<'_> {
        PeerTable::new(at(millis), &self.knowledge, &self.links)
    }
}
