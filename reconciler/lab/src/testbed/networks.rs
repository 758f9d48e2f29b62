//! Chooses the subnets of a lab's networks, and the hosts' own addresses in them.
//!
//! No configuration says which subnets a host has. So each VIP gets a subnet around it: a /24 or a
//! /64, unless another prefix fits better.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

/// Prefix lengths in the order in which they are tried. The first is the usual one.
const LENGTHS4: [u8; 8] = [24, 25, 26, 27, 22, 20, 16, 12];
const LENGTHS6: [u8; 6] = [64, 112, 120, 48, 32, 16];

/// A layer-2 network with VIPs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Network {
    /// The network's VIPs.
    pub vips: BTreeSet<IpAddr>,
    /// The network's subnets.
    pub subnets: Vec<IpNet>,
    /// Whether a subnet overlaps with one of another network. Hosts then cannot tell where an
    /// answer goes.
    pub is_ambiguous: bool,
    /// Hosts on the networks before this one, which have other addresses.
    others: usize,
}

impl Network {
    /// The addresses of the `number`th host on this network, counted from 0.
    pub(crate) fn addresses(&self, number: usize) -> Vec<IpNet> {
        let free = |subnet: &IpNet| {
            let address = descending(*subnet)
                .filter(|address| !self.vips.contains(address))
                .nth(self.others + number)?;
            IpNet::new(address, subnet.prefix_len()).ok()
        };
        self.subnets.iter().filter_map(free).collect()
    }
}

/// The network of each interface, around its addresses. Each of the `hosts` has every interface.
pub(crate) fn networks(
    addresses: &BTreeMap<String, BTreeSet<IpAddr>>,
    hosts: usize,
) -> BTreeMap<String, Network> {
    let all: BTreeSet<IpAddr> = addresses.values().flatten().copied().collect();
    let mut networks = BTreeMap::new();
    let mut others = 0;
    for (interface, vips) in addresses.iter().filter(|(_, vips)| !vips.is_empty()) {
        let elsewhere: BTreeSet<IpAddr> = all.difference(vips).copied().collect();
        let mut network = Network { vips: vips.clone(), others, ..Network::default() };
        // The client needs an address too.
        others += hosts + 1;
        for vip in vips {
            if !network.subnets.iter().any(|subnet| subnet.contains(vip)) {
                let subnet = around(*vip, vips, &elsewhere, others);
                network.is_ambiguous |= elsewhere.iter().any(|other| subnet.contains(other));
                network.subnets.push(subnet);
            }
        }
        networks.insert(interface.clone(), network);
    }
    networks
}

/// A subnet for a VIP in which no VIP is the address of the network or the broadcast address,
/// without VIPs of other networks.
fn around(
    vip: IpAddr,
    own: &BTreeSet<IpAddr>,
    elsewhere: &BTreeSet<IpAddr>,
    needed: usize,
) -> IpNet {
    let lengths: &[u8] = if vip.is_ipv4() { &LENGTHS4 } else { &LENGTHS6 };
    for length in lengths {
        let subnet = subnet_of(vip, *length);
        if own.contains(&subnet.network())
            || own.contains(&subnet.broadcast())
            || elsewhere.iter().any(|other| subnet.contains(other))
        {
            continue;
        }
        let free = descending(subnet).filter(|address| !own.contains(address));
        if free.take(needed).count() == needed {
            return subnet;
        }
    }
    subnet_of(vip, lengths[0])
}

fn subnet_of(address: IpAddr, length: u8) -> IpNet {
    IpNet::new(address, length).unwrap_or(IpNet::from(address)).trunc()
}

/// The addresses of hosts in a subnet, the last one first.
fn descending(subnet: IpNet) -> impl Iterator<Item = IpAddr> {
    (1..)
        .map_while(move |distance| below(subnet.broadcast(), distance))
        .take_while(move |address| subnet.contains(address) && *address != subnet.network())
}

fn below(address: IpAddr, distance: u32) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(v4) => IpAddr::V4(v4.to_bits().checked_sub(distance)?.into()),
        IpAddr::V6(v6) => IpAddr::V6(v6.to_bits().checked_sub(distance.into())?.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The networks of one host with these addresses on eth0 and eth1.
    fn two_networks(first: &[&str], second: &[&str]) -> Vec<Network> {
        let addresses = [("eth0", first), ("eth1", second)].map(|(interface, vips)| {
            (interface.to_owned(), vips.iter().map(|vip| vip.parse().unwrap()).collect())
        });
        networks(&addresses.into(), 1).into_values().collect()
    }

    /// Pools of MetalLB often are a whole CIDR, and two networks may have VIPs in one /24.
    #[test]
    fn subnets_avoid_addresses_in_use() {
        let both = two_networks(&["10.0.5.9", "10.7.0.255"], &["10.0.5.200"]);
        assert!(both.iter().all(|network| !network.is_ambiguous));
        for (network, other) in [(&both[0], &both[1]), (&both[1], &both[0])] {
            for subnet in &network.subnets {
                assert!(!other.vips.iter().any(|vip| subnet.contains(vip)), "{both:?}");
                assert!(!network.vips.contains(&subnet.broadcast()), "{both:?}");
            }
            let own = network.addresses(0);
            assert!(
                !own.is_empty() && own.iter().all(|net| !network.vips.contains(&net.addr())),
                "{both:?}"
            );
            assert_ne!(own, network.addresses(1));
        }
    }
    /// Real networks do not look like this, but samples do: no subnet holds one address and not its
    /// neighbours.
    #[test]
    fn overlap_is_noticed() {
        let both = two_networks(&["10.0.0.16"], &["10.0.0.17"]);
        assert!(both[0].is_ambiguous);
        assert_ne!(both[0].addresses(0), both[1].addresses(0));
    }
}
