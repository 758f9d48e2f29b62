//! The deadlines at which the engine must be stepped. Each part reports its own at the end of a
//! step.

use rendezvip_types::time::Instant;

/// Everything that can wake the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timer {
    /// The view protocol sends a heartbeat, or considers a peer silent.
    Protocol,
    /// This node has lagged behind a majority for long enough to leave, or may return.
    Departure,
    /// A peer whose release is too old has fallen silent.
    OutdatedPeer,
    /// Queued results of health checks count, or the next probe of the gateways is due.
    Health,
    /// The node's eligibility changes by itself: a link's grace period or a failback delay is over,
    /// or a refused VIP may be tried again.
    Eligibility,
    /// A VIP stops waiting for a node, stops lingering, or leaves the fence.
    Ownership,
    /// This node's beacons are due, or those of its peer have brought news.
    Beacons,
    /// The time for open connections is over, or the host of a silent node must have replied.
    Datapath,
    /// A frame is due, or the wait for the reply to a probe is over.
    Advertiser,
}

const TIMERS: usize = Timer::Advertiser as usize + 1;

/// The deadlines of all timers.
#[derive(Debug)]
pub(super) struct Timers([Instant; TIMERS]);

impl Timers {
    /// No timer is armed.
    pub(crate) const fn new() -> Self {
        Self([Instant::NEVER; TIMERS])
    }

    /// Arms the timer, whatever its deadline was; [`Instant::NEVER`] disarms it.
    pub(crate) const fn set(&mut self, timer: Timer, at: Instant) {
        self.0[timer as usize] = at;
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Instant {
        self.0.iter().copied().min().unwrap_or(Instant::NEVER)
    }

    /// The earliest deadline of the other timers.
    pub(crate) fn next_except(&self, timer: Timer) -> Instant {
        let mut others = Self(self.0);
        others.set(timer, Instant::NEVER);
        others.next()
    }
}

/// The earliest of some deadlines, or [`Instant::NEVER`] if there are none.
pub(super) fn earliest(deadlines: impl IntoIterator<Item = Instant>) -> Instant {
    deadlines.into_iter().min().unwrap_or(Instant::NEVER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    #[test]
    fn earliest_armed_timer_comes_next() {
        let mut timers = Timers::new();
        assert_eq!(timers.next(), Instant::NEVER);
        timers.set(Timer::Protocol, at(10));
        timers.set(Timer::Advertiser, at(20));
        assert_eq!(timers.next(), at(10));
        assert_eq!(timers.next_except(Timer::Protocol), at(20));
    }
}
