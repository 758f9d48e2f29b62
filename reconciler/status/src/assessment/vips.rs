//! Finds the VIPs that clients cannot rely on, and the cause for each group of them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Details, MAX_NAMED, remedies};
use crate::finding::{Finding, Subject};
use crate::snapshot::{MemberState, MemberStatus, Snapshot, VipState, VipStatus};
use crate::vip_state::{explain, needs_attention};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::{and_more, count, some};
use rendezvip_types::vip::Vip;

/// A move that takes longer is an outage. The probes of a new VIP take about a second.
const MAX_MOVE_MILLIS: u64 = 5_000;

/// Maximum number of groups with a finding of their own. A cluster may have thousands of pools.
const MAX_GROUPS: usize = 4;

/// Whether no node serves the VIP, and none is about to.
pub(super) fn is_down(snapshot: &Snapshot, vip: &VipStatus) -> bool {
    let age = snapshot.at.as_millis().saturating_sub(vip.since.as_millis());
    vip.actual.is_none() && (vip.state != VipState::Moving || age > MAX_MOVE_MILLIS)
}

/// A finding for the VIPs of each pool that have the same problem. A node that `lacks_quorum` does
/// not know whether its peers serve a VIP.
pub(super) fn findings(
    snapshot: &Snapshot,
    details: &Details<'_>,
    lacks_quorum: bool,
) -> Vec<Finding> {
    let mut groups: BTreeMap<(Reason, &PoolName, VipState), Vec<&VipStatus>> = BTreeMap::new();
    for vip in snapshot.vips.iter().filter(|vip| needs_attention(vip)) {
        let reason = reason_of(snapshot, vip);
        let is_explained = reason == Reason::ServedAlone || (lacks_quorum && vip.actual.is_none());
        if !is_explained {
            groups.entry((reason, &vip.pool, vip.state)).or_default().push(vip);
        }
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|((reason, ..), vips)| (Reverse(reason.grade()), vips[0].actual.is_some()));
    let (listed, others) = groups.split_at(groups.len().min(MAX_GROUPS));
    let mut findings = Vec::new();
    for ((reason, ..), vips) in listed {
        findings.push(of_group(snapshot, details, reason, vips));
    }
    if let Some(((reason, ..), _)) = others.first() {
        let vips = count(others.iter().map(|(_, vips)| vips.len()).sum(), "more VIP");
        findings.push(Finding::new(reason.clone(), format!("the table shows problems of {vips}")));
    }
    findings
}

fn reason_of(snapshot: &Snapshot, vip: &VipStatus) -> Reason {
    match (&vip.note, vip.state) {
        (Some(note), _) => note.reason.clone(),
        (None, VipState::Conflict) => Reason::ForeignClaim,
        (None, VipState::Refused) => Reason::Refused,
        (None, _) if is_down(snapshot, vip) => Reason::Unowned,
        (None, _) => Reason::Moving,
    }
}

/// The first VIP's cause stands for the group.
fn of_group(
    snapshot: &Snapshot,
    details: &Details<'_>,
    reason: &Reason,
    vips: &[&VipStatus],
) -> Finding {
    let first = vips[0];
    let these = format!("{}{} of pool {}", first.vip, and_more(vips.len() - 1), first.pool);
    let cause = match (reason, &first.desired) {
        (Reason::Unowned, None) => why_unowned(snapshot, details, first.vip),
        (Reason::Unowned, Some(owner)) => format!("{owner} has not taken over"),
        (Reason::Moving, Some(owner)) => format!("moving to {owner}"),
        _ => explain(first).1,
    };
    // Another program may serve such an address, as keepalived does during a migration.
    let is_blocked = matches!(first.state, VipState::Conflict | VipState::Refused);
    let message = match (is_down(snapshot, first), vips.len()) {
        (true, _) if is_blocked => format!("the nodes cannot take {these}: {cause}"),
        (true, 1) => format!("{these} is down: {cause}"),
        (true, _) => format!("{these} are down: {cause}"),
        (false, _) => format!("{these}: {cause}"),
    };
    let finding = Finding::new(reason.clone(), message).about(Subject::Pool(first.pool.clone()));
    if *reason != Reason::Unowned {
        return finding;
    }
    let remedy = remedies::for_unable_nodes(snapshot);
    finding.with_remedy(remedy.unwrap_or_else(|| {
        format!("fix the cause on one node; `rendezvip why {}` shows each of them", first.vip)
    }))
}

/// The obstacle of each node. Nodes with the same obstacle share a clause.
fn why_unowned(snapshot: &Snapshot, details: &Details<'_>, vip: Vip) -> String {
    let ranking = (details.ranking)(vip);
    let mut by_state: BTreeMap<&str, Vec<&NodeName>> = BTreeMap::new();
    let mut by_rank: BTreeMap<&str, Vec<&NodeName>> = BTreeMap::new();
    for member in &snapshot.members {
        let rank = ranking.iter().find(|rank| rank.node == member.node && !rank.eligible);
        if let Some(state) = disabling_state(snapshot, member) {
            by_state.entry(state).or_default().push(&member.node);
        } else if let Some(rank) = rank {
            by_rank.entry(&rank.reason).or_default().push(&member.node);
        }
    }
    let mut clauses = Vec::new();
    for (state, nodes) in by_state {
        let verb = if nodes.len() == 1 { "is" } else { "are" };
        clauses.push(format!("{} {verb} {state}", some(nodes, MAX_NAMED)));
    }
    for (reason, nodes) in by_rank.into_iter().take(MAX_NAMED) {
        clauses.push(format!("{}: {reason}", some(nodes, MAX_NAMED)));
    }
    if ranking.is_empty() || clauses.is_empty() {
        clauses.insert(0, "no node is eligible".to_owned());
    }
    clauses.join("; ")
}

/// The state that keeps a node from all VIPs.
fn disabling_state(snapshot: &Snapshot, member: &MemberStatus) -> Option<&'static str> {
    if member.state == MemberState::Left || member.is_silent() {
        Some(member.state.in_words())
    } else if member.cordoned {
        Some("cordoned")
    } else if member.drained().is_some() {
        Some("drained")
    } else if remedies::has_no_link(snapshot, member) {
        Some("without a usable link")
    } else if !snapshot.is_present(member) {
        Some("still joining")
    } else {
        None
    }
}
