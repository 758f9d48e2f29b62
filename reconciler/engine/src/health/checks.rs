//! The health checks that fail on this host. The agent runs them, and this file decides when a
//! result counts.
//!
//! With fewer than a hundred pools, a result counts at once. With more, results are batched: each
//! change makes a view, and a view costs time for each pool. A service that ends fails the checks
//! of all its pools, so one view for each result would take quadratic time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_types::name::CheckName;
use rendezvip_types::time::Instant;

/// After a batch has counted, the next one waits this long for each full hundred of pools.
const PAUSE: Duration = Duration::from_millis(10);

/// Maximum time that a result waits.
const MAX_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Checks {
    failing: BTreeSet<CheckName>,
    /// Results that do not count yet: whether each check passes.
    queued: BTreeMap<CheckName, bool>,
    next_batch_at: Instant,
    /// Number of batches so far.
    version: u64,
}

impl Checks {
    pub(crate) const fn failing(&self) -> &BTreeSet<CheckName> {
        &self.failing
    }

    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        if self.queued.is_empty() { Instant::NEVER } else { self.next_batch_at }
    }

    pub(crate) fn queue(&mut self, check: CheckName, passes: bool) {
        self.queued.insert(check, passes);
    }

    /// Applies all queued results in a cluster with this number of pools. Returns the checks that
    /// have begun to fail.
    pub(crate) fn apply(&mut self, now: Instant, pools: usize) -> BTreeSet<CheckName> {
        if self.queued.is_empty() {
            return BTreeSet::new();
        }
        let pause = PAUSE.saturating_mul(u32::try_from(pools / 100).unwrap_or(u32::MAX));
        self.next_batch_at = now + pause.min(MAX_PAUSE);
        self.version += 1;
        let mut new_failures = BTreeSet::new();
        for (check, passes) in std::mem::take(&mut self.queued) {
            if passes {
                self.failing.remove(&check);
            } else if self.failing.insert(check.clone()) {
                new_failures.insert(check);
            }
        }
        new_failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    #[test]
    fn only_many_pools_delay_results() {
        for (pools, due) in [(99, at(0)), (300, at(30)), (50_000, at(1_000))] {
            let mut checks = Checks::default();
            checks.queue("web".parse().unwrap(), false);
            assert_eq!(checks.apply(at(0), pools).len(), 1);
            assert_eq!(checks.next_deadline(), Instant::NEVER);
            checks.queue("web".parse().unwrap(), true);
            assert_eq!((checks.next_deadline(), checks.failing().len()), (due, 1));
            assert!(checks.apply(due, pools).is_empty() && checks.failing().is_empty());
        }
    }
}
