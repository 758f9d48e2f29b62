//! Collects the results of the audit for the log, the status and the metrics. Each thread compares
//! the parts of the host that it sets up. `drift` in the core decides when a comparison is due.
//!
//! | part | compared by |
//! | --- | --- |
//! | addresses, connections, source routes | the address worker (`host::address_worker`) |
//! | fence, multicast | the reconcile loop (`auditor`); the event loop starts the repair |
//! | targets | the main thread (`api::service_manager`) |
//!
//! The event loop never locks the ledger.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::clock;
use rendezvip_types::drift::{CODE, Change, Comparison, Ledger, Part};

/// A handle to the ledger. Clones refer to the same one.
#[derive(Debug, Clone, Default)]
pub struct Audit {
    ledger: Arc<Mutex<Ledger>>,
}

impl Audit {
    /// Runs a comparison if the part is due. `compare` also repairs what it finds, and the next
    /// comparison verifies that. Call this about once a second.
    pub(crate) fn check(&self, part: Part, compare: impl FnOnce() -> Comparison) {
        if self.is_due(part) {
            let (comparison, cost) = clock::cpu_time_of(compare);
            self.record(part, comparison, cost);
        }
    }

    /// Whether the part should be compared now.
    pub(crate) fn is_due(&self, part: Part) -> bool {
        self.ledger().is_due(clock::now(), part)
    }

    /// Records a comparison that took this much CPU time.
    pub(crate) fn record(&self, part: Part, comparison: Comparison, cost: Duration) {
        let change = self.ledger().record(clock::now(), part, comparison.clone(), cost);
        let part = part.as_str();
        let difference = comparison.err();
        match change {
            Some(Change::Found) => {
                tracing::warn!(
                    part,
                    difference,
                    "the host differs from what this node set up; repairing it"
                );
            }
            Some(Change::Lasts) => {
                tracing::error!(
                    code = CODE,
                    part,
                    difference,
                    "cannot repair the host: this node is not ready; retrying"
                );
            }
            Some(Change::Ended) => tracing::info!(part, "the host is repaired"),
            None => {}
        }
    }

    /// The latest results.
    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_due_parts_are_compared() {
        let audit = Audit::default();
        let mut compared = Vec::new();
        for part in [Part::Fence, Part::Fence, Part::Addresses] {
            audit.check(part, || {
                compared.push(part);
                Ok(())
            });
        }
        assert_eq!(compared, [Part::Fence, Part::Addresses]);
    }
}
