//! Prepares the status that a node writes while it is *isolated*: neither it nor any peer that it
//! hears has a quorum.
//!
//! These nodes are one *side* of a possible partition, and one of them writes for all. Their last
//! view is outdated, so the status has only what they can see for themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::report::Report;
use rendezvip_status::finding::Finding;
use rendezvip_status::lone::vacate;
use rendezvip_status::scribe::first_writer;
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_status::votes::Votes;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::Reason;

/// Whether this node takes part in the cluster, and knows of no node that could write a better
/// status: one with a quorum, or one that serves later manifests.
pub(super) fn is_isolated(report: &Report) -> bool {
    let knows_quorum = report.established || report.lease || report.attendance.hears_lease;
    !knows_quorum && report.newest.is_some() && !report.is_idle() && report.awaited_lead.is_none()
}

/// This node, and the peers that it hears and that share the VIPs with it.
fn own_side(report: &Report) -> BTreeSet<&NodeName> {
    let mut side: BTreeSet<&NodeName> = report.attendance.running.iter().collect();
    if let Some(alone) = &report.alone {
        side.retain(|node| **node == report.node || alone.nodes.contains(*node));
    }
    side
}

/// Whether this node writes for its side. If no node there can push, each one keeps trying.
pub(super) fn speaks_for_side(report: &Report) -> bool {
    let Some(newest) = &report.newest else { return false };
    let record = |node: &NodeName| report.nodes.get(node)?.record.as_ref();
    let Some(own) = record(&report.node) else { return false };
    let mut candidates = own_side(report);
    candidates.retain(|node| {
        record(node).is_some_and(|record| {
            record.can_push
                && record.generation == own.generation
                && newest.desired.nodes.contains_key(*node)
        })
    });
    first_writer(&newest.desired.cluster.name, candidates).is_none_or(|node| *node == report.node)
}

/// Whether the nodes out of reach could have a quorum or the ticket. Stopped ones count too,
/// because they may have started again behind a partition.
pub(super) fn others_may_decide(report: &Report) -> bool {
    let is_away = |node: &NodeName| !report.attendance.running.contains(node);
    let mut generations = report.generation.iter().chain(&report.newest);
    let are_declared_majority =
        generations.any(|generation| Votes::of_declared(&generation.desired, is_away).has_quorum());
    let are_voter_majority = Votes::among(&report.attendance.voters, is_away).has_quorum();
    let may_win_ticket = report.tie.is_some();
    // This node does not know how many votes the others have among later voters.
    let have_later_voters = report.yielded_to.is_some() || !report.superseded_by.is_empty();
    are_declared_majority || are_voter_majority || may_win_ticket || have_later_voters
}

/// Whether this node of a pair has started, and has not heard the peer that holds the ticket.
pub(super) fn awaits_winner(report: &Report) -> bool {
    let winner = report.ticket_claimant.as_ref();
    report.view.is_none() && winner.is_some_and(|node| report.missing.contains(node))
}

/// The node's status without the leftovers of its last view, which no later view can replace.
pub(super) fn status(report: &Report, mut snapshot: Snapshot) -> Snapshot {
    if awaits_winner(report) && !names_manifests(&snapshot) {
        // The node has no view to list the VIPs that wait with it.
        let declared = Report { generation: report.newest.clone(), ..report.clone() };
        let Snapshot { vips, pools, revision, digest, .. } =
            declared.snapshot(snapshot.at, Vec::new());
        snapshot = Snapshot { vips, pools, revision, digest, ..snapshot };
    }
    snapshot.settled_voters = None;
    snapshot.soak = None;
    snapshot.shares.clear();

    let side = own_side(report);
    // The nodes of a pair note blocked heartbeats only while the peer's beacons arrive.
    let hears_beacons = report.note_of(&report.node, &Reason::HeartbeatsBlocked).is_some();
    for member in &mut snapshot.members {
        member.joining = false;
        if side.contains(&member.node) {
            member.state = MemberState::Alive;
        } else if member.state != MemberState::Left {
            let is_running = hears_beacons || report.attendance.running.contains(&member.node);
            member.set_outside_view(is_running);
            if report.lacks_link && !is_running {
                member.state = MemberState::Suspect;
            }
        }
    }
    if report.lacks_link {
        let message = format!("{} has no link", report.node);
        snapshot.findings.insert(0, Finding::new(Reason::NoLink, message));
    }

    let vips = Arc::make_mut(&mut snapshot.vips);
    for row in vips.iter_mut() {
        if report.alone_for(row.vip).is_none() && !report.attached.contains(&row.vip) {
            vacate(row, snapshot.at);
        }
    }
    if let Some(alone) = &report.alone {
        let generation = &alone.generation;
        vips.retain(|row| row.actual.is_some() || generation.declares(row.vip));
        let described = generation.desired.pools.iter().filter(|(_, pool)| !pool.about.is_empty());
        snapshot.pools = described.map(|(name, pool)| (name.clone(), pool.about.clone())).collect();
        if !names_manifests(&snapshot) {
            snapshot.digest = Some(generation.manifests_digest());
            snapshot.revision = generation.revision.parse().ok();
        }
    }
    snapshot.name_absences();
    snapshot
}

/// A snapshot takes its manifests from the view, so it names none before the node's first view.
const fn names_manifests(snapshot: &Snapshot) -> bool {
    snapshot.digest.is_some()
}
