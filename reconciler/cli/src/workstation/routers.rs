//! Addresses that probably belong to routers, and therefore should not become VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use rendezvip_manifest::check::{NextHop, Probe};
use rendezvip_manifest::desired::Desired;

/// The routers that the manifests name and the usual ones of these subnets, each with a
/// description.
pub(crate) fn likely(desired: &Desired, subnets: &BTreeSet<IpNet>) -> BTreeMap<IpAddr, String> {
    let mut routers = BTreeMap::new();
    for subnet in subnets {
        let first = subnet.hosts().find(|address| *address != subnet.network());
        let last = subnet.hosts().next_back().filter(IpAddr::is_ipv4);
        for address in first.into_iter().chain(last) {
            routers.insert(address, format!("a usual address for the router of {subnet}"));
        }
    }
    for (name, pool) in &desired.pools {
        let mut named = pool.neighbours.clone();
        if let Some(uplink) = &pool.uplink {
            named.extend(&uplink.gateways);
        }
        for check in pool.checks.values() {
            if let Probe::NextHop(NextHop::Towards(address) | NextHop::On(address, _)) = check.probe
            {
                named.insert(address);
            }
        }
        for address in named {
            routers.insert(address, format!("a router or neighbour of pool {name}"));
        }
    }
    routers
}

/// The known subnet of an address, or else the usual /24 or /64.
pub(crate) fn subnet_of(address: IpAddr, known: &BTreeSet<IpNet>) -> IpNet {
    if let Some(subnet) = known.iter().find(|subnet| subnet.contains(&address)) {
        return *subnet;
    }
    IpNet::new_assert(address, if address.is_ipv4() { 24 } else { 64 }).trunc()
}
