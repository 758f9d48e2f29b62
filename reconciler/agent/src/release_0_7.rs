//! Needed only beside 0.7.0.

use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::release_0_7::Defaults;
use rendezvip_types::phrase::some;

/// Maximum number of pools that a line names.
const NAMED_POOLS: usize = 100;

/// Names the pools that keep the defaults of 0.7.0, and later those that have lost them.
#[derive(Default)]
pub(crate) struct DefaultsLog {
    /// The pools that have those defaults in the newest revision.
    with_former_defaults: Option<String>,
}

impl DefaultsLog {
    pub(crate) fn note(&mut self, loaded: &Desired) {
        let affected = loaded.affected_pools();
        let pools = some(affected.iter().map(|pool| pool.name), NAMED_POOLS);
        if affected.is_empty() {
            self.with_former_defaults = None;
        } else if loaded.defaults() == Defaults::Current {
            if self.with_former_defaults.take().is_some() {
                tracing::warn!(
                    pools,
                    "all nodes are upgraded; these pools now have one owner each, and a move ends their connections"
                );
            }
        } else if self.with_former_defaults.replace(pools.clone()).as_ref() != Some(&pools) {
            tracing::warn!(
                pools,
                "these pools keep the defaults of 0.7.0 until all nodes run and are upgraded; `rendezvip init --update` lists the choices"
            );
        }
    }
}
