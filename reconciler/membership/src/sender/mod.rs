//! Decides which datagrams leave at the end of a step.
//!
//! | file | decides |
//! | --- | --- |
//! | `multicast` | which peers one datagram reaches, and when it leaves |
//! | `pacing` | when the other peers get a heartbeat, and when a late peer gets a request |
//! | `compose` | what a heartbeat says beside the agreement's statement |
//! | `flush` | which of them leave now |

mod compose;
#[cfg(test)]
mod fixture;
mod flush;
mod link;
mod multicast;
mod network;
mod pacing;
mod peer_table;
mod period;
mod round_trips;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::heartbeat::{Flags, Heartbeat};
use crate::knowledge::Knowledge;
use crate::record::NodeRecord;
use rendezvip_lease::Peer;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

pub(crate) use compose::{Stance, StrangerCall};
pub use flush::{Multicast, Outgoing};
use link::Link;
pub use multicast::MULTICAST_FROM;
use multicast::{Multicaster, Turn};
pub(crate) use network::Network;
use pacing::Pacer;
use peer_table::PeerTable;

/// The times of this node's datagrams, and what it owes its peers.
#[derive(Debug, Clone, Serialize)]
pub struct Sender {
    links: BTreeMap<NodeName, Link>,
    pacer: Pacer,
    multicaster: Multicaster,
    /// The role of the multicast datagram that is due in this step.
    #[serde(skip)]
    turn: Option<Turn>,
    record: Arc<NodeRecord>,
    /// The messages of foca that wait for the next heartbeat to each peer.
    gossip: BTreeMap<NodeName, Vec<Vec<u8>>>,
    /// The epoch of an incarnation that ended, until this node has said goodbye for it.
    ended: Option<u64>,
    /// The stranger that gets a reply at the end of this step.
    #[serde(skip)]
    stranger: Option<StrangerCall>,
    /// Until this time no peer is late, and the lease is not at risk. `None` if something is late
    /// already. The value follows from the other state.
    #[serde(skip)]
    on_time_until: Option<Instant>,
}

