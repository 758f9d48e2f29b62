//! Keeps what this node owes one peer, and how the network to it behaves.

use std::collections::BTreeSet;

use serde::Serialize;

use super::multicast::reception::Reception;
use super::round_trips::RoundTrips;
use rendezvip_lease::ViewId;
use rendezvip_types::digest::Digest;
use rendezvip_types::time::Instant;

/// The sender's state for one peer.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Link {
    /// Reasons to send the peer a datagram at the end of this step.
    pub owed: Owed,
    /// When this node last requested a reply between two regular heartbeats.
    pub asked_at: Option<Instant>,
    /// The time that the peer's replies take.
    pub round_trips: RoundTrips,
    /// Whether the peer's multicast arrives.
    pub multicast: Reception,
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
