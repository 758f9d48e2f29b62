//! Says in one sentence whether the VIPs are served, and names the gravest problem.
//!
//! The sentence heads the status branch too. So it has no time, and names the reporting node only
//! if that node has no quorum.

use std::collections::BTreeSet;

use super::MAX_NAMED;
use super::vips::is_down;
use crate::condition::{ConditionType, Truth};
use crate::finding::{Finding, Subject, has};
use crate::services::ServiceStatus;
use crate::snapshot::{MemberState, Snapshot, VipState};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Grade, Reason};
use rendezvip_types::phrase::{count, some};

/// The sentence without its full stop. `findings` begin with the gravest, and `is_alone` says that
/// nodes serve without a quorum.
pub(super) fn of(snapshot: &Snapshot, findings: &[Finding], is_alone: bool) -> String {
    let double_claim = snapshot.findings.iter().find(|it| it.reason == Reason::ClaimedTwice);
    match (outage(snapshot, findings), double_claim) {
        (Some(outage), Some(claim)) => return format!("{outage}; {}", claim.message),
        (Some(outage), None) => return outage,
        (None, Some(claim)) => return claim.message.clone(),
        (None, None) => {}
    }
    let service = service(snapshot, is_alone);
    let gravest = findings.iter().find(|finding| {
        let is_move = matches!(finding.reason, Reason::Moving | Reason::AwaitsOwner);
        finding.reason.grade() > Grade::Ok && !is_move
    });
    let Some(gravest) = gravest else { return service };
    let conjunction = if moving(snapshot) > 0 { "and" } else { "but" };
    format!("{service}, {conjunction} {}", reservation(snapshot, gravest, findings))
}

fn outage(snapshot: &Snapshot, findings: &[Finding]) -> Option<String> {
    let Snapshot { node, vips, .. } = snapshot;
    if snapshot.is_stopped() && has(findings, &Reason::Stopped) {
        return Some("The cluster is stopped, and no VIP is served".to_owned());
    }
    let lacks_link = has(findings, &Reason::NoLink);
    if (lacks_link || has(findings, &Reason::NoQuorum)) && may_miss_owners(snapshot) {
        let own = vips.iter().filter(|vip| vip.actual.as_ref() == Some(node)).count();
        let own = if own == 0 { "no VIP".to_owned() } else { count(own, "VIP") };
        let lacked = if lacks_link { "link" } else { "quorum" };
        return Some(format!(
            "{node} has no {lacked}: it serves {own}, and cannot confirm what its peers serve"
        ));
    }
    let down = vips.iter().filter(|vip| is_down(snapshot, vip)).count();
    if down > 0 {
        Some(format!("{} not served", part_of(down, vips.len())))
    } else if has(findings, &Reason::ServiceUnserved) {
        Some(match unserved_services(snapshot) {
            0 | 1 => "A Service is not served".to_owned(),
            number => format!("{number} Services are not served"),
        })
    } else if vips.is_empty() && has(findings, &Reason::NothingActivated) {
        Some("No VIP is served yet".to_owned())
    } else if vips.is_empty() && has(findings, &Reason::NoQuorum) {
        Some("No VIP is served".to_owned())
    } else {
        None
    }
}

/// The number of Services that are down, although the rows of the VIPs do not show it.
fn unserved_services(snapshot: &Snapshot) -> usize {
    let listed: BTreeSet<_> = snapshot.vips.iter().map(|row| row.vip).collect();
    let is_down = |service: &&ServiceStatus| {
        let is_outside = service.has_ready_endpoint()
            && !service.is_left_to_other()
            && service.addresses.iter().any(|vip| !listed.contains(vip));
        is_outside || service.is_stranded || service.is_displaced
    };
    snapshot.known_services().iter().filter(is_down).count()
}

/// Whether a peer may serve unseen. Goodbyes rule that out, and so does the last report of a node
/// whose stop ends the quorum.
fn may_miss_owners(snapshot: &Snapshot) -> bool {
    let mut peers = snapshot.members.iter().filter(|member| member.node != snapshot.node);
    let mut notes = snapshot.vips.iter().filter_map(|vip| vip.note.as_ref());
    peers.any(|peer| peer.state != MemberState::Left)
        && !notes.any(|note| note.reason == Reason::Stopped)
}