impl Sender {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            links: BTreeMap::new(),
            pacer: Pacer::new(now),
            multicaster: Multicaster::default(),
            turn: None,
            record: Arc::default(),
            gossip: BTreeMap::new(),
            ended: None,
            stranger: None,
            on_time_until: None,
        }
    }

    fn table<'a>(&'a self, now: Instant, knowledge: &'a Knowledge) -> PeerTable<'a> {
        PeerTable::new(now, knowledge, &self.links)
    }

    pub(crate) fn network<'a>(&'a self, now: Instant, knowledge: &'a Knowledge) -> Network<'a> {
        Network { table: self.table(now, knowledge), multicaster: &self.multicaster }
    }

    /// Makes exactly these nodes the peers.
    pub(crate) fn track(&mut self, names: &BTreeSet<NodeName>) {
        self.links.retain(|name, _| names.contains(name));
        self.gossip.retain(|name, _| names.contains(name));
        for name in names {
            self.links.entry(name.clone()).or_default();
        }
    }

    /// Forgets all that it has learned about the peers.
    pub(crate) fn start_over(&mut self) {
        self.links.values_mut().for_each(|link| *link = Link::default());
        self.tell_all();
    }

    /// Makes every peer get a heartbeat at the end of this step.
    pub(crate) fn tell_all(&mut self) {
        for link in self.links.values_mut() {
            link.owed.tell = true;
        }
    }

    /// Asks a peer for an answer in this step.
    pub fn ask(&mut self, name: &NodeName) {
        if let Some(link) = self.links.get_mut(name) {
            link.owed.ask = true;
        }
    }

    /// Plans a goodbye for an incarnation that has ended.
    pub(crate) fn say_farewell(&mut self, epoch: u64) {
        self.ended.get_or_insert(epoch);
    }

    pub(crate) fn reply_to(&mut self, stranger: StrangerCall) {
        self.stranger = Some(stranger);
    }

    /// This node's own record.
    pub const fn record(&self) -> &Arc<NodeRecord> {
        &self.record
    }

    /// Sets this node's record for the status. Peers get it with the next heartbeat.
    pub fn set_record(&mut self, record: NodeRecord) {
        self.record = Arc::new(record);
        for link in self.links.values_mut() {
            link.owed.record = true;
        }
    }

    /// Queues a message of foca for the next heartbeat to a peer.
    pub fn carry_gossip(&mut self, to: &NodeName, message: Vec<u8>) {
        // Messages must not pile up for a peer that nothing is sent to.
        const MAX_QUEUED: usize = 8;
        let waiting = self.gossip.entry(to.clone()).or_default();
        if waiting.len() == MAX_QUEUED {
            waiting.remove(0);
        }
        waiting.push(message);
    }

    /// Notes what a new heartbeat asks for, and adjusts when this node sends.
    pub(crate) fn hear(
        &mut self,
        now: Instant,
        knowledge: &Knowledge,
        from: &NodeName,
        heartbeat: &Heartbeat,
        arrival: Arrival,
    ) {
        let Some(link) = self.links.get_mut(from) else { return };
        let is_multicast = heartbeat.flags.contains(Flags::MULTICAST);
        let is_first_multicast = is_multicast && !link.multicast.arrives(now, knowledge.timing());
        if arrival == Arrival::AfterRestart {
            link.multicast = link.multicast.for_next_incarnation();
        }
        if is_multicast {
            link.multicast.note_datagram(now);
        }
        link.owed.answer |= heartbeat.flags.contains(Flags::ANSWER_ME);
        link.owed.record |= heartbeat.flags.contains(Flags::WANT_RECORD);
        let views = heartbeat.want_views.iter().filter(|id| knowledge.view_body(id).is_some());
        link.owed.views.extend(views);
        let wanted = heartbeat.want_eligibilities.iter();
        link.owed.eligibilities.extend(wanted.filter(|digest| knowledge.knows_eligibility(digest)));

        let table = PeerTable::new(now, knowledge, &self.links);
        if is_multicast {
            self.multicaster.follow(&table, from, heartbeat.flags.contains(Flags::BEAT));
        } else if heartbeat.flags.contains(Flags::BEAT) {
            self.pacer.follow(&table, from);
        }
        if arrival != Arrival::Regular {
            self.multicaster.restart_probes(now);
        } else if is_first_multicast {
            self.multicaster.join_probes(now, table.timing);
        }
    }

    /// Measures the round trip of the datagram `counter`, which left at `sent_at`.
    pub(crate) fn note_echo(
        &mut self,
        now: Instant,
        from: &NodeName,
        counter: u64,
        sent_at: Option<Instant>,
    ) {
        if let Some(link) = self.links.get_mut(from) {
            link.round_trips.echoed(now, counter, sent_at);
        }
    }

    /// Passes the news that `clean` has become clean on to peers that do not hear it. They may be
    /// waiting to start one of its former VIPs.
    pub(crate) fn relay_clean(&mut self, now: Instant, knowledge: &Knowledge, clean: &NodeName) {
        for (name, peer) in knowledge.peers() {
            if name != clean
                && peer.reported.accepted == knowledge.accepted_id()
                && !peer.says_heard(clean, knowledge.present_epoch(clean))
                && !self.serves_by_multicast(now, knowledge, peer)
                && let Some(link) = self.links.get_mut(name)
            {
                link.owed.tell = true;
            }
        }
    }

    /// Whether all heartbeats and acknowledgements are on time.
    pub(crate) fn is_on_time(&self, now: Instant) -> bool {
        self.on_time_until.is_some_and(|until| now < until)
    }

    /// Sets whether three nodes may send their heartbeats in bursts. The engine always allows that.
    pub const fn allow_bursts(&mut self, are_supported: bool) {
        self.multicaster.allow_bursts(are_supported);
    }

    /// Uses unicast with a peer until `until`, because its multicast arrives only in part.
    pub fn prefer_unicast(&mut self, name: &NodeName, until: Instant) {
        if let Some(link) = self.links.get_mut(name) {
            link.multicast.avoid_until(until);
        }
    }

    /// Tries multicast with all peers now, despite earlier losses.
    pub fn retry_multicast(&mut self, now: Instant) {
        for link in self.links.values_mut() {
            link.multicast.stop_avoiding();
        }
        self.multicaster.restart_probes(now);
    }

    /// Whether multicast replaces the unicast heartbeats to this peer.
    pub(crate) fn serves_by_multicast(
        &self,
        now: Instant,
        knowledge: &Knowledge,
        peer: &Peer,
    ) -> bool {
        self.multicaster.serves(&self.table(now, knowledge), peer)
    }

    /// Whether this node's heartbeats use multicast. `None` if the cluster is too small for it.
    pub fn uses_multicast(&self) -> Option<bool> {
        self.multicaster.next_at()?;
        Some(self.multicaster.is_in_use())
    }
}

/// The state of a peer before its heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    Regular,
    AfterSilence,
    /// The heartbeat is the first one of an incarnation.
    AfterRestart,
}
