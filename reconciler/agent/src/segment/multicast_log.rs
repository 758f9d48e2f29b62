//! Logs whether heartbeats use multicast.
//!
//! In: the engine's reports. Out: a log line for each change that lasts. Not here: the choice
//! (`membership`), the group (`group`).

use std::time::Duration;

use rendezvip_engine::report::Report;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::time::Instant;

/// A late node or a restart interrupts multicast for less than this.
const SETTLED: Duration = Duration::from_secs(5);
/// Fewer live nodes use unicast in any network.
const FEWEST_NODES: usize = 3;

/// The state that was logged last, and the present one with its start.
#[derive(Debug, Default)]
pub(crate) struct MulticastLog {
    logged: Option<bool>,
    present: Option<bool>,
    present_since: Instant,
}

impl MulticastLog {
    /// Logs a change that has lasted while enough nodes were alive to use multicast.
    pub(crate) fn observe(&mut self, now: Instant, report: &Report) {
        let is_used = report.multicast;
        let alive = report.nodes.values().filter(|known| known.state == MemberState::Alive);
        if self.present != is_used || alive.count() < FEWEST_NODES {
            self.present = is_used;
            self.present_since = now;
        }
        if self.logged == is_used || now < self.present_since + SETTLED {
            return;
        }
        match (std::mem::replace(&mut self.logged, is_used), is_used) {
            (_, Some(true)) => tracing::info!("heartbeats use multicast"),
            (Some(true), Some(false)) => tracing::warn!(
                "multicast no longer reaches two other nodes; heartbeats use unicast. Check IGMP and MLD in firewalls and switches"
            ),
            (_, Some(false)) => {
                tracing::info!("multicast does not reach two other nodes; heartbeats use unicast")
            }
            (_, None) => {}
        }
    }
}
