//! The loop of client and bystander: send at each tick, and receive between ticks.
//!
//! In: the interval, a function that sends and one that receives. Out: calls of both until the pace
//! ends. Not here: the packets.
//!
//! Ticks use the monotonic clock. Measurements use the wall clock, like the kernel's timestamps;
//! setting it does not change the pace.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::time::TimeSpec;

use rendezvip_agent::system::clock;

/// The pace of a client or bystander.
#[derive(Debug)]
pub(super) struct Pace {
    micros: AtomicU64,
    paused: AtomicBool,
    ended: AtomicBool,
    /// Maximum delay until an end or another interval takes effect.
    patience: Duration,
}

impl Pace {
    /// Ticks at each `interval`, until another is set.
    pub(crate) fn new(interval: Duration) -> Self {
        let pace = Self {
            micros: AtomicU64::new(0),
            paused: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            patience: interval,
        };
        pace.set(interval);
        pace
    }

    /// Ticks at each `interval` from now on.
    pub(crate) fn set(&self, interval: Duration) {
        self.micros.store(rendezvip_types::time::micros(interval), Ordering::Relaxed);
    }

    /// Pauses or resumes sending.
    pub(crate) fn pause(&self, paused: bool) {
        self.paused.store(paused, Ordering::Relaxed);
    }

    /// Ends [`Pace::go_on`].
    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Relaxed);
    }

    /// Sends at each tick, and receives whenever one of these sockets is readable.
    pub(crate) fn go_on(
        &self,
        sockets: &[BorrowedFd<'_>],
        mut ask: impl FnMut(),
        mut listen: impl FnMut(),
    ) {
        let ended = || self.ended.load(Ordering::Relaxed);
        let mut tick = clock::now();
        while !ended() {
            if !self.paused.load(Ordering::Relaxed) {
                ask();
            }
            // After a stall of more than a tick, continue from now instead of catching up in a
            // burst.
            tick = (tick + Duration::from_micros(self.micros.load(Ordering::Relaxed)))
                .max(clock::now());
            loop {
                let left = tick.since(clock::now());
                if left.is_zero() || ended() {
                    break;
                }
                let mut fds: Vec<PollFd<'_>> =
                    sockets.iter().map(|socket| PollFd::new(*socket, PollFlags::POLLIN)).collect();
                let _ =
                    ppoll(&mut fds, Some(TimeSpec::from_duration(left.min(self.patience))), None);
                listen();
            }
        }
    }
}
