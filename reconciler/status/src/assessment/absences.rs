//! Finds the nodes that take no part in the cluster, and tells a stopped one from a silent one.

use serde::{Deserialize, Serialize};

use super::{Details, MAX_NAMED};
use crate::finding::{Finding, Subject};
use crate::snapshot::{MemberState, MemberStatus, Snapshot};
use rendezvip_types::note::{Detail, Note, Reason};
use rendezvip_types::phrase::some;

/// How a peer fails to answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Silence {
    /// No datagram arrives.
    Absent,
    /// Datagrams arrive from the peer's address, and this node refuses them all.
    Refused,
    /// The peer's datagrams arrive, and answer no request.
    Deaf,
}

/// A finding for each absent node. Stopped nodes come last, because they are seldom a surprise.
pub(super) fn findings(snapshot: &Snapshot, details: &Details<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in snapshot.members.iter().filter(|member| !snapshot.is_present(member)) {
        let finding =
            network_fault(snapshot, details, member).unwrap_or_else(|| absence(details, member));
        findings.push(finding.about(Subject::Nodes(vec![member.node.clone()])));
    }
    findings.sort_by_key(|finding| finding.reason == Reason::Left);
    findings
}

fn absence(details: &Details<'_>, member: &MemberStatus) -> Finding {
    let peer = &member.node;
    let age = details.now.age_of(member.since);
    // A node that lags behind says goodbye too, although its daemon still runs.
    if member.state == MemberState::Left && member.has_note(&Reason::Behind) {
        let message = format!("{peer} is behind: it has left, and still obeys its old manifests");
        let remedy =
            format!("give {peer} the manifests; `rendezvip doctor` there checks git and the disk");
        return Finding::new(Reason::Joining, message).with_remedy(remedy);
    }
    if member.state == MemberState::Left {
        return Finding::new(Reason::Left, format!("{peer} stopped {age} ago"));
    }
    if member.joining {
        return Finding::new(Reason::Joining, format!("{peer} runs but has not joined"));
    }
    let reason = if member.state == MemberState::Dead { Reason::Dead } else { Reason::Suspect };
    Finding::new(reason, format!("{peer} has been {} for {age}", member.state.in_words()))
}

/// The finding about an absent peer that is known to run.
fn network_fault(
    snapshot: &Snapshot,
    details: &Details<'_>,
    member: &MemberStatus,
) -> Option<Finding> {
    let me = &snapshot.node;
    let peer = &member.node;
    let (cause, remedy) = match details.silences.get(peer) {
        Some(Silence::Refused) => (
            format!("{peer} sends heartbeats that {me} rejects"),
            format!("compare the gossip key and the cluster's name on {me} and {peer}"),
        ),
        Some(Silence::Deaf) if member.state != MemberState::Left => (
            format!("{peer} sends heartbeats but does not answer those of {me}"),
            format!("check that the firewall of {peer} accepts the gossip port (UDP)"),
        ),
        _ if are_heartbeats_blocked(snapshot) => (
            format!("{peer} runs, but has no contact with {me}"),
            format!("check that the firewalls of {me} and {peer} accept the gossip port (UDP)"),
        ),
        _ => return None,
    };
    Some(Finding::new(Reason::Joining, cause).with_remedy(remedy))
}

fn are_heartbeats_blocked(snapshot: &Snapshot) -> bool {
    snapshot.member(&snapshot.node).is_some_and(|me| me.has_note(&Reason::HeartbeatsBlocked))
}

/// The step that reconnects a running peer to a node without a quorum.
pub(super) fn network_remedy(snapshot: &Snapshot, details: &Details<'_>) -> Option<String> {
    if snapshot.view.as_ref().is_some_and(|view| view.established) {
        return None;
    }
    let mut absent = snapshot.members.iter().filter(|member| !snapshot.is_present(member));
    absent.find_map(|member| network_fault(snapshot, details, member)?.remedy)
}

/// If the node's own `gossip.bind` explains the missing heartbeats, replaces all advice on the
/// network by the remedy for that field, and returns the remedy.
pub(super) fn blame_wrong_bind(snapshot: &Snapshot, findings: &mut Vec<Finding>) -> Option<String> {
    let me = &snapshot.node;
    let note = snapshot.member(me)?.notes().find(|note| note.is(&Detail::WrongBind))?;
    let remedy = format!("on {me}, {}", Note::BIND_REMEDY);
    findings.retain(|finding| finding.reason != Reason::HeartbeatsBlocked);
    for finding in findings {
        let is_silence = finding.reason.is_absence() && finding.reason != Reason::Left;
        if is_silence || finding.message.contains(&note.message) {
            finding.remedy = Some(remedy.clone());
        }
    }
    Some(remedy)
}

/// Gives peers that run, but do not join, the remedy for the missing quorum. A node that serves
/// alone knows what keeps them out, so the operator need not ask them.
pub(super) fn advise_joining_peers(absent: &mut [Finding], of_cluster: &[Finding]) {
    let Some(alone) = of_cluster.iter().find(|it| it.reason == Reason::ServedAlone) else { return };
    for finding in absent {
        if finding.reason == Reason::Joining && finding.remedy.is_none() {
            finding.remedy.clone_from(&alone.remedy);
        }
    }
}

/// The warning of split brain for a node that serves alone. A peer that said goodbye serves
/// nothing, and one whose beacons arrive agrees on the owners.
pub(super) fn possible_second_owner(snapshot: &Snapshot) -> Option<Finding> {
    let silent = snapshot.members.iter().filter(|member| member.is_silent());
    let names = some(silent.map(|member| &member.node), MAX_NAMED);
    if names.is_empty() || are_heartbeats_blocked(snapshot) {
        return None;
    }
    let effect = if snapshot.vips.iter().any(|vip| vip.actual.is_some()) {
        "both sides serve the same VIPs"
    } else {
        "the VIPs may be served there"
    };
    let message = format!("if only the network to {names} has failed, {effect}");
    Some(Finding::new(Reason::ServedAlone, message))
}
