//! Tells which problems VIPs, nodes and the cluster have gained or lost.

use std::collections::{BTreeMap, BTreeSet};

use super::change::{Change, by_address};
use super::entry::{Entry, Gravity, MAX_NAMED, gist};
use crate::aftermath::is_unserved;
use crate::condition::ConditionType;
use crate::snapshot::{MemberState, VipStatus};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Detail, Grade, Note, Reason};
use rendezvip_types::phrase::some;

/// A new note or condition.
pub(super) struct Finding {
    pub entry: Entry,
    /// Whether new manifests can cause the finding.
    pub may_follow_commit: bool,
}

impl Finding {
    fn new(gravity: Gravity, text: String, reason: &Reason) -> Self {
        let may_follow_commit = gravity <= Gravity::Problem
            && matches!(
                reason,
                Reason::AddressMissing
                    | Reason::AllChecksFailing
                    | Reason::CheckFailed
                    | Reason::NoQuorum
                    | Reason::NotDeclared
                    | Reason::NotOffered
                    | Reason::Refused
                    | Reason::UndefinedCheck
                    | Reason::Unowned
            );
        Self { entry: Entry::new(gravity, text), may_follow_commit }
    }
}

/// All findings, the gravest first.
pub(super) fn findings(change: &Change<'_>) -> Vec<Finding> {
    let mut findings = of_vips(change);
    findings.extend(of_nodes(change));
    findings.extend(new_readiness(change));
    findings.sort_by_key(|finding| finding.entry.gravity);
    findings
}

/// New problems that keep clients from VIPs with an owner.
fn of_vips(change: &Change<'_>) -> Vec<Finding> {
    let earlier = by_address(change.before);
    let mut by_reason: BTreeMap<&Reason, (&str, Vec<&VipStatus>)> = BTreeMap::new();
    for vip in change.after.vips.iter().filter(|row| !is_unserved(row)) {
        let Some(note) = &vip.note else { continue };
        let known = earlier.get(&vip.vip).and_then(|row| row.note.as_ref());
        if note.reason.grade() == Grade::Critical
            && known.is_none_or(|known| known.reason != note.reason)
        {
            by_reason.entry(&note.reason).or_insert((&note.message, Vec::new())).1.push(vip);
        }
    }
    let mut findings = Vec::new();
    for (reason, (message, vips)) in by_reason {
        let text = format!("{}: {}", change.first_and_count(&vips), gist(message));
        let mut finding = Finding::new(Gravity::Outage, text, reason);
        // A commit can declare an address that a foreign host has.
        finding.may_follow_commit |= vips.iter().any(|row| !earlier.contains_key(&row.vip));
        findings.push(finding);
    }
    findings
}

/// The notes that running nodes have gained or lost. Nodes with the same note share an entry.
fn of_nodes(change: &Change<'_>) -> Vec<Finding> {
    let mut gained: BTreeMap<&Note, Vec<&NodeName>> = BTreeMap::new();
    let mut lost: BTreeMap<&Note, Vec<&NodeName>> = BTreeMap::new();
    for member in change.after.members.iter().filter(|it| it.state == MemberState::Alive) {
        let Some(earlier) = change.before.member(&member.node) else { continue };
        let old: BTreeSet<_> = change.before.own_notes(earlier).collect();
        let new: BTreeSet<_> = change.after.own_notes(member).collect();
        for note in new.symmetric_difference(&old) {
            if note.reason == Reason::Drained || note.is(&Detail::FailedFetch) {
                continue;
            }
            if new.contains(note) {
                gained.entry(note).or_default().push(&member.node);
            } else if !member.has_note(&note.reason) {
                lost.entry(note).or_default().push(&member.node);
            }
        }
    }
    let fails_everywhere = gained.keys().any(|note| note.reason == Reason::AllChecksFailing);
    let mut findings = Vec::new();
    for (note, nodes) in gained {
        let is_everywhere = nodes.len() > 2 && nodes.len() == change.after.members.len();
        let nodes = if is_everywhere { "all nodes".to_owned() } else { some(nodes, MAX_NAMED) };
        let text = format!("{nodes}: {}", gist(&note.message));
        let finding = |gravity| Finding::new(gravity, text, &note.reason);
        match &note.reason {
            // The check is the cause, so it comes before the pool that it affects.
            Reason::CheckFailed if fails_everywhere => {
                findings.insert(0, finding(Gravity::Failure))
            }
            Reason::AllChecksFailing => findings.push(finding(Gravity::Failure)),
            reason if reason.grade() > Grade::Ok => findings.push(finding(Gravity::Problem)),
            _ => findings.push(finding(Gravity::Remark)),
        }
    }
    for (note, nodes) in lost {
        let text = format!("Resolved on {}: {}", some(nodes, MAX_NAMED), gist(&note.message));
        findings.push(Finding::new(Gravity::Remark, text, &note.reason));
    }
    findings
}

fn new_readiness(change: &Change<'_>) -> Option<Finding> {
    let Change { before, after, .. } = change;
    let ready = after.bad_condition(ConditionType::Ready)?;
    let reason = Reason::from(ready.reason.as_str());
    let is_critical = reason.grade() == Grade::Critical;
    let is_told = before.has_bad_condition(ConditionType::Ready, &reason)
        || after.has_bad_condition(ConditionType::Stalled, &reason)
        || after.present_members().any(|member| member.has_note(&reason))
        || (is_critical && after.vips.iter().any(is_unserved));
    if is_told {
        return None;
    }
    let gravity = if is_critical { Gravity::Outage } else { Gravity::Problem };
    Some(Finding::new(gravity, format!("Not ready: {}", gist(&ready.message)), &reason))
}
