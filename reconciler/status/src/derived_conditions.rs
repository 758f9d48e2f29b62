//! Derives conditions from the state of VIPs and nodes: for a pool, for a node, and for the whole
//! cluster.

use super::condition::{Condition, ConditionType, Truth};
use super::snapshot::{MemberState, MemberStatus, Snapshot, VipState, VipStatus};
use super::vip_state::{HELD, explain, needs_attention};
use super::wall_time::WallTime;
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::and_more;
use rendezvip_types::revision::Revision;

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

pub(super) fn node_conditions(
    snapshot: &Snapshot,
    member: &MemberStatus,
    now: WallTime,
) -> Vec<Condition> {
    let finding = |truth, reason: &str, message: String| (truth, reason.to_owned(), message);
    let live = matches!(member.state, MemberState::Alive | MemberState::Suspect);
    let behind = live && snapshot.digest.is_some() && member.digest != snapshot.digest;
    let newer = behind && member.revision.is_some() && member.revision == snapshot.attempted;
    let revision = |revision: &Option<Revision>| {
        revision.as_ref().map_or_else(|| "no revision".to_owned(), ToString::to_string)
    };
    let lag = format!(
        "it has loaded {}; the cluster runs {}",
        revision(&member.revision),
        revision(&snapshot.revision)
    );
    let drift = member.notes().find(|note| note.reason == Reason::HostDrift);
    let ready = match (member.state, drift.or(member.note.as_ref())) {
        (MemberState::Dead, _) if member.joining => {
            finding(Truth::False, "Joining", "it runs, but is not a member".to_owned())
        }
        (MemberState::Dead, _) => {
            finding(Truth::False, "Dead", "it sends no heartbeats".to_owned())
        }
        (MemberState::Left, _) => finding(Truth::False, "Left", "it was stopped".to_owned()),
        (MemberState::Suspect, _) => {
            finding(Truth::Unknown, "Suspect", "some heartbeats are missing".to_owned())
        }
        (MemberState::Alive, Some(note)) => {
            finding((!behind && drift.is_none()).into(), note.reason.as_str(), note.message.clone())
        }
        (MemberState::Alive, None) if behind && !newer => {
            finding(Truth::False, "Behind", lag.clone())
        }
        (MemberState::Alive, None) => {
            finding(Truth::True, "Alive", "it is a member of the cluster".to_owned())
        }
    };
    let reconciling = match (newer, behind) {
        (true, _) => finding(Truth::True, "Activating", lag),
        (false, true) => finding(Truth::True, "Behind", lag),
        (false, false) => {
            finding(Truth::False, "UpToDate", "it has loaded the running revision".to_owned())
        }
    };
    // All nodes that have the same newest revision refuse it for the same reason.
    let same = live && member.attempted.is_some() && member.attempted == snapshot.attempted;
    let stalled = match cluster_condition(snapshot, ConditionType::Stalled) {
        Some(stalled)
            if stalled.status == Truth::True && (same || member.node == snapshot.node) =>
        {
            finding(Truth::True, &stalled.reason, stalled.message.clone())
        }
        _ => finding(Truth::False, "NotStalled", "nothing is refused".to_owned()),
    };
    conditions_of(ready, reconciling, stalled, now)
}
