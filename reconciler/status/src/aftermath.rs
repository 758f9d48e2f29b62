//! Delays the scribe at the end of an outage of VIPs or of the git server. Nodes report such an end
//! one at a time, and the log should have it in one commit.

use std::collections::BTreeSet;
use std::time::Duration;

use super::snapshot::{Snapshot, VipState, VipStatus};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// A shorter time without an owner belongs to a move.
pub(crate) const SHORTEST_OUTAGE_MS: u64 = 2_000;
const SHORTEST_OUTAGE: Duration = Duration::from_millis(SHORTEST_OUTAGE_MS);

/// The records of all new owners arrive within this time.
const RECORDS: Duration = Duration::from_secs(5);

/// Once a node can fetch again, the others try within this time, unless they poll seldom.
const FETCHES: Duration = Duration::from_secs(17);

pub(crate) fn is_unserved(row: &VipStatus) -> bool {
    row.actual.is_none() && row.state != VipState::Moving
}

/// The outages that the scribe sees, and its waits after them.
#[derive(Debug, Default)]
pub(crate) struct Aftermath {
    /// Whether any VIP has had an owner. The start of a cluster ends no outage.
    has_served: bool,
    /// The number of unserved VIPs, and the time of its latest rise.
    unserved: (usize, Instant),
    records_due: Instant,
    failed_fetches: BTreeSet<NodeName>,
    /// `None` until one of the `failed_fetches` works again.
    fetches_due: Option<Instant>,
}

impl Aftermath {
    /// The end of the wait, which may be in the past.
    pub(crate) fn until(&self) -> Instant {
        self.records_due.max(self.fetches_due.unwrap_or(Instant::ZERO))
    }

    pub(crate) fn observe_vips(&mut self, now: Instant, vips: &[VipStatus]) {
        let unserved = vips.iter().filter(|row| is_unserved(row)).count();
        let (before, since) = self.unserved;
        let has_ended = self.has_served && unserved < before && now >= since + SHORTEST_OUTAGE;
        // No wait is extended, so a flapping VIP cannot silence the branch.
        if has_ended && now >= self.records_due {
            self.records_due = now + RECORDS;
        }
        self.unserved = (unserved, if unserved > before { now } else { since });
        self.has_served |= vips.iter().any(|row| row.actual.is_some());
    }

    pub(crate) fn observe_fetches(&mut self, now: Instant, snapshot: &Snapshot) {
        let failed: BTreeSet<NodeName> = snapshot.failed_fetches().cloned().collect();
        if failed.is_empty() {
            self.fetches_due = None;
        } else if self.failed_fetches.difference(&failed).any(|node| snapshot.is_alive(node)) {
            self.fetches_due.get_or_insert(now + FETCHES);
        }
        self.failed_fetches = failed;
    }
}
