//! The nodes that may announce a pool, and those that do it first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::objects::{Advertisement, Objects, Pool};
use super::parts::Part;
use super::selector::{HOSTNAME, asks_for_more_than_the_name};
use crate::draft::{Draft, Fate, NodeDraft, PoolDraft};
use rendezvip_types::name::{NodeName, PoolName};

/// The sum of the weights that prefer each node. Nodes that nobody prefers are missing.
pub(crate) fn scores(
    nodes: &BTreeMap<NodeName, NodeDraft>,
    selected: &BTreeSet<NodeName>,
    advertisements: &[&Advertisement],
) -> BTreeMap<NodeName, u32> {
    let mut scores = BTreeMap::new();
    for node in selected {
        let labels = labels_with_hostname(node, &nodes[node]);
        let covering = advertisements.iter().filter(|it| {
            it.node_selectors.is_empty()
                || it.node_selectors.iter().any(|selector| selector.selects(&labels))
        });
        let matching =
            covering.flat_map(|it| &it.preferred).filter(|(_, selector)| selector.selects(&labels));
        let score = matching.fold(0_u32, |sum, (weight, _)| sum.saturating_add(*weight));
        if score > 0 {
            scores.insert(node.clone(), score);
        }
    }
    scores
}

/// Makes an order of the preferred nodes. MetalLB spreads the VIPs over nodes with the same score,
/// `prefer` does not.
pub(crate) fn prefer(
    found: &Pool,
    scores: &BTreeMap<NodeName, u32>,
    advertisements: &[&Advertisement],
    pool: &mut PoolDraft,
    draft: &mut Draft,
) {
    let Some(asking) = advertisements.iter().find(|it| !it.preferred.is_empty()) else { return };
    let here = asking.place.at();
    let mut order: Vec<(&NodeName, &u32)> = scores.iter().collect();
    order.sort_by_key(|(_, score)| Reverse(**score));
    let message = match &order[..] {
        [] => format!(
            "pool {}: preferredNodeSelectors match no node of these files; add the output of \
             `kubectl get nodes -o yaml`",
            found.name
        ),
        [(first, one), (_, other), ..] if one == other => format!(
            "pool {}: several nodes have the highest score of preferredNodeSelectors, and MetalLB \
             spreads the VIPs over them; here {first} owns all, unless you remove `prefer`",
            found.name
        ),
        _ => String::new(),
    };
    if !message.is_empty() {
        draft.note(Fate::Differs, here, message);
    }
    pool.prefer = order.into_iter().map(|(node, _)| node.clone()).collect();
}

/// The nodes that any advertisement of a pool selects, and whether the files prove the selection.
pub(crate) fn select(
    found: &Pool,
    name: &PoolName,
    part: &Part<'_>,
    objects: &Objects,
    pool: &mut PoolDraft,
    draft: &mut Draft,
) -> (BTreeSet<NodeName>, bool) {
    let here = found.place.at();
    let advertisements = &part.advertisements;
    let selects_all =
        advertisements.is_empty() || advertisements.iter().any(|it| it.node_selectors.is_empty());
    let selectors: Vec<_> = advertisements.iter().flat_map(|it| &it.node_selectors).collect();
    // The names of example nodes mean nothing.
    let needs_labels = draft.examples || selectors.iter().any(|it| asks_for_more_than_the_name(it));

    let mut selected = BTreeSet::new();
    let mut undecided = Vec::new();
    for (name, node) in &draft.nodes {
        let is_undecided = !selects_all && needs_labels && lacks_labels(node);
        if is_undecided {
            undecided.push(name.to_string());
        }
        let labels = labels_with_hostname(name, node);
        let is_match = selects_all || selectors.iter().any(|selector| selector.selects(&labels));
        if (is_match || is_undecided) && !objects.without_speaker.contains(name) {
            selected.insert(name.clone());
        }
    }
    if draft.examples && !undecided.is_empty() {
        let message = format!(
            "pool {}: its nodeSelectors choose nodes, and no file has the nodes; here each of \
             them may own it; add the output of `kubectl get nodes -o yaml`",
            found.name
        );
        draft.note(Fate::Lost, here, message);
    } else if !undecided.is_empty() {
        let message = format!(
            "pool {}: its nodeSelectors need labels, and no file has those of {}; here each of \
             them may own it; add the output of `kubectl get nodes -o yaml`",
            found.name,
            undecided.join(", ")
        );
        draft.note(Fate::Lost, here, message);
    }
    if selected.is_empty() {
        let message = format!(
            "pool {}: MetalLB announces it from none of the given nodes; here every node may own \
             it; name all nodes of the cluster, or correct its nodeSelectors",
            found.name
        );
        draft.note(Fate::Lost, here, message);
        return (draft.nodes.keys().cloned().collect(), false);
    }
    if selected.len() < draft.nodes.len() {
        let label = format!("metallb/{name}");
        pool.selector = draft.label_nodes(&label, &selected);
        let which = if selects_all { "the nodes that announce it" } else { "its nodeSelectors" };
        let message = format!(
            "pool {}: {which} became the label {} on {} nodes",
            found.name,
            label,
            selected.len()
        );
        draft.note(Fate::Differs, here, message);
    }
    (selected, undecided.is_empty())
}

/// Whether the files lack a node's labels. Every Kubernetes node has some, and only the import
/// adds those with `metallb/`.
fn lacks_labels(node: &NodeDraft) -> bool {
    node.labels.keys().all(|key| key.starts_with("metallb/"))
}

fn labels_with_hostname(name: &NodeName, node: &NodeDraft) -> BTreeMap<String, String> {
    let mut labels = node.labels.clone();
    labels.entry(HOSTNAME.to_owned()).or_insert_with(|| name.to_string());
    labels
}
