//! Logs whether heartbeats use multicast.
//!
//! In: the engine's reports. Out: a log line for each change that lasts. Not here: the choice
//! (`membership`), the group (`group`).

use std::time::Duration;

use rendezvip_core::time::Instant;

/// A late node or a restart interrupts multicast for less than this.
const SETTLED: Duration = Duration::from_secs(5);

/// The state that was logged last, and the present one with its start.
#[derive(Debug, Default)]
pub struct MulticastLog {
    logged: Option<bool>,
    present: Option<bool>,
    present_since: Instant,
}

impl MulticastLog {
    /// `is_used` is `None` in a cluster that is too small for multicast.
    pub fn observe(&mut self, now: Instant, is_used: Option<bool>) {
        if self.present != is_used {
            self.present = is_used;
            self.present_since = now;
        }
        if self.logged == is_used || now < self.present_since + SETTLED {
            return;
        }
        match (std::mem::replace(&mut self.logged, is_used), is_used) {
            (_, Some(true)) => tracing::info!("heartbeats use multicast"),
            (Some(true), Some(false)) => tracing::warn!(
                "multicast no longer reaches two other nodes; heartbeats use unicast. If the nodes run, check IGMP and MLD in firewalls and switches"
            ),
            (_, Some(false)) => {
                tracing::info!("multicast does not reach two other nodes; heartbeats use unicast")
            }
            (_, None) => {}
        }
    }
}
