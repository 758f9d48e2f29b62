//! The status that a stopping node leaves on the status branch if no quorum remains to write one.

use std::collections::BTreeSet;

use crate::report::Report;
use rendezvip_manifest::desired::{Desired, Partition};
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_status::stops;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::Reason;

/// The status after this node has stopped. `None` if other nodes report it, or may run out of this
/// node's reach. `had_quorum`: the view was established when the stop began.
pub(super) fn status(
    report: &Report,
    had_quorum: bool,
    mut snapshot: Snapshot,
) -> Option<Snapshot> {
    let voters = report.view.as_ref()?.configuration();
    let desired = &report.generation.as_ref()?.desired;
    if !report.newest.as_ref()?.desired.nodes.contains_key(&report.node) {
        return None;
    }
    let leaving = leaving(report, desired);
    for member in &mut snapshot.members {
        if member.node == report.node || leaving.contains(&member.node) {
            member.state = MemberState::Left;
            member.since = snapshot.at;
        } else if member.state == MemberState::Suspect {
            member.state = MemberState::Dead;
        }
    }
    let in_state = |state| -> BTreeSet<NodeName> {
        snapshot
            .members
            .iter()
            .filter(|member| member.state == state)
            .map(|member| member.node.clone())
            .collect()
    };
    let alive = in_state(MemberState::Alive);
    let left = in_state(MemberState::Left);
    // With a tie-breaker, either node of the pair can continue alone.
    let is_quorum = |holds: &dyn Fn(&NodeName) -> bool| match report.tie {
        Some(_) => voters.current.iter().any(holds),
        None => voters.majority(holds),
    };
    let others_may_run = !had_quorum && is_quorum(&|name| !left.contains(name));
    if others_may_run || is_quorum(&|name| alive.contains(name)) {
        return None;
    }
    stops::apply(&mut snapshot, |pool| {
        desired.pools.get(pool).is_some_and(|pool| pool.partition != Partition::Strict)
    });
    Some(snapshot)
}

/// The peers that seem to stop together with this node, although their goodbye has not arrived. The
/// result is empty unless every live peer that could take VIPs has given them up.
fn leaving(report: &Report, desired: &Desired) -> BTreeSet<NodeName> {
    let peers = report
        .nodes
        .iter()
        .filter(|(name, known)| **name != report.node && known.state == MemberState::Alive);
    let takes_vips = |name: &NodeName| desired.nodes.get(name).is_some_and(|node| node.weight > 0);
    let peers = peers
        .filter(|(name, _)| takes_vips(name) && report.note_of(name, &Reason::Drained).is_none());
    let has_given_up = peers.clone().all(|(_, known)| {
        known.leased
            && known.latest_eligibility.as_ref().is_some_and(|eligibility| eligibility.is_empty())
    });
    if !has_given_up {
        return BTreeSet::new();
    }
    peers.map(|(name, _)| name.clone()).collect()
}
