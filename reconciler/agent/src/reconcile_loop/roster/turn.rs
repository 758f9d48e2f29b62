//! Decides when this node writes the roster. Compare-and-swap keeps concurrent writes safe, and
//! turns keep them rare.

use std::time::Duration;

use crate::kubernetes::watchers;
use rendezvip_engine::report::Report;
use rendezvip_types::time::Instant;

/// The head start of each node over the next one in the allocator's order.
const HEAD_START: Duration = Duration::from_millis(500);

/// The pause after a write that has no effect, or that somebody else deletes.
const RETRY: Duration = Duration::from_secs(2);

/// For how long only the first node changes a new roster. Another one that disagrees may have a
/// stalled watch, which ends sooner. The two would otherwise keep undoing each other's changes.
const PRIVILEGE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Turn {
    serial: Option<u64>,
    privilege_ends_at: Instant,
    /// Since when this node wants to replace the roster with `serial`.
    wanted_since: Option<Instant>,
    retry_at: Instant,
    due: Option<Instant>,
}

impl Turn {
    /// Notes the serial of this node's copy.
    pub(crate) fn observe(&mut self, now: Instant, serial: Option<u64>) {
        if serial != self.serial {
            *self = Self { serial, privilege_ends_at: now + PRIVILEGE, ..Self::default() };
        }
    }

    /// Returns whether to write now.
    pub(crate) fn take(&mut self, now: Instant, report: &Report) -> bool {
        let since = *self.wanted_since.get_or_insert(now);
        let due = match rank(report) {
            Some(0) => since,
            Some(rank) => since.max(self.privilege_ends_at) + HEAD_START * rank,
            None => since + HEAD_START,
        };
        if now < due.max(self.retry_at) {
            self.due = Some(due);
            return false;
        }
        self.retry_at = now + RETRY;
        true
    }

    pub(crate) const fn give_up(&mut self) {
        self.wanted_since = None;
    }

    pub(crate) const fn due(&self) -> Option<Instant> {
        self.due
    }
}

/// The number of nodes that write before this one. Nodes without a lease have no common order.
fn rank(report: &Report) -> Option<u32> {
    if !report.lease {
        return None;
    }
    let before = watchers::in_sync(report).into_iter().take_while(|name| **name != report.node);
    u32::try_from(before.count()).ok()
}
