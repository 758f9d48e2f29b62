//! Finds the problems of the whole cluster: its quorum, its manifests and its redundancy.

use super::remedies;
use crate::capacity::StopReason;
use crate::condition::{Condition, ConditionType, Truth};
use crate::finding::{Finding, has};
use crate::redundancy::Redundant;
use crate::snapshot::Snapshot;
use crate::vip_state::{explain, needs_attention};
use crate::wall_time::WallTime;
use rendezvip_types::note::{Grade, Reason};

/// The node's own findings, and those that only the conditions have: problems of the source, and
/// everything in a status from the branch.
pub(super) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let mut findings = snapshot.findings.clone();
    // Ready repeats a refusal in more words, so Stalled comes first.
    for kind in [ConditionType::Stalled, ConditionType::Ready, ConditionType::Reconciling] {
        let Some(condition) = snapshot.bad_condition(kind) else { continue };
        let reason = Reason::from(condition.reason.as_str());
        let has_own_finding = reason.is_absence() || repeats_a_vip(snapshot, condition);
        if !has_own_finding && !has(&findings, &reason) {
            findings.push(Finding::new(reason, &condition.message));
        }
    }
    let has_outage = findings.iter().any(|finding| finding.reason.grade() == Grade::Critical);
    if snapshot.revision.is_none() && snapshot.vips.is_empty() && !has_outage {
        findings.push(Finding::new(Reason::NothingActivated, "no manifests have taken effect yet"));
    }
    // Whatever else is wrong keeps a new node from starting, and has the better remedy.
    let cause = findings.iter().find(|finding| finding.reason.grade() == Grade::Warning);
    if let Some(remedy) = cause.and_then(|cause| remedies::usual(snapshot, cause)) {
        for finding in findings.iter_mut().filter(|it| it.reason == Reason::NothingActivated) {
            finding.remedy = Some(remedy.clone());
        }
    }
    findings
}

/// Whether a condition only sums up VIPs, which get findings of their own.
fn repeats_a_vip(snapshot: &Snapshot, condition: &Condition) -> bool {
    let mut troubled = snapshot.vips.iter().filter(|vip| needs_attention(vip));
    condition.reason != Reason::ServedAlone.as_str()
        && troubled.any(|vip| explain(vip).0 == condition.reason)
}

/// The finding that one more failure would stop VIPs. A single node and a pinned pool have no
/// standby by design, so only their condition says that.
pub(super) fn missing_redundancy(snapshot: &Snapshot) -> Option<Finding> {
    if snapshot.members.len() == 1 {
        return None;
    }
    let mut pools = (*snapshot.redundant).clone();
    pools.retain(|_, pool| StopReason::from(pool.reason.as_str()) != StopReason::OnlyOwner);
    let redundant = Redundant::of_cluster(&pools)?;
    if redundant.status != Truth::False {
        return None;
    }
    let remedy = match StopReason::from(redundant.reason.as_str()) {
        StopReason::TooFewVoters => {
            Some("use three nodes, of which one may be a witness, or two with a tie-breaker".into())
        }
        StopReason::NoSuccessor => remedies::for_unable_nodes(snapshot),
        StopReason::OnlyOwner
        | StopReason::NoQuorum
        | StopReason::Unsettled
        | StopReason::Unknown(_) => None,
    };
    Some(Finding { remedy, ..Finding::new(Reason::NotRedundant, redundant.message) })
}

/// An undo, a hold, and the wait of the newest revision for other clusters.
pub(super) fn waiting_changes(snapshot: &Snapshot, now: WallTime) -> Vec<Finding> {
    let Some(rollout) = &snapshot.rollout else { return Vec::new() };
    let undone = rollout.undo.iter().map(|undo| Finding::new(Reason::Undone, undo.sentence()));
    let waits = rollout.waits(now).into_iter().map(|it| Finding::new(Reason::RolloutWaits, it));
    undone.chain(waits).collect()
}
