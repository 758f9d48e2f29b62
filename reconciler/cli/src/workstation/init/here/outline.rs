//! The facts about a cluster that the installation of a host needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::shared::this_host;
use crate::workstation::init::settings::unusable;
use rendezvip_manifest::desired::Desired;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{ClusterName, NodeName, PoolName};
use rendezvip_types::phrase::some;

/// The names and addresses in a cluster's manifests.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Outline {
    pub cluster: ClusterName,
    pub nodes: BTreeMap<NodeName, SocketAddr>,
    pub pools: BTreeSet<PoolName>,
}

impl Outline {
    pub(crate) fn of(desired: &Desired) -> Result<Self, Failure> {
        if desired.has_roster() {
            let help = "install the Helm chart, or replace `nodesFrom` with Node documents";
            return Err(unusable("the cluster has `nodesFrom`, so it declares no nodes", help));
        }
        Ok(Self {
            cluster: desired.cluster.name.clone(),
            nodes: desired.nodes.iter().map(|(name, node)| (name.clone(), node.address)).collect(),
            pools: desired.pools.keys().cloned().collect(),
        })
    }

    /// The declared node whose address this host has. `help` is for a host that is none of them.
    pub(crate) fn own_node(&self, help: &str) -> Result<NodeName, Failure> {
        let addresses = this_host::addresses();
        let own = self.nodes.iter().filter(|(_, address)| addresses.contains(&address.ip()));
        let own: Vec<&NodeName> = own.map(|(name, _)| name).collect();
        if let [name] = own[..] {
            return Ok(name.clone());
        }
        let nodes = self.nodes.iter().map(|(name, address)| format!("{name}={}", address.ip()));
        let amount = if own.is_empty() { "none" } else { "several" };
        Err(unusable(
            &format!("this host has {amount} of the nodes' addresses: {}", some(nodes, 5)),
            help,
        ))
    }
}
