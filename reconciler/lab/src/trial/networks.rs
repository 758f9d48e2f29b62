//! The networks of a trial, and the hosts' own addresses on them.
//!
//! In: the VIPs of each pool, and the interface that carries them on each host. Out: [`Network`]s,
//! one for each set of interfaces that pools share, with subnets that hold the VIPs. Not here: the
//! links themselves (`trial`).
//!
//! No configuration says which subnets a host has. So each VIP gets a subnet around it: a /24 or a
//! /64, unless another prefix fits better.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

/// Prefix lengths in the order in which they are tried. The first is the usual one.
const LENGTHS4: [u8; 8] = [24, 25, 26, 27, 22, 20, 16, 12];
const LENGTHS6: [u8; 6] = [64, 112, 120, 48, 32, 16];

/// VIPs with the same interfaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Carried {
    /// The VIPs.
    pub vips: BTreeSet<IpAddr>,
    /// The interface for the VIPs, by host.
    pub interfaces: BTreeMap<String, String>,
}

/// A layer-2 network with VIPs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// The network's VIPs.
    pub vips: BTreeSet<IpAddr>,
    /// The interfaces on the network, as host and name.
    pub interfaces: BTreeSet<(String, String)>,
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
    pub fn addresses(&self, number: usize) -> Vec<IpNet> {
        let free = |subnet: &IpNet| {
            let address = descending(*subnet)
                .filter(|address| !self.vips.contains(address))
                .nth(self.others + number)?;
            IpNet::new(address, subnet.prefix_len()).ok()
        };
        self.subnets.iter().filter_map(free).collect()
    }
}

/// The networks for these VIPs. Interfaces that carry the same pool are on the same network.
pub fn networks(all: &[Carried]) -> Vec<Network> {
    let mut found: Vec<Network> = Vec::new();
    for carried in all.iter().filter(|carried| !carried.vips.is_empty()) {
        let mut next = Network { vips: carried.vips.clone(), ..Network::default() };
        next.interfaces
            .extend(carried.interfaces.iter().map(|(host, name)| (host.clone(), name.clone())));
        let (same, mut rest): (Vec<Network>, Vec<Network>) = found
            .into_iter()
            .partition(|network| !network.interfaces.is_disjoint(&next.interfaces));
        for network in same {
            next.vips.extend(network.vips);
            next.interfaces.extend(network.interfaces);
        }
        rest.push(next);
        found = rest;
    }
    let vips: BTreeSet<IpAddr> =
        found.iter().flat_map(|network| network.vips.iter().copied()).collect();
    let mut others = 0;
    for network in &mut found {
        let elsewhere: BTreeSet<IpAddr> = vips.difference(&network.vips).copied().collect();
        network.others = others;
        // A guest needs an address too.
        others += network.interfaces.len() + 1;
        for vip in network.vips.clone() {
            if !network.subnets.iter().any(|subnet| subnet.contains(&vip)) {
                let subnet = around(vip, &network.vips, &elsewhere, others);
                network.is_ambiguous |= elsewhere.iter().any(|other| subnet.contains(other));
                network.subnets.push(subnet);
            }
        }
    }
    found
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

    fn carried(vips: &[&str], interfaces: &[(&str, &str)]) -> Carried {
        Carried {
            vips: vips.iter().map(|vip| vip.parse().unwrap()).collect(),
            interfaces: interfaces
                .iter()
                .map(|(host, name)| ((*host).to_owned(), (*name).to_owned()))
                .collect(),
        }
    }

    fn subnets(network: &Network) -> Vec<String> {
        network.subnets.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn shared_interfaces_join_networks() {
        let found = networks(&[
            carried(&["10.0.0.9"], &[("a", "eth0"), ("b", "ens3")]),
            carried(&["10.0.1.9"], &[("a", "eth1"), ("b", "eth1")]),
            carried(&["10.0.0.10", "fd00::9"], &[("b", "ens3")]),
        ]);
        assert_eq!(found.len(), 2);
        assert_eq!(
            (found[0].interfaces.len(), subnets(&found[0])),
            (2, vec!["10.0.1.0/24".to_owned()])
        );
        assert_eq!(subnets(&found[1]), ["10.0.0.0/24", "fd00::/64"]);
    }

    /// Pools of MetalLB often are a whole CIDR, and two networks may have VIPs in one /24.
    #[test]
    fn subnets_avoid_addresses_in_use() {
        let both = networks(&[
            carried(&["10.0.5.9", "10.7.0.255"], &[("a", "eth0")]),
            carried(&["10.0.5.200"], &[("a", "eth1")]),
        ]);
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
        let both = networks(&[
            carried(&["10.0.0.16"], &[("a", "eth0")]),
            carried(&["10.0.0.17"], &[("a", "eth1")]),
        ]);
        assert!(both[0].is_ambiguous);
        assert_ne!(both[0].addresses(0), both[1].addresses(0));
    }
}
