//! Reads the desired state in recordings of format 1. It is not JSON there, and has only the fields
//! of the first builds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use rendezvip_manifest::desired::{Cluster, Desired, Failover, Node, PlacementMode, Profile};
use rendezvip_manifest::release_0_7::Readings;
use rendezvip_manifest::stored::FirstFields;
use rendezvip_placement::generation::Generation;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, NodeName, PoolName};

/// The content of `Event::Loaded`.
#[derive(Deserialize)]
pub(crate) struct FirstGeneration {
    name: ClusterName,
    placement: PlacementMode,
    heartbeat: Duration,
    profile: Profile,
    nodes: BTreeMap<NodeName, FirstNode>,
    pools: BTreeMap<PoolName, FirstFields>,
    digest: Digest,
    revision: String,
}

#[derive(Deserialize)]
struct FirstNode {
    labels: BTreeMap<String, String>,
    address: SocketAddr,
    weight: u8,
    cordon: bool,
}

impl From<FirstGeneration> for Generation {
    fn from(first: FirstGeneration) -> Self {
        let FirstGeneration { name, placement, heartbeat, profile, nodes, pools, digest, revision } =
            first;
        let failover = Failover::declared(heartbeat, profile);
        let cluster = Cluster {
            name,
            placement,
            failover,
            tie_breaker: Default::default(),
            nodes_from: None,
            status_layout: Default::default(),
            borders: Default::default(),
            allow_empty: false,
            rollout: Default::default(),
        };
        let node = |FirstNode { labels, address, weight, cordon }| Node {
            labels,
            weight,
            cordon,
            ..Node::at(address)
        };
        let nodes = nodes.into_iter().map(|(name, first)| (name, node(first))).collect();
        let pools = pools.into_iter().map(|(name, pool)| (name, pool.into())).collect();
        Self::new(
            Arc::new(Desired { cluster, nodes, pools, digest, readings: Readings::OnlyFormer }),
            revision,
        )
    }
}
