//! Records that this node lost its lease or its quorum.
//!
//! That is no incident if peers caused it, and no pool needs a quorum. The node then records only
//! that it continues.

use std::time::Duration;

use super::incarnations::end;
use super::moment::Moment;
use super::pauses::PauseWatch;
use super::peers::Departure;
use crate::report::Report;
use rendezvip_status::history::{Journal, Kind, Record};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;

/// How long a node may lack a quorum after its start: the others may start a little later.
const NO_MAJORITY_AT_START: Duration = Duration::from_secs(60);
/// Maximum number of nodes that a record names.
const NAMED: usize = 3;

/// The losses of lease and quorum that are under way.
#[derive(Debug, Default)]
pub(crate) struct Quorum {
    /// Since when too few nodes are heard, and whether that is recorded.
    too_few: Option<(Instant, bool)>,
    pauses: PauseWatch,
    /// The latest incarnation of this node that ended only because peers did, and stopped no VIP.
    continued: Option<String>,
}

impl Quorum {
    /// Whether this node has recorded that it continues after the end of its incarnation `own`.
    pub(crate) fn continues(&self, own: &str) -> bool {
        self.continued.as_deref() == Some(own)
    }

    /// The record that this node continues without the departed peers, if all pools allow that.
    pub(crate) fn continue_without(
        &mut self,
        moment: &Moment<'_>,
        own: &str,
        departures: &[Departure],
    ) -> Option<Record> {
        let latest = departures.iter().max_by_key(|departure| departure.at)?;
        if self.continues(own) || moment.report.generation.as_ref()?.desired.has_strict_pool() {
            return None;
        }
        self.continued = Some(own.to_owned());
        let names = some(departures.iter().map(|departure| &departure.node), NAMED);
        let record = Record::new(latest.at, Kind::Continued, Some(&moment.report.node))
            .because(&format!("without {names}"));
        Some(Record { key: own.to_owned(), cause: latest.incarnation.clone(), ..record })
    }

    /// The records of this node's pauses and lost leases that are certain now.
    pub(crate) fn lapses(
        &mut self,
        moment: &Moment<'_>,
        last: Option<&Report>,
        own: &str,
    ) -> Vec<Record> {
        let mut records = self.pauses.observe(moment, lapse(moment, last, own));
        records.retain(|record| !self.continues(&record.key));
        for record in records.iter_mut().filter(|record| record.kind == Kind::Lapsed) {
            *record = record.clone().because(&with_absent_peers(moment, &record.reason));
        }
        records
    }

    /// This node has no quorum, or hears one again.
    pub(crate) fn majority(
        &mut self,
        moment: &Moment<'_>,
        own: &str,
        journal: &Journal,
    ) -> Option<Record> {
        let record = |kind| Record::new(moment.wall(moment.now), kind, Some(&moment.report.node));
        let continues = self.continues(own);
        let (too_few, patience) = match &moment.report.view {
            Some(_) => (moment.report.too_few, moment.patience()),
            None => (too_few_at_start(moment.report), NO_MAJORITY_AT_START),
        };
        match (too_few, &mut self.too_few) {
            (Some(_), None) => self.too_few = Some((moment.now, false)),
            (Some((heard, all)), Some((since, recorded)))
                if !*recorded && !continues && moment.now >= *since + patience =>
            {
                // While the first nodes of a cluster are installed, nothing is lost.
                if moment.report.view.is_none()
                    && !journal.newest().any(|record| record.kind == Kind::Joined)
                {
                    return None;
                }
                *recorded = true;
                let count = format!("{heard} of {all} nodes, itself included");
                let record = record(Kind::NoMajority).because(&with_absent_peers(moment, &count));
                return Some(Record { key: own.to_owned(), cause: own.to_owned(), ..record });
            }
            (None, Some((_, recorded))) => {
                let record = recorded.then(|| record(Kind::Majority));
                self.too_few = None;
                return record;
            }
            _ => {}
        }
        None
    }
}

/// This node lost its lease.
fn lapse(moment: &Moment<'_>, last: Option<&Report>, own: &str) -> Option<Record> {
    let last = last.filter(|last| last.lapses < moment.report.lapses)?;
    let served = last.attached.difference(&moment.report.attached).count();
    if served == 0 && moment.report.is_removed(&moment.report.node) {
        return None;
    }
    let mut reason = "it stalled or reached no quorum".to_owned();
    if served > 0 {
        reason += &format!("; {} stopped", rendezvip_types::vip::count(served));
    }
    if let Some(missing) = moment.missing_address(&moment.report.node) {
        reason = format!("{missing}; {reason}");
    }
    Some(end(&moment.report.node, own.to_owned(), moment.wall(moment.now), Kind::Lapsed, &reason))
}

/// Without a view: the number of declared nodes that this node hears, and of all, if that is no
/// majority.
fn too_few_at_start(report: &Report) -> Option<(usize, usize)> {
    let all = report.newest.as_ref()?.desired.nodes.len();
    let heard = all.saturating_sub(report.missing.len());
    (heard * 2 <= all).then_some((heard, all))
}

/// Adds the peers that are silent or stopped to a reason.
fn with_absent_peers(moment: &Moment<'_>, reason: &str) -> String {
    let mut reason = reason.to_owned();
    let (stopped, silent): (Vec<_>, Vec<_>) =
        moment.report.missing.iter().partition(|name| moment.has_stopped(name));
    if !silent.is_empty() {
        reason += &format!("; no heartbeats from {}", some(silent, NAMED));
    }
    if !stopped.is_empty() {
        reason += &format!("; {} stopped", some(stopped, NAMED));
    }
    reason
}
