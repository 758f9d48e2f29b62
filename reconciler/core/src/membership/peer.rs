//! The state of one peer: when this node last heard it, and what it reported then.
//!
//! In: heartbeats of one peer. Out: whether it is silent or steady, its acknowledgements and reports.
//! Not here: the consequences for the view (`protocol`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::heartbeat::{Flags, Heartbeat, PeerReport, Says};
use super::record::NodeRecord;
use super::round_trips::RoundTrips;
use super::view::{Configuration, View, ViewId};
use crate::digest::Digest;
use crate::name::NodeName;
use crate::time::Instant;

/// One peer, as its heartbeats describe it.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Peer {
    /// The highest epoch heard; 0 before the first datagram.
    pub epoch: u64,
    /// The last counter heard in that epoch.
    pub counter: u64,
    /// When its datagrams arrive.
    pub contact: Contact,
    /// The peer sent a goodbye in this epoch.
    pub goodbye: bool,
    /// The epoch of an earlier incarnation that this node acknowledged and that has not said goodbye, and the end of its last possible
    /// lease. It may still run: a clone of its machine has the same name and a later epoch.
    pub replaced: Option<(u64, Instant)>,
    /// When its acknowledgement of this node expires.
    pub ack_until: Option<Instant>,
    /// When this node sent the newest datagram that the peer acknowledged.
    pub acked_at: Instant,
    /// L after this node sent the newest datagram that the peer echoed.
    pub echo_until: Option<Instant>,
    /// It reported an empty disk since this node started.
    pub was_empty: bool,
    /// Its last heartbeat without the bodies, except the voters on its disk, which only some heartbeats contain, and a higher view that it
    /// will accept once others have.
    pub reported: Heartbeat,
    /// Its record.
    pub record: Option<Arc<NodeRecord>>,
    /// When this node last asked it out of turn.
    pub asked_at: Option<Instant>,
    /// When this node sent the newest datagram that the peer echoed.
    pub echoed_at: Instant,
    /// The time that its answers take.
    pub round_trips: RoundTrips,
    /// When its last datagram arrived with a lease, or from a node that is alone.
    pub serving_at: Instant,
    /// Its incarnations after this epoch count as steady until then, because it has only paused.
    pub trusted: Option<(u64, Instant)>,
    /// Until then its multicast does not count.
    pub unicast_until: Instant,
    /// Reasons to send it a datagram at the end of this step.
    pub owed: Owed,
}

/// When datagrams of a peer arrive.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Contact {
    /// When the last new one arrived.
    pub heard_at: Option<Instant>,
    /// Until then, this node's acknowledgements may still extend the peer's lease. The peer is not silent earlier.
    pub counts_until: Instant,
    /// The lease duration behind `counts_until`, as the peer reported it.
    pub lease: Duration,
    /// When the last multicast one arrived.
    pub multicast_at: Option<Instant>,
    /// Since when this node has heard the peer without a gap of D, in this epoch.
    pub steady_since: Option<Instant>,
    /// When it became silent; `None` while this node hears it.
    pub silent_since: Option<Instant>,
    /// This node stalled after it last heard the peer, and has already granted it extra time to answer.
    pub spared: bool,
}

/// Why a peer gets a datagram at the end of this step, and what else the datagram carries.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Owed {
    /// The peer asked for an answer.
    pub answer: bool,
    /// Something changed that every peer must learn at once.
    pub tell: bool,
    /// The regular heartbeat is due.
    pub beat: bool,
    /// This node asks the peer out of turn.
    pub ask: bool,
    /// Views that the peer requested.
    pub views: BTreeSet<ViewId>,
    /// Eligibilities that the peer requested.
    pub eligibilities: BTreeSet<Digest>,
    /// The peer requested this node's record.
    pub record: bool,
}

impl Owed {
    pub fn anything(&self) -> bool {
        self.answer || self.tell || self.beat || self.ask
    }
}

/// The flags that describe a datagram, and not its sender.
const OF_DATAGRAM: Flags = Flags::ANSWER_ME.union(Flags::BEAT).union(Flags::WANT_RECORD).union(Flags::MULTICAST);

impl Peer {
    /// Does the heartbeat have no bodies, and differ from the last report only in its counters?
    pub fn is_repeated_by(&self, heartbeat: &Heartbeat) -> bool {
        let facts = |it: &Heartbeat| {
            let flags = it.flags - OF_DATAGRAM;
            (flags, it.longest, it.disk, it.accepted, it.before, it.clean, it.eligibility, it.record_version)
        };
        let is_same = |(a, b): (&PeerReport, &PeerReport)| {
            (&a.name, a.epoch, a.counter > 0, a.says) == (&b.name, b.epoch, b.counter > 0, b.says)
        };
        let Heartbeat { loaded, peers, views, eligibilities, configuration, record, .. } = heartbeat;
        let last = &self.reported;
        (views.is_empty() && eligibilities.is_empty() && configuration.is_none() && record.is_none())
            && (last.views.is_empty() && facts(last) == facts(heartbeat) && last.loaded == *loaded)
            && (last.peers.len() == peers.len() && last.peers.iter().zip(peers).all(is_same))
    }

