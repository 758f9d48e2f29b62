//! The nodes that may announce a pool, and those that do it first.
//!
//! In: the selectors of the pool's advertisements, the labels of the nodes. Out: `nodeSelector` and
//! `prefer` of the `VipPool`. Not here: the nodes without a speaker (`speakers`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::objects::{Advertisement, Objects, Pool};
use super::parts::Part;
use super::selector::HOSTNAME;
use crate::draft::{Draft, Fate, NodeDraft, PoolDraft};
use rendezvip_core::name::{NodeName, PoolName};

/// The sum of the weights that prefer each node. Nodes that nobody prefers are missing.
pub fn scores(
    labels: &BTreeMap<NodeName, BTreeMap<String, String>>,
    selected: &BTreeSet<NodeName>,
    advertisements: &[&Advertisement],
) -> BTreeMap<NodeName, u32> {
    let mut scores = BTreeMap::new();
    for node in selected {
        let mut labels = labels.get(node).cloned().unwrap_or_default();
        labels.entry(HOSTNAME.to_owned()).or_insert_with(|| node.to_string());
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
pub fn prefer(
    found: &Pool,
    scores: &BTreeMap<NodeName, u32>,
    advertisements: &[&Advertisement],
    pool: &mut PoolDraft,
    draft: &mut Draft,
) {
    let Some(asking) = advertisements.iter().find(|it| !it.preferred.is_empty()) else { return };
    let here = (&*asking.place.0, asking.place.1);
    let mut order: Vec<(&NodeName, &u32)> = scores.iter().collect();
    order.sort_by_key(|(_, score)| Reverse(**score));
    let message = match &order[..] {
        [] => format!(
            "pool {}: preferredNodeSelectors match no node of these files; add the output of `kubectl get nodes -o yaml`",
            found.name
        ),
        [(first, one), (_, other), ..] if one == other => format!(
            "pool {}: several nodes have the highest score of preferredNodeSelectors, and MetalLB spreads the VIPs over them; here {first} \
             owns all, unless you remove `prefer`",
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
pub fn select(
    found: &Pool,
    name: &PoolName,
    part: &Part<'_>,
    objects: &Objects,
    pool: &mut PoolDraft,
    draft: &mut Draft,
) -> (BTreeSet<NodeName>, bool) {
    let here = (&*found.place.0, found.place.1);
    let advertisements = &part.advertisements;
    let everybody =
        advertisements.iter().any(|one| one.node_selectors.is_empty()) || advertisements.is_empty();
    // Every node of Kubernetes has labels, so those of a node without any are missing in the files.
    // The import itself adds `metallb/`.
    let are_examples = draft.examples;
    let is_open = |node: &NodeDraft| {
        let mut selectors = advertisements.iter().flat_map(|one| &one.node_selectors);
        let has_none = node.labels.keys().all(|key| key.starts_with("metallb/"));
        // The names of example nodes mean nothing.
        !everybody
            && has_none
            && selectors.any(|it| are_examples || it.asks_for_more_than_the_name())
    };
    let open: Vec<String> = draft
        .nodes
        .iter()
        .filter(|(_, node)| is_open(node))
        .map(|(name, _)| name.to_string())
        .collect();
    if are_examples && !open.is_empty() {
        let message = format!(
            "pool {}: its nodeSelectors choose nodes, and no file has the nodes; here each of them may own it; add the output of \
             `kubectl get nodes -o yaml`",
            found.name
        );
        draft.note(Fate::Lost, here, message);
    } else if !open.is_empty() {
        let message = format!(
            "pool {}: its nodeSelectors need labels, and no file has those of {}; here each of them may own it; add the output of \
             `kubectl get nodes -o yaml`",
            found.name,
            open.join(", ")
        );
        draft.note(Fate::Lost, here, message);
    }
    let selects = |name: &NodeName, node: &NodeDraft| {
        if objects.without_speaker.contains(name) {
            return false;
        }
        let mut labels = node.labels.clone();
        labels.entry(HOSTNAME.to_owned()).or_insert_with(|| name.to_string());
        let mut selectors = advertisements.iter().flat_map(|one| &one.node_selectors);
        everybody || is_open(node) || selectors.any(|selector| selector.selects(&labels))
    };
    let selected: BTreeSet<NodeName> = draft
        .nodes
        .iter()
        .filter(|(name, node)| selects(name, node))
        .map(|(name, _)| name.clone())
        .collect();
    if selected.is_empty() {
        let message = format!(
            "pool {}: MetalLB announces it from none of the given nodes; here every node may own it; name all nodes of the cluster, \
             or correct its nodeSelectors",
            found.name
        );
        draft.note(Fate::Lost, here, message);
        return (draft.nodes.keys().cloned().collect(), false);
    }
    if selected.len() < draft.nodes.len() {
        let label = (format!("metallb/{name}"), "member".to_owned());
        for node in &selected {
            if let Some(node) = draft.nodes.get_mut(node) {
                node.labels.insert(label.0.clone(), label.1.clone());
            }
        }
        let which = if everybody { "the nodes that announce it" } else { "its nodeSelectors" };
        let message = format!(
            "pool {}: {which} became the label {} on {} nodes",
            found.name,
            label.0,
            selected.len()
        );
        draft.note(Fate::Differs, here, message);
        pool.selector.extend([label]);
    }
    (selected, open.is_empty())
}
