//! The interfaces of this host, and the subnets for which they can carry VIPs.
//!
//! An interface that loses its link counts as unchanged for a grace period of one heartbeat. Such a
//! short flap, as from `ip link set down` and `up`, takes less time than a move, so the VIPs stay.
//! A subnet whose address disappears has a grace period too, because network managers remove and
//! add addresses when they reload.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ipnet::IpNet;

use crate::event::LocalInterface;
use crate::timer::earliest;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;

type Interfaces = BTreeMap<InterfaceName, LocalInterface>;
pub(super) type Subnets = BTreeMap<InterfaceName, BTreeSet<IpNet>>;

/// The grace period of a subnet whose address has disappeared from a working link.
const ADDRESS_GRACE: Duration = Duration::from_secs(1);

/// An interface that has just lost its link.
#[derive(Debug)]
struct Grace {
    until: Instant,
    /// The subnets that the interface had with its link.
    subnets: BTreeSet<IpNet>,
}

#[derive(Debug, Default)]
pub(super) struct Links {
    interfaces: Interfaces,
    /// The last subnets of each address family that each interface had.
    last_subnets: Subnets,
    in_grace: BTreeMap<InterfaceName, Grace>,
    /// The subnets that usable interfaces have just lost, each with the end of its grace period.
    missing: BTreeMap<(InterfaceName, IpNet), Instant>,
    /// Interfaces whose link returned after the grace period, and when. Their VIPs may have moved
    /// to other nodes. An interface that comes up for the first time has no entry.
    returned: BTreeMap<InterfaceName, Instant>,
}

