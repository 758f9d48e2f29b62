//! Finds the nodes that can step in for a VIP, by the same facts as `may-stop`.
//!
//! A node withholds a working interface to prevent a failback, and uses it again as soon as a VIP
//! has no other owner. The placement alone takes such an interface for down.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::checks::Results;
use super::claims::Members;
use rendezvip_manifest::desired::Desired;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{Placement, Ranking, State, eligibility, interface_for, place};
use rendezvip_status::capacity::handicap;
use rendezvip_status::votes::Votes;
use rendezvip_types::name::{InterfaceName, NodeName};

/// Places the VIPs, and gives `members` the withheld interfaces that unowned VIPs need.
pub(super) fn place_with_withheld(
    desired: &Desired,
    ranking: &Ranking,
    members: &mut Members,
    results: &Results,
) -> Placement {
    let placement = place(desired, ranking, members);
    let mut is_changed = false;
    for (node, member) in members.iter_mut() {
        let Some(host) = results.host(node) else { continue };
        let Some(complete) = with_withheld(results, node, member) else { continue };
        for index in (0..placement.len()).filter(|index| placement.owner(*index).is_none()) {
            if let Some(interface) = serving_interface(desired, ranking, node, &complete, index)
                && let Some(subnets) = host.withheld.get(&interface)
            {
                Arc::make_mut(member).restore(&[(interface, subnets.clone())].into());
                is_changed = true;
            }
        }
    }
    if is_changed { place(desired, ranking, members) } else { placement }
}

/// Whether another node would serve the VIP with this index if its owner failed.
pub(super) fn has_successor(
    state: State<'_>,
    results: &Results,
    down: &BTreeSet<NodeName>,
    index: usize,
) -> bool {
    let State { desired, ranking, members, placement } = state;
    let loses_quorum =
        || Votes::of_declared(desired, |node| !down.contains(node)).margin() <= Some(0);
    let is_useful = |node: &NodeName| {
        results.host(node).is_none_or(|host| handicap(host, loses_quorum).is_none())
    };
    if placement.backups(index).any(is_useful) {
        return true;
    }
    let mut others = members.iter().filter(|(node, _)| placement.owner(index) != Some(node));
    others.any(|(node, member)| {
        let Some(complete) = with_withheld(results, node, member) else { return false };
        is_useful(node) && serving_interface(desired, ranking, node, &complete, index).is_some()
    })
}

/// Why clients would not be served by a node that gets VIPs in a planned move.
pub(super) fn why_useless(results: &Results, node: &NodeName) -> Option<&'static str> {
    handicap(results.host(node)?, || false)
}

/// The node's eligibility with all its working interfaces. `None` if it withholds none.
fn with_withheld(
    results: &Results,
    node: &NodeName,
    member: &NodeEligibility,
) -> Option<NodeEligibility> {
    let host = results.host(node).filter(|host| !host.withheld.is_empty())?;
    let mut complete = member.clone();
    complete.restore(&host.withheld);
    Some(complete)
}

/// The interface on which the node could serve the VIP with this index.
fn serving_interface(
    desired: &Desired,
    ranking: &Ranking,
    node: &NodeName,
    member: &NodeEligibility,
    index: usize,
) -> Option<InterfaceName> {
    let ranked = &ranking.vips()[index];
    if !eligibility(desired, Some(member), node, &ranked.pool, ranked.vip).is_able() {
        return None;
    }
    interface_for(desired.pools.get(&ranked.pool)?, member, ranked.vip).cloned()
}
