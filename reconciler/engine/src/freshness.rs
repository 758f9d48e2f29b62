//! Tells when a cached result must be computed again.
//!
//! A cache remembers the versions of its inputs, and compares them with the present ones. So code
//! that changes an input need not know which caches depend on it.

use rendezvip_types::time::Instant;

/// The inputs from which a result was computed, and the time at which the result expires even if
/// they stay the same.
#[derive(Debug, Default)]
pub(super) struct Freshness<Inputs> {
    inputs: Inputs,
    until: Instant,
}

impl<Inputs: PartialEq> Freshness<Inputs> {
    pub(crate) const fn new(inputs: Inputs, until: Instant) -> Self {
        Self { inputs, until }
    }

    /// When the result must be computed again. That is in the past if the inputs have changed.
    pub(crate) fn expires_at(&self, inputs: &Inputs) -> Instant {
        if *inputs == self.inputs { self.until } else { Instant::ZERO }
    }

    pub(crate) fn is_stale(&self, now: Instant, inputs: &Inputs) -> bool {
        now >= self.expires_at(inputs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    #[test]
    fn result_expires_by_time_or_input() {
        let freshness = Freshness::new(7, at(100));
        assert!(!freshness.is_stale(at(99), &7));
        assert!(freshness.is_stale(at(100), &7));
        assert!(freshness.is_stale(at(0), &8));
    }
}
