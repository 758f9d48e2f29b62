//! A pair as plain values, for the unit tests of claims, beacons and meetings.

use std::sync::Arc;

use super::pool_facts::Situation;
use super::possession::{Evidence, Table};
use super::vips::{Attachment, Vips};
use crate::fixture::{eth0, generation_of_pair, me, peer};
use rendezvip_manifest::desired::Pool;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// The indexes of the nodes.
pub(crate) const ME: usize = 0;
pub(crate) const PEER: usize = 1;

pub(crate) fn web() -> PoolName {
    "web".parse().unwrap()
}

/// Two nodes, and the pool `web` with two VIPs.
pub(crate) struct TwoNodes {
    pub generation: Arc<Generation>,
    pub names: [NodeName; 2],
    pub hosts: [NodeEligibility; 2],
    /// The node to which the view assigns each VIP.
    pub owners: [usize; 2],
}

impl TwoNodes {
    /// Healthy nodes, and a pool with these further fields. The peer owns both VIPs.
    pub(crate) fn new(fields: &str) -> Self {
        let generation =
            generation_of_pair(&format!("addresses: [10.99.0.100, 10.99.1.100], {fields}"));
        let host = NodeEligibility::ideal(&generation.desired);
        Self { generation, names: [me(), peer()], hosts: [host.clone(), host], owners: [PEER; 2] }
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.generation.desired.pools[&web()]
    }

    pub(crate) fn vip(&self, index: usize) -> Vip {
        self.pool().addresses[index]
    }

    /// The state of a node that serves the VIPs with these indexes.
    pub(crate) fn serving(&self, indexes: &[usize]) -> Vips {
        let mut vips = Vips::default();
        for vip in indexes.iter().map(|index| self.vip(*index)) {
            vips.start_alone(vip, Attachment::new(&eth0(), self.pool(), vip));
        }
        vips
    }

    /// Lets the check `service` fail on a node.
    pub(crate) fn break_service(&mut self, node: usize) {
        self.hosts[node].failing.insert("service".parse().unwrap());
    }

    pub(crate) fn situation(&self) -> Situation<'_> {
        let members = self.names.iter().zip(&self.hosts);
        Situation::undisturbed(&self.names[ME], &self.hosts[ME], members, self)
    }
}

impl Table for TwoNodes {
    fn evidence(&self, vip: Vip) -> Evidence<'_> {
        let index = self.pool().addresses.binary_search(&vip).unwrap();
        let owner = Some(&self.names[self.owners[index]]);
        Evidence { assigned: owner, former: owner, ..Evidence::default() }
    }
}
