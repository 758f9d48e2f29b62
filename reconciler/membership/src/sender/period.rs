//! Computes periodic deadlines, which the nodes of a cluster bring into phase.

use std::time::Duration;

use rendezvip_types::time::Instant;

/// The deadline after `due`. A short delay keeps the phase, and a missed period is not made up for.
pub(super) fn next_period(due: Instant, now: Instant, period: Duration) -> Instant {
    if now.since(due) < period { due + period } else { now + period }
}

/// Moves the periodic deadline `due` by at most a tenth of `period` towards the phase
/// `now + offset`. The result may be in the past: the datagram then leaves now, and the one after
/// it comes earlier.
pub(super) fn shift_phase(
    due: Instant,
    now: Instant,
    offset: Duration,
    period: Duration,
) -> Instant {
    let max_step = period / 10;
    // `lag` is how far `due` is behind the wanted phase. Beyond half a period, moving the deadline
    // later is the shorter way.
    let lag_micros =
        (due.since(now).as_micros() + (period - offset).as_micros()) % period.as_micros();
    let lag = Duration::from_micros(lag_micros as u64);
    if lag > period / 2 {
        due + (period - lag).min(max_step)
    } else {
        due.before(lag.min(max_step))
    }
}
