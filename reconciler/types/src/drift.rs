//! Tracks drift: differences between what a node sets up on its host and what the host has. The
//! agent compares and repairs. This module schedules the comparisons, and turns lasting differences
//! into notes.
//!
//! A part that nobody compares counts as drifted. So a new [`Part`] keeps every node from being
//! ready until it has a comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::note::{Note, Reason};
use crate::time::Instant;

/// The error code of a difference that lasts.
pub const CODE: &str = "RV0360";

/// Bounds of the interval between two comparisons of a part.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The interval is this multiple of a comparison's CPU time, so each part takes about a thousandth
/// of a CPU.
const INTERVAL_PER_COST: u32 = 1_000;
/// Delay of the comparison that verifies a repair.
const VERIFY_AFTER: Duration = Duration::from_secs(1);
/// A difference lasts if every comparison has found one for this long.
const LASTING_AFTER: Duration = Duration::from_secs(3);
/// A part without a comparison for this long counts as drifted.
const MAX_UNCHECKED: Duration = Duration::from_secs(180);
/// The most that one call of [`Ledger::age`] counts towards [`MAX_UNCHECKED`], so that a suspended
/// host does not wake up with drift.
const MAX_PAUSE: Duration = Duration::from_secs(10);

macro_rules! parts {
    ($($(#[$doc:meta])* $part:ident = $word:literal,)*) => {
        /// Everything that a node sets up on its host.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Part {
            $($(#[$doc])* $part,)*
        }

        impl Part {
            /// All parts.
            pub const ALL: &[Self] = &[$(Self::$part,)*];

            /// Its name in notes, in the log and in metrics.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$part => $word,)*
                }
            }
        }
    };
}

parts! {
    /// The nftables table that enforces the lease.
    Fence = "fence",
    /// Addresses and local routes of VIPs.
    Addresses = "addresses",
    /// The nftables tables for open connections, gateways and `spread`.
    Connections = "connections",
    /// Routes and rules of pools with `source`.
    SourceRoutes = "source-routes",
    /// Routes of pools with `uplink`.
    UplinkRoutes = "uplink-routes",
    /// The systemd targets that follow pools.
    Targets = "targets",
    /// Membership of the cluster's multicast group.
    Multicast = "multicast",
}

/// The result of a comparison. The error describes a difference, whether or not it was repaired
/// afterwards.
pub type Comparison = Result<(), String>;

/// A change that is worth a line in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// A part was in order, and differs now.
    Found,
    /// Repairs have not helped.
    Lasts,
    /// A lasting difference is gone.
    Ended,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    InOrder,
    Differs {
        since: Instant,
    },
    Drifted(String),
}

#[derive(Debug, Default)]
struct Entry {
    state: State,
    due: Instant,
    unchecked: Duration,
    found: u64,
}

/// The latest result for each part.
#[derive(Debug)]
pub struct Ledger {
    entries: BTreeMap<Part, Entry>,
    aged_at: Option<Instant>,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            entries: Part::ALL.iter().map(|part| (*part, Entry::default())).collect(),
            aged_at: None,
        }
    }
}

impl Ledger {
    /// Whether the part should be compared now.
    pub fn is_due(&self, now: Instant, part: Part) -> bool {
        now >= self.entries[&part].due
    }

    /// Records a comparison that took this much CPU time.
    pub fn record(
        &mut self,
        now: Instant,
        part: Part,
        comparison: Comparison,
        cost: Duration,
    ) -> Option<Change> {
        let entry = self.entries.entry(part).or_default();
        let (state, change) = match (std::mem::take(&mut entry.state), comparison) {
            (State::Drifted(_), Ok(())) => (State::InOrder, Some(Change::Ended)),
            (_, Ok(())) => (State::InOrder, None),
            (State::InOrder, Err(_)) => (State::Differs { since: now }, Some(Change::Found)),
            (State::Differs { since }, Err(_)) if now < since + LASTING_AFTER => {
                (State::Differs { since }, None)
            }
            (State::Differs { .. }, Err(difference)) => {
                (State::Drifted(difference), Some(Change::Lasts))
            }
            (State::Drifted(_), Err(difference)) => (State::Drifted(difference), None),
        };
        let interval = match state {
            State::Differs { .. } => VERIFY_AFTER,
            State::InOrder | State::Drifted(_) => {
                cost.saturating_mul(INTERVAL_PER_COST).clamp(MIN_INTERVAL, MAX_INTERVAL)
            }
        };
        let found = entry.found + u64::from(change == Some(Change::Found));
        *entry = Entry { state, due: now + interval, unchecked: Duration::ZERO, found };
        change
    }

