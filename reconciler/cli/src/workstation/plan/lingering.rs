//! Says where open connections stay after the planned moves, and for how long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::SHOWN_POOLS;
use super::forecast::{Interruption, Plan};
use rendezvip_types::duration::written;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;

/// Maximum number of sentences, and of nodes in one of them.
const MAX_SHOWN: usize = 5;

/// The pools with one linger, and their former owners.
#[derive(Default)]
struct Group<'a> {
    pools: BTreeSet<&'a PoolName>,
    nodes: BTreeSet<&'a NodeName>,
    has_untried_path: bool,
}

/// A sentence for each linger among the pools that move, the longest first.
pub(super) fn sentences(plan: &Plan) -> Vec<String> {
    let mut groups: BTreeMap<Duration, Group<'_>> = BTreeMap::new();
    for one in plan.moves.iter() {
        let is_untried = match plan.interruption(one) {
            Interruption::None => false,
            Interruption::NoneExpected => true,
            _ => continue,
        };
        let Some(pool) = plan.after.desired.pools.get(&one.pool) else { continue };
        let group = groups.entry(pool.linger()).or_default();
        group.has_untried_path |= is_untried;
        group.pools.insert(&one.pool);
        group.nodes.extend(&one.from);
    }
    let mut sentences = Vec::new();
    for (linger, Group { pools, nodes, has_untried_path }) in
        groups.into_iter().rev().take(MAX_SHOWN)
    {
        let condition = if has_untried_path { ", if forwarded packets arrive there" } else { "" };
        sentences.push(format!(
            "Open connections to {} stay on {} for up to {}{condition}.",
            some(pools, SHOWN_POOLS),
            some(nodes, MAX_SHOWN),
            written(linger)
        ));
    }
    sentences
}
