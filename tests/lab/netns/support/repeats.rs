//! A failed test runs again only if it missed a time limit, and stalls of the machine explain the
//! miss.
//!
//! A node that gets no CPU time for the length of its lease rightly loses it. Every other failure
//! is a fault, however rare.

use std::io::Write as _;
use std::panic;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_lab::stalls::{self, Stall};
use rendezvip_stage::stage::TWO_AT_ONCE;
use rendezvip_types::time::Instant;

/// Maximum number of repeats of one test.
const MAX_REPEATS: usize = 3;

/// Maximum number of repeats of all tests in one run. A machine that needs more is too busy to show
/// anything.
const BUDGET: usize = 6;

/// The longest time from the end of a stall until a client notices the lease that it cost.
const EFFECT: Duration = Duration::from_millis(500);

/// The longest time that a cluster needs to serve again after a stall has cost a lease.
const RECOVERY: Duration = Duration::from_secs(1);

/// Begins the line by which the run inside the lab asks for a repeat.
const EXCUSE: &str = "the failure overlaps a stall of ";

/// The stalls of the machine during this test.
static STALLS: Mutex<Vec<Stall>> = Mutex::new(Vec::new());

/// The misses with which this test failed.
static MISSES: OnceLock<Vec<Miss>> = OnceLock::new();

/// The number of repeats in this run.
static REPEATS: AtomicUsize = AtomicUsize::new(0);

/// A failure that a stall can cause.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Miss {
    /// The start of the period in which a stall counts.
    since: Instant,
    /// The end of the period in which a stall counts.
    until: Instant,
    /// The time by which a limit was exceeded. Zero for a failure without a length.
    excess: Duration,
}

impl Miss {
    /// A silence or a takeover that lasted longer than its limit.
    pub(crate) fn too_long(began: Instant, length: Duration, limit: Duration) -> Self {
        Self {
            since: began.before(EFFECT),
            until: began + length,
            excess: length.saturating_sub(limit),
        }
    }

    /// An event that should not have happened, such as a move.
    pub(crate) fn at(time: Instant) -> Self {
        Self { since: time.before(EFFECT), until: time, excess: Duration::ZERO }
    }

    /// A failure at an unknown time between `since` and now.
    pub(crate) fn after(since: Instant) -> Self {
        Self { since, until: now(), excess: Duration::ZERO }
    }

    /// The total length of the stalls that explain this miss. None if there were none, or if they
    /// were too short.
    fn explanation(&self, stalls: &[Stall]) -> Option<Duration> {
        let overlapping = stalls.iter().filter(|stall| stall.overlaps(self.since, self.until));
        let stalled: Duration = overlapping.map(|stall| stall.length).sum();
        if stalled.is_zero() || self.excess > stalled + RECOVERY {
            return None;
        }
        Some(stalled)
    }
}

/// Fails the test if there are misses. The test runs again only if stalls explain each of them.
#[track_caller]
pub(crate) fn assert_no_miss(misses: Vec<Miss>, message: impl FnOnce() -> String) {
    if !misses.is_empty() {
        MISSES.get_or_init(|| misses);
        panic!("{}", message());
    }
}

/// Like `assert!`, for a condition that any stall after `since` can break. Lost probes have a known
/// time, so they use [`assert_no_miss`] instead.
macro_rules! in_time {
    ($since:expr, $condition:expr, $($message:tt)+) => {
        if !$condition {
            let miss = $crate::support::repeats::Miss::after($since);
            $crate::support::repeats::assert_no_miss(vec![miss], || format!($($message)+));
        }
    };
}
pub(crate) use in_time;

/// Runs a test inside its lab. After a failure, prints the stalls and whether one of them excuses
/// it. `has_neighbours`: other labs run beside it.
pub(crate) fn watch(test: fn(), has_neighbours: bool) {
    let began = now();
    stalls::watch(|stall| STALLS.lock().unwrap().push(stall));
    // A lab that is alone holds that lock only for its own work, which excuses nothing.
    if has_neighbours {
        rendezvip_stage::hosts::watch_interface_lock(|stall| STALLS.lock().unwrap().push(stall));
    }
    let Err(failure) = panic::catch_unwind(test) else { return };
    // The other CPU may still be stalled.
    std::thread::sleep(Duration::from_millis(200));
    let stalls = STALLS.lock().unwrap().clone();
    for stall in &stalls {
        println!(
            "the machine stalled for {:?}, {:?} after the start",
            stall.length,
            stall.at.since(began)
        );
    }
    if let Some(length) = MISSES.get().and_then(|misses| explain_all(misses, &stalls)) {
        println!("{EXCUSE}{} ms", length.as_millis());
    }
    panic::resume_unwind(failure);
}

