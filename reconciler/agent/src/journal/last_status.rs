//! The status that a stopping node leaves on the status branch if no quorum remains to write one.
//!
//! In: the engine's last report, and its snapshot. Out: the status after the stop. Not here:
//! writing it (`reconcile_loop`).

use std::collections::BTreeSet;
use std::sync::Arc;

use rendezvip_core::engine::report::Report;
use rendezvip_core::manifest::desired::{Desired, Partition};
use rendezvip_core::name::NodeName;
use rendezvip_core::note::{Note, Reason};
use rendezvip_core::status::condition::{Condition, ConditionType};
use rendezvip_core::status::finding::Finding;
use rendezvip_core::status::snapshot::{MemberState, Snapshot, VipState};

/// The status after this node has stopped. `None` if other nodes report it, or may run out of this
/// node's reach. `had_quorum`: the view was established when the stop began.
pub fn last_status(report: &Report, had_quorum: bool, mut snapshot: Snapshot) -> Option<Snapshot> {
    let voters = report.view.as_ref()?.configuration();
    let desired = &report.generation.as_ref()?.desired;
    if !report.newest.as_ref()?.desired.nodes.contains_key(&report.node) {
        return None;
    }
    let leaving = leaving(report, desired);
    for member in &mut snapshot.members {
        if member.node == report.node || leaving.contains(&member.node) {
            member.state = MemberState::Left;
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
    let is_quorum = |holds: &dyn Fn(&NodeName) -> bool| match report.tie {
        Some(_) => voters.current.iter().any(holds),
        None => voters.majority(holds),
    };
    let others_may_run = !had_quorum && is_quorum(&|name| !left.contains(name));
    if others_may_run || is_quorum(&|name| alive.contains(name)) {
        return None;
    }
    let message = match alive.is_empty() {
        true => "all nodes are stopped",
        false => "too many nodes are stopped, and the others have no quorum",
    };
    for vip in Arc::make_mut(&mut snapshot.vips) {
        let is_available =
            desired.pools.get(&vip.pool).is_some_and(|pool| pool.partition != Partition::Strict);
        let owner = vip.desired.take().filter(|owner| is_available && alive.contains(owner));
        let (state, note) = match owner {
            Some(_) => {
                (VipState::Held, Note::new(Reason::ServedAlone, "left to a node without a quorum"))
            }
            None => (VipState::Unowned, Note::new(Reason::Stopped, message)),
        };
        vip.since = if vip.actual == owner { vip.since } else { snapshot.at };
        vip.desired = owner.clone();
        vip.actual = owner;
        vip.state = state;
        vip.note = Some(note);
    }
    let finding = if alive.is_empty() {
        Finding::new(Reason::Stopped, message)
    } else if snapshot.vips.iter().all(|vip| vip.actual.is_some()) {
        Finding::new(Reason::ServedAlone, "the remaining nodes serve all VIPs without quorum")
    } else {
        Finding::new(Reason::NoQuorum, message)
    };
    for ready in snapshot.conditions.iter_mut().filter(|it| it.kind == ConditionType::Ready) {
        *ready = Condition::not_ready(&finding, ready.since);
    }
    snapshot.findings = vec![finding];
    snapshot.shares.clear();
    snapshot.redundant = Arc::default();
    Some(snapshot)
}

/// Peers that stop at the same time. Their goodbye may come after this node's, but all of them have
/// given up their VIPs.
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
