//! Measures the wake-up latency of a thread that runs every 2 ms at the event loop's priority.
//!
//! In: the length of the measurement. Out: [`Pulse`], and the state of the clocks. Not here: how
//! late is too late (`cli::doctor`).

use std::time::Duration;

use nix::poll::ppoll;
use nix::sys::time::TimeSpec;
use nix::time::{ClockId, clock_gettime};

use super::{Clock, Seen, text};
use crate::system::clock;
use crate::system::priority;
use rendezvip_types::time::{Instant, micros};

/// Interval at which the thread wants to wake.
const TICK: Duration = Duration::from_millis(2);

/// How late a thread woke, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pulse {
    /// Whether the thread had real-time priority, as the event loop has where permitted.
    pub real_time: bool,
    /// Length of the measurement in milliseconds.
    pub span_ms: u64,
    /// Median.
    pub p50: u64,
    /// 99th percentile.
    pub p99: u64,
    /// Maximum.
    pub max: u64,
}

fn wall_clock_us() -> i64 {
    clock_gettime(ClockId::CLOCK_REALTIME).map_or(0, |time| micros(time.into()).cast_signed())
}

/// Measures how late a separate thread wakes, and watches the clocks meanwhile.
pub(crate) fn feel(span: Duration) -> (Pulse, Clock) {
    let wall_start_us = wall_clock_us();
    let start = clock::now();
    let pulse = std::thread::spawn(move || measure_latency(span)).join();
    let pulse = pulse.unwrap_or(Pulse { real_time: false, span_ms: 0, p50: 0, p99: 0, max: 0 });
    let elapsed_us = micros(clock::now().since(start)).cast_signed();
    let stepped_us = wall_clock_us() - wall_start_us - elapsed_us;
    let (synchronised, slew_ppm) = match clock::discipline() {
        Ok(it) => (Seen::So(it.synchronised), it.rate_ppm),
        Err(error) => (Seen::Not(format!("the kernel does not say: {error}")), 0),
    };
    let clock = Clock {
        realtime: (wall_clock_us() / 1_000_000).cast_unsigned(),
        // The discipline of a healthy clock causes smaller differences.
        stepped_ms: if stepped_us.abs() > 5_000 { stepped_us / 1000 } else { 0 },
        synchronised,
        slew_ppm,
        source: text("/sys/devices/system/clocksource/clocksource0/current_clocksource")
            .map_or_else(
                || Seen::Not("the kernel does not name its clock source".to_owned()),
                Seen::So,
            ),
    };
    (pulse, clock)
}

/// Raises the calling thread's priority, and measures how late the thread wakes.
fn measure_latency(span: Duration) -> Pulse {
    let real_time = priority::raise().is_ok();
    let mut late: Vec<u64> = Vec::with_capacity((span.as_millis() / TICK.as_millis()) as usize + 1);
    let end = clock::now() + span;
    let mut due = clock::now() + TICK;
    while due < end {
        sleep_until(due);
        let now = clock::now();
        late.push(micros(now.since(due)));
        due = (due + TICK).max(now);
    }
    late.sort_unstable();
    let at = |per_mille: usize| late.get(late.len() * per_mille / 1000).copied().unwrap_or(0);
    let max = late.last().copied().unwrap_or(0);
    Pulse { real_time, span_ms: micros(span) / 1000, p50: at(500), p99: at(990), max }
}

fn sleep_until(due: Instant) {
    let left = due.since(clock::now());
    let _ = ppoll(&mut [], Some(TimeSpec::from_duration(left)), None);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_measured_and_ordered() {
        let (pulse, clock) = feel(Duration::from_millis(60));
        assert!(pulse.p50 <= pulse.p99 && pulse.p99 <= pulse.max, "{pulse:?}");
        assert!(clock.realtime > 1_600_000_000);
    }
}
