//! Derives the status after planned stops that leave no quorum.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::condition::{Condition, ConditionType};
use super::finding::Finding;
use super::snapshot::{MemberState, Snapshot, VipState};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::{Note, Reason};

/// Adapts the VIPs and the conditions to the nodes that are still alive. Those keep only the VIPs
/// of `available` pools.
pub fn apply(snapshot: &mut Snapshot, is_available: impl Fn(&PoolName) -> bool) {
    let alive = snapshot.members.iter().filter(|member| member.state == MemberState::Alive);
    let alive: BTreeSet<NodeName> = alive.map(|member| member.node.clone()).collect();
    let message = match alive.is_empty() {
        true => "all nodes are stopped",
        false => "too many nodes are stopped, and the others have no quorum",
    };
    for vip in Arc::make_mut(&mut snapshot.vips) {
        let owner =
            vip.desired.take().filter(|owner| is_available(&vip.pool) && alive.contains(owner));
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
}

/// Adds the stops in the `earlier` status to the last status of a node. Nodes that stop together
/// miss some of each other's goodbyes, and push in any order.
///
/// A peer that has joined after its stop stays alive. If wrong clocks hide that, the peer corrects
/// the branch itself.
pub(super) fn add_missed(last: &mut Snapshot, earlier: &Snapshot) {
    let mut has_missed = false;
    for member in last.members.iter_mut().filter(|member| member.state == MemberState::Alive) {
        if let Some(known) = earlier.member(&member.node)
            && known.state == MemberState::Left
            && known.since > member.since
        {
            member.state = MemberState::Left;
            member.since = known.since;
            has_missed = true;
        }
    }
    if has_missed {
        // The VIPs of strict pools have lost their owners already.
        apply(last, |_| true);
    }
}
