//! Derives conditions from the state of VIPs and nodes: for a pool, for a node, and for the whole
//! cluster.

use super::condition::{Condition, ConditionType, Truth};
use super::snapshot::{Snapshot, VipState, VipStatus};
use super::vip_state::{HELD, explain, needs_attention};
use super::wall_time::WallTime;
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::and_more;

fn cluster_condition(snapshot: &Snapshot, kind: ConditionType) -> Option<&Condition> {
    snapshot.conditions.iter().find(|condition| condition.kind == kind)
}

/// The reason and message for several VIPs: the explanation of the first one, and the number of
/// others.
fn explain_all<'a>(vips: &[&'a VipStatus]) -> Option<(&'a str, String)> {
    let first = *vips.first()?;
    let (reason, text) = explain(first);
    let same = vips.iter().filter(|vip| explain(vip).1 == text).count();
    let more = and_more(same - 1);
    let rest = vips.len() - same;
    let rest = if rest > 0 { format!("; {rest} more for other reasons") } else { String::new() };
    Some((reason, format!("{}{more}: {text}{rest}", first.vip)))
}

pub(super) fn all_held(vips: usize) -> String {
    match vips {
        0 => "no Service needs a VIP".to_owned(),
        1 => "the VIP is held".to_owned(),
        _ => format!("all {vips} VIPs are held"),
    }
}

/// The conditions of the cluster including its VIPs, as readers get them from the files: not
/// ready while a VIP needs attention, stalled if that does not end by itself. A condition that
/// already reports a problem stays as it is. `troubled` has at least the VIPs that need attention.
pub fn with_vips(snapshot: &Snapshot, troubled: &[VipStatus]) -> Vec<Condition> {
    let of_vips = pool_conditions(snapshot, troubled, snapshot.at);
    let with = |own: &Condition| {
        let mut worse =
            of_vips.iter().filter(|it| it.kind == own.kind && it.is_bad() && !own.is_bad());
        worse.next().unwrap_or(own).clone()
    };
    snapshot.conditions.iter().map(with).collect()
}

pub(super) fn pool_conditions(
    snapshot: &Snapshot,
    vips: &[VipStatus],
    now: WallTime,
) -> Vec<Condition> {
    let whole = |kind| cluster_condition(snapshot, kind);
    let take = |condition: &Condition| {
        (condition.status, condition.reason.clone(), condition.message.clone())
    };
    let mut problems: Vec<&VipStatus> = vips.iter().filter(|vip| needs_attention(vip)).collect();
    // Problems that do not end by themselves come first.
    problems.sort_by_key(|vip| std::cmp::Reverse(vip.state));
    let stuck: Vec<&VipStatus> = problems
        .iter()
        .copied()
        .filter(|vip| matches!(vip.state, VipState::Conflict | VipState::Refused))
        .collect();
    let moving: Vec<&VipStatus> =
        problems.iter().copied().filter(|vip| vip.state == VipState::Moving).collect();

    let ready = match (explain_all(&problems), whole(ConditionType::Ready)) {
        // The check is the likely reason why no node is eligible.
        (Some(("Unowned", _)), Some(ready)) if ready.reason == Reason::UndefinedCheck.as_str() => {
            take(ready)
        }
        (Some((reason, message)), _) => (Truth::False, reason.to_owned(), message),
        (None, Some(ready)) if ready.status != Truth::True => take(ready),
        (None, _) => (Truth::True, HELD.to_owned(), all_held(vips.len())),
    };
    let reconciling = match (explain_all(&moving), whole(ConditionType::Reconciling)) {
        (Some((reason, message)), _) => (Truth::True, reason.to_owned(), message),
        (None, Some(reconciling)) => take(reconciling),
        (None, None) => (Truth::False, "UpToDate".to_owned(), String::new()),
    };
    let stalled = match (whole(ConditionType::Stalled), explain_all(&stuck)) {
        (Some(stalled), _) if stalled.status == Truth::True => take(stalled),
        (_, Some((reason, message))) => (Truth::True, reason.to_owned(), message),
        (Some(stalled), None) => take(stalled),
        (None, None) => (Truth::False, "NotStalled".to_owned(), String::new()),
    };
    conditions_of(ready, reconciling, stalled, now)
}

type ConditionValue = (Truth, String, String);

fn conditions_of(
    ready: ConditionValue,
    reconciling: ConditionValue,
    stalled: ConditionValue,
    now: WallTime,
) -> Vec<Condition> {
    let kinds = [ConditionType::Ready, ConditionType::Reconciling, ConditionType::Stalled];
    let findings = [ready, reconciling, stalled];
    kinds
        .into_iter()
        .zip(findings)
        .map(|(kind, (status, reason, message))| Condition {
            kind,
            status,
            reason,
            message,
            since: now,
        })
        .collect()
}
