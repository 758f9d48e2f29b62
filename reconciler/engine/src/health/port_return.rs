//! Schedules new announcements of this node's VIPs when its switch port forwards again.
//!
//! A blocked port keeps its carrier, so the kernel reports nothing. Meanwhile clients have missed
//! this node's announcements, or have followed a peer that has failed since.

use std::time::Duration;

use super::gateways::Reach;
use rendezvip_types::time::Instant;

/// A neighbour behind a working port replies within this time.
pub(super) const REPLY_TIME: Duration = Duration::from_millis(100);

/// The delay of the announcements, in which a peer that still runs is heard again. That peer may
/// keep the VIPs, and an earlier announcement would break its connections.
const MEETING_TIME: Duration = Duration::from_millis(1_200);

#[derive(Debug, Default)]
pub(super) struct PortReturn {
    /// Since when probes have had no reply, or no neighbour to ask.
    unconfirmed_since: Option<Instant>,
    announce_at: Option<Instant>,
}

impl PortReturn {
    pub(crate) fn next_deadline(&self) -> Instant {
        self.announce_at.unwrap_or(Instant::NEVER)
    }

    /// Notes the present result of the probes.
    pub(crate) fn observe(&mut self, now: Instant, reach: Reach) {
        if reach != Reach::Replies {
            self.unconfirmed_since.get_or_insert(now);
        } else {
            self.end_probes(now);
        }
    }

    /// A neighbour or a peer has replied, so the port works.
    pub(crate) fn end_probes(&mut self, now: Instant) {
        if self.unconfirmed_since.take().is_some_and(|since| now > since + REPLY_TIME) {
            self.note_return(now);
        }
    }

    /// A port works again that may have been dead.
    pub(crate) fn note_return(&mut self, now: Instant) {
        self.announce_at = Some(now + MEETING_TIME);
    }

    /// Returns once that the node should announce its VIPs again.
    pub(crate) fn take_due(&mut self, now: Instant) -> bool {
        self.announce_at.take_if(|at| now >= *at).is_some()
    }
}
