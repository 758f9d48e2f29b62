//! Remembers the links that this host has lost recently.
//!
//! A gateway routes between all its interfaces, also those that carry no VIP and that the engine
//! does not know. So the loss of any link ends the connections that it has kept after a move.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::IpNet;

use super::host_watch::is_link_local;
use crate::host::netlink::{Interface, Snapshot};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;

/// A link that returns within this time breaks no connection.
const GRACE_PERIOD: Duration = Duration::from_millis(300);
/// How long a loss counts, because it may be the reason for a later move. By then no connection
/// uses the link.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// An interface while it had a link and an address.
#[derive(Debug)]
struct Link {
    subnets: Vec<IpNet>,
    is_bridge: bool,
    lost_at: Option<Instant>,
}

/// The links of this host.
#[derive(Debug, Default)]
pub(crate) struct LostLinks(BTreeMap<InterfaceName, Link>);

impl LostLinks {
    /// Records the current interfaces of the host.
    pub(crate) fn update(&mut self, now: Instant, host: &Snapshot) {
        let has_ports = |bridge: &Interface| {
            host.interfaces.values().any(|port| port.bridge == Some(bridge.index))
        };
        self.0.retain(|name, link| {
            // A bridge for containers loses its link with the last of them.
            let is_unused = link.is_bridge && !host.named(name.as_str()).is_some_and(has_ports);
            // Every link counts as lost here. The loop below replaces those that still work.
            let lost_at = *link.lost_at.get_or_insert(now);
            !is_unused && now < lost_at + FORGET_AFTER
        });
        for interface in host.interfaces.values() {
            if !interface.running || interface.loopback || !interface.has_own_address() {
                continue;
            }
            let own = interface.host_addresses().filter(|own| !is_link_local(own.address));
            let subnets = own.filter_map(|address| address.with_prefix()).collect();
            self.0.insert(
                interface.name.clone(),
                Link { subnets, is_bridge: has_ports(interface), lost_at: None },
            );
        }
    }

    /// The first interface whose link is lost, if there is one.
    pub(crate) fn first(&self, now: Instant) -> Option<&InterfaceName> {
        for (name, link) in &self.0 {
            if !link.is_lost(now) {
                continue;
            }
            // The address may have moved to a bridge or a bond.
            let mut working = self.0.values().filter(|other| other.lost_at.is_none());
            let is_replaced = working.any(|other| other.subnets == link.subnets);
            if !is_replaced {
                return Some(name);
            }
        }
        None
    }

    /// Whether a link is lost, or will count as lost unless it returns.
    pub(crate) fn any(&self, now: Instant) -> bool {
        self.0.values().any(|link| link.lost_at.is_some_and(|at| now < at + FORGET_AFTER))
    }
}

impl Link {
    fn is_lost(&self, now: Instant) -> bool {
        self.lost_at.is_some_and(|at| (at + GRACE_PERIOD..at + FORGET_AFTER).contains(&now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::netlink::Address;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    /// Each interface has a name, an address in a /24 or none, a link or none, and the index of its
    /// bridge.
    fn host(interfaces: &[(&str, &str, bool, Option<u32>)]) -> Snapshot {
        let interfaces = (2..).zip(interfaces).map(|(index, &(name, address, running, bridge))| {
            let address = address.parse().map(|address| Address {
                address,
                prefix: 24,
                protocol: 0,
                scope: 0,
                flags: 0,
            });
            let addresses = address.into_iter().map(|it| ((it.address, it.prefix), it)).collect();
            let name = InterfaceName::new(name).unwrap();
            let interface = Interface {
                index,
                name,
                mac: None,
                up: true,
                running,
                loopback: false,
                flags: 0,
                bridge,
                port: bridge.is_some(),
                addresses,
            };
            (index, interface)
        });
        Snapshot { interfaces: interfaces.collect() }
    }

    const LAN: (&str, &str, bool, Option<u32>) = ("lan", "10.0.0.2", true, None);

    fn needed(links: &LostLinks, now: Instant) -> Option<&str> {
        links.first(now).map(InterfaceName::as_str)
    }

    #[test]
    fn any_lost_link_counts_for_a_while() {
        let mut links = LostLinks::default();
        links.update(
            at(0),
            &host(&[LAN, ("wan", "10.1.0.2", true, None), ("spare", "10.2.0.2", false, None)]),
        );
        assert_eq!(needed(&links, at(1)), None, "the spare card never had a link");
        links.update(at(1), &host(&[LAN, ("wan", "10.1.0.2", false, None)]));
        assert_eq!(needed(&links, at(1)), None, "it may return at once");
        assert_eq!(needed(&links, at(2)), Some("wan"));
        assert_eq!(needed(&links, at(2) + FORGET_AFTER), None);
        links.update(at(3), &host(&[("lan", "", true, None), ("wan", "10.1.0.2", true, None)]));
        assert_eq!(needed(&links, at(4)), Some("lan"));
    }

    #[test]
    fn changed_bridges_are_no_loss() {
        let mut links = LostLinks::default();
        links.update(
            at(0),
            &host(&[LAN, ("docker0", "10.1.0.1", true, None), ("veth0", "", true, Some(3))]),
        );
        links.update(at(1), &host(&[LAN, ("docker0", "10.1.0.1", false, None)]));
        assert_eq!(needed(&links, at(2)), None, "the last container ended");
        links.update(at(2), &host(&[("lan", "", true, Some(3)), ("br0", "10.0.0.2", true, None)]));
        assert_eq!(needed(&links, at(3)), None, "the address moved to a bridge");
    }
}
