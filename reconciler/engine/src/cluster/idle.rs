//! Withholds the heartbeats of an *idle* host: one that is not declared, and that no peer expects.
//!
//! Members ignore such heartbeats, and would get a thousand a second from a hundred hosts. To the
//! protocol a withheld heartbeat is a lost one, so safety does not depend on this file.

use std::time::Duration;

use rendezvip_membership::protocol::Protocol;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// A host keeps sending for this time after it was last needed.
const GRACE: Duration = Duration::from_secs(10);
/// The interval at which an idle host shows the voters on its disk to its peers.
const REMINDER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Idleness {
    /// The host is idle from this time on, unless it is needed again before.
    begins_at: Instant,
    next_reminder: Instant,
}

impl Idleness {
    /// Notes a reason to send heartbeats.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.begins_at = now + GRACE;
    }

    /// Returns whether to withhold the heartbeats of this step. If a reminder is due, queues a
    /// heartbeat for each peer instead.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        is_declared: bool,
    ) -> bool {
        let has_voters = protocol.voters_on_disk().is_some();
        if is_declared || protocol.lease().is_some() || (has_voters && protocol.is_alone()) {
            self.postpone(now);
        }
        if now < self.begins_at {
            return false;
        }
        if !has_voters || now < self.next_reminder {
            return true;
        }
        self.next_reminder = now + REMINDER;
        let peers: Vec<NodeName> = protocol.peer_names().cloned().collect();
        for peer in &peers {
            protocol.sender_mut().ask(peer);
        }
        false
    }
}
