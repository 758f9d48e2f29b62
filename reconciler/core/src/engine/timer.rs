//! When the engine must be stepped next.
//!
//! In: a deadline for each timer. Out: the earliest of them. Not here: the effect of a timer (`engine`). An event may
//! do the same work earlier, and an early step does no harm.

use crate::time::Instant;

/// Everything that can wake the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timer {
    /// The view protocol sends a heartbeat, or considers a peer silent.
    Protocol,
    /// An announcement is due, or the wait for the answer to a probe is over.
    Announcer,
    /// A request to a neighbour or a check of a router is due.
    Neighbours,
    /// The next request to the gateways is due.
    Gateway,
    /// A virtual MAC address is announced again, or its handover ends.
    VirtualMacs,
    /// This node has lagged behind a majority for long enough to leave, or may return.
    Lag,
    /// The node's eligibility changes by itself: a failback delay is over, or a refused VIP may be tried again.
    Eligibility,
    /// Results of health checks that waited for each other count.
    CheckResults,
    /// The VIPs of other owners that this node probes are chosen anew.
    OwnerProbes,
    /// The fence stops covering VIPs that are no longer declared.
    FenceRelease,
    /// The members of a first view had enough time to report their eligibility. VIPs start without the missing reports.
    FirstEligibilities,
    /// VIPs stop waiting for an absent owner.
    Patience,
    /// This node gives up a VIP that rests.
    RestEnd,
    /// A VIP that moved away stops accepting the traffic that was still on its way.
    LingerEnd,
}

/// The deadlines of all timers. There are few, so that a scan beats a heap.
#[derive(Debug)]
pub(super) struct Timers([Instant; Timer::LingerEnd as usize + 1]);

impl Timers {
    /// None is armed.
    pub const fn new() -> Self {
        Self([Instant::NEVER; Timer::LingerEnd as usize + 1])
    }

    /// Arms the timer, whatever its deadline was; [`Instant::NEVER`] disarms it.
    pub const fn set(&mut self, timer: Timer, at: Instant) {
        self.0[timer as usize] = at;
    }

    /// Arms the timer for the earlier of its deadline and this one.
    pub fn set_earlier(&mut self, timer: Timer, at: Instant) {
        let deadline = &mut self.0[timer as usize];
        *deadline = at.min(*deadline);
    }

    /// Whether the deadline has passed.
    pub fn is_due(&self, timer: Timer, now: Instant) -> bool {
        now >= self.0[timer as usize]
    }

    /// The earliest deadline.
    pub fn next(&self) -> Instant {
        self.0.iter().copied().min().unwrap_or(Instant::NEVER)
    }

    /// The earliest deadline of the other timers.
    pub fn next_except(&self, timer: Timer) -> Instant {
        let mut others = Self(self.0);
        others.set(timer, Instant::NEVER);
        others.next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_timer_is_next() {
        let at = Instant::from_micros;
        let mut timers = Timers::new();
        assert_eq!(timers.next(), Instant::NEVER);
        timers.set(Timer::Eligibility, at(7));
        timers.set_earlier(Timer::LingerEnd, at(5));
        timers.set_earlier(Timer::LingerEnd, at(6));
        assert_eq!(timers.next(), at(5));
        assert!(timers.is_due(Timer::LingerEnd, at(5)) && !timers.is_due(Timer::Eligibility, at(5)));
        timers.set(Timer::LingerEnd, Instant::NEVER);
        assert_eq!(timers.next(), at(7));
    }
}
