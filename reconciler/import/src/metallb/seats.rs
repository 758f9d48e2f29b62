//! Estimates how many Nodes the Local Services of a cluster need at once.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::Objects;
use super::pool::Imported;
use crate::draft::{Draft, Fate, Unsolved};
use rendezvip_membership::roster::{MAX_SEATS, REGULAR_SEATS};

/// Notes what changes in a cluster with more Nodes than seats, and whether the seats suffice.
pub(crate) fn check(imported: &[Imported<'_>], objects: &Objects, draft: &mut Draft) {
    let Some(first) = imported.first() else { return };
    if draft.nodes.len() <= MAX_SEATS {
        return;
    }
    let message = format!(
        "{REGULAR_SEATS} of the {} Nodes announce, and those that Local Services need; so more \
         addresses move than this report shows; see docs/roster.md",
        draft.nodes.len()
    );
    draft.note(Fate::Differs, first.from.place.at(), message);

    let (needed, is_known) = needed_nodes(imported, objects);
    if needed <= MAX_SEATS {
        return;
    }
    let reason = if is_known {
        format!(
            "the Local Services need {needed} Nodes at once, and there are {MAX_SEATS} seats; run \
             their pods on fewer Nodes, or use the policy Cluster"
        )
    } else {
        format!(
            "the Local Services may need {needed} Nodes at once, and there are {MAX_SEATS} seats; \
             add the output of `kubectl get endpointslices -A -o yaml`, which shows their Nodes"
        )
    };
    for pool in imported.iter().filter(|it| objects.used_in(it.from).any(|used| used.is_local)) {
        for name in &pool.names {
            if let Some(pool) = draft.pools.get_mut(name) {
                pool.unsolved.push(Unsolved { lacks: "owner", reason: reason.clone() });
            }
        }
    }
}

/// The number of Nodes, and whether the files show the pods. Services with the same selector in a
/// namespace have the same pods.
fn needed_nodes(imported: &[Imported<'_>], objects: &Objects) -> (usize, bool) {
    let mut unknown = BTreeSet::new();
    let mut uncovered: Vec<&BTreeSet<String>> = Vec::new();
    for used in imported.iter().flat_map(|it| objects.used_in(it.from)).filter(|it| it.is_local) {
        match objects.endpoints.get(&used.service) {
            Some(nodes) if nodes.is_empty() => {}
            Some(nodes) => uncovered.push(nodes),
            None => {
                let (namespace, name) = &used.service;
                let own_endpoints = used.pod_selector.is_empty().then_some(name);
                unknown.insert((namespace, &used.pod_selector, own_endpoints));
            }
        }
    }
    let mut needed = unknown.len();
    while let Some(node) = most_used(&uncovered) {
        uncovered.retain(|nodes| !nodes.contains(node));
        needed += 1;
    }
    (needed, unknown.is_empty())
}

fn most_used<'a>(sets: &[&'a BTreeSet<String>]) -> Option<&'a String> {
    let mut uses: BTreeMap<&String, usize> = BTreeMap::new();
    for node in sets.iter().copied().flatten() {
        *uses.entry(node).or_default() += 1;
    }
    uses.into_iter().max_by_key(|(_, count)| *count).map(|(node, _)| node)
}
