//! Collects the deadlines of one step.

use serde::Serialize;

use rendezvip_types::time::Instant;

/// When the protocol must be stepped next.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Alarm {
    due: Instant,
}

impl Alarm {
    pub(crate) const fn at(due: Instant) -> Self {
        Self { due }
    }

    pub(crate) const fn due(self) -> Instant {
        self.due
    }

    /// Asks for another step at `at`, or earlier.
    pub(crate) fn set(&mut self, at: Instant) {
        self.due = self.due.min(at);
    }

    /// Asks for another step at `at`, unless that time has come.
    pub(crate) fn set_if_ahead(&mut self, now: Instant, at: Instant) {
        if now < at {
            self.set(at);
        }
    }

    /// Returns whether `at` has come. If not, asks for a step at that time.
    pub(crate) fn poll(&mut self, now: Instant, at: Instant) -> bool {
        self.set_if_ahead(now, at);
        now >= at
    }
}
