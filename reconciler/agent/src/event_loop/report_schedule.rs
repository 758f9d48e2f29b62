//! Decides when the event loop reports the engine's state to the reconcile loop, which builds the
//! status from it.

use std::time::Duration;

use rendezvip_types::digest::Digest;
use rendezvip_types::time::Instant;

/// Minimum time between two reports.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum time between two reports, per VIP. A report costs time for each VIP, and more VIPs take
/// longer to start.
const MIN_INTERVAL_PER_VIP: Duration = Duration::from_micros(10);
/// Maximum time between two reports, because some values change with time alone.
pub(crate) const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// The rate limit of reports.
#[derive(Debug, Default)]
pub(crate) struct ReportSchedule {
    is_requested: bool,
    not_before: Instant,
    sent_at: Instant,
    /// The generation in force at the last report. The reconcile loop has saved it, or is about to.
    generation: Option<Digest>,
}

impl ReportSchedule {
    /// Requests a report, because the status may have changed.
    pub(crate) const fn request(&mut self) {
        self.is_requested = true;
    }

    /// When the requested report is due, if there is a request.
    pub(crate) const fn next_deadline(&self) -> Option<Instant> {
        if self.is_requested { Some(self.not_before) } else { None }
    }

    /// Whether to report now. `generation` is the generation in force.
    pub(crate) fn is_due(&self, now: Instant, generation: Option<Digest>) -> bool {
        // A new generation must get to disk at once, so that a node that stops right afterwards
        // restarts with it.
        if generation != self.generation {
            return true;
        }
        (self.is_requested && now >= self.not_before) || now.since(self.sent_at) >= MAX_INTERVAL
    }

    /// Records a report about a generation with this number of VIPs.
    pub(crate) fn mark_sent(&mut self, now: Instant, generation: Option<Digest>, vips: usize) {
        let interval =
            MIN_INTERVAL.max(MIN_INTERVAL_PER_VIP * u32::try_from(vips).unwrap_or_default());
        *self = Self { is_requested: false, not_before: now + interval, sent_at: now, generation };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due_after_millis(schedule: &ReportSchedule, generation: Option<Digest>) -> Option<u64> {
        (0..2_000).find(|millis| schedule.is_due(Instant::from_micros(millis * 1_000), generation))
    }

    #[test]
    fn only_new_generations_skip_the_limit() {
        let mut schedule = ReportSchedule::default();
        for (vips, limit) in [(100, 100), (50_000, 500)] {
            schedule.mark_sent(Instant::ZERO, None, vips);
            assert_eq!(due_after_millis(&schedule, None), Some(1_000));
            schedule.request();
            assert_eq!(due_after_millis(&schedule, None), Some(limit));
            assert_eq!(due_after_millis(&schedule, Some(Digest::of(b"new"))), Some(0));
        }
    }
}
