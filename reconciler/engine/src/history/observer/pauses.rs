//! Tells a pause of this node from a fault. A lost lease is an incident only if the node is not
//! back within `failover.patience`.
//!
//! In: reports, the record of a lost lease. Out: that record, or one of a pause in its place. Not
//! here: measuring a pause (`membership`), the records of the peers (`peers`).

use std::time::Duration;

use super::moment::Moment;
use rendezvip_membership::protocol::Pause;
use rendezvip_status::history::{Kind, Record};
use rendezvip_types::time::Instant;

/// A pause and the lapse (loss of the lease) that it causes are at most this far apart.
const MAX_LAPSE_GAP: Duration = Duration::from_secs(1);
/// A node that is back has its lease within this time.
const LEASE_RECOVERY: Duration = Duration::from_millis(1_500);
/// The shortest pause that gets a record although the lease survives. The metrics count all pauses.
const MIN_NOTABLE: Duration = Duration::from_millis(100);
/// The minimum time between two records of pauses that the lease survives.
const NOTABLE_INTERVAL: Duration = Duration::from_secs(600);

/// The pauses that are not recorded yet.
#[derive(Debug, Default)]
pub(crate) struct PauseWatch {
    /// A lost lease that may turn out to be a pause, and when it was noticed.
    lapse: Option<(Record, Instant)>,
    /// The end of the last pause that was dealt with.
    seen: Instant,
    next_notable: Instant,
}

impl PauseWatch {
    /// Returns the records that are certain now. `lapse` is the record of a lease that was lost
    /// just now.
    pub(crate) fn observe(&mut self, moment: &Moment<'_>, lapse: Option<Record>) -> Vec<Record> {
        let Moment { now, report, .. } = *moment;
        let mut records: Vec<Record> = Vec::new();
        if let Some(lapse) = lapse {
            if let Some((earlier, _)) = self.lapse.take() {
                records.push(earlier);
            }
            self.lapse = Some((lapse, now));
        }
        let patience = report.patience();
        let unseen = report.pauses.last.filter(|pause| pause.ended > self.seen);
        if let Some((lapse, at)) = self.lapse.take() {
            let pause = unseen.filter(|pause| pause.ended + MAX_LAPSE_GAP >= at);
            match pause {
                Some(pause) if pause.length <= patience && report.lease => {
                    let record = pause_record(pause, moment);
                    records.push(Record { key: lapse.key, cause: lapse.cause, ..record });
                }
                Some(pause) if pause.length > patience => records.push(lapse),
                _ if now >= at + moment.patience() + LEASE_RECOVERY => {
                    records.push(lapse);
                }
                _ => self.lapse = Some((lapse, at)),
            }
            let is_decided = self.lapse.is_none();
            if is_decided && let Some(pause) = pause {
                self.seen = pause.ended;
            }
        } else if let Some(pause) = unseen.filter(|pause| now >= pause.ended + MAX_LAPSE_GAP) {
            self.seen = pause.ended;
            if (MIN_NOTABLE..=patience).contains(&pause.length) && now >= self.next_notable {
                self.next_notable = now + NOTABLE_INTERVAL;
                records.push(pause_record(pause, moment));
            }
        }
        records
    }
}

/// The record of a pause of this node, dated at the start of the pause.
fn pause_record(pause: Pause, moment: &Moment<'_>) -> Record {
    let millis = u32::try_from(pause.length.as_millis()).unwrap_or(u32::MAX);
    // The node cannot tell whose link has failed.
    let event = if pause.is_own { "paused" } else { "heard too few peers" };
    let reason = format!("{event} for {millis} ms");
    let record = Record::new(
        moment.wall(pause.ended.before(pause.length)),
        Kind::Paused,
        Some(&moment.report.node),
    );
    Record { unanswered_ms: Some(millis), ..record.because(&reason) }
}
