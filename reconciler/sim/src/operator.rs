//! The answers that an operator gets from a simulated node: the conditions Ready and Redundant, and
//! `rendezvip may-stop`.

use std::collections::BTreeMap;

use rendezvip_core::engine::may_stop::{Obstacle, obstacles, vips_to_rank};
use rendezvip_core::engine::redundancy;
use rendezvip_core::engine::report::Report;
use rendezvip_core::status::WallTime;
use rendezvip_core::status::condition::{Condition, ConditionType, Truth};
use rendezvip_core::status::files::with_vips;
use rendezvip_core::vip::Vip;

/// Whether `rendezvip status` shows `Ready=True`, given that the node's source has no problem.
pub(super) fn is_ready(report: &Report) -> bool {
    let is_declared = report
        .newest
        .as_ref()
        .is_some_and(|newest| newest.desired.nodes.contains_key(&report.node));
    let time = WallTime::default();
    let mut conditions =
        vec![Condition::new(ConditionType::Ready, is_declared.into(), "Running", "", time)];
    // The agent's reconcile loop makes the same calls.
    report.note_served_alone(&mut conditions);
    report.note_waiting_commit(&mut conditions);
    report.note_no_quorum(&mut conditions);
    report.note_undefined_checks(&mut conditions);
    report.note_failing_checks(&mut conditions);
    report.note_drift(&mut conditions);
    let snapshot = report.snapshot(time, conditions);
    with_vips(&snapshot, &snapshot.vips).iter().all(|ready| ready.status == Truth::True)
}

/// The reasons for which `rendezvip may-stop` refuses. The answer is yes if there are none.
pub(super) fn obstacles_to_stop(report: &Report) -> Vec<Obstacle> {
    let snapshot = report.snapshot(WallTime::default(), Vec::new());
    let mut rankings = BTreeMap::new();
    for vip in vips_to_rank(&snapshot).into_values().flatten() {
        rankings.insert(vip, report.ranking(vip));
    }
    let desired = report.generation.as_ref().map(|generation| &*generation.desired);
    obstacles(&snapshot, desired, &rankings)
}

/// The VIPs of the pools for which `rendezvip status` shows `Redundant=True`.
pub(super) fn redundant_vips(report: &Report) -> Vec<Vip> {
    let snapshot = report.snapshot(WallTime::default(), Vec::new());
    let mut pools = redundancy::of_pools(report, &snapshot);
    pools.retain(|_, redundant| redundant.status == Truth::True);
    snapshot.vips.iter().filter(|it| pools.contains_key(&it.pool)).map(|it| it.vip).collect()
}
