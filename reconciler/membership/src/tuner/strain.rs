//! Counts the stalls and losses that call for one rung of the ladder, and decides for how long the
//! node stays on that rung.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use rendezvip_types::time::Instant;

/// A series of events that the next lower rung would not have survived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strain {
    /// Number of events.
    pub count: u32,
    /// The time from the first event to the last.
    pub span: Duration,
    /// An event before this time continues the series.
    pub ends: Instant,
    /// The node stays on this rung, or above it, until this time.
    pub held_until: Instant,
}

impl Strain {
    /// Events that are further apart are not frequent.
    const GAP: Duration = Duration::from_secs(2 * 3_600);
    /// Events that are closer together are one.
    const SAME_EVENT: Duration = Duration::from_secs(1);
    /// The number of events that counts as frequent. One backup pauses a guest twice: for the
    /// snapshot, and for its removal.
    const FREQUENT: u32 = 3;
    /// The shortest time for which a rung is held.
    const SHORTEST_HOLD: Duration = Duration::from_secs(15 * 60);
    /// The longest time for which a rung is held.
    const LONGEST_HOLD: Duration = Duration::from_secs(2 * 24 * 3_600);

    /// Converts the instants to another clock.
    #[must_use]
    pub fn with_clock(self, convert: impl Fn(Instant) -> Instant) -> Self {
        Self { ends: convert(self.ends), held_until: convert(self.held_until), ..self }
    }

    /// Cuts the times of a saved series to their limits, because the clock may have been corrected
    /// since. A series far beyond them is forgotten: the host has booted without the real time.
    pub(super) fn within_limits(self, now: Instant) -> Self {
        if self.ends > now + Self::GAP * 2 {
            return Self::default();
        }
        Self {
            count: self.count,
            span: self.span.min(Self::LONGEST_HOLD),
            ends: self.ends.min(now + Self::GAP),
            held_until: self.held_until.min(now + Self::LONGEST_HOLD),
        }
    }

    pub(super) const fn is_frequent(&self) -> bool {
        self.count >= Self::FREQUENT
    }

    /// The part of the series that is worth a write to disk: a capped count, and the minute of
    /// `ends`. A lossy network has an event every second.
    pub(super) fn trend(&self) -> (u32, u64) {
        (self.count.min(Self::FREQUENT), self.ends.as_micros() / 60_000_000)
    }

    /// Counts an event. Frequent events hold the rung for four times as long as their series has
    /// lasted. A rare one holds it only with `holds_at_once`, and for the shortest time.
    pub(super) fn note(&mut self, now: Instant, holds_at_once: bool) {
        if now >= self.ends.max(self.held_until) {
            *self = Self { count: 1, ends: now + Self::GAP, ..Self::default() };
        }
        // `ends` is always one `GAP` after the last event.
        let since_last = (now + Self::GAP).since(self.ends);
        if since_last >= Self::SAME_EVENT {
            self.count = self.count.saturating_add(1);
            self.span += since_last;
            self.ends = now + Self::GAP;
        }
        let hold = match self.count {
            Self::FREQUENT.. => {
                self.span.saturating_mul(4).clamp(Self::SHORTEST_HOLD, Self::LONGEST_HOLD)
            }
            _ if holds_at_once => Self::SHORTEST_HOLD,
            _ => Duration::ZERO,
        };
        self.held_until = self.held_until.max(now + hold);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minutes(count: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(count * 60)
    }

    #[test]
    fn nightly_backup_holds_no_rung() {
        let mut strain = Strain::default();
        for minute in (1..30).flat_map(|day| [day * 1_440, day * 1_440 + 20]) {
            strain.note(minutes(minute), false);
            assert!(strain.held_until <= minutes(minute), "{strain:?}");
        }
    }

    #[test]
    fn hourly_pauses_hold_for_days() {
        let mut strain = Strain::default();
        let mut is_unprepared = |hour: u64| {
            let is_over = minutes(hour * 60) >= strain.held_until;
            strain.note(minutes(hour * 60), false);
            is_over
        };
        assert_eq!((1..100).filter(|hour| is_unprepared(*hour)).collect::<Vec<_>>(), [1, 2, 3]);
        assert!(!is_unprepared(99 + 47));
        assert!(is_unprepared(99 + 47 + 48), "two calm days are over");
        assert_eq!(strain.count, 1);
    }

    #[test]
    fn boot_in_1970_holds_no_rung() {
        let saved_at = 57 * 365 * 1_440;
        let mut strain = Strain::default();
        strain.note(minutes(saved_at), true);
        assert!(strain.within_limits(minutes(1)).held_until <= minutes(1));
        let after_a_step_back = strain.within_limits(minutes(saved_at - 1));
        assert_eq!(after_a_step_back.held_until, strain.held_until);
    }

    #[test]
    fn one_bad_minute_holds_briefly() {
        let mut strain = Strain::default();
        for second in 0..60 {
            strain.note(minutes(1) + Duration::from_secs(second), false);
        }
        assert!((minutes(16)..=minutes(17)).contains(&strain.held_until), "{strain:?}");
    }
}
