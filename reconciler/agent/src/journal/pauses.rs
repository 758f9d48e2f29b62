//! Tells a pause of this node from a fault. A lost lease is an incident only if the node is not
//! back within the patience.
//!
//! In: reports, the record of a lost lease. Out: that record, or one of a pause in its place. Not
//! here: measuring a pause (`membership`), the records of the peers (`observer`).

use std::time::Duration;

use rendezvip_core::engine::report::Report;
use rendezvip_core::history::{Kind, Record};
use rendezvip_core::membership::protocol::Pause;
use rendezvip_core::status::wall_time::WallTime;
use rendezvip_core::time::Instant;

/// A pause and the lapse that it causes are at most this far apart.
const TOGETHER: Duration = Duration::from_secs(1);
/// A node that is back has its lease within this time.
const RETURN: Duration = Duration::from_millis(1_500);
/// A pause that the lease survives gets a record from this length on, and at most once in that
/// interval. The metrics count all.
const NOTABLE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(600));

/// The pauses that are not recorded yet.
#[derive(Debug, Default)]
pub struct PauseWatch {
    /// A lost lease that may turn out to be a pause, and when it was noticed.
    lapse: Option<(Record, Instant)>,
    /// The end of the last pause that was dealt with.
    seen: Instant,
    next_notable: Instant,
}

impl PauseWatch {
    /// Returns the records that are certain now. `lapse` is that of a lease which was lost just
    /// now.
    pub fn observe(
        &mut self,
        now: Instant,
        report: &Report,
        lapse: Option<Record>,
        wall: impl Fn(Instant) -> WallTime,
    ) -> Vec<Record> {
        let mut records: Vec<Record> = Vec::new();
        records.extend(
            lapse.and_then(|lapse| self.lapse.replace((lapse, now))).map(|(earlier, _)| earlier),
        );
        let patience = report.patience();
        let last =
            report.pauses.0.filter(|pause| pause.ended > self.seen && !pause.length.is_zero());
        let of_pause = |pause: Pause| {
            let millis = u32::try_from(pause.length.as_millis()).unwrap_or(u32::MAX);
            let reason =
                format!("{} for {millis} ms", if pause.is_own { "paused" } else { "was cut off" });
            let record = Record::new(
                wall(pause.ended.before(pause.length)),
                Kind::Paused,
                Some(&report.node),
            );
            Record { unanswered_ms: Some(millis), ..record.because(&reason) }
        };
        if let Some((lapse, at)) = self.lapse.take() {
            let pause = last.filter(|pause| pause.ended + TOGETHER >= at);
            match pause {
                Some(pause) if pause.length <= patience && report.lease => {
                    records.push(Record { key: lapse.key, cause: lapse.cause, ..of_pause(pause) });
                }
                Some(pause) if pause.length > patience => records.push(lapse),
                _ if patience.is_zero() || now >= at + patience + RETURN => records.push(lapse),
                _ => self.lapse = Some((lapse, at)),
            }
            self.seen =
                pause.filter(|_| self.lapse.is_none()).map_or(self.seen, |pause| pause.ended);
        } else if let Some(pause) = last.filter(|pause| now >= pause.ended + TOGETHER) {
            self.seen = pause.ended;
            if (NOTABLE.0..=patience).contains(&pause.length) && now >= self.next_notable {
                self.next_notable = now + NOTABLE.1;
                records.push(of_pause(pause));
            }
        }
        records
    }
}
