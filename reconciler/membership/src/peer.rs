//! Stores what this node knows about one peer: when it last heard the peer, and what the peer
//! reported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::heartbeat::{Flags, Heartbeat, PeerReport, Says};
use super::multicast::reception::Reception;
use super::record::NodeRecord;
use super::round_trips::RoundTrips;
use super::timing::Timing;
use super::view::{Configuration, View, ViewId};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// One peer, as its heartbeats describe it.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Peer {
    /// The highest epoch heard. It starts at 0, which is below the epoch of any incarnation.
    pub epoch: u64,
    /// The last counter heard in `epoch`.
    pub counter: u64,
    /// When the peer's datagrams arrived.
    pub contact: Contact,
    /// The peer sent a goodbye in this epoch.
    pub goodbye: bool,
    /// An earlier incarnation that may still have a lease.
    pub replaced: Option<Replaced>,
    /// When the peer's acknowledgement of this node expires.
    pub ack_until: Option<Instant>,
    /// When this node sent the newest datagram that the peer acknowledged.
    pub acked_at: Instant,
    /// One lease duration after this node sent the newest datagram that the peer echoed.
    pub echo_until: Option<Instant>,
    /// The peer has reported an empty disk since this node started.
    pub was_empty: bool,
    /// The peer's last heartbeat, without most bodies. Two are kept: the voters on the peer's disk,
    /// which only some heartbeats contain, and a higher view that the peer will accept once others
    /// have.
    pub reported: Heartbeat,
    /// The peer's facts for the status.
    pub record: Option<Arc<NodeRecord>>,
    /// When this node last requested a reply between two regular heartbeats.
    pub asked_at: Option<Instant>,
    /// When this node sent the newest datagram that the peer echoed.
    pub echoed_at: Instant,
    /// The time that the peer's replies take.
    pub round_trips: RoundTrips,
    /// When the peer last reported that it has a lease or serves without a quorum.
    pub serving_at: Option<Instant>,
    /// Set when the peer returns from a mere pause.
    pub trusted: Option<Trust>,
    /// Whether the peer's multicast arrives.
    pub multicast: Reception,
    /// Reasons to send the peer a datagram at the end of this step.
    pub owed: Owed,
}

/// An earlier incarnation that this node acknowledged, and that has not said goodbye. It may still
/// run: a clone of its machine has the same name and a later epoch.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Replaced {
    pub epoch: u64,
    /// The incarnation's last possible lease has ended by this time.
    pub silent_at: Instant,
}

/// Lets the next incarnations of a peer count as steady for a while.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Trust {
    /// The epoch in which the peer proved that it is steady.
    pub after_epoch: u64,
    pub until: Instant,
}

/// When datagrams of a peer arrive.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Contact {
    /// When the last datagram arrived, not counting duplicates.
    pub heard_at: Option<Instant>,
    /// Until this time, this node's acknowledgements may still extend the peer's lease. The peer
    /// does not count as silent earlier.
    pub counts_until: Instant,
    /// The lease duration behind `counts_until`, if the peer has asked for one.
    pub lease: Option<Duration>,
    /// Since when this node has heard the peer without a gap of D, in this epoch.
    pub steady_since: Option<Instant>,
    /// When the peer became silent; `None` while this node hears it.
    pub silent_since: Option<Instant>,
    /// This node stalled after it last heard the peer, and has already granted it extra time to
    /// answer.
    pub had_extra_time: bool,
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
    /// This node requests a reply between two regular heartbeats.
    pub ask: bool,
    /// Views that the peer requested.
    pub views: BTreeSet<ViewId>,
    /// Eligibilities that the peer requested.
    pub eligibilities: BTreeSet<Digest>,
    /// The peer requested this node's record.
    pub record: bool,
}

impl Owed {
    pub(crate) fn anything(&self) -> bool {
        self.answer || self.tell || self.beat || self.ask
    }
}

/// The flags that describe a datagram, and not its sender.
const OF_DATAGRAM: Flags =
    Flags::ANSWER_ME.union(Flags::BEAT).union(Flags::WANT_RECORD).union(Flags::MULTICAST);

/// Whether two reports on a peer differ at most in how far the counter has advanced.
fn has_same_findings(old: &PeerReport, new: &PeerReport) -> bool {
    old.name == new.name
        && old.epoch == new.epoch
        && old.echo().is_some() == new.echo().is_some()
        && old.says == new.says
}

impl Peer {
    /// Whether D has passed since the peer's last datagram, and since this node's `boot`.
    pub(crate) fn is_silent(&self, now: Instant, boot: Instant, timing: &Timing) -> bool {
        now >= self.contact.counts_until && now >= boot + timing.silence
    }

    /// Whether the peer has been heard and is not silent. A stall of this node extends deadlines,
    /// but revives no peer that was silent.
    pub(crate) fn is_heard(&self, now: Instant, boot: Instant, timing: &Timing) -> bool {
        self.contact.heard_at.is_some()
            && self.contact.silent_since.is_none()
            && !self.is_silent(now, boot, timing)
    }

