//! The answers that an operator gets from a simulated node: `rendezvip status` and `may-stop`.

use std::collections::BTreeMap;
use std::sync::Arc;

use rendezvip_engine::readiness::{Readiness, Surroundings};
use rendezvip_engine::redundancy;
use rendezvip_engine::report::Report;
use rendezvip_source::Source;
use rendezvip_status::assessment::{Details, assess, assess_with};
use rendezvip_status::capacity::Obstacle;
use rendezvip_status::files::with_vips;
use rendezvip_status::finding::{Assessment, Finding};
use rendezvip_status::services::{ServiceStatus, TrafficPolicy};
use rendezvip_status::{ConditionType, Snapshot, Truth, WallTime};
use rendezvip_types::note::{Grade, Reason};
use rendezvip_types::vip::Vip;

/// The status that the node's daemon would publish, with all times at zero.
pub(super) fn status(report: &Report, source: Option<&Source>) -> Snapshot {
    let time = WallTime::default();
    let mut surroundings = Surroundings { source, ..Surroundings::default() };
    let is_left_out =
        report.newest.as_ref().is_some_and(|it| !it.desired.nodes.contains_key(&report.node));
    if is_left_out && source.is_none() {
        surroundings.roster.push(Finding::new(Reason::NotDeclared, "this node has no seat"));
    }
    let Readiness { conditions, findings } = Readiness::of(report, surroundings, time);
    let services = Some(Arc::new(services(report)));
    let mut snapshot = report.snapshot_of_services(services, time, conditions);
    snapshot.findings = findings;
    snapshot.redundant = Arc::new(redundancy::of_pools(report, &snapshot));
    snapshot.conditions = with_vips(&snapshot, &snapshot.vips);
    snapshot
}

/// The simulated clients want every address, so each on-demand pool has a Service with all of them.
fn services(report: &Report) -> Vec<ServiceStatus> {
    let pools = report.generation.iter().flat_map(|generation| &generation.desired.pools);
    let services =
        pools.filter(|(_, pool)| pool.is_on_demand()).map(|(name, pool)| ServiceStatus {
            name: format!("default/{name}"),
            policy: TrafficPolicy::Local,
            addresses: pool.addresses.clone(),
            has_endpoints: true,
            ..ServiceStatus::default()
        });
    services.collect()
}

/// The first paragraph of `rendezvip status`.
pub fn assessment(report: &Report, source: Option<&Source>) -> Assessment {
    let status = status(report, source);
    let ranking = &|vip| report.ranking(vip);
    assess_with(&status, &Details { now: status.at, silences: &BTreeMap::new(), ranking })
}

/// Whether the status has `Ready=True`.
pub(super) fn is_ready(status: &Snapshot) -> bool {
    status.bad_condition(ConditionType::Ready).is_none()
}

/// Whether a reader of the assessment, or one of the condition Ready, would expect no outage.
pub(super) fn looks_well(status: &Snapshot) -> bool {
    is_ready(status) || assess(status).grade == Grade::Ok
}

/// The reasons for which `rendezvip may-stop` refuses. The answer is yes if there are none.
pub fn obstacles_to_stop(report: &Report) -> Vec<Obstacle> {
    let snapshot = report.snapshot(WallTime::default(), Vec::new());
    report.outlook(&snapshot).obstacles
}

/// The VIPs of the pools for which `rendezvip status` shows `Redundant=True`.
pub(super) fn redundant_vips(report: &Report) -> Vec<Vip> {
    let snapshot = report.snapshot(WallTime::default(), Vec::new());
    let mut pools = redundancy::of_pools(report, &snapshot);
    pools.retain(|_, redundant| redundant.status == Truth::True);
    snapshot.vips.iter().filter(|it| pools.contains_key(&it.pool)).map(|it| it.vip).collect()
}
