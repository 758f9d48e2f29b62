//! The audit: each thread compares the parts of the host that it sets up with what is there, and records the result here.
//!
//! In: comparisons. Out: log lines, and the [`Ledger`] for the status and the metrics. Not here: the pace, and which differences
//! last (`drift` in the core), the comparisons themselves.
//!
//! | part | compared by |
//! | --- | --- |
//! | addresses, connections, source routes | the address worker (`host::address_worker`) |
//! | fence, multicast | the reconcile loop (`auditor`); the event loop starts the repair |
//! | targets | the main thread (`api::service_manager`) |
//!
//! The event loop never locks the ledger.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::clock;
use rendezvip_core::drift::{CODE, Change, Comparison, Ledger, Part};
use rendezvip_core::time::Instant;

/// A handle to the ledger. Clones refer to the same one.
#[derive(Debug, Clone, Default)]
pub struct Audit {
    ledger: Arc<Mutex<Ledger>>,
    /// [`Ledger::next_due`] in microseconds, for the event loop.
    next_due: Arc<AtomicU64>,
}

impl Audit {
    /// Runs a comparison if the part is due. `compare` also repairs what it finds, and the next comparison verifies that. Call
    /// this about once a second while any part is due.
    pub fn check(&self, part: Part, compare: impl FnOnce() -> Comparison) {
        if self.is_due(part) {
            let (comparison, cost) = clock::cpu_time_of(compare);
            self.record(part, comparison, cost);
        }
    }

    /// Whether the part should be compared now.
    pub fn is_due(&self, part: Part) -> bool {
        self.ledger().is_due(clock::now(), part)
    }

    /// Whether any part should be compared. Takes no lock.
    pub fn is_any_due(&self, now: Instant) -> bool {
        now.as_micros() >= self.next_due.load(Ordering::Relaxed)
    }

    /// Records a comparison that took this much CPU time.
    pub fn record(&self, part: Part, comparison: Comparison, cost: Duration) {
        let mut ledger = self.ledger();
        let change = ledger.record(clock::now(), part, comparison.clone(), cost);
        self.next_due.store(ledger.next_due().as_micros(), Ordering::Relaxed);
        drop(ledger);
        let (part, difference) = (part.as_str(), comparison.err());
        match change {
            Some(Change::Found) => {
                tracing::warn!(part, difference, "the host differs from what this node set up; repairing it");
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
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_is_due_until_each_part_has_a_result() {
        let (audit, now) = (Audit::default(), clock::now());
        for part in Part::ALL {
            assert!(audit.is_any_due(now), "{part:?}");
            audit.check(*part, || Ok(()));
        }
        assert!(!audit.is_any_due(now + Duration::from_secs(4)));
        audit.record(Part::Fence, Err("it is gone".to_owned()), Duration::ZERO);
        assert!(audit.is_any_due(clock::now() + Duration::from_secs(1)), "the repair is verified");
    }
}
