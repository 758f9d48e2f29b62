//! Short constructors of desired states and members for the tests of this module.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::node_eligibility::NodeEligibility;
use rendezvip_manifest::desired::{Cluster, Desired, Failover, Node, PlacementMode, Pool};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

pub(super) type Members = BTreeMap<NodeName, Arc<NodeEligibility>>;

/// A cluster of these nodes (`name` or `name=weight`), without pools.
pub(super) fn cluster(nodes: &[&str]) -> Desired {
    let node = |(at, text): (usize, &&str)| {
        let (name, weight) = text.split_once('=').unwrap_or((text, "1"));
        let address = format!("10.255.{}.{}:7847", at / 250, at % 250 + 1).parse().unwrap();
        let node = Node { weight: weight.parse().unwrap(), ..Node::at(address) };
        (name.parse().unwrap(), node)
    };
    Desired {
        cluster: Cluster {
            tie_breaker: Default::default(),
            nodes_from: None,
            status_layout: Default::default(),
            name: "lab".parse().unwrap(),
            placement: PlacementMode::Balanced,
            failover: Failover::default(),
            borders: Default::default(),
            allow_empty: false,
            rollout: Default::default(),
        },
        nodes: nodes.iter().enumerate().map(node).collect(),
        pools: BTreeMap::new(),
        digest: Digest::default(),
        readings: Default::default(),
    }
}

/// A pool of `count` IPv4 addresses from `first` on.
pub(super) fn pool(first: &str, count: u32) -> Pool {
    let first = u32::from(first.parse::<std::net::Ipv4Addr>().unwrap());
    let vip = |at: u32| Vip::new(std::net::Ipv4Addr::from(first + at).into()).unwrap();
    Pool { addresses: (0..count).map(vip).collect(), ..Pool::default() }
}

/// A node whose `eth0` has these subnets.
pub(super) fn member(nets: &[&str]) -> NodeEligibility {
    let nets = nets.iter().map(|net| net.parse().unwrap()).collect();
    NodeEligibility {
        interfaces: BTreeMap::from([("eth0".parse().unwrap(), nets)]),
        ..NodeEligibility::default()
    }
}

/// Every declared node as a member that is eligible for everything.
pub(super) fn everybody(desired: &Desired) -> Members {
    let member = Arc::new(NodeEligibility::ideal(desired));
    desired.nodes.keys().map(|node| (node.clone(), Arc::clone(&member))).collect()
}
