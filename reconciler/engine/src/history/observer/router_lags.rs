//! Records about routers that follow a move late, or not at all.
//!
//! In: reports of the engine. Out: a [`Record`] when a lag is found, and one when it ends. Not
//! here: the outage that follows from them (`history`).

use std::collections::BTreeMap;

use super::moment::{Moment, rounded_up};
use rendezvip_announce::router_check::Lag;
use rendezvip_announce::users::VipUser;
use rendezvip_manifest::desired::Attach;
use rendezvip_status::history::{Kind, Record};

/// The lags that are recorded, each with the cause of its records.
#[derive(Debug, Default)]
pub(super) struct RouterLags(BTreeMap<VipUser, (Lag, String)>);

impl RouterLags {
    /// The records that follow from a new report.
    pub(crate) fn observe(&mut self, moment: &Moment<'_>) -> Vec<Record> {
        let report = moment.report;
        self.0.retain(|pair, (known, _)| {
            report.lags.get(pair).is_some_and(|lag| lag.since == known.since)
        });
        let mut records = Vec::new();
        for (&(vip, router), lag) in &report.lags {
            let known = self.0.remove(&(vip, router));
            let is_new = known.as_ref().is_none_or(|(known, _)| known != lag);
            // All VIPs of one move are one incident.
            let cause = known.map_or_else(
                || format!("{router} {}", moment.change_of_view()),
                |(_, cause)| cause,
            );
            self.0.insert((vip, router), (*lag, cause.clone()));
            let Some(generation) = &report.generation else { continue };
            if !is_new {
                continue;
            }
            let lasted = lag.until.map(|until| until.since(lag.since));
            let pool = generation.pool_of(vip).filter(|pool| pool.attach == Attach::Interface);
            let kind = if lasted.is_some() { Kind::Followed } else { Kind::NotFollowed };
            let record =
                Record::new(moment.wall(lag.until.unwrap_or(lag.since)), kind, Some(&report.node));
            records.push(Record {
                cause,
                pool: generation.ranking.declaring(vip).cloned(),
                vips: [vip].into_iter().collect(),
                unanswered_ms: lasted.map(rounded_up),
                lingered: lasted.zip(pool).is_some_and(|(lasted, pool)| lasted < pool.accepts()),
                ..record.because(&router.to_string())
            });
        }
        records
    }
}
