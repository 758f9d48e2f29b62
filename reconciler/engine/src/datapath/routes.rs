//! The routes that come and go with VIPs: source addresses for the host's own connections, and
//! routes through uplinks. On an uplink, only the owner of a VIP has an address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;

use crate::host::{UplinkRoute, VipOnHost};
use crate::ownership::Vips;
use rendezvip_manifest::desired::Desired;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::senders::Senders;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

/// A subnet of an uplink, and the VIPs in it.
#[derive(Debug)]
struct UplinkSubnet {
    interface: InterfaceName,
    subnet: IpNet,
    /// The uplink's gateway of the same address family.
    gateway: Option<IpAddr>,
    vips: Vec<Vip>,
}

impl UplinkSubnet {
    /// Adds the routes of this subnet, if the host serves one of its VIPs or still accepts traffic
    /// for one.
    fn add_routes(&self, vips: &Vips, routes: &mut BTreeSet<UplinkRoute>) {
        let mut on_host = self.vips.iter().filter_map(|vip| vips.on_host().get(*vip)).peekable();
        if on_host.peek().is_none() {
            return;
        }
        let is_owner = on_host.any(|state| matches!(state, VipOnHost::Serving { .. }));
        let route =
            |to, gateway| UplinkRoute { interface: self.interface.clone(), to, gateway, is_owner };
        if self.subnet.prefix_len() < self.subnet.max_prefix_len() {
            routes.insert(route(self.subnet, None));
        }
        if let Some(gateway) = self.gateway {
            let any: IpAddr = if gateway.is_ipv4() {
                Ipv4Addr::UNSPECIFIED.into()
            } else {
                Ipv6Addr::UNSPECIFIED.into()
            };
            routes.insert(route(IpNet::new_assert(any, 0), Some(gateway)));
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Routes {
    senders: Arc<Senders>,
    of_uplinks: Arc<BTreeSet<UplinkRoute>>,
    subnets: Vec<UplinkSubnet>,
    /// The generation at the last update.
    generation: Option<Digest>,
    /// The version of the served VIPs at the last update.
    served_vips: u64,
}

impl Routes {
    pub(crate) const fn senders(&self) -> &Arc<Senders> {
        &self.senders
    }

    pub(crate) const fn of_uplinks(&self) -> &Arc<BTreeSet<UplinkRoute>> {
        &self.of_uplinks
    }

    pub(crate) fn update(&mut self, generation: &Generation, vips: &Vips) {
        let is_new_generation = self.generation != Some(generation.digest());
        if is_new_generation {
            self.generation = Some(generation.digest());
            self.subnets = uplink_subnets(&generation.desired);
        }
        if is_new_generation || self.served_vips != vips.version() {
            self.served_vips = vips.version();
            let senders = Senders::of(&generation.desired, |vip| vips.serves(vip));
            if senders != *self.senders {
                self.senders = Arc::new(senders);
            }
        }
        let mut routes = BTreeSet::new();
        for subnet in &self.subnets {
            subnet.add_routes(vips, &mut routes);
        }
        if routes != *self.of_uplinks {
            self.of_uplinks = Arc::new(routes);
        }
    }
}

fn uplink_subnets(desired: &Desired) -> Vec<UplinkSubnet> {
    let mut subnets = Vec::new();
    for pool in desired.pools.values() {
        let Some(uplink) = &pool.uplink else { continue };
        for &subnet in &uplink.subnets {
            subnets.push(UplinkSubnet {
                interface: uplink.interface.clone(),
                subnet,
                gateway: uplink
                    .gateways
                    .iter()
                    .copied()
                    .find(|gateway| gateway.is_ipv4() == subnet.addr().is_ipv4()),
                vips: pool
                    .addresses
                    .iter()
                    .copied()
                    .filter(|vip| subnet.contains(&vip.address()))
                    .collect(),
            });
        }
    }
    subnets
}
