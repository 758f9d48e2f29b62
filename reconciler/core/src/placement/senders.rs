//! The VIP that a host sends from: the source address of new connections that its own programs open.
//!
//! In: the desired state, the VIPs that the host has. Out: [`Senders`]. Not here: the routes that make the kernel choose it (`agent`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::Serialize;

use crate::manifest::desired::{Desired, Pool};
use crate::vip::Vip;

/// The source addresses of a host, by destination. Everything else leaves from the host's own address.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Senders {
    /// The VIP for each network. The smallest network that contains a destination counts.
    pub networks: BTreeMap<IpNet, Vip>,
    /// Addresses of the cluster's nodes. A host reaches them from its own address, as heartbeats have to.
    pub nodes: BTreeSet<IpAddr>,
}

impl Senders {
    /// Those of a host with these VIPs.
    pub fn of(desired: &Desired, has: impl Fn(Vip) -> bool) -> Self {
        let mut networks = BTreeMap::new();
        for pool in desired.pools.values().filter(|pool| !pool.sends_to.is_empty()) {
            let senders = sending(pool, &has);
            networks.extend(
                pool.sends_to
                    .iter()
                    .filter_map(|net| Some((*net, *senders.iter().find(|vip| vip.is_ipv4() == net.addr().is_ipv4())?))),
            );
        }
        if networks.is_empty() {
            return Self::default();
        }
        Self { networks, nodes: desired.nodes.values().map(|node| node.address.ip()).collect() }
    }
}

/// The networks to which a host with these VIPs sends from this one, if any.
pub fn destinations(pool: &Pool, vip: Vip, has: impl Fn(Vip) -> bool) -> Vec<IpNet> {
    let is_sender = sending(pool, has).contains(&vip);
    pool.sends_to.iter().copied().filter(|net| is_sender && net.addr().is_ipv4() == vip.is_ipv4()).collect()
}

/// `any network`, or `198.51.100.0/24, 203.0.113.7/32`.
pub fn in_words(networks: &[IpNet]) -> String {
    if networks.iter().any(|net| net.prefix_len() == 0) {
        return "any network".to_owned();
    }
    networks.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The VIPs that a host with these VIPs sends from, if the pool has a `source`: the lowest address of each family.
pub fn sending(pool: &Pool, has: impl Fn(Vip) -> bool) -> Vec<Vip> {
    let lowest = |ipv4: bool| {
        pool.addresses.iter().copied().find(|vip| vip.is_ipv4() == ipv4 && !vip.is_link_local() && has(*vip))
    };
    let families = pool.sends_to.iter().map(|net| net.addr().is_ipv4()).collect::<BTreeSet<bool>>();
    families.into_iter().rev().filter_map(lowest).collect()
}
