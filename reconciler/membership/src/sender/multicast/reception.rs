//! Tracks whether the multicast datagrams of one peer arrive.

use serde::Serialize;

use crate::timing::Timing;
use rendezvip_types::time::Instant;

/// The number of heartbeats after which multicast counts as lost. At least four datagrams in a row
/// are missing by then.
const TIMEOUT_HEARTBEATS: u32 = 3;

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct Reception {
    /// When the last multicast datagram arrived.
    arrived_at: Option<Instant>,
    /// This node uses unicast with the peer until this time.
    avoided_until: Instant,
}

impl Reception {
    pub(crate) const fn note_datagram(&mut self, now: Instant) {
        self.arrived_at = Some(now);
    }

    /// The state after a restart of the peer, which does not fix a lossy network.
    pub(crate) const fn for_next_incarnation(self) -> Self {
        Self { arrived_at: None, ..self }
    }

    pub(crate) const fn avoid_until(&mut self, until: Instant) {
        self.avoided_until = until;
    }

    pub(crate) const fn stop_avoiding(&mut self) {
        self.avoided_until = Instant::ZERO;
    }

    pub(crate) fn arrives(&self, now: Instant, timing: &Timing) -> bool {
        self.arrived_at.is_some_and(|at| now < at + timing.heartbeat * TIMEOUT_HEARTBEATS)
    }

    /// Whether the peer's multicast arrives, and this node relies on it.
    pub(crate) fn is_usable(&self, now: Instant, timing: &Timing) -> bool {
        now >= self.avoided_until && self.arrives(now, timing)
    }
}
