//! The routes of uplinks: interfaces on which only the owner of a VIP has an address.
//!
//! In: the generation in force, how its VIPs stand on the host. Out: [`UplinkRoute`]s for the host. Not here: the kernel's routes
//! (`agent`), the interface of a VIP (`placement`).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;

use super::Engine;
use super::host::{Standing, UplinkRoute};
use crate::digest::Digest;
use crate::manifest::uplink::Uplink;
use crate::vip::Vip;

/// The present routes.
#[derive(Debug, Default)]
pub(super) struct Uplinks {
    pub routes: Arc<BTreeSet<UplinkRoute>>,
    /// Each subnet of an uplink with its VIPs.
    subnets: Vec<(Uplink, IpNet, Vec<Vip>)>,
    /// The generation that they are from.
    follows: Option<Digest>,
}

impl Engine {
    /// A node without a view goes by its newest generation, as for the VIPs that it serves alone.
    pub(super) fn choose_routes(&mut self) {
        let Some(generation) = self.in_force().or_else(|| self.generations.newest()) else { return };
        if self.uplinks.follows != Some(generation.digest()) {
            let mut subnets = Vec::new();
            for (pool, uplink) in generation.desired.pools.values().filter_map(|it| Some((it, it.uplink.as_ref()?))) {
                let inside =
                    |net: &IpNet| pool.addresses.iter().copied().filter(|vip| net.contains(&vip.address())).collect();
                subnets.extend(uplink.subnets.iter().map(|net| (uplink.clone(), *net, inside(net))));
            }
            (self.uplinks.follows, self.uplinks.subnets) = (Some(generation.digest()), subnets);
        }
        let mut routes = BTreeSet::new();
        for (uplink, subnet, vips) in &self.uplinks.subnets {
            let standings = vips.iter().filter_map(|vip| self.vips.on_host().get(*vip));
            let Some(is_owner) = standings.map(|it| matches!(it, Standing::Serving { .. })).max() else { continue };
            let route = |to, gateway| UplinkRoute { interface: uplink.interface.clone(), to, gateway, is_owner };
            routes.extend((subnet.prefix_len() < subnet.max_prefix_len()).then(|| route(*subnet, None)));
            let any: IpAddr =
                if subnet.addr().is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            let gateway = uplink.gateways.iter().find(|gateway| gateway.is_ipv4() == any.is_ipv4());
            routes.extend(gateway.map(|gateway| route(IpNet::new_assert(any, 0), Some(*gateway))));
        }
        if routes != *self.uplinks.routes {
            self.uplinks.routes = Arc::new(routes);
        }
    }

    /// Whether any check fails on this node.
    pub fn has_failing_checks(&self) -> bool {
        !self.eligibility.failing.is_empty()
    }

    /// Whether the VIP is a gateway, and a next hop that its pool checks does not answer this node.
    pub fn lacks_next_hop(&self, vip: Vip) -> bool {
        let pool = self.in_force().and_then(|generation| generation.pool_of(vip)).filter(|pool| pool.gateway);
        let mut checks = pool.into_iter().flat_map(|pool| &pool.checks);
        checks.any(|(name, check)| check.is_for_next_hop() && self.eligibility.failing.contains(name))
    }
}