/// The subject and the verb of a sentence about some of the VIPs.
fn part_of(part: usize, all: usize) -> String {
    match (part, all) {
        (_, 1) => "The VIP is".to_owned(),
        (1, _) => format!("1 of {all} VIPs is"),
        _ => format!("{part} of {all} VIPs are"),
    }
}

fn moving(snapshot: &Snapshot) -> usize {
    snapshot.vips.iter().filter(|vip| vip.state == VipState::Moving).count()
}

/// The state of the VIPs if none is down.
fn service(snapshot: &Snapshot, is_alone: bool) -> String {
    let all = snapshot.vips.len();
    let moving = moving(snapshot);
    if moving > 0 {
        return format!("{} moving", part_of(moving, all));
    }
    let first_owner = snapshot.vips.first().and_then(|vip| vip.actual.as_ref());
    let has_all = is_alone && snapshot.vips.iter().all(|vip| vip.actual.as_ref() == first_owner);
    match (first_owner, all) {
        (Some(owner), 1) if has_all => format!("{owner} serves the VIP"),
        (Some(owner), 2) if has_all => format!("{owner} serves both VIPs"),
        (Some(owner), _) if has_all => format!("{owner} serves all {all} VIPs"),
        (_, 0) => "No VIP is in use".to_owned(),
        (_, 1) => "The VIP is served".to_owned(),
        (_, 2) => "Both VIPs are served".to_owned(),
        _ => format!("All {all} VIPs are served"),
    }
}

/// The gravest finding in a few words.
fn reservation(snapshot: &Snapshot, gravest: &Finding, findings: &[Finding]) -> String {
    let is_reason_of = |kind| snapshot.has_bad_condition(kind, &gravest.reason);
    match (&gravest.reason, &gravest.subject) {
        (_, Subject::Pool(pool)) => format!("clients may not reach pool {pool}"),
        (reason, _) if reason.is_absence() => absence(snapshot, findings),
        (Reason::NotRedundant, _) => {
            let fragile = snapshot.redundant.iter().filter(|(_, it)| it.status == Truth::False);
            format!("one failure would stop {}", some(fragile.map(|(pool, _)| pool), MAX_NAMED))
        }
        (Reason::NoQuorum | Reason::ServedAlone, _) => "there is no quorum".to_owned(),
        (Reason::AllChecksFailing, _) => "a health check fails on all nodes".to_owned(),
        (Reason::Behind, _) => "the nodes have different manifests".to_owned(),
        (Reason::RolledBack, _) => "the cluster went back to earlier manifests".to_owned(),
        (Reason::WaitsForSuccessor, _) => "the newest manifests wait".to_owned(),
        (Reason::NotDeclared, _) => "the reporting node is not declared".to_owned(),
        (Reason::Undone, _) => "a change is undone".to_owned(),
        (Reason::FailbackBlocked, _) => "a failback is blocked".to_owned(),
        (_, Subject::Nodes(nodes)) => format!("there is a problem on {}", some(nodes, MAX_NAMED)),
        _ if is_reason_of(ConditionType::Stalled) => "the newest manifests are refused".to_owned(),
        _ if is_reason_of(ConditionType::Reconciling) => "changes do not arrive".to_owned(),
        _ => "the cluster is not ready".to_owned(),
    }
}

fn absence(snapshot: &Snapshot, findings: &[Finding]) -> String {
    let absences = || findings.iter().filter(|finding| finding.reason.is_absence());
    let nodes: BTreeSet<&NodeName> = absences().flat_map(Finding::nodes).collect();
    let state = if has(findings, &Reason::Joining) {
        "not in the cluster"
    } else if snapshot.present_members().count() == 1 {
        return "there is no standby".to_owned();
    } else if absences().all(|finding| finding.reason == Reason::Left) {
        "stopped"
    } else if absences().all(|finding| finding.reason == Reason::Suspect) {
        "unreachable"
    } else {
        "down"
    };
    let verb = if nodes.len() == 1 { "is" } else { "are" };
    format!("{} {verb} {state}", some(nodes, MAX_NAMED))
}
