//! Keeps what a peer's heartbeats say beside their statement, and for how long they have arrived.

use std::sync::Arc;

use serde::Serialize;

use crate::heartbeat::{Flags, Heartbeat};
use crate::record::NodeRecord;
use rendezvip_lease::{Peer, PeerReport};
use rendezvip_types::digest::Digest;
use rendezvip_types::time::Instant;

/// The flags that describe a datagram, and not its sender.
const OF_DATAGRAM: Flags =
    Flags::ANSWER_ME.union(Flags::BEAT).union(Flags::WANT_RECORD).union(Flags::MULTICAST);

/// The facts about one peer on which safety does not rest.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Notes {
    /// The flags that describe the peer. This field and the next three are from its last heartbeat.
    pub flags: Flags,
    pub loaded: Vec<Digest>,
    pub eligibility: Digest,
    record_version: u64,
    /// The peer's facts for the status.
    pub record: Option<Arc<NodeRecord>>,
    /// Since when this node has heard the peer without a gap of D, in this epoch.
    pub steady_since: Option<Instant>,
    /// When the peer last reported that it has a lease or serves without a quorum.
    pub serving_at: Option<Instant>,
    /// Set when the peer returns from a mere pause.
    pub trusted: Option<Trust>,
}

/// Lets the next incarnations of a peer count as steady for a while.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Trust {
    /// The epoch in which the peer proved that it is steady.
    pub after_epoch: u64,
    pub until: Instant,
}

impl Notes {
    /// Applies a new heartbeat. `is_back` says that it ends a silence, or begins an incarnation.
    pub(super) fn hear(&mut self, now: Instant, heartbeat: &Heartbeat, is_back: bool) {
        if is_back {
            self.steady_since = Some(now);
        }
        if heartbeat.reports_lease() || heartbeat.flags.contains(Flags::ALONE) {
            self.serving_at = Some(now);
        }
        self.flags = heartbeat.flags - OF_DATAGRAM;
        self.loaded.clone_from(&heartbeat.loaded);
        self.eligibility = heartbeat.eligibility;
        self.record_version = heartbeat.record_version;
        if let Some(record) = &heartbeat.record {
            self.record = Some(record.clone());
        }
    }

    /// Whether the peer reported that it is alone.
    pub(crate) const fn is_alone(&self) -> bool {
        self.flags.contains(Flags::ALONE)
    }

    /// Whether the current record of a peer is still missing here.
    pub(crate) fn lacks_record(&self, peer: &Peer) -> bool {
        peer.heard_at.is_some()
            && self.record.as_ref().is_none_or(|record| record.version != self.record_version)
    }

    /// Whether the heartbeat has no bodies, and differs from the last one only in its counters.
    pub(super) fn is_repeated_by(&self, peer: &Peer, heartbeat: &Heartbeat) -> bool {
        let last = &peer.reported;
        let has_bodies = !heartbeat.views.is_empty()
            || !heartbeat.eligibilities.is_empty()
            || heartbeat.configuration.is_some()
            || heartbeat.record.is_some();
        if has_bodies || last.proposal.is_some() {
            return false;
        }
        self.flags == heartbeat.flags - OF_DATAGRAM
            && peer.asked_lease == heartbeat.asked_lease()
            && last.longest == heartbeat.longest_lease()
            && last.disk == heartbeat.disk
            && last.accepted == heartbeat.accepted
            && last.before == heartbeat.before
            && last.clean == heartbeat.clean
            && self.eligibility == heartbeat.eligibility
            && self.record_version == heartbeat.record_version
            && self.loaded == heartbeat.loaded
            && last.peers.len() == heartbeat.peers.len()
            && last.peers.iter().zip(&heartbeat.peers).all(|(old, new)| has_same_findings(old, new))
    }
}

/// Whether two reports on a peer differ at most in how far the counter has advanced.
fn has_same_findings(old: &PeerReport, new: &PeerReport) -> bool {
    old.name == new.name
        && old.epoch == new.epoch
        && old.echo().is_some() == new.echo().is_some()
        && old.says == new.says
}
