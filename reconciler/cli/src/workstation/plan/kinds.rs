//! Names the kind of each pool of a plan.

use std::collections::BTreeMap;

use super::SHOWN_POOLS;
use rendezvip_manifest::desired::{Desired, PoolKind};
use rendezvip_manifest::former_defaults::Defaults;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::some;

/// A line for each kind, with up to `limit` of its pools: `active-standby: db and mail`.
pub fn lines(desired: &Desired, limit: usize) -> Vec<String> {
    let mut by_kind: BTreeMap<PoolKind, Vec<&PoolName>> = BTreeMap::new();
    for (name, pool) in &desired.pools {
        by_kind.entry(pool.kind()).or_default().push(name);
    }
    by_kind.into_iter().map(|(kind, pools)| format!("{kind}: {}", some(pools, limit))).collect()
}

/// Says that the plan reads some pools as 0.7.0 does, because the nodes still do.
pub fn former_defaults_note(desired: &Desired) -> Option<String> {
    let pools: Vec<_> = desired.affected_pools().iter().map(|pool| pool.name).collect();
    if desired.defaults() == Defaults::Current || pools.is_empty() {
        return None;
    }
    Some(format!(
        "the nodes still give pool {} the defaults of 0.7.0, until all of them run and are \
         upgraded; `rendezvip init --update` lists the choices",
        some(pools, SHOWN_POOLS)
    ))
}
