//! Covers for peers of 0.7.0, which may forget a long lease once they hear of a shorter one.

use std::time::Duration;

use crate::{Agreement, Rule};
use rendezvip_types::time::Instant;

impl Agreement {
    /// Limits earlier acknowledgements to the shorter lease of which the peers learn now.
    pub(crate) fn shorten_acks(&mut self, now: Instant, lease: Duration) {
        if self.enforces(Rule::LongLeaseIsRemembered) {
            self.acks.shorten(now, lease);
        }
    }
}
