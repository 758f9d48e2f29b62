//! The desired state that a repository declares, once it is checked: plain values, no spans,
//! nothing that can be wrong.
//!
//! In: nothing; `manifest` builds these. Out: [`Desired`], the input of every decision.
//! Not here: reading YAML, diagnostics (`manifest`), who owns what (`placement`).

use std::collections::BTreeMap;
use std::time::Duration;

pub use super::about::About;
use super::check::Check;
use super::field::Field;
pub use super::kinds::cluster::{
    Cluster, Failover, NodesFrom, PlacementMode, Profile, Rollout, StatusLayout, TieBreaker,
};
pub use super::kinds::node::{MAX_OTHER_ADDRESSES, Node};
pub use super::kinds::pool_kind::PoolKind;
pub use super::kinds::vip_pool::{Attach, Failback, IfAllFail, Partition, Pool, Spread};
use super::kinds::{cluster, node, vip_pool};
use super::release_0_7::Readings;
pub use super::services::Services;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, NodeName, PoolName};

/// Everything that a revision of the repository declares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Desired {
    /// The one Cluster document.
    pub cluster: Cluster,
    /// Every declared node, by name.
    pub nodes: BTreeMap<NodeName, Node>,
    /// Every pool, by name.
    pub pools: BTreeMap<PoolName, Pool>,
    /// Digest of all of the above: the *generation*. Nodes behave alike in two desired states with
    /// one digest.
    pub digest: Digest,
    /// Whether 0.7.0 gives the same manifests another meaning.
    pub readings: Readings,
}

impl Desired {
    /// Whether the nodes come from a roster instead of Node documents.
    pub const fn has_roster(&self) -> bool {
        self.cluster.nodes_from.is_some()
    }

    /// Whether `nodesFrom` selects a Node of Kubernetes with these labels.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let Some(from) = &self.cluster.nodes_from else { return false };
        from.selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    }

    /// Whether any pool needs a quorum.
    pub fn has_strict_pool(&self) -> bool {
        self.pools.values().any(|pool| pool.partition == Partition::Strict)
    }

    /// The fields in use that nodes of the last release refuse.
    pub fn later_fields(&self) -> Vec<&'static Field> {
        let of_cluster = cluster::FIELDS
            .iter()
            .filter(|row| (row.is_later)(&self.cluster))
            .map(|row| &row.field);
        let of_nodes = node::FIELDS
            .iter()
            .filter(|row| self.nodes.values().any(row.is_later))
            .map(|row| &row.field);
        let of_pools = vip_pool::FIELDS.iter().filter(|row| self.pools.values().any(row.is_later));
        of_cluster.chain(of_nodes).chain(of_pools.map(|row| &row.field)).collect()
    }

    /// How long a silent owner of this pool may be merely paused.
    pub fn patience(&self, pool: &Pool) -> Duration {
        pool.patience.unwrap_or(self.cluster.failover.patience)
    }

    /// The longest patience of the cluster and its pools.
    pub fn longest_patience(&self) -> Duration {
        self.pools
            .values()
            .filter_map(|pool| pool.patience)
            .fold(self.cluster.failover.patience, Duration::max)
    }

    /// How long this pool stays with a silent owner.
    pub fn wait(&self, pool: &Pool) -> Duration {
        if pool.is_single_instance() { self.patience(pool) } else { Duration::ZERO }
    }

    /// Whether the pool's service may run on only one node. A pool that ends connections at a move,
    /// but does not wait for a paused owner, has a service that runs everywhere.
    pub fn runs_once(&self, pool: &Pool) -> bool {
        pool.single_instance || !self.wait(pool).is_zero()
    }

    /// Whether the pool's checks are meant to pass on one node only, as for a database's primary.
    /// An active-standby pool, as for a broker, expects a healthy standby instead.
    pub fn follows_primary(&self, pool: &Pool) -> bool {
        let has_primary = pool.single_instance
            || !pool.finish.is_zero()
            || pool.if_all_fail == IfAllFail::Release;
        (self.runs_once(pool) && has_primary) || pool.has_cold_standbys()
    }

    /// The number of nodes that `strict` pools need.
    pub fn quorum(&self) -> usize {
        if self.nodes.len() == 2 && self.cluster.tie_breaker == TieBreaker::Git {
            1
        } else {
            self.nodes.len() / 2 + 1
        }
    }

    /// The number of VIPs in all pools.
    pub fn vips(&self) -> usize {
        self.pools.values().map(|pool| pool.addresses.len()).sum()
    }

    /// The checks that this node has to run: those of the pools that select it and that
    /// `is_allowed` on it.
    pub fn checks_on(
        &self,
        node: &NodeName,
        is_allowed: impl Fn(&Pool) -> bool,
    ) -> BTreeMap<CheckName, Check> {
        let mut checks = BTreeMap::new();
        let Some(node) = self.nodes.get(node).filter(|node| node.weight > 0) else { return checks };
        let pools = self
            .pools
            .values()
            .filter(|pool| !pool.checks.is_empty() && pool.selects(node) && is_allowed(pool));
        for (name, check) in pools.flat_map(|pool| &pool.checks) {
            let known =
                checks.entry(name.clone()).or_insert_with(|| check.clone().on(node.address.ip()));
            // `localhost:80` and `127.0.0.1:80` share a name. The stricter one counts.
            known.is_localhost &= check.is_localhost;
        }
        checks
    }
}
