//! Compares how well a stale peer could serve the VIPs of a generation with how well this node can.

use crate::knowledge::Knowledge;
use rendezvip_lease::Peer;
use rendezvip_manifest::desired::Desired;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{Eligibility, eligibility, failing_count};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

/// How well a stale peer could serve the VIPs of a generation, compared with this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Comparison {
    /// The generation and both eligibilities that were compared.
    inputs: [Digest; 3],
    pub is_better_somewhere: bool,
    /// The peer remains better if the checks that it does not run yet fail there too.
    pub is_surely_better: bool,
    pub is_worse_somewhere: bool,
}

/// Compares a stale peer with this node. `None` until the peer's eligibility has arrived.
pub(super) fn compare(
    knowledge: &Knowledge,
    desired: &Desired,
    peer: &Peer,
    last: Option<&Comparison>,
) -> Option<Comparison> {
    let name = &peer.name;
    let inputs = [desired.digest, knowledge.offer().digest(), knowledge.notes(peer).eligibility];
    if let Some(last) = last.filter(|last| last.inputs == inputs) {
        return Some(*last);
    }
    let reported = knowledge.eligibility_body(&knowledge.notes(peer).eligibility)?.as_ref();
    let theirs = (name, reported);
    let ours = (knowledge.me(), knowledge.own_eligibility().as_ref());
    let is_better_somewhere = serves_better(desired, theirs, ours);
    // The peer's own manifests may not allow it to serve.
    let stale = knowledge.newest_of(name).and_then(|newest| knowledge.generation(newest));
    Some(Comparison {
        inputs,
        is_better_somewhere,
        is_surely_better: is_better_somewhere
            && serves_better(desired, (name, &with_new_failures(knowledge, reported)), ours),
        is_worse_somewhere: serves_better(desired, ours, theirs)
            || stale.is_some_and(|stale| serves_better(&stale.desired, ours, theirs)),
    })
}

/// A stale peer's eligibility, if the checks that it does not run yet failed there as they do
/// here.
fn with_new_failures(knowledge: &Knowledge, theirs: &NodeEligibility) -> NodeEligibility {
    let in_force = knowledge.last_in_force().and_then(|it| knowledge.generation(&it));
    let mut assumed = theirs.clone();
    for check in &knowledge.own_eligibility().failing {
        let mut pools = in_force.iter().flat_map(|generation| generation.desired.pools.values());
        if !pools.any(|pool| pool.health.contains(check)) {
            assumed.failing.insert(check.clone());
        }
    }
    assumed
}

/// Whether `peer` could take a VIP that `me` cannot, or fails fewer checks of a pool.
fn serves_better(
    desired: &Desired,
    (peer, theirs): (&NodeName, &NodeEligibility),
    (me, ours): (&NodeName, &NodeEligibility),
) -> bool {
    for (name, pool) in &desired.pools {
        let Some(failing_there) = failing_count(desired, theirs, peer, name) else { continue };
        if failing_count(desired, ours, me, name).is_none_or(|here| failing_there < here) {
            return true;
        }
        for &vip in &pool.addresses {
            let can_serve = |node, report| {
                let found = eligibility(desired, Some(report), node, name, vip);
                matches!(found, Eligibility::Eligible | Eligibility::Spare)
            };
            if !can_serve(me, ours) && can_serve(peer, theirs) {
                return true;
            }
        }
    }
    false
}
