//! Judges a plan by the manual's rules. The nodes and the plan share their placement, so comparing
//! only those two would hide its mistakes.

use std::collections::BTreeMap;

use crate::owners::Owners;
use rendezvip_manifest::desired::{Desired, Node, Partition, PlacementMode, Pool};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// Why the manifests let no node serve a pool while the host `dead` is off, if they do.
pub(crate) fn reason_to_stop(desired: &Desired, pool: &Pool, dead: Option<&str>) -> Option<String> {
    if able(desired, pool, dead).is_empty() {
        let other = if dead.is_some() { "other " } else { "" };
        return Some(format!("no {other}node may own it"));
    }
    let all = desired.nodes.len();
    let alive = all - usize::from(dead.is_some());
    if pool.partition == Partition::Strict && alive < desired.quorum() {
        return Some(format!(
            "it is strict, and {alive} of {all} nodes is no quorum. Add a witness, a \
             `tieBreaker`, or `partition: available`"
        ));
    }
    None
}

/// Checks the `planned` owners while the host `dead` is off. The error names the first wrong VIP.
pub(crate) fn check(desired: &Desired, dead: Option<&str>, planned: &Owners) -> Result<(), String> {
    for pool in desired.pools.values() {
        let stops = reason_to_stop(desired, pool, dead).is_some();
        let able = if stops { Vec::new() } else { able(desired, pool, dead) };
        let follows_hash = follows_hash(desired, pool);
        let preferred = pool.prefer.iter().find(|node| able.contains(node));
        for vip in &pool.addresses {
            let owner = planned.get(&vip.address()).map(String::as_str);
            let allowed = match preferred {
                Some(node) => vec![node],
                None if follows_hash => Vec::from_iter(first_by_hash(&able, *vip)),
                None => able.clone(),
            };
            let is_allowed = match owner {
                Some(owner) => allowed.iter().any(|node| node.as_str() == owner),
                None => allowed.is_empty(),
            };
            let first = planned.get(&pool.addresses[0].address()).map(String::as_str);
            if !is_allowed || (pool.together && owner != first) {
                return Err(format!("the plan gives {vip} to {}", owner.unwrap_or("nobody")));
            }
        }
    }
    Ok(())
}

/// The nodes that the pool selects, and that have a weight.
fn candidates<'a>(
    desired: &'a Desired,
    pool: &Pool,
) -> impl Iterator<Item = (&'a NodeName, &'a Node)> {
    desired.nodes.iter().filter(|(_, node)| node.weight > 0 && pool.selects(node))
}

/// The candidates that run, and are not drained.
fn able<'a>(desired: &'a Desired, pool: &Pool, dead: Option<&str>) -> Vec<&'a NodeName> {
    let able = candidates(desired, pool)
        .filter(|(name, node)| !node.cordon && Some(name.as_str()) != dead);
    able.map(|(name, _)| name).collect()
}

/// The node with the lowest SHA-256 of `NODE#VIP`.
fn first_by_hash<'a>(nodes: &[&'a NodeName], vip: Vip) -> Option<&'a NodeName> {
    nodes.iter().copied().min_by_key(|name| Digest::of(format!("{name}#{vip}").as_bytes()))
}

/// Whether the hash alone orders the nodes: they have the same weight, and the order gives none
/// more than 1.25 times its share.
fn follows_hash(desired: &Desired, pool: &Pool) -> bool {
    let (names, nodes): (Vec<&NodeName>, Vec<&Node>) = candidates(desired, pool).unzip();
    let has_weights = nodes.iter().any(|node| node.weight != nodes[0].weight);
    if has_weights || pool.together || !pool.prefer.is_empty() {
        return false;
    }
    let mut shares: BTreeMap<&NodeName, usize> = BTreeMap::new();
    for first in pool.addresses.iter().filter_map(|vip| first_by_hash(&names, *vip)) {
        *shares.entry(first).or_default() += 1;
    }
    let fits = |share: &usize| *share <= (5 * pool.addresses.len()).div_ceil(4 * names.len());
    desired.cluster.placement == PlacementMode::Rendezvous || shares.values().all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rehearsal::manifests::tests::desired;

    /// The owners from 10.99.0.100 on, as the last letters of their names.
    fn plan(letters: &str) -> Owners {
        let owned = (100..).zip(letters.chars()).filter(|(_, letter)| *letter != '-');
        owned.map(|(last, it)| ([10, 99, 0, last].into(), format!("edge-{it}"))).collect()
    }

    #[test]
    fn wrong_plans_are_found() {
        let nodes = ["edge-a", "edge-b", "edge-c"];
        let web = desired(&nodes, "{addresses: [10.99.0.100-10.99.0.105], activeActive: true}");
        assert_eq!(check(&web, None, &plan("cbbcac")), Ok(()));
        for (dead, wrong) in [(None, "cbbca-"), (None, "bcbcac"), (Some("edge-a"), "cbbcac")] {
            assert!(check(&web, dead, &plan(wrong)).is_err(), "{wrong}");
        }

        let both = desired(&nodes, "{addresses: [10.99.0.100-10.99.0.101]}");
        assert_eq!(check(&both, None, &plan("bb")), Ok(()));
        assert!(check(&both, None, &plan("ab")).is_err());

        let preferring = desired(&nodes, "{addresses: [10.99.0.100], prefer: [edge-b, edge-a]}");
        assert_eq!(check(&preferring, Some("edge-b"), &plan("a")), Ok(()));
        assert!(check(&preferring, Some("edge-b"), &plan("c")).is_err());
    }

    #[test]
    fn only_strict_pairs_stop() {
        for (partition, right, wrong) in [("strict", "-", "b"), ("available", "b", "-")] {
            let spec = format!("{{addresses: [10.99.0.100], partition: {partition}}}");
            let pair = desired(&["edge-a", "edge-b"], &spec);
            assert_eq!(check(&pair, Some("edge-a"), &plan(right)), Ok(()));
            assert!(check(&pair, Some("edge-a"), &plan(wrong)).is_err());
        }
    }
}
