//! The checks of a pool, from the scripts that each host tracks.
//!
//! With keepalived, each host tracks its own scripts. Here every node must define all checks of a
//! pool, or it never takes over. A script that a host does not track therefore becomes a check
//! that always passes there.

use std::collections::{BTreeMap, BTreeSet};

use super::identity::Named;
use super::routers::Member;
use super::weights;
use crate::draft::{CheckDraft, Draft, Fate, ProbeDraft};
use rendezvip_types::name::{CheckName, NodeName};

/// Defines the checks of a pool on all its nodes, and names them.
pub(crate) fn unite(
    members: &[Member<'_>],
    hosts: &[Named],
    nodes: &[NodeName],
    draft: &mut Draft,
) -> BTreeSet<CheckName> {
    // The first definition of each check, for nodes that have none.
    let mut checks: BTreeMap<CheckName, CheckDraft> = BTreeMap::new();
    let mut tracked: BTreeSet<(NodeName, CheckName)> = BTreeSet::new();
    for (at, instance) in members {
        let Named { name: node, host, .. } = &hosts[*at];
        for name in &instance.checks {
            let mut check = host.own.checks[name].clone();
            check.fall = weights::fall(name, &check, (*at, instance), members, draft);
            // Two hosts may call the same check differently.
            let same = checks.iter().find(|(other, known)| {
                known.probe == check.probe && !host.own.checks.contains_key(*other)
            });
            let name = match same {
                Some((other, _)) if !checks.contains_key(name) => other.clone(),
                _ => name.clone(),
            };
            checks.entry(name.clone()).or_insert_with(|| check.clone());
            define(node, &name, check, draft);
            tracked.insert((node.clone(), name));
        }
    }
    let (_, first_instance) = members[0];
    let place = first_instance.place.at();
    for node in nodes {
        let host = hosts.iter().find(|host| host.name == *node);
        for (name, model) in &checks {
            if tracked.contains(&(node.clone(), name.clone())) {
                continue;
            }
            let (check, explanation) = substitute(name, model, node, host);
            define(node, name, check, draft);
            draft.note(Fate::Differs, place, format!("{name}: {explanation}"));
        }
    }
    checks.into_keys().collect()
}

/// Adds a check to a node. If several pools share it, the most tolerant one sets its `fall`.
fn define(node: &NodeName, name: &CheckName, mut check: CheckDraft, draft: &mut Draft) {
    let checks = &mut draft.hosts.entry(node.clone()).or_default().checks;
    if let Some(known) = checks.get(name) {
        check.fall = check.fall.max(known.fall);
    }
    checks.insert(name.clone(), check);
}

/// The check for a node that does not track `name` in this pool, and the explanation for the
/// report. `model` is another host's definition, and `host` is `None` for a peer without a file.
fn substitute(
    name: &CheckName,
    model: &CheckDraft,
    node: &NodeName,
    host: Option<&Named>,
) -> (CheckDraft, String) {
    let Some(named) = host else {
        let explanation =
            format!("hosts/{node}.yaml has the same check as the other host; adapt it if needed");
        return (model.clone(), explanation);
    };
    if let Some(own) = named.host.own.checks.get(name) {
        let explanation =
            format!("{node} tracks it for another instance only; here it counts for both");
        return (own.clone(), explanation);
    }
    let probe = ProbeDraft::Exec(vec!["/bin/true".to_owned()]);
    let explanation = format!(
        "not tracked on {node}, so hosts/{node}.yaml has a check of this name that always passes"
    );
    (CheckDraft { probe, ..model.clone() }, explanation)
}