    /// Does the heartbeat have no bodies, and differ from the last report only in its counters?
    pub(crate) fn is_repeated_by(&self, heartbeat: &Heartbeat) -> bool {
        let last = &self.reported;
        let has_bodies = !heartbeat.views.is_empty()
            || !heartbeat.eligibilities.is_empty()
            || heartbeat.configuration.is_some()
            || heartbeat.record.is_some();
        if has_bodies || !last.views.is_empty() {
            return false;
        }
        last.flags - OF_DATAGRAM == heartbeat.flags - OF_DATAGRAM
            && last.longest == heartbeat.longest
            && last.disk == heartbeat.disk
            && last.accepted == heartbeat.accepted
            && last.before == heartbeat.before
            && last.clean == heartbeat.clean
            && last.eligibility == heartbeat.eligibility
            && last.record_version == heartbeat.record_version
            && last.loaded == heartbeat.loaded
            && last.peers.len() == heartbeat.peers.len()
            && last.peers.iter().zip(&heartbeat.peers).all(|(old, new)| has_same_findings(old, new))
    }

    /// Whether a datagram is later than all that this node has received from the peer.
    pub(crate) const fn is_new(&self, epoch: u64, counter: u64) -> bool {
        epoch > self.epoch || (epoch == self.epoch && counter > self.counter)
    }

    /// Applies a datagram that the caller has found to be new.
    pub(crate) fn hear(&mut self, now: Instant, epoch: u64, counter: u64, heartbeat: &Heartbeat) {
        debug_assert!(self.is_new(epoch, counter), "duplicates are dropped before");
        if epoch > self.epoch {
            *self = Self {
                epoch,
                contact: Contact { steady_since: Some(now), ..Contact::default() },
                // A node that restarts accepts no view while this ack counts. Without the ack, its
                // restart could end this node's lease.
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
                multicast: self.multicast.for_next_incarnation(),
                ..Self::default()
            };
        }
        let contact = &mut self.contact;
        if contact.silent_since.take().is_some() {
            contact.steady_since = Some(now);
        }
        contact.had_extra_time = false;
        contact.heard_at = Some(now);
        if heartbeat.flags.contains(Flags::MULTICAST) {
            self.multicast.note_datagram(now);
        }
        self.counter = counter;
        self.goodbye |= heartbeat.flags.contains(Flags::GOODBYE);
        self.owed.answer |= heartbeat.flags.contains(Flags::ANSWER_ME);
        self.owed.record |= heartbeat.flags.contains(Flags::WANT_RECORD);
        // The goodbye that the cleanup helper sends for a dead daemon says nothing about the disk.
        self.was_empty |= heartbeat.disk.is_none() && !heartbeat.flags.contains(Flags::GOODBYE);
        if self.is_repeated_by(heartbeat) {
            for (old, new) in self.reported.peers.iter_mut().zip(&heartbeat.peers) {
                old.counter = new.counter;
            }
            return;
        }
        let voters = heartbeat.configuration.clone().filter(Configuration::is_sound);
        let next_view = heartbeat.views.iter().find(|view| Some(view.id()) > heartbeat.accepted);
        let mut peers = heartbeat.peers.clone();
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        let Heartbeat {
            flags,
            longest,
            disk,
            accepted,
            before,
            clean,
            eligibility,
            record_version,
            ..
        } = *heartbeat;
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

    /// Whether the peer has accepted this view or a higher one.
    pub(crate) fn has_reached(&self, view: &View) -> bool {
        self.reported.accepted >= Some(view.id())
    }

    /// Whether the peer reported a lease in its last heartbeat.
    pub(crate) const fn is_leased(&self) -> bool {
        self.reported.flags.contains(Flags::LEASED) && !self.reported.flags.contains(Flags::GOODBYE)
    }

    /// Notes how long this node's answer to the last datagram may count. An earlier answer may
    /// count longer, if the peer's lease was longer then.
    pub(crate) fn postpone_silence(&mut self, until: Instant, lease: Option<Duration>) {
        if until >= self.contact.counts_until {
            self.contact.counts_until = until;
            self.contact.lease = lease;
        }
    }

    /// Is the peer's current record still missing here?
    pub(crate) fn lacks_record(&self) -> bool {
        self.contact.heard_at.is_some()
            && self
                .record
                .as_ref()
                .is_none_or(|record| record.version != self.reported.record_version)
    }

    /// The peer's last report on the node `name`.
    pub(crate) fn report_of(&self, name: &NodeName) -> Option<&PeerReport> {
        let peers = &self.reported.peers;
        peers.binary_search_by(|report| report.name.cmp(name)).ok().map(|at| &peers[at])
    }

    /// Whether the peer reports that this incarnation is gone: silent, left, or replaced by a later
    /// one.
    pub(crate) fn says_gone(&self, name: &NodeName, epoch: u64) -> bool {
        self.report_of(name).is_some_and(|report| {
            report.epoch > epoch || (report.epoch == epoch && report.says.contains(Says::GONE))
        })
    }

    /// Whether the peer reports that it hears this incarnation.
    pub(crate) fn says_heard(&self, name: &NodeName, epoch: u64) -> bool {
        self.report_of(name).is_some_and(|report| {
            report.epoch == epoch && report.echo().is_some() && !report.says.contains(Says::GONE)
        })
    }

    /// Whether the peer's report on this incarnation has all of `flags`.
    pub(crate) fn says(&self, name: &NodeName, epoch: u64, flags: Says) -> bool {
        self.report_of(name)
            .is_some_and(|report| report.epoch == epoch && report.says.contains(flags))
    }
}