impl Links {
    /// Replaces the interfaces. Returns the subnets that are new on an interface.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        interfaces: Interfaces,
        grace: Duration,
    ) -> Vec<IpNet> {
        let new_subnets = self.new_subnets(&interfaces);
        let before = self.usable_subnets();
        self.returned.retain(|name, _| interfaces.contains_key(name));
        self.in_grace.retain(|name, _| interfaces.contains_key(name));
        for (name, interface) in &interfaces {
            if interface.usable {
                self.note_up(now, name);
            } else {
                self.note_down(name, &before, now + grace);
            }
            // An interface that goes down loses at least its IPv6 addresses. So only another subnet
            // of the same family replaces one.
            let last = self.last_subnets.entry(name.clone()).or_default();
            if interface.usable {
                last.retain(|subnet| !has_family_of(&interface.subnets, subnet));
            }
            last.extend(&interface.subnets);
        }
        self.interfaces = interfaces;
        self.note_missing(before, now + ADDRESS_GRACE);
        new_subnets
    }

    /// Begins or continues the grace periods of the subnets that no usable interface has any more.
    /// An address that has moved to a bridge or a bond will not return.
    fn note_missing(&mut self, before: Subnets, grace_until: Instant) {
        let present: BTreeSet<IpNet> = self.present_subnets().into_values().flatten().collect();
        let known = std::mem::take(&mut self.missing);
        for (name, subnets) in before {
            if !self.is_usable(&name) {
                continue;
            }
            for subnet in subnets.difference(&present).filter(|it| !is_single_address(it)) {
                let key = (name.clone(), *subnet);
                let until = known.get(&key).copied().unwrap_or(grace_until);
                self.missing.insert(key, until);
            }
        }
    }

    fn new_subnets(&self, interfaces: &Interfaces) -> Vec<IpNet> {
        let mut new = Vec::new();
        for (name, interface) in interfaces {
            for subnet in &interface.subnets {
                let is_known =
                    self.interfaces.get(name).is_some_and(|known| known.subnets.contains(subnet));
                if !is_known && !is_single_address(subnet) {
                    new.push(*subnet);
                }
            }
        }
        new
    }

    fn note_up(&mut self, now: Instant, name: &InterfaceName) {
        let was_in_grace = self.in_grace.remove(name).is_some_and(|grace| now < grace.until);
        let had_subnets = self.last_subnets.get(name).is_some_and(|subnets| !subnets.is_empty());
        if !self.is_usable(name) && !was_in_grace && had_subnets {
            self.returned.insert(name.clone(), now);
        }
    }

    fn note_down(&mut self, name: &InterfaceName, before: &Subnets, grace_until: Instant) {
        // An interface that waits for failback counts as down. A grace period would attract VIPs.
        let was_withheld = self.returned.remove(name).is_some();
        if let Some(subnets) = before.get(name)
            && self.is_usable(name)
            && !was_withheld
        {
            self.in_grace
                .insert(name.clone(), Grace { until: grace_until, subnets: subnets.clone() });
        }
    }

    /// Whether a grace period is over, and has not been ended yet.
    pub(crate) fn is_grace_due(&self, now: Instant) -> bool {
        self.in_grace.values().any(|grace| now >= grace.until)
    }

    /// Makes the grace periods of these interfaces last at least until this time.
    pub(crate) fn prolong_grace(&mut self, names: &[InterfaceName], until: Instant) {
        for name in names {
            if let Some(grace) = self.in_grace.get_mut(name) {
                grace.until = grace.until.max(until);
            }
        }
    }

    /// Ends the grace periods that are over. Returns the end of the next one.
    pub(crate) fn end_grace_periods(&mut self, now: Instant) -> Instant {
        self.in_grace.retain(|_, grace| now < grace.until);
        self.missing.retain(|_, until| now < *until);
        let of_links = self.in_grace.values().map(|grace| grace.until);
        earliest(of_links.chain(self.missing.values().copied()))
    }

    pub(crate) const fn interfaces(&self) -> &Interfaces {
        &self.interfaces
    }

    pub(crate) const fn returned(&self) -> &BTreeMap<InterfaceName, Instant> {
        &self.returned
    }

    /// Notes a return for those of these interfaces that have a link.
    pub(crate) fn note_returned(&mut self, now: Instant, names: BTreeSet<InterfaceName>) {
        for name in names {
            if self.is_usable(&name) {
                self.returned.entry(name).or_insert(now);
            }
        }
    }

    /// Forgets the returns of interfaces whose VIPs no longer wait.
    pub(crate) fn retain_returned(&mut self, still_waits: impl Fn(&InterfaceName) -> bool) {
        self.returned.retain(|name, _| still_waits(name));
    }

    /// The interface with the node's declared address.
    pub(crate) fn of_heartbeats(
        &self,
        generation: &Generation,
        me: &NodeName,
    ) -> Option<&InterfaceName> {
        let address = generation.desired.nodes.get(me)?.address.ip();
        let (name, _) =
            self.interfaces.iter().find(|(_, interface)| interface.own.contains(&address))?;
        Some(name)
    }

    /// The interfaces that carry the heartbeats, or would carry a VIP.
    pub(crate) fn in_use(&self, generation: &Generation, me: &NodeName) -> BTreeSet<InterfaceName> {
        let mut in_use = self.of_vips(generation);
        in_use.extend(self.of_heartbeats(generation, me).cloned());
        in_use
    }

    /// The interfaces that would carry a VIP.
    pub(crate) fn of_vips(&self, generation: &Generation) -> BTreeSet<InterfaceName> {
        let host = self.to_eligibility();
        let mut names = BTreeSet::new();
        for pool in generation.desired.pools.values() {
            names.extend(pool.addresses.iter().filter_map(|vip| interface_for(pool, &host, *vip)));
        }
        names.into_iter().cloned().collect()
    }

    /// The interfaces that probably share a switch port with this one, including itself: the VLANs
    /// of its card by their names, and those with the same MAC address.
    pub(crate) fn sharing_card_with(&self, name: &InterfaceName) -> BTreeSet<InterfaceName> {
        let mac = self.interfaces.get(name).map(|interface| interface.mac);
        let sharing = self.interfaces.iter().filter(|(other, interface)| {
            card_of(other) == card_of(name) || Some(interface.mac) == mac
        });
        sharing.map(|(other, _)| other.clone()).collect()
    }

    /// Whether the interface is up and has a carrier.
    pub(crate) fn is_usable(&self, name: &InterfaceName) -> bool {
        self.interfaces.get(name).is_some_and(|interface| interface.usable)
    }

    /// The MAC addresses of the interfaces, ascending.
    pub(crate) fn macs(&self) -> Vec<[u8; 6]> {
        let macs = self.interfaces.values().map(|interface| interface.mac);
        let macs: BTreeSet<[u8; 6]> =
            macs.filter(|mac| mac.is_unicast()).map(|mac| mac.0).collect();
        macs.into_iter().collect()
    }

    /// The subnets that each usable interface has now.
    pub(crate) fn present_subnets(&self) -> Subnets {
        let usable = self.interfaces.iter().filter(|(_, interface)| interface.usable);
        usable.map(|(name, interface)| (name.clone(), interface.subnets.clone())).collect()
    }

    /// The present subnets, and those in a grace period.
    pub(crate) fn usable_subnets(&self) -> Subnets {
        let mut usable = self.present_subnets();
        for (name, grace) in &self.in_grace {
            usable.insert(name.clone(), grace.subnets.clone());
        }
        for (name, subnet) in self.missing.keys() {
            usable.entry(name.clone()).or_default().insert(*subnet);
        }
        usable
    }

    /// An eligibility with all usable interfaces, to find the interface of a VIP even while the
    /// node withholds it.
    pub(crate) fn to_eligibility(&self) -> NodeEligibility {
        NodeEligibility { interfaces: self.usable_subnets(), ..NodeEligibility::default() }
    }

    /// The subnets that interfaces have lost, compared with `usable`.
    pub(crate) fn down(&self, usable: &Subnets) -> Subnets {
        let mut down = self.last_subnets.clone();
        for (name, subnets) in &mut down {
            subnets.retain(|subnet| {
                !usable.get(name).is_some_and(|usable| has_family_of(usable, subnet))
            });
        }
        down.retain(|_, subnets| !subnets.is_empty());
        down
    }
}

