//! Delays the records of events that all nodes see, such as a death.
//!
//! The nodes take turns in the order of their names: each waits a moment longer, and writes nothing
//! if another has already.

use std::time::Duration;

use super::moment::Moment;
use rendezvip_lease::View;
use rendezvip_status::history::Record;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::time::Instant;

/// How much longer each node waits than the one before it by name.
const RANK_DELAY: Duration = Duration::from_millis(700);

/// A record of an event that other nodes see too.
#[derive(Debug)]
struct Proposal {
    due: Instant,
    record: Record,
}

/// The records that wait for this node's turn.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    waiting: Vec<Proposal>,
    /// The wall clock when the daemon's clock showed zero, by the last moment.
    zero_ms: Option<i64>,
}

impl Proposals {
    /// Records an event that every member of `view` sees.
    pub(crate) fn add(&mut self, moment: &Moment<'_>, view: &View, record: Record) {
        self.add_after(Duration::ZERO, moment, view, record);
    }

    /// Like [`Self::add`], but the first node's turn comes only after `delay`.
    pub(crate) fn add_after(
        &mut self,
        delay: Duration,
        moment: &Moment<'_>,
        view: &View,
        record: Record,
    ) {
        let rank = view.members().keys().take_while(|name| **name != moment.report.node).count();
        let turn = RANK_DELAY.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX));
        self.waiting.push(Proposal { due: moment.now + delay + turn, record });
    }

    /// Drops the records that are not wanted any more.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&Record) -> bool) {
        self.waiting.retain(|proposal| is_wanted(&proposal.record));
    }

    /// Removes and returns the records whose turn has come, except those that must wait longer.
    pub(crate) fn take_due(
        &mut self,
        now: Instant,
        must_wait: impl Fn(&Record) -> bool,
    ) -> Vec<Record> {
        let due = self.waiting.extract_if(.., |it| it.due <= now && !must_wait(&it.record));
        due.map(|proposal| proposal.record).collect()
    }

    /// This node may have learned the time of the cluster, or somebody set its clock. What waits to
    /// be recorded has the time of before.
    pub(crate) fn correct_times(&mut self, moment: &Moment<'_>) {
        let zero_ms = moment
            .wall_ms
            .cast_signed()
            .saturating_sub((moment.now.as_micros() / 1_000).cast_signed());
        let later_by =
            self.zero_ms.replace(zero_ms).map_or(0, |before| zero_ms.saturating_sub(before));
        for Proposal { record, .. } in &mut self.waiting {
            record.at =
                WallTime::from_millis(record.at.as_millis().saturating_add_signed(later_by));
        }
    }
}