    /// Applies a datagram that the caller has found to be new.
    pub fn hear(&mut self, now: Instant, epoch: u64, counter: u64, heartbeat: &Heartbeat) {
        if epoch > self.epoch {
            *self = Self {
                epoch,
                contact: Contact { steady_since: Some(now), ..Contact::default() },
                // A node that restarts accepts no view while this ack counts. Without the ack, its restart could end this node's lease.
                ack_until: self.ack_until,
                acked_at: self.acked_at,
                replaced: self.replaced,
                was_empty: self.was_empty,
                record: self.record.take(),
                owed: std::mem::take(&mut self.owed),
                asked_at: self.asked_at,
                echoed_at: self.echoed_at,
                round_trips: self.round_trips,
                serving_at: self.serving_at,
                trusted: self.trusted,
                unicast_until: self.unicast_until,
                ..Self::default()
            };
        }
        let contact = &mut self.contact;
        if contact.silent_since.take().is_some() {
            contact.steady_since = Some(now);
        }
        contact.spared = false;
        contact.heard_at = Some(now);
        if heartbeat.flags.contains(Flags::MULTICAST) {
            contact.multicast_at = Some(now);
        }
        self.counter = counter;
        self.goodbye |= heartbeat.flags.contains(Flags::GOODBYE);
        self.owed.answer |= heartbeat.flags.contains(Flags::ANSWER_ME);
        self.owed.record |= heartbeat.flags.contains(Flags::WANT_RECORD);
        // The last words of a dead daemon say nothing about its disk.
        self.was_empty |= heartbeat.disk.is_none() && !heartbeat.flags.contains(Flags::GOODBYE);
        if self.is_repeated_by(heartbeat) {
            return self
                .reported
                .peers
                .iter_mut()
                .zip(&heartbeat.peers)
                .for_each(|(old, new)| old.counter = new.counter);
        }
        let voters = heartbeat.configuration.clone().filter(Configuration::is_sound);
        let next_view = heartbeat.views.iter().find(|view| Some(view.id()) > heartbeat.accepted);
        let mut peers = heartbeat.peers.clone();
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        let Heartbeat { flags, longest, disk, accepted, before, clean, eligibility, record_version, .. } = *heartbeat;
        self.reported = Heartbeat {
            loaded: heartbeat.loaded.clone(),
            peers,
            views: next_view.cloned().into_iter().collect(),
            configuration: voters.or_else(|| self.reported.configuration.take()),
            flags: flags - OF_DATAGRAM,
            longest,
            disk,
            accepted,
            before,
            clean,
            eligibility,
            record_version,
            ..Heartbeat::default()
        };
        if let Some(record) = &heartbeat.record {
            self.record = Some(record.clone());
        }
    }

    /// Has it accepted this view or a higher one?
    pub fn has_reached(&self, view: &View) -> bool {
        self.reported.accepted >= Some(view.id())
    }

    /// Did it have a lease by its last report?
    pub const fn is_leased(&self) -> bool {
        self.reported.flags.contains(Flags::LEASED) && !self.reported.flags.contains(Flags::GOODBYE)
    }

    /// Notes how long this node's answer to the last datagram may count. An earlier answer may count longer, if the
    /// peer's lease was longer then.
    pub fn count_on(&mut self, until: Instant, lease: Duration) {
        if until >= self.contact.counts_until {
            (self.contact.counts_until, self.contact.lease) = (until, lease);
        }
    }

    /// Is the peer's current record still missing here?
    pub fn lacks_record(&self) -> bool {
        self.contact.heard_at.is_some()
            && self.record.as_ref().is_none_or(|record| record.version != self.reported.record_version)
    }

    /// Its report on a node.
    pub fn report_of(&self, name: &NodeName) -> Option<&PeerReport> {
        let peers = &self.reported.peers;
        peers.binary_search_by(|report| report.name.cmp(name)).ok().map(|at| &peers[at])
    }

    /// Does it report that this incarnation is gone: silent, left, or replaced by a later one?
    pub fn says_gone(&self, name: &NodeName, epoch: u64) -> bool {
        self.report_of(name)
            .is_some_and(|report| report.epoch > epoch || (report.epoch == epoch && report.says.contains(Says::GONE)))
    }

    /// Does it report that it hears this incarnation?
    pub fn says_heard(&self, name: &NodeName, epoch: u64) -> bool {
        self.report_of(name)
            .is_some_and(|report| report.epoch == epoch && report.counter > 0 && !report.says.contains(Says::GONE))
    }

    /// Does its report on this incarnation have all of these flags?
    pub fn says(&self, name: &NodeName, epoch: u64, flags: Says) -> bool {
        self.report_of(name).is_some_and(|report| report.epoch == epoch && report.says.contains(flags))
    }
}
