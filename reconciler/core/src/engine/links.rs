//! The interfaces of this node that can carry VIPs.
//!
//! In: changes of the host's interfaces. Out: the usable ones, with their subnets. Not here: the interface of each VIP
//! (`placement`).
//!
//! An interface that loses its link counts as unchanged for a moment. A switch that renegotiates, or `ip link set down`
//! and `up`, takes less time than a move of the VIPs, so they stay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ipnet::IpNet;

use super::event::LocalInterface;
use crate::name::InterfaceName;
use crate::time::Instant;

/// The host's interfaces.
#[derive(Debug, Default)]
pub(super) struct Links {
    interfaces: BTreeMap<InterfaceName, LocalInterface>,
    /// The subnets of each interface as they were when it was last usable.
    subnets: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    /// Interfaces that lost their link, with their previous state and the time until which it counts.
    flapping: BTreeMap<InterfaceName, (Instant, LocalInterface)>,
    /// Interfaces that have their link again, and since when. Others may have VIPs of theirs.
    pub returned: BTreeMap<InterfaceName, Instant>,
}

impl Links {
    /// Updates the interfaces. One that has just lost its link counts as usable for `patience`. Returns subnets that
    /// are new on an interface, because the kernel may now accept VIPs that it refused before.
    pub fn update(
        &mut self,
        now: Instant,
        interfaces: BTreeMap<InterfaceName, LocalInterface>,
        patience: Duration,
    ) -> Vec<IpNet> {
        // A single address is no subnet. It may be the VIP itself, added by hand.
        let is_new = |name: &InterfaceName, subnet: &IpNet| {
            let had = self.interfaces.get(name).is_some_and(|was| was.subnets.contains(subnet));
            !had && subnet.prefix_len() < subnet.max_prefix_len()
        };
        let subnets = interfaces.iter().flat_map(|(name, it)| it.subnets.iter().map(move |subnet| (name, subnet)));
        let gained = subnets.filter(|(name, it)| is_new(name, it)).map(|(_, subnet)| *subnet).collect();
        let is_unchanged = |name: &InterfaceName| {
            self.is_usable(name) || self.flapping.get(name).is_some_and(|(until, _)| now < *until)
        };
        let had_subnets = |name: &InterfaceName| self.subnets.get(name).is_some_and(|subnets| !subnets.is_empty());
        let usable = interfaces.iter().filter(|(_, interface)| interface.usable).map(|(name, _)| name);
        let back: Vec<InterfaceName> =
            usable.filter(|name| !is_unchanged(name) && had_subnets(name)).cloned().collect();
        self.returned.retain(|name, _| interfaces.get(name).is_some_and(|interface| interface.usable));
        self.returned.extend(back.into_iter().map(|name| (name, now)));
        // An interface that is gone or back needs no patience.
        self.flapping.retain(|name, _| interfaces.get(name).is_some_and(|interface| !interface.usable));
        for (name, was) in std::mem::take(&mut self.interfaces) {
            if was.usable && interfaces.get(&name).is_some_and(|interface| !interface.usable) {
                self.flapping.insert(name, (now + patience, was));
            }
        }
        // When an interface goes down, the kernel removes at least its IPv6 addresses, and people may have removed
        // others before.
        for (name, interface) in &interfaces {
            let known = self.subnets.entry(name.clone()).or_default();
            known.retain(|subnet| !interface.usable || !has_family_of(&interface.subnets, subnet));
            known.extend(&interface.subnets);
        }
        self.interfaces = interfaces;
        gained
    }

    /// The interfaces as they are now.
    pub const fn interfaces(&self) -> &BTreeMap<InterfaceName, LocalInterface> {
        &self.interfaces
    }

    /// Whether the interface is up and has a carrier.
    pub fn is_usable(&self, name: &InterfaceName) -> bool {
        self.interfaces.get(name).is_some_and(|interface| interface.usable)
    }

    /// Their hardware addresses, ascending.
    pub fn macs(&self) -> Vec<[u8; 6]> {
        let macs = self.interfaces.values().map(|interface| interface.mac);
        let macs: BTreeSet<[u8; 6]> = macs.filter(|mac| mac.is_unicast()).map(|mac| mac.0).collect();
        macs.into_iter().collect()
    }

    /// The subnets of each interface that may carry VIPs as of `now`. Lowers `next` to when that changes by itself. Only an
    /// uplink needs no subnet.
    pub fn usable_subnets(
        &mut self,
        now: Instant,
        is_uplink: impl Fn(&InterfaceName) -> bool,
        next: &mut Instant,
    ) -> BTreeMap<InterfaceName, BTreeSet<IpNet>> {
        self.flapping.retain(|_, (until, _)| now < *until);
        let flapping = self.flapping.iter().map(|(name, (until, interface))| {
            *next = (*next).min(*until);
            (name, interface)
        });
        let usable = self.interfaces.iter().filter(|(_, interface)| interface.usable).chain(flapping);
        let usable = usable.filter(|(name, interface)| !interface.subnets.is_empty() || is_uplink(name));
        usable.map(|(name, interface)| (name.clone(), interface.subnets.clone())).collect()
    }

    /// Subnets that were on interfaces and are not in `usable` now.
    pub fn down(&self, usable: &BTreeMap<InterfaceName, BTreeSet<IpNet>>) -> BTreeMap<InterfaceName, BTreeSet<IpNet>> {
        let mut down = self.subnets.clone();
        for (name, subnets) in &mut down {
            subnets.retain(|subnet| !usable.get(name).is_some_and(|usable| has_family_of(usable, subnet)));
        }
        down.retain(|_, subnets| !subnets.is_empty());
        down
    }
}

/// Whether one of these belongs to the subnet's family.
fn has_family_of(subnets: &BTreeSet<IpNet>, subnet: &IpNet) -> bool {
    subnets.iter().any(|one| one.addr().is_ipv4() == subnet.addr().is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bond is made anew, and DHCP gives it an IPv4 address after the router announced the IPv6 one.
    #[test]
    fn new_subnets_are_reported_once() {
        let name = InterfaceName::new("eth0").unwrap();
        let mut links = Links::default();
        let mut gained = |subnets: &[&str]| {
            let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
            let interface = LocalInterface { usable: true, subnets, ..LocalInterface::default() };
            let gained = links.update(Instant::ZERO, BTreeMap::from([(name.clone(), interface)]), Duration::ZERO);
            gained.iter().map(IpNet::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(gained(&["10.99.0.0/16"]), "10.99.0.0/16");
        assert_eq!(gained(&[]), "");
        assert_eq!(gained(&["fd99::/64"]), "fd99::/64");
        assert_eq!(gained(&["fd99::/64", "10.99.0.1/32"]), "", "a single address is no subnet");
        assert_eq!(gained(&["fd99::/64", "10.99.0.0/16"]), "10.99.0.0/16");
    }
}
