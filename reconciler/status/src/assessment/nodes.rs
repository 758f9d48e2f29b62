//! Finds what running nodes report about themselves: problems, limits, drains and failbacks.

use std::collections::BTreeMap;

use super::MAX_NAMED;
use crate::finding::{Finding, Subject};
use crate::snapshot::{MemberStatus, Snapshot};
use rendezvip_membership::record::{FailbackWait, PendingFailback};
use rendezvip_types::duration::in_words;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Grade, Note, Reason};
use rendezvip_types::phrase::{and_more, some};
use rendezvip_wire::forwarding::findings::LACKS_MODULES;

/// A finding for each note that needs an operator, unless one of the `earlier` findings quotes it.
pub(super) fn problems(snapshot: &Snapshot, earlier: &[Finding]) -> Vec<Finding> {
    let mut nodes_by_note: BTreeMap<&Note, Vec<NodeName>> = BTreeMap::new();
    for member in &snapshot.members {
        for note in member.notes().filter(|note| snapshot.is_current_problem(member, note)) {
            nodes_by_note.entry(note).or_default().push(member.node.clone());
        }
    }
    let mut findings = Vec::new();
    for (note, nodes) in nodes_by_note {
        if !earlier.iter().any(|finding| quotes(finding, note)) {
            let message = format!("{}: {}", some(&nodes, MAX_NAMED), note.message);
            findings.push(Finding::new(note.reason.clone(), message).about(Subject::Nodes(nodes)));
        }
    }
    findings
}

/// Whether the note would only repeat a finding. Leaving it out then cannot change the grade.
fn quotes(finding: &Finding, note: &Note) -> bool {
    finding.reason.grade() >= note.reason.grade().max(Grade::Warning)
        && finding.message.contains(note.message.trim_end_matches('…'))
}

/// One finding for all nodes whose kernels cannot forward packets.
pub(super) fn limit(snapshot: &Snapshot) -> Option<Finding> {
    let limited = snapshot.present_members().filter(|it| it.has_note(&Reason::NoForwarding));
    let nodes: Vec<NodeName> = limited.map(|member| member.node.clone()).collect();
    if nodes.is_empty() {
        return None;
    }
    let message = format!("{}: {LACKS_MODULES}", some(&nodes, MAX_NAMED));
    Some(Finding::new(Reason::NoForwarding, message).about(Subject::Nodes(nodes)))
}

/// A finding for each drained node.
pub(super) fn drains(snapshot: &Snapshot) -> impl Iterator<Item = Finding> {
    let drained = snapshot.present_members().filter(|member| member.drained().is_some());
    drained.map(|member| about(member, Reason::Drained, format!("{} is drained", member.node)))
}

/// A finding for each group of VIPs that waits to return to a node.
pub(super) fn failbacks(snapshot: &Snapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in snapshot.members.iter().filter(|member| member.takes_vips()) {
        let node = &member.node;
        for PendingFailback { vip, more, wait } in &member.failbacks {
            let (reason, outlook) = match wait {
                FailbackWait::Seconds(seconds) => (
                    Reason::FailbackPending,
                    format!("will return to {node} within {}", in_words(*seconds)),
                ),
                FailbackWait::Manual => (
                    Reason::FailbackPending,
                    format!("will return to {node} only by hand (`failback: manual` or `suspend`)"),
                ),
                FailbackWait::Blocked => (
                    Reason::FailbackBlocked,
                    format!(
                        "cannot return to {node}, because a pool on the same link waits for a \
                         manual failback"
                    ),
                ),
            };
            findings.push(about(member, reason, format!("{vip}{} {outlook}", and_more(*more))));
        }
    }
    findings
}

fn about(member: &MemberStatus, reason: Reason, message: String) -> Finding {
    Finding::new(reason, message).about(Subject::Nodes(vec![member.node.clone()]))
}
