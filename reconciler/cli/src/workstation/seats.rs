//! Finds the nodes of manifests with `nodesFrom`, which declare none.

use std::collections::BTreeMap;

use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_membership::roster::nodes_of;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::phrase::count;

/// The manifests with the seats of this status. Declared nodes stay.
pub(crate) fn of_status(desired: Desired, snapshot: &Snapshot) -> Desired {
    match &snapshot.roster {
        Some(roster) if desired.has_roster() => desired.with_nodes(nodes_of(&roster.seats)),
        _ => desired,
    }
}

/// The manifests with the first roster after `base`, which seats the declared nodes. Their Nodes are
/// assumed to have the declared labels. If a pool needs other labels, the nodes stay unknown.
pub(crate) fn after_declared(desired: Desired, base: &Desired) -> Desired {
    if !desired.has_roster() || base.has_roster() {
        return desired;
    }
    let mut nodes = BTreeMap::new();
    for (name, node) in &base.nodes {
        nodes.insert(name.clone(), Node { labels: node.labels.clone(), ..Node::at(node.address) });
    }
    let is_enough = desired.pools.values().all(|pool| nodes.values().any(|it| pool.selects(it)));
    if is_enough { desired.with_nodes(nodes) } else { desired }
}

/// The manifests as their files have them.
pub(crate) fn removed(desired: &Desired) -> Desired {
    if desired.has_roster() { desired.with_nodes(BTreeMap::new()) } else { desired.clone() }
}

/// Whether the manifests still lack their seats.
pub(crate) fn are_unknown(desired: &Desired) -> bool {
    desired.has_roster() && desired.nodes.is_empty()
}

/// The number of nodes, or their origin. The chart's check looks for the latter in `validate`.
pub(crate) fn in_words(desired: &Desired) -> String {
    if are_unknown(desired) {
        "nodes from Kubernetes".to_owned()
    } else {
        count(desired.nodes.len(), "node")
    }
}
