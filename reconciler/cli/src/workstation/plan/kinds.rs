//! Names the kind of each pool of a plan.

use std::collections::BTreeMap;

use rendezvip_manifest::desired::{Desired, PoolKind};
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::some;

/// A line for each kind, with up to `limit` of its pools: `active-standby: db and mail`.
pub(super) fn lines(desired: &Desired, limit: usize) -> Vec<String> {
    let mut by_kind: BTreeMap<PoolKind, Vec<&PoolName>> = BTreeMap::new();
    for (name, pool) in &desired.pools {
        by_kind.entry(pool.kind()).or_default().push(name);
    }
    by_kind.into_iter().map(|(kind, pools)| format!("{kind}: {}", some(pools, limit))).collect()
}