/// The network card of an interface: `eth0` for the VLAN `eth0.7`.
pub(super) fn card_of(interface: &InterfaceName) -> &str {
    interface.as_str().split('.').next().unwrap_or_default()
}

/// A single address is no subnet. It may be the VIP itself, added by hand.
fn is_single_address(subnet: &IpNet) -> bool {
    subnet.prefix_len() == subnet.max_prefix_len()
}

/// Whether one of these belongs to the subnet's family.
fn has_family_of(subnets: &BTreeSet<IpNet>, subnet: &IpNet) -> bool {
    subnets.iter().any(|one| one.addr().is_ipv4() == subnet.addr().is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, eth0, interfaces};
    use rendezvip_wire::ethernet::MacAddr;

    /// Returns the subnets that `eth0` has lost.
    fn remove_addresses(interfaces: &mut Interfaces) -> BTreeSet<IpNet> {
        std::mem::take(&mut interfaces.get_mut(&eth0()).unwrap().subnets)
    }

    #[test]
    fn missing_address_counts_for_a_second() {
        let mut host = interfaces(true);
        let mut links = Links::default();
        links.update(at(0), host.clone(), Duration::ZERO);
        let subnets = remove_addresses(&mut host);
        for millis in [100, 900] {
            links.update(at(millis), host.clone(), Duration::ZERO);
            assert_eq!(links.end_grace_periods(at(millis)), at(1_100));
            assert_eq!(links.usable_subnets()[&eth0()], subnets);
        }
        links.end_grace_periods(at(1_100));
        assert!(links.usable_subnets()[&eth0()].is_empty());
    }

    #[test]
    fn moved_address_has_no_grace() {
        let mut host = interfaces(true);
        let mut links = Links::default();
        links.update(at(0), host.clone(), Duration::ZERO);
        host.insert("br0".parse().unwrap(), host[&eth0()].clone());
        remove_addresses(&mut host);
        links.update(at(100), host, Duration::ZERO);
        assert!(links.usable_subnets()[&eth0()].is_empty());
    }

    #[test]
    fn vlans_share_a_card_by_name_or_mac() {
        let names = [("eth0", 1), ("eth0.7", 2), ("vlan8", 1), ("eth1", 3)];
        let interfaces = names.map(|(name, card)| {
            (name.parse().unwrap(), LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, card])))
        });
        let mut links = Links::default();
        links.update(Instant::ZERO, interfaces.into(), Duration::ZERO);
        let sharing = links.sharing_card_with(&"eth0".parse().unwrap());
        assert_eq!(
            Vec::from_iter(sharing.iter().map(InterfaceName::as_str)),
            ["eth0", "eth0.7", "vlan8"]
        );
    }

    /// A bond is made anew, and DHCP gives it an IPv4 address after the router announced the IPv6
    /// one.
    #[test]
    fn new_subnets_are_reported_once() {
        let name = InterfaceName::new("eth0").unwrap();
        let mut links = Links::default();
        let mut gained = |subnets: &[&str]| {
            let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
            let interface = LocalInterface { usable: true, subnets, ..LocalInterface::default() };
            let gained = links.update(
                Instant::ZERO,
                BTreeMap::from([(name.clone(), interface)]),
                Duration::ZERO,
            );
            gained.iter().map(IpNet::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(gained(&["10.99.0.0/16"]), "10.99.0.0/16");
        assert_eq!(gained(&[]), "");
        assert_eq!(gained(&["fd99::/64"]), "fd99::/64");
        assert_eq!(gained(&["fd99::/64", "10.99.0.1/32"]), "", "a single address is no subnet");
        assert_eq!(gained(&["fd99::/64", "10.99.0.0/16"]), "10.99.0.0/16");
    }
}
