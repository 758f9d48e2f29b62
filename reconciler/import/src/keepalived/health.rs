//! The checks of a pool, from the scripts that each host tracks.
//!
//! In: the instances of a pool on all hosts. Out: the names for `health`, and a definition of each
//! for every node.
//! Not here: reading the scripts (`host`).
//!
//! keepalived on a host looks at the host's own scripts. A pool names checks that every node must
//! define: a node without one never takes over. So a node gets what its host does not track as a
//! check that always passes.

use std::collections::{BTreeMap, BTreeSet};

use super::identity::Named;
use super::routers::Member;
use crate::draft::{CheckDraft, Draft, Fate, ProbeDraft};
use rendezvip_core::name::{CheckName, NodeName};

/// Defines the checks of a pool on all its nodes, and names them.
pub fn unite(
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
            let check = &host.own.checks[name];
            // Two hosts may call the same check differently.
            let same = checks.iter().find(|(other, known)| {
                known.probe == check.probe && !host.own.checks.contains_key(*other)
            });
            let name = match same {
                Some((other, _)) if !checks.contains_key(name) => other.clone(),
                _ => name.clone(),
            };
            checks.entry(name.clone()).or_insert_with(|| check.clone());
            draft.hosts.entry(node.clone()).or_default().checks.insert(name.clone(), check.clone());
            tracked.insert((node.clone(), name));
        }
    }
    let place = members[0].1.place.at();
    for node in nodes {
        let host = hosts.iter().find(|host| host.name == *node);
        for (name, check) in
            checks.iter().filter(|(name, _)| !tracked.contains(&(node.clone(), (*name).clone())))
        {
            let (check, message) = match host.map(|host| host.host.own.checks.get(name)) {
                None => (
                    check.clone(),
                    format!(
                        "{name}: hosts/{node}.yaml has the same check as the other host; adapt it if needed"
                    ),
                ),
                Some(Some(own)) => (
                    own.clone(),
                    format!(
                        "{name}: {node} tracks it for another instance only; here it counts for both"
                    ),
                ),
                Some(None) => {
                    let probe = ProbeDraft::Exec(vec!["/bin/true".to_owned()]);
                    let message = format!(
                        "{name}: not tracked on {node}, so hosts/{node}.yaml has a check of this name that always passes"
                    );
                    (CheckDraft { probe, ..check.clone() }, message)
                }
            };
            draft.hosts.entry(node.clone()).or_default().checks.insert(name.clone(), check);
            draft.note(Fate::Differs, place, message);
        }
    }
    checks.into_keys().collect()
}
