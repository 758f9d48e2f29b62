//! The clocks: the time for the engine, and the ends of leases for the kernel.
//!
//! In: CLOCK_BOOTTIME, CLOCK_REALTIME. Out: [`Instant`], ends of leases, and a file descriptor that
//! reports when the wall clock was set. Not here: deadlines (`engine`).
//!
//! Leases run on CLOCK_BOOTTIME, which counts suspend. The kernel compares with CLOCK_REALTIME, so
//! each end is converted by reading both clocks together. A step of the wall clock can end the
//! answers at once, or delay the absolute end. So [`WallClock`] requests a renewal after each step.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{
    ClockId as TimerClock, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags,
};
use nix::time::{ClockId, clock_getres, clock_gettime};

use super::error::HostError;
use rendezvip_status::WallTime;
use rendezvip_types::time::Instant;

/// The end of a lease, in the kernel's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseEnd {
    /// First instant without the lease, as CLOCK_REALTIME in nanoseconds.
    pub realtime_ns: u64,
    /// Time left until then. Bounds the lease if the clock is set back.
    pub remaining: Duration,
}

fn read(clock: ClockId) -> Duration {
    // Both clocks exist on every kernel that passes `nft::Fence::open`, so a failure would be a
    // bug.
    clock_gettime(clock).map(Duration::from).expect("CLOCK_BOOTTIME and CLOCK_REALTIME can be read")
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The current time, on the clock that counts suspend.
pub fn now() -> Instant {
    Instant::from_micros(rendezvip_types::time::micros(read(ClockId::CLOCK_BOOTTIME)))
}

/// Does some work, and measures the CPU time that it takes on this thread.
pub(crate) fn cpu_time_of<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used =
        || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default();
    let before = used();
    (work(), used().saturating_sub(before))
}

/// Converts an instant to CLOCK_REALTIME in nanoseconds, by the current readings of both clocks.
/// The result is never too late.
pub fn realtime_ns(instant: Instant) -> u64 {
    // Read the wall clock first. A pause between the readings then makes the result early, never
    // late.
    let wall = nanos(read(ClockId::CLOCK_REALTIME));
    let boot = nanos(read(ClockId::CLOCK_BOOTTIME));
    let instant = instant.as_micros().saturating_mul(1_000);
    if instant >= boot {
        wall.saturating_add(instant - boot)
    } else {
        wall.saturating_sub(boot - instant)
    }
}

/// The current time of the wall clock, for people and files.
pub fn wall() -> WallTime {
    WallTime::from_millis(realtime_ns(now()) / 1_000_000)
}

/// The end of a lease for the kernel, or `None` if it has passed.
pub fn lease_end(until: Instant) -> Option<LeaseEnd> {
    let realtime_ns = realtime_ns(until);
    let remaining = until.since(now());
    (!remaining.is_zero()).then_some(LeaseEnd { realtime_ns, remaining })
}

/// One jiffy, the unit of nftables timeouts.
pub(crate) fn tick() -> Duration {
    clock_getres(ClockId::CLOCK_MONOTONIC_COARSE).map_or(Duration::from_millis(10), Duration::from)
}

/// How the kernel corrects its clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Discipline {
    /// Whether a time server synchronises the wall clock.
    pub synchronised: bool,
    /// How much faster the clocks run than at their own rate, in parts per million. Negative if
    /// slower.
    pub rate_ppm: i64,
}

/// Asks adjtimex(2), which needs no rights.
pub(crate) fn discipline() -> io::Result<Discipline> {
    /// Microseconds of a tick at the clock's own rate (USER_HZ is 100).
    const TICK: i64 = 10_000;
    // SAFETY: all zero is a valid `timex`, and with `modes` 0 the call only writes into it.
    #[expect(unsafe_code, reason = "neither std nor nix read the state of the clock's discipline")]
    let (answer, status, tick) = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut timex), timex.status, timex.tick)
    };
    if answer < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Discipline {
        synchronised: status & libc::STA_UNSYNC == 0,
        rate_ppm: (tick - TICK) * (1_000_000 / TICK),
    })
}

/// Becomes readable when the wall clock is set.
#[derive(Debug)]
pub(crate) struct WallClock {
    timer: TimerFd,
}

impl WallClock {
    /// Starts watching the wall clock.
    pub(crate) fn watch() -> Result<Self, HostError> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        TimerFd::new(TimerClock::CLOCK_REALTIME, flags)
            .and_then(|timer| {
                arm(&timer)?;
                Ok(Self { timer })
            })
            .map_err(|error| HostError::admin("watch", "the wall clock", error as i32))
    }

    /// Whether the clock was set since the last call. Values derived from it are then invalid, so
    /// the lease must be renewed.
    pub(crate) fn stepped(&self) -> bool {
        let mut count = [0; 8];
        let stepped = matches!(nix::unistd::read(&self.timer, &mut count), Err(Errno::ECANCELED));
        if stepped {
            // The timer was armed before, so this cannot fail.
            let _ = arm(&self.timer);
        }
        stepped
    }
}

/// Arms the timer for a time that never comes. Only a step of the clock cancels it
/// (TFD_TIMER_CANCEL_ON_SET).
fn arm(timer: &TimerFd) -> Result<(), Errno> {
    let never =
        Expiration::OneShot(TimeSpec::from_duration(Duration::from_secs(u64::from(u32::MAX) * 4)));
    timer.set(
        never,
        TimerSetTimeFlags::TFD_TIMER_ABSTIME | TimerSetTimeFlags::TFD_TIMER_CANCEL_ON_SET,
    )
}

impl AsFd for WallClock {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timer.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instant_converts_to_wall_clock() {
        let until = now() + Duration::from_secs(60);
        let before = nanos(read(ClockId::CLOCK_REALTIME));
        let end = lease_end(until).unwrap();
        assert!(end.remaining <= Duration::from_secs(60));
        let ahead = end.realtime_ns - before;
        assert!((59_000_000_000..=60_000_001_000).contains(&ahead), "{ahead}");
    }

    #[test]
    fn past_end_is_no_lease() {
        let past = now();
        std::thread::sleep(Duration::from_millis(1));
        assert_eq!(lease_end(past), None);
    }

    #[test]
    fn untouched_clock_has_not_stepped() {
        assert!(!WallClock::watch().unwrap().stepped());
    }
}
