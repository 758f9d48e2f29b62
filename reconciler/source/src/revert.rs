//! Compares the manifests before and after a change: whether the change can be undone, and whether
//! a later commit reverts it.

use std::collections::BTreeMap;

use serde_json::Value;

use rendezvip_manifest::desired::{About, Desired};

/// The part of the change from `before` to `after` that an undo must not cross. These settings
/// decide who has a quorum, and a node that misses the order would count by the other rule.
pub fn obstacle(before: &Desired, after: &Desired) -> Option<String> {
    if before.cluster.name != after.cluster.name {
        return Some("the name of the cluster".to_owned());
    }
    if before.cluster.nodes_from != after.cluster.nodes_from {
        return Some("`nodesFrom`".to_owned());
    }
    if !before.nodes.keys().eq(after.nodes.keys()) {
        return Some("the voters".to_owned());
    }
    for ((name, old), new) in before.nodes.iter().zip(after.nodes.values()) {
        if old.address != new.address || old.others != new.others {
            return Some(format!("the address of {name}"));
        }
    }
    if before.cluster.tie_breaker != after.cluster.tie_breaker {
        return Some("`tieBreaker`".to_owned());
    }
    // A VIP may have moved to another pool.
    let mut partitions = BTreeMap::new();
    for pool in before.pools.values().chain(after.pools.values()) {
        for vip in &pool.addresses {
            if *partitions.entry(vip).or_insert(pool.partition) != pool.partition {
                return Some(format!("`partition` for {vip}"));
            }
        }
    }
    None
}

/// Whether each setting that differs between `before` and `after` has its old value in `later`.
/// Other settings may differ, because other commits may precede the revert.
pub fn is_reverted(before: &Desired, after: &Desired, later: &Desired) -> bool {
    if later.digest == before.digest {
        return true;
    }
    if later.digest == after.digest {
        return false;
    }
    // A changed pool may still have the change under another name.
    for (name, pool) in &before.pools {
        if after.pools.get(name) != Some(pool) && !later.pools.contains_key(name) {
            return false;
        }
    }
    let [before, after, later] = [before, after, later].map(settings);
    let paths = before.keys().chain(after.keys());
    let mut changed = paths.filter(|path| before.get(*path) != after.get(*path));
    changed.all(|path| later.get(path) == before.get(path))
}

/// All settings by their paths. They come from the stored form, so a new field counts at once.
fn settings(desired: &Desired) -> BTreeMap<String, Value> {
    let mut settings = BTreeMap::new();
    let mut desired = desired.clone();
    for (name, pool) in &mut desired.pools {
        // Compare addresses one by one, so that a later commit may add others to the pool.
        // Descriptions and names of VIPs do not count.
        for vip in std::mem::take(&mut pool.addresses) {
            settings.insert(vip.to_string(), Value::from(name.as_str()));
        }
        pool.about = About::default();
        pool.names.clear();
    }
    let stored = serde_json::to_value(&desired).unwrap_or_default();
    for part in ["cluster", "nodes", "pools"] {
        add_leaves(&mut settings, part.to_owned(), &stored[part]);
    }
    settings
}

fn add_leaves(settings: &mut BTreeMap<String, Value>, path: String, value: &Value) {
    if let Value::Object(fields) = value {
        for (name, field) in fields {
            add_leaves(settings, format!("{path}/{name}"), field);
        }
    } else {
        settings.insert(path, value.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::manifests;
    use rendezvip_manifest::desired::TieBreaker;

    #[test]
    fn revert_may_follow_other_commits() {
        let before = manifests(1, "");
        for harm in ["attach: none", "health: [{tcp: 'localhost:1'}]", "prefer: [a]"] {
            let after = manifests(1, harm);
            assert!(is_reverted(&before, &after, &before));
            assert!(is_reverted(&before, &after, &manifests(2, "")), "{harm}");
            assert!(!is_reverted(&before, &after, &manifests(2, harm)), "{harm}");
        }
    }

    #[test]
    fn renamed_pool_reverts_nothing() {
        let harm = "neighbours: {verify: false}";
        let mut later = manifests(2, harm);
        let (_, pool) = later.pools.pop_first().unwrap();
        later.pools.insert("www".parse().unwrap(), pool);
        assert!(!is_reverted(&manifests(1, ""), &manifests(1, harm), &later));
    }

    #[test]
    fn partial_revert_does_not_count() {
        let before = manifests(2, "");
        let after = manifests(1, "attach: none");
        assert!(!is_reverted(&before, &after, &manifests(1, "")));
        assert!(!is_reverted(&before, &after, &manifests(2, "attach: none")));
        assert!(is_reverted(&before, &after, &manifests(3, "")));
    }

    #[test]
    fn undo_crosses_no_change_of_quorum() {
        let before = manifests(1, "");
        let found = |change: fn(&mut Desired)| {
            let mut after = before.clone();
            change(&mut after);
            obstacle(&before, &after).unwrap_or_default()
        };
        assert_eq!(found(|it| *it = manifests(2, "attach: none")), "");
        assert_eq!(found(|it| drop(it.nodes.pop_last())), "the voters");
        assert_eq!(found(|it| it.cluster.tie_breaker = TieBreaker::Git), "`tieBreaker`");
        assert_eq!(
            found(|it| it.nodes.values_mut().next().unwrap().address.set_port(1)),
            "the address of a"
        );
        assert_eq!(
            found(|it| *it = manifests(1, "partition: available")),
            "`partition` for 10.0.1.1"
        );
    }
}
