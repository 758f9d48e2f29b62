//! Defines a generation: one desired state, with the rankings that are computed once from it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::Ranking;
use super::spread::Buckets;
use rendezvip_manifest::desired::{Desired, Node, Pool, Spread};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// A desired state, the label of the revision it came from, and its ranking.
#[derive(Debug)]
pub struct Generation {
    /// The desired state.
    pub desired: Arc<Desired>,
    /// A label such as `main@sha1:…`, for display only. The digest identifies the generation.
    pub revision: String,
    /// The order of the nodes for each VIP.
    pub ranking: Ranking,
    /// The servers of each group of clients, if a pool has `spread`.
    buckets: Option<Buckets>,
    manifests_digest: Digest,
}

impl Generation {
    /// Works out the ranking.
    pub fn new(desired: Arc<Desired>, revision: String) -> Self {
        let ranking = Ranking::new(&desired);
        let has_spread = desired.pools.values().any(|pool| pool.spread != Spread::None);
        let buckets = has_spread.then(|| Buckets::new(&desired));
        Self { manifests_digest: desired.manifests_digest(), desired, revision, ranking, buckets }
    }

    /// The order of the nodes for each bucket of clients, if a pool has `spread`.
    pub const fn buckets(&self) -> Option<&Buckets> {
        self.buckets.as_ref()
    }

    /// The digest of the desired state.
    pub fn digest(&self) -> Digest {
        self.desired.digest
    }

    /// The digest without the nodes of a roster, by which the source and the status know it.
    pub const fn manifests_digest(&self) -> Digest {
        self.manifests_digest
    }

    /// The declared nodes.
    pub fn names(&self) -> BTreeSet<NodeName> {
        self.desired.nodes.keys().cloned().collect()
    }

    /// The nodes that the declarations allow to own VIPs of a pool, whatever their health.
    pub fn possible_owners(&self, pool: &Pool) -> impl Iterator<Item = &NodeName> {
        self.desired
            .nodes
            .iter()
            .filter(|(_, node)| is_possible_owner(pool, node))
            .map(|(name, _)| name)
    }

    /// Whether the node `name` is one of the pool's [`Self::possible_owners`].
    pub fn has_possible_owner(&self, pool: &Pool, name: &NodeName) -> bool {
        self.desired.nodes.get(name).is_some_and(|node| is_possible_owner(pool, node))
    }

    /// The owner that the manifests alone imply, as `rendezvip render` computes it: the owner while
    /// all nodes are healthy. The manifests name none for the address of a Service, or if the nodes
    /// come from a roster.
    pub fn planned_owner(&self, vip: Vip) -> Option<&NodeName> {
        if self.desired.has_roster() {
            return None;
        }
        let pool = self.pool_of(vip).filter(|pool| !pool.is_on_demand())?;
        let succession = self.ranking.succession(self.ranking.index_of(vip)?);
        let mut nodes = succession.filter_map(|node| self.ranking.nodes().get(usize::from(node)));
        nodes.find(|node| self.has_possible_owner(pool, node))
    }

    /// The pool that declares the VIP.
    pub fn pool_of(&self, vip: Vip) -> Option<&Pool> {
        self.desired.pools.get(self.ranking.declaring(vip)?)
    }

    /// Whether the VIP is served only while a node offers it.
    pub fn is_on_demand(&self, vip: Vip) -> bool {
        self.pool_of(vip).is_some_and(Pool::is_on_demand)
    }

    /// Whether a pool declares the VIP.
    pub fn declares(&self, vip: Vip) -> bool {
        self.ranking.index_of(vip).is_some()
    }
}

/// Whether the declarations allow the node to own VIPs of the pool.
pub fn is_possible_owner(pool: &Pool, node: &Node) -> bool {
    node.weight > 0 && !node.cordon && pool.selects(node)
}

/// The desired state is encoded as JSON, so that a new field needs no new format of recordings.
/// Descriptions and DNS names are left out, because no decision depends on them.
impl Serialize for Generation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut desired = Desired::clone(&self.desired);
        for pool in desired.pools.values_mut() {
            pool.about = Default::default();
            pool.names.clear();
        }
        let desired = serde_json::to_string(&desired).map_err(S::Error::custom)?;
        (desired, &self.revision).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Generation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (desired, revision) = <(String, String)>::deserialize(deserializer)?;
        let desired = serde_json::from_str(&desired).map_err(de::Error::custom)?;
        Ok(Self::new(Arc::new(desired), revision))
    }
}