/// The start of a stall that can have cost a node the lease that expired at this time.
pub(crate) fn stall_before(expiry: Instant) -> Option<Instant> {
    /// Longer than a lease with default heartbeats.
    const LEASE: Duration = Duration::from_millis(200);
    let stalls = STALLS.lock().unwrap();
    stalls
        .iter()
        .find(|stall| (stall.at..stall.at + stall.length + LEASE).contains(&expiry))
        .map(|stall| stall.at)
}

/// The longest time that the machine stalled during one of the misses. None if any miss has no
/// explanation.
fn explain_all(misses: &[Miss], stalls: &[Stall]) -> Option<Duration> {
    let mut longest = Duration::ZERO;
    for miss in misses {
        longest = longest.max(miss.explanation(stalls)?);
    }
    Some(longest)
}

/// The length of the stall that excuses a failed run with this output, after so many repeats.
pub(crate) fn excuse(output: &str, repeats: usize) -> Option<&str> {
    // An emulated machine stalls all the time (`tests/kernels/run`).
    if repeats >= MAX_REPEATS
        || output.contains(TWO_AT_ONCE)
        || std::env::var_os("EMULATED").is_some()
    {
        return None;
    }
    output.lines().find_map(|line| Some(line.split_once(EXCUSE)?.1))
}

/// Prints a repeat with its number in this run, or fails the test if the budget is spent. The line
/// reaches the terminal even if the test passes in the end.
pub(crate) fn count(test: &str, stall: &str) {
    let line = spend(&REPEATS, test, stall);
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}

fn spend(repeats: &AtomicUsize, test: &str, stall: &str) -> String {
    let number = repeats.fetch_add(1, Ordering::Relaxed) + 1;
    assert!(
        number <= BUDGET,
        "{test} failed after a stall of {stall}, and all {BUDGET} repeats are spent: use an idle machine"
    );
    format!("repeat {number}: {test}, after a stall of {stall}\n")
}

mod tests {
    use super::*;

    /// Whether a stall from 2,000 to 2,080 ms explains silences with these starts and lengths in
    /// milliseconds.
    fn explains(silences: &[(u64, u64)]) -> bool {
        let stall =
            Stall { at: Instant::from_micros(2_000_000), length: Duration::from_millis(80) };
        let mut misses = Vec::new();
        for (start, length) in silences {
            let began = Instant::from_micros(start * 1_000);
            misses.push(Miss::too_long(began, Duration::from_millis(*length), Duration::ZERO));
        }
        explain_all(&misses, &[stall]).is_some()
    }

    #[test]
    fn stall_explains_only_its_own_silence() {
        assert!(explains(&[(1_990, 100), (2_200, 150)]));
        assert!(!explains(&[(1_800, 100)]), "the silence ended before the stall");
        assert!(!explains(&[(3_000, 100)]), "the silence began long after the stall");
        assert!(!explains(&[(1_990, 3_000)]), "the silence is too long for this stall");
        assert!(!explains(&[(1_990, 100), (3_000, 100)]), "the second silence has no stall");
    }

    #[test]
    #[should_panic(expected = "repeats are spent")]
    fn repeat_beyond_the_budget_fails() {
        spend(&AtomicUsize::new(BUDGET), "a test", "80 ms");
    }

    #[test]
    fn two_owners_are_never_repeated() {
        let late = format!("late\n{EXCUSE}80 ms\n");
        assert_eq!(excuse(&late, 0), Some("80 ms"));
        assert_eq!(excuse(&late, MAX_REPEATS), None);
        assert_eq!(excuse(&format!("{late}{TWO_AT_ONCE}"), 0), None);
        assert_eq!(excuse("wrong\nthe machine stalled for 80ms, 1s after the start\n", 0), None);
    }
}
