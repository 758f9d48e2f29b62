//! The conditions under which the nodes activate a change.
//!
//! In: both sides of a plan, and what it knows of holds and soaks. Out: clauses that follow "once".
//! Not here: the rule for holds and soaks, which is the nodes' own (`source::rollout`).

use std::collections::BTreeSet;

use rendezvip_manifest::desired::{Desired, Node, Pool};
use rendezvip_membership::roster::MAX_SEATS;
use rendezvip_placement::{State, can_own_pool};
use rendezvip_source::rollout::{Order, Proof, waiting};
use rendezvip_types::duration::in_words;
use rendezvip_types::name::{ClusterName, NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;
use rendezvip_types::vip::Vip;

/// Maximum number of pools that a clause names.
const NAMED: usize = 3;

/// The conditions that delay the change. Empty if it takes effect at once. `awaited` are the
/// clusters of `rollout.after` that it changes too.
pub(super) fn of(
    before: Option<State<'_>>,
    after: State<'_>,
    awaited: &[ClusterName],
    is_held: bool,
) -> Vec<String> {
    let mut waits: Vec<String> = rollout(after.desired, awaited, is_held).into_iter().collect();
    let pools = before.map(|before| without_successor(before, after)).unwrap_or_default();
    if !pools.is_empty() {
        waits.push(format!("a node can serve pool {}", some(pools, NAMED)));
    }
    if after.desired.has_roster() && before.is_some_and(|it| it.desired.nodes.len() > MAX_SEATS) {
        waits.push(format!("an earlier commit has left at most {MAX_SEATS} nodes"));
    }
    waits
}

fn rollout(desired: &Desired, awaited: &[ClusterName], is_held: bool) -> Option<String> {
    let rollout = &desired.cluster.rollout;
    let digest = desired.digest;
    let unchanged = rollout.after.iter().filter(|cluster| !awaited.contains(cluster));
    let proofs = unchanged.map(|cluster| (cluster.clone(), Proof::Unchanged)).collect();
    let order = is_held.then(|| Order::Hold(String::new()));
    let waiting = waiting(&Revision::Directory(digest), rollout, order.as_ref(), &proofs)?;
    let names: Vec<&str> =
        waiting.clusters.iter().map(|awaited| awaited.cluster.as_str()).collect();
    Some(match names[..] {
        [] if is_held => "an operator ends the hold with `rendezvip rollout pass`".to_owned(),
        [] => "`rollout.hold` is removed".to_owned(),
        _ => {
            let verb = if names.len() == 1 { "has" } else { "have" };
            let soak = in_words(rollout.soak.as_secs());
            format!("{} {verb} run it for {soak} without an incident", names.join(" and "))
        }
    })
}

/// The pools that hold back a change of the nodes: it takes a possible owner from each, and leaves
/// none that can serve it.
fn without_successor<'a>(before: State<'_>, after: State<'a>) -> Vec<&'a PoolName> {
    if before.desired.nodes.keys().eq(after.desired.nodes.keys()) {
        return Vec::new();
    }
    let pools = after.desired.pools.iter();
    pools
        .filter(|(name, pool)| lacks_successor(before, after, name, pool))
        .map(|(name, _)| name)
        .collect()
}

/// Whether the change takes a possible owner from the pool and leaves no node that can serve it.
fn lacks_successor(before: State<'_>, after: State<'_>, name: &PoolName, pool: &Pool) -> bool {
    // Other nodes inherit a pool whose checks fail everywhere only once the change is active.
    let had_it = |node: &NodeName| {
        let owner = |vip: &Vip| before.placement.owner(before.ranking.index_of(*vip)?);
        before.members.get(node).is_some_and(|member| member.despite.contains(name))
            || pool.addresses.iter().any(|vip| owner(vip) == Some(node))
    };
    let mut able = after
        .members
        .iter()
        .filter(|(node, member)| can_own_pool(after.desired, member, node, name));
    if able.any(|(node, member)| !member.despite.contains(name) || had_it(node)) {
        return false;
    }
    let next = possible_owners(after.desired, pool);
    let earlier: BTreeSet<_> =
        pool.addresses.iter().filter_map(|vip| before.ranking.declaring(*vip)).collect();
    let loses_one = |old: &PoolName| {
        !possible_owners(before.desired, &before.desired.pools[old]).is_subset(&next)
    };
    !next.is_empty() && earlier.into_iter().any(|old| has_able_node(before, old) && loses_one(old))
}

fn has_able_node(state: State<'_>, pool: &PoolName) -> bool {
    state.members.iter().any(|(node, member)| can_own_pool(state.desired, member, node, pool))
}

/// The nodes that the manifests allow to own the pool.
pub(super) fn possible_owners<'a>(desired: &'a Desired, pool: &Pool) -> BTreeSet<&'a NodeName> {
    let carries = |node: &Node| node.weight > 0 && !node.cordon && pool.selects(node);
    desired.nodes.iter().filter(|(_, node)| carries(node)).map(|(name, _)| name).collect()
}
