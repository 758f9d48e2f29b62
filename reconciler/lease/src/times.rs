//! Derives the time after which a peer is silent (D) from the lease that it asks for (L).
//!
//! Safety rests on D > L / 0.99. L runs from the holder's *send*, and D from the peer's *receipt*,
//! which is never earlier. The margin allows for a holder whose clock is 1 % slower.

use std::time::Duration;

use serde::Serialize;

use crate::{Agreement, Rule};

/// D exceeds L by at least one part in this many. That is twice the 1 % by which two clocks may
/// differ.
const MARGIN_DIVISOR: u32 = 50;

/// The times that the cluster declares. Any values are safe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Times {
    /// The lease that nodes ask for by default.
    pub lease: Duration,
    /// The least D, except for a short lease.
    pub silence: Duration,
    /// The lease that nodes may ask for instead, if there is one.
    pub short: Option<ShortLease>,
    /// The time in which nodes that run find each other.
    pub join: Duration,
}

/// A lease below the declared one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct ShortLease {
    /// Its longest duration.
    pub lease: Duration,
    /// By how much its D exceeds it.
    pub margin: Duration,
}

/// The shortest D for a lease.
pub(crate) fn silence_after(lease: Duration) -> Duration {
    lease + lease / MARGIN_DIVISOR
}

/// The longest lease whose holder is silent after `silence`.
pub fn lease_within(silence: Duration) -> Duration {
    silence * MARGIN_DIVISOR / (MARGIN_DIVISOR + 1)
}

impl Agreement {
    /// D for a peer that asks for this lease.
    pub fn silence_for_lease(&self, lease: Duration) -> Duration {
        match self.times.short {
            Some(short) if lease <= short.lease && self.enforces(Rule::LeasesAreTold) => {
                silence_after(lease).max(lease + short.margin)
            }
            _ => self.silence_outlasting(lease),
        }
    }

    /// A D that outlasts `lease`. Nodes choose their leases one by one, so it may differ from this
    /// node's own.
    pub(crate) fn silence_outlasting(&self, lease: Duration) -> Duration {
        if !self.enforces(Rule::SilenceOutlastsLease) || !self.enforces(Rule::LeasesAreTold) {
            return self.times.silence;
        }
        self.times.silence.max(silence_after(lease))
    }

    /// The longest time from the end of a lease to its lapse, unless this node stalls.
    pub fn lapse_delay(&self) -> Duration {
        self.times
            .short
            .map_or(Duration::ZERO, |short| self.times.lease.saturating_sub(short.lease))
    }
}
