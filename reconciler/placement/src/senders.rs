//! Chooses the VIPs that a host uses as source addresses for its own outgoing connections. The
//! agent installs the routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::Serialize;

use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_types::vip::Vip;

/// The source addresses of a host, by destination. Everything else leaves from the host's own
/// address.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Senders {
    /// The VIP for each network. The smallest network that contains a destination counts.
    pub networks: BTreeMap<IpNet, Vip>,
    /// Addresses of the cluster's nodes. A host reaches them from its own address, as heartbeats
    /// have to.
    pub nodes: BTreeSet<IpAddr>,
}

impl Senders {
    /// The source addresses of a host that has the VIPs for which `has` is true.
    pub fn of(desired: &Desired, has: impl Fn(Vip) -> bool) -> Self {
        let mut networks = BTreeMap::new();
        for pool in desired.pools.values().filter(|pool| !pool.sends_to.is_empty()) {
            let senders = sending(pool, &has);
            for network in &pool.sends_to {
                if let Some(vip) =
                    senders.iter().find(|vip| vip.is_ipv4() == network.addr().is_ipv4())
                {
                    networks.insert(*network, *vip);
                }
            }
        }
        if networks.is_empty() {
            return Self::default();
        }
        Self { networks, nodes: desired.nodes.values().map(|node| node.address.ip()).collect() }
    }
}

/// The networks for which `vip` is the source address, on a host that has the VIPs for which `has`
/// is true.
pub fn destinations(pool: &Pool, vip: Vip, has: impl Fn(Vip) -> bool) -> Vec<IpNet> {
    if !sending(pool, has).contains(&vip) {
        return Vec::new();
    }
    pool.sends_to.iter().copied().filter(|net| net.addr().is_ipv4() == vip.is_ipv4()).collect()
}

/// `any network`, or `198.51.100.0/24, 203.0.113.7/32`.
pub fn in_words(networks: &[IpNet]) -> String {
    if networks.iter().any(|net| net.prefix_len() == 0) {
        return "any network".to_owned();
    }
    networks.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The VIPs that a host with these VIPs sends from, if the pool has a `source`: the lowest address
/// of each family.
pub fn sending(pool: &Pool, has: impl Fn(Vip) -> bool) -> Vec<Vip> {
    let mut senders = Vec::new();
    for is_ipv4 in [true, false] {
        if pool.sends_to.iter().any(|net| net.addr().is_ipv4() == is_ipv4) {
            let lowest = pool
                .addresses
                .iter()
                .copied()
                .find(|vip| vip.is_ipv4() == is_ipv4 && !vip.is_link_local() && has(*vip));
            senders.extend(lowest);
        }
    }
    senders
}
