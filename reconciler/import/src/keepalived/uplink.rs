//! Finds the interface that becomes a pool's `uplink`.
//!
//! keepalived adds a VIP to any interface, with a route to its subnet. A node does the same only on
//! an uplink: elsewhere it needs an address of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::routers::Member;
use super::vips::VipConfig;
use crate::draft::Draft;
use rendezvip_manifest::uplink::Uplink;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

/// Returns the uplink for the VIPs of an instance or a sync group, if they need one.
pub(super) fn find(
    vips: &BTreeMap<Vip, VipConfig<'_>>,
    members: &[Member<'_>],
    draft: &Draft,
) -> Option<Uplink> {
    let interfaces: BTreeSet<&InterfaceName> =
        vips.values().filter_map(VipConfig::common_interface).collect();
    let has_several = interfaces.len() > 1;
    let addresses: Vec<Vip> = vips.keys().copied().collect();
    let mut candidates = Vec::new();
    for interface in interfaces {
        let Some(mut uplink) = with_subnets(interface, vips) else { continue };
        uplink.gateways = gateways(&uplink, members);
        // A host that sends adverts on an interface has an address there.
        let has_adverts = members.iter().any(|(_, instance)| instance.interface == *interface);
        let has_gateway = !uplink.gateways.is_empty();
        let is_needed = if has_adverts {
            has_several && has_gateway
        } else {
            has_several || has_gateway || uplink.subnets.iter().any(is_point_to_point)
        };
        let nodes = draft.nodes.values().map(|node| node.address);
        if is_needed && uplink.mistake(&addresses, nodes).is_none() {
            candidates.push(uplink);
        }
    }
    candidates.into_iter().max_by_key(|uplink| uplink.gateways.len())
}

/// An uplink without gateways, if subnets can tell the VIPs of this interface from all others.
fn with_subnets(interface: &InterfaceName, vips: &BTreeMap<Vip, VipConfig<'_>>) -> Option<Uplink> {
    let mut subnets = BTreeSet::new();
    let mut others = Vec::new();
    for (vip, config) in vips {
        if config.common_interface() != Some(interface) {
            others.push(vip.address());
        } else if vip.is_link_local() {
            return None;
        } else {
            let written = config.instance.subnets.get(vip).copied();
            subnets.insert(written.unwrap_or_else(|| vip.address().into()));
        }
    }
    let uplink = Uplink { interface: interface.clone(), subnets, gateways: BTreeSet::new() };
    if others.into_iter().any(|other| uplink.holds(other)) { None } else { Some(uplink) }
}

/// The first default gateway of each family on the uplink.
fn gateways(uplink: &Uplink, members: &[Member<'_>]) -> BTreeSet<IpAddr> {
    let mut by_family = BTreeMap::new();
    for route in members.iter().flat_map(|(_, instance)| &instance.default_routes) {
        let is_ipv4 = route.gateway.is_ipv4();
        let is_on_uplink = match &route.interface {
            Some(interface) => *interface == uplink.interface,
            None => uplink.holds(route.gateway),
        };
        if is_on_uplink && uplink.subnets.iter().any(|subnet| subnet.addr().is_ipv4() == is_ipv4) {
            by_family.entry(is_ipv4).or_insert(route.gateway);
        }
    }
    by_family.into_values().collect()
}

/// Whether a subnet has room for the VIP and a neighbour, but not for the hosts' own addresses.
fn is_point_to_point(subnet: &IpNet) -> bool {
    (1..=2).contains(&(subnet.max_prefix_len() - subnet.prefix_len()))
}
