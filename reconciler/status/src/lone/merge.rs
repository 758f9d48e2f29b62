//! Merges the reports of nodes without a quorum into one status.
//!
//! The best informed report *leads*, and the others add the VIPs that they serve. A host that dies
//! cannot take its claims back. So each new report asks the earlier ones to confirm theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::report::{LoneReport, Reports};
use crate::finding::Finding;
use crate::snapshot::{MemberState, Snapshot, VipStatus};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::{count, some};
use rendezvip_types::vip::Vip;

/// The report that knows the cluster best, and among equals the one with the latest news.
pub(super) fn leading(reports: &Reports) -> Option<(&NodeName, &LoneReport)> {
    reports.iter().max_by_key(|(node, report)| {
        let sees = &report.sees;
        (sees.is_alive(node), sees.has_claims(), !sees.lacks_link(), report.changed())
    })
}

/// The nodes that serve each VIP. A node's own later report overrules what others said of it.
fn claimants(reports: &Reports) -> BTreeMap<Vip, BTreeSet<&NodeName>> {
    let mut claimants: BTreeMap<Vip, BTreeSet<&NodeName>> = BTreeMap::new();
    for report in reports.values() {
        for (vip, owner) in report.sees.claims() {
            if reports.get(owner).is_none_or(|own| own.changed() <= report.changed()) {
                claimants.entry(vip).or_default().insert(owner);
            }
        }
    }
    claimants
}

/// Names the nodes that claim the same VIPs, if any do.
pub(super) fn double_claim(reports: &Reports) -> Option<String> {
    let mut contested = claimants(reports);
    contested.retain(|_, nodes| nodes.len() > 1);
    let nodes: BTreeSet<_> = contested.values().flatten().collect();
    let vips = match contested.len() {
        0 => return None,
        1 => "VIP".to_owned(),
        number => count(number, "VIP"),
    };
    Some(format!("{} claim the same {vips}", some(nodes, usize::MAX)))
}

/// Adds the other reports to the status that the author of the leading one sees.
pub(super) fn add_others(reports: &Reports, status: &mut Snapshot) {
    if reports.len() < 2 {
        return;
    }
    add_claims(reports, status);
    for (author, report) in reports {
        if *author != status.node {
            add_side(author, report, status);
        }
    }
    status.findings.extend(double_claim(reports).map(|it| Finding::new(Reason::ClaimedTwice, it)));
    status.name_absences();
    status.sort();
}

fn add_claims(reports: &Reports, status: &mut Snapshot) {
    let claimants = claimants(reports);
    let is_served = |row: &VipStatus| {
        let Some(owner) = &row.actual else { return false };
        claimants.get(&row.vip).is_some_and(|nodes| nodes.contains(owner))
    };
    let mut rows: BTreeMap<Vip, VipStatus> =
        status.vips.iter().map(|row| (row.vip, row.clone())).collect();
    for row in reports.values().flat_map(|report| report.vips(&status.vips)) {
        if is_served(&row) && !rows.get(&row.vip).is_some_and(is_served) {
            rows.insert(row.vip, row);
        }
    }
    for row in rows.values_mut() {
        if let Some(nodes) = claimants.get(&row.vip).filter(|nodes| nodes.len() > 1) {
            let message = format!("claimed by {}", some(nodes, usize::MAX));
            row.note = Some(Note::new(Reason::ClaimedTwice, message));
        }
    }
    status.vips = Arc::new(rows.into_values().collect());
}

/// Corrects the states of the nodes for which `author` reports. Only owners count as alive, so
/// that no plan takes a node behind a split for a standby.
fn add_side(author: &NodeName, report: &LoneReport, status: &mut Snapshot) {
    let owners: BTreeSet<_> = status.vips.iter().filter_map(|row| row.actual.as_ref()).collect();
    for member in status.members.iter_mut().filter(|member| member.is_silent()) {
        if report.sees.is_alive(&member.node) {
            report.update(member);
            if !owners.contains(&member.node) {
                member.state = MemberState::Suspect;
            }
        } else if member.node == *author {
            member.state = MemberState::Left;
        }
    }
}
