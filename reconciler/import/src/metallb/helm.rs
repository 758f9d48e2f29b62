//! Adapts an import to the chart's plain values, with which the nodes come from Kubernetes.

use std::collections::BTreeMap;

use super::objects::{Objects, Pool};
use super::pool::Imported;
use super::speakers::EXCLUDED;
use crate::draft::{Draft, NodeDraft, PoolDraft};
use crate::kubernetes::HelmDraft;

type Labels = BTreeMap<String, String>;

/// Chooses the selector of each pool. MetalLB's own labels go first, because future Nodes have
/// them too. Otherwise the operator gives today's Nodes the label of the import.
pub(crate) fn complete(imported: &[Imported<'_>], objects: &Objects, draft: &mut Draft) {
    let mut helm = HelmDraft::default();
    for Imported { from, names } in imported {
        let labels = own_labels(from, objects);
        for name in names {
            let Some(pool) = draft.pools.get(name) else { continue };
            let mut selector = labels.clone();
            if selects_same_nodes(&labels, pool, draft) {
                let outdated = format!("became the label metallb/{name} ");
                draft.notes.retain(|note| !note.message.contains(&outdated));
            } else {
                selector.clone_from(&pool.selector);
                helm.label_commands.extend(label_commands(pool, draft));
            }
            helm.selectors.insert(name.clone(), selector);
        }
    }
    for pool in draft.pools.values_mut() {
        pool.available = true;
    }
    draft.helm = Some(helm);
}

/// The labels that the speakers and all advertisements of a pool demand.
fn own_labels(pool: &Pool, objects: &Objects) -> Labels {
    let mut labels = Labels::new();
    for (.., wanted) in &objects.speakers.selectors {
        labels.extend(wanted.clone());
    }
    let covering: Vec<_> = objects.advertisements.iter().filter(|it| it.covers(pool)).collect();
    if let [first, others @ ..] = &covering[..]
        && let [selector] = &first.node_selectors[..]
        && others.iter().all(|other| other.node_selectors == first.node_selectors)
    {
        labels.extend(super::selector::labels(selector));
    }
    labels
}

fn selects_same_nodes(labels: &Labels, pool: &PoolDraft, draft: &Draft) -> bool {
    let heeds_exclusion = draft.kubernetes.as_ref().is_none_or(|it| !it.ignores_exclude_label);
    let would_announce = |node: &NodeDraft| {
        labels.iter().all(|(key, value)| node.labels.get(key) == Some(value))
            && !(heeds_exclusion && node.labels.contains_key(EXCLUDED))
    };
    draft.nodes.values().all(|node| would_announce(node) == pool.selects(node))
}

fn label_commands(pool: &PoolDraft, draft: &Draft) -> Vec<String> {
    let selected = draft.nodes.iter().filter(|(_, node)| pool.selects(node));
    let names: Vec<&str> = selected.map(|(name, _)| name.as_str()).collect();
    let names = names.join(" ");
    let labels = pool.selector.iter();
    labels.map(|(key, value)| format!("kubectl label node {names} {key}={value}")).collect()
}