    /// Adds the time since the last call to the age of each result.
    pub fn age(&mut self, now: Instant) {
        let passed =
            self.aged_at.replace(now).map_or(Duration::ZERO, |at| now.since(at).min(MAX_PAUSE));
        for entry in self.entries.values_mut() {
            entry.unchecked += passed;
        }
    }

    /// The lasting difference of a part, if it has one.
    pub fn drift(&self, part: Part) -> Option<&str> {
        match &self.entries[&part] {
            entry if entry.unchecked >= MAX_UNCHECKED => {
                Some("the daemon has not checked this for three minutes")
            }
            Entry { state: State::Drifted(difference), .. } => Some(difference),
            _ => None,
        }
    }

    /// How often a part began to differ, also for a moment.
    pub fn times_found(&self, part: Part) -> u64 {
        self.entries[&part].found
    }

    /// A note for each part with a lasting difference.
    pub fn notes(&self) -> Vec<Note> {
        let message =
            |part: &Part| Some(format!("{CODE}: {}: {}", part.as_str(), self.drift(*part)?));
        Part::ALL
            .iter()
            .filter_map(message)
            .map(|message| Note::new(Reason::HostDrift, message))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn only_lasting_differences_are_notes() {
        let mut ledger = Ledger::default();
        let mut compare = |second, differs: bool| {
            let comparison = if differs { Err("it is gone".to_owned()) } else { Ok(()) };
            let change = ledger.record(at(second), Part::Fence, comparison, Duration::ZERO);
            (change, ledger.notes().into_iter().map(|note| note.message).collect::<String>())
        };
        assert_eq!(compare(0, true), (Some(Change::Found), String::new()));
        assert_eq!(compare(1, false), (None, String::new()), "the repair helped");
        assert_eq!(compare(6, true), (Some(Change::Found), String::new()));
        assert_eq!(compare(8, true), (None, String::new()));
        assert_eq!(compare(9, true), (Some(Change::Lasts), "RV0360: fence: it is gone".to_owned()));
        assert_eq!(compare(14, false), (Some(Change::Ended), String::new()));
        assert_eq!(ledger.times_found(Part::Fence), 2);
    }

    #[test]
    fn part_without_a_comparison_drifts() {
        let mut ledger = Ledger::default();
        ledger.age(at(0));
        ledger.age(at(3_600));
        assert_eq!(ledger.notes(), [], "the host was suspended");
        for now in (3_600..3_800).map(at) {
            for part in Part::ALL.iter().filter(|part| **part != Part::Targets) {
                ledger.record(now, *part, Ok(()), Duration::ZERO);
            }
            ledger.age(now);
        }
        let drifted: Vec<&Part> =
            Part::ALL.iter().filter(|part| ledger.drift(**part).is_some()).collect();
        assert_eq!(drifted, [&Part::Targets]);
    }

    #[test]
    fn costly_comparisons_are_rarer() {
        for (cost_ms, interval) in [(0, 5), (20, 20), (500, 60)] {
            let mut ledger = Ledger::default();
            ledger.record(at(0), Part::Addresses, Ok(()), Duration::from_millis(cost_ms));
            assert_eq!(
                (0..).find(|second| ledger.is_due(at(*second), Part::Addresses)),
                Some(interval)
            );
        }
    }
}
