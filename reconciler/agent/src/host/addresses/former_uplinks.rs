//! Keeps the open connections of a former owner on its uplink.
//!
//! A standby router often has a default route through the other router. Its own programs need that
//! route, but packets of its open connections would circle between the two routers. So routing
//! rules select the packets that come from an interface that had VIPs, or from a VIP of the uplink:
//!
//! ```text
//!  32763  the main table, without its default routes
//!  32764  our table, with the default route through the uplink
//! ```
//!
//! A gateway may ignore the ARP requests of a host that has no address in its subnet. So the
//! gateway's entry in the neighbour table is permanent for as long as the rules exist.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use libc::NETLINK_ROUTE;

use super::uplink_routes::{ONLINK, PROTOCOL, is_harmless};
use crate::host::netlink::device::Device;
use crate::host::netlink::tlv::{
    Channel, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, Writer, address, attribute, ne32,
};
use crate::host::netlink::{Netlink, family, octets};
use rendezvip_engine::host::HostState;
use rendezvip_types::drift::Comparison;
use rendezvip_types::name::InterfaceName;

/// Number of our table. It follows that of `source_routes`.
const TABLE: u32 = 784_700_119;
/// The priority and the table of the two rules for each selector.
const LOOKUPS: [(u32, u32); 2] = [(32_763, TABLE_MAIN), (32_764, TABLE)];
/// Maximum number of selectors in a family. The kernel tries each rule for each packet.
const MAX_SELECTORS: usize = 256;

// include/uapi/linux/rtnetlink.h, fib_rules.h and neighbour.h
const TABLE_MAIN: u32 = 254;
const TO_TABLE: u8 = 1;
const FRA_SRC: u16 = 2;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_SUPPRESS_PREFIXLEN: u16 = 14;
const FRA_TABLE: u16 = 15;
const FRA_PROTOCOL: u16 = 21;
const NDA_PROTOCOL: u16 = 12;
const IPV4: u8 = libc::AF_INET as u8;
const IPV6: u8 = libc::AF_INET6 as u8;
const ADD: u16 = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;

/// Packets that may belong to open connections.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Selector {
    ArrivesOn(InterfaceName),
    Source(IpAddr),
}

/// The default route that this host used while it owned the VIPs of an uplink.
#[derive(Debug)]
struct FormerUplink {
    interface: u32,
    gateway: IpAddr,
    selectors: BTreeSet<Selector>,
}

/// The uplinks that only open connections still use.
#[derive(Debug, Default)]
pub(crate) struct FormerUplinks {
    by_family: BTreeMap<u8, FormerUplink>,
    /// The families whose rules the kernel has refused to remove.
    obsolete: BTreeSet<u8>,
}

impl FormerUplinks {
    /// Removes the rules, routes and permanent neighbours that a daemon left.
    pub(crate) fn remove_leftovers() -> io::Result<()> {
        remove(IPV4).and(remove(IPV6))
    }

    /// Follows a change of the host's state. Call this while the host still has the routes of
    /// `before`.
    pub(crate) fn follow(
        &mut self,
        before: &HostState,
        state: &HostState,
        interfaces: &BTreeMap<InterfaceName, Device>,
        netlink: &mut Netlink,
    ) {
        self.by_family.retain(|family, uplink| {
            let is_needed = former_interface(state, uplink.gateway).is_some();
            if !is_needed {
                self.obsolete.insert(*family);
            }
            is_needed
        });
        // If another default route took precedence over the uplink, the connections use that one.
        for (interface, gateway) in netlink.default_gateways() {
            let Some(name) = former_interface(state, gateway) else { continue };
            let is_uplink = interfaces.get(name).is_some_and(|device| device.index == interface);
            if is_uplink {
                let (family, _) = family(gateway);
                self.by_family.entry(family).or_insert_with(|| FormerUplink {
                    interface,
                    gateway,
                    selectors: selectors(before, name, gateway),
                });
            }
        }
        if let Err(error) = self.apply() {
            tracing::warn!(%error, "cannot change the routing rules of an uplink; retrying");
        }
    }

    /// Removes all rules, because the daemon stops.
    pub(crate) fn clear(&mut self) {
        self.obsolete.extend(std::mem::take(&mut self.by_family).into_keys());
        if let Err(error) = self.apply() {
            tracing::warn!(%error, "cannot remove the routing rules of an uplink");
        }
    }

    /// Restores whatever another program has removed, and repeats refused changes.
    pub(crate) fn audit(&mut self) -> Comparison {
        self.apply().map_err(|error| format!("cannot set the routing rules of an uplink: {error}"))
    }

    fn apply(&mut self) -> io::Result<()> {
        while let Some(&family) = self.obsolete.first() {
            remove(family)?;
            self.obsolete.remove(&family);
        }
        self.by_family.values().try_for_each(FormerUplink::install)
    }
}

/// The uplink with this gateway, if only open connections need it. New traffic goes first, so there
/// is none while the host owns any default route of the family.
fn former_interface(state: &HostState, gateway: IpAddr) -> Option<&InterfaceName> {
    let mut interface = None;
    for route in state.uplinks.iter() {
        let Some(via) = route.gateway else { continue };
        if route.is_owner && via.is_ipv4() == gateway.is_ipv4() {
            return None;
        }
        if via == gateway {
            interface = Some(&route.interface);
        }
    }
    interface
}

fn selectors(before: &HostState, uplink: &InterfaceName, gateway: IpAddr) -> BTreeSet<Selector> {
    let mut selectors = BTreeSet::new();
    for vip in before.vips.served() {
        let Some((interface, _)) = before.vips.attachment(vip) else { continue };
        selectors.insert(Selector::ArrivesOn(interface.clone()));
        if interface == uplink && vip.is_ipv4() == gateway.is_ipv4() {
            selectors.insert(Selector::Source(vip.address()));
        }
    }
    selectors.into_iter().take(MAX_SELECTORS).collect()
}

impl FormerUplink {
    /// Adds the parts that the kernel lacks.
    fn install(&self) -> io::Result<()> {
        let channel = &mut Channel::open(NETLINK_ROUTE)?;
        if self.gateway.is_ipv4() {
            self.pin_gateway(channel)?;
        }
        for (priority, table) in LOOKUPS {
            for selector in &self.selectors {
                match self.add_rule(channel, selector, priority, table) {
                    // A kernel without rules has only the main table, so it must not get the route.
                    Err(error) if is_unsupported(&error) => return Ok(()),
                    Err(error) if !is_harmless(&error) => return Err(error),
                    _ => {}
                }
            }
        }
        match self.add_route(channel) {
            Err(error) if is_harmless(&error) => Ok(()),
            other => other,
        }
    }

    fn pin_gateway(&self, channel: &mut Channel) -> io::Result<()> {
        const LEARNED: u16 =
            libc::NUD_REACHABLE | libc::NUD_STALE | libc::NUD_DELAY | libc::NUD_PROBE;
        for entry in ArpEntry::list(channel)? {
            let is_gateway = entry.interface == self.interface && entry.address == self.gateway;
            if is_gateway && entry.state & LEARNED != 0 {
                entry.set_state(channel, libc::NUD_PERMANENT)?;
            }
        }
        Ok(())
    }

    fn add_rule(
        &self,
        channel: &mut Channel,
        selector: &Selector,
        priority: u32,
        table: u32,
    ) -> io::Result<()> {
        let (family, full_prefix) = family(self.gateway);
        let prefix = if matches!(selector, Selector::Source(_)) { full_prefix } else { 0 };
        let attributes = |writer: &mut Writer| {
            match selector {
                Selector::ArrivesOn(name) => writer.put_str(FRA_IIFNAME, name.as_str()),
                Selector::Source(source) => writer.put(FRA_SRC, &octets(*source)),
            }
            if table == TABLE_MAIN {
                writer.put_ne32(FRA_SUPPRESS_PREFIXLEN, 0);
            }
            identify_rule(writer, priority, table);
        };
        // struct fib_rule_hdr
        let fixed = [family, 0, prefix, 0, 0, 0, 0, TO_TABLE, 0, 0, 0, 0];
        channel.ask(libc::RTM_NEWRULE, ADD, &fixed, attributes, |_| ())
    }

    fn add_route(&self, channel: &mut Channel) -> io::Result<()> {
        let (family, _) = family(self.gateway);
        let [a, b, c, d] = ONLINK.to_ne_bytes();
        // struct rtmsg
        let fixed = [family, 0, 0, 0, 0, PROTOCOL, 0, libc::RTN_UNICAST, a, b, c, d];
        let attributes = |writer: &mut Writer| {
            writer.put_ne32(libc::RTA_TABLE, TABLE);
            writer.put_ne32(libc::RTA_OIF, self.interface);
            writer.put(libc::RTA_GATEWAY, &octets(self.gateway));
        };
        channel.ask(libc::RTM_NEWROUTE, ADD, &fixed, attributes, |_| ())
    }
}

fn identify_rule(writer: &mut Writer, priority: u32, table: u32) {
    writer.put_ne32(FRA_PRIORITY, priority);
    writer.put_ne32(FRA_TABLE, table);
    writer.put(FRA_PROTOCOL, &[PROTOCOL]);
}

/// Removes everything that this module has set up for a family.
fn remove(family: u8) -> io::Result<()> {
    let channel = &mut Channel::open(NETLINK_ROUTE)?;
    if family == IPV4 {
        for entry in ArpEntry::list(channel)? {
            if entry.is_ours && entry.state == libc::NUD_PERMANENT {
                entry.set_state(channel, libc::NUD_STALE)?;
            }
        }
    }
    // The rules for our table go first. Alone, they would send packets for the LAN to the uplink.
    for (priority, table) in LOOKUPS.into_iter().rev() {
        let fixed = [family, 0, 0, 0, 0, 0, 0, TO_TABLE, 0, 0, 0, 0];
        let attributes = |writer: &mut Writer| identify_rule(writer, priority, table);
        // Each request removes one rule, with any selector.
        loop {
            match channel.ask(libc::RTM_DELRULE, NLM_F_ACK, &fixed, attributes, |_| ()) {
                Ok(()) => {}
                Err(error) if error.raw_os_error() == Some(libc::ENOENT) => break,
                Err(error) if is_unsupported(&error) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
    let fixed = [family, 0, 0, 0, 0, PROTOCOL, 0, libc::RTN_UNICAST, 0, 0, 0, 0];
    let attributes = |writer: &mut Writer| writer.put_ne32(libc::RTA_TABLE, TABLE);
    match channel.ask(libc::RTM_DELROUTE, NLM_F_ACK, &fixed, attributes, |_| ()) {
        Err(error) if is_harmless(&error) => Ok(()),
        other => other,
    }
}

/// Whether the kernel lacks IPv6 or routing rules.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EAFNOSUPPORT))
}

/// An entry of the kernel's neighbour table for IPv4.
struct ArpEntry {
    interface: u32,
    address: IpAddr,
    state: u16,
    /// The entry has the protocol number of uplinks.
    is_ours: bool,
}

impl ArpEntry {
    fn list(channel: &mut Channel) -> io::Result<Vec<Self>> {
        let mut entries = Vec::new();
        let fixed = [IPV4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        channel.list(libc::RTM_GETNEIGH, &fixed, |body| entries.extend(Self::parse(body)))?;
        Ok(entries)
    }

    /// Parses a `struct ndmsg` with its attributes.
    fn parse(body: &[u8]) -> Option<Self> {
        let (fixed, rest) = body.split_first_chunk::<12>()?;
        Some(Self {
            interface: ne32(&fixed[4..])?,
            address: address(attribute(rest, libc::NDA_DST)?)?,
            state: u16::from_ne_bytes([fixed[8], fixed[9]]),
            is_ours: attribute(rest, NDA_PROTOCOL) == Some(&[PROTOCOL]),
        })
    }

    /// Changes the state, and keeps the MAC address.
    fn set_state(&self, channel: &mut Channel, state: u16) -> io::Result<()> {
        let [a, b, c, d] = self.interface.to_ne_bytes();
        let [low, high] = state.to_ne_bytes();
        let fixed = [IPV4, 0, 0, 0, a, b, c, d, low, high, 0, 0];
        // The kernel cannot clear a protocol, so a released entry gets the kernel's own.
        let protocol = if state == libc::NUD_PERMANENT { PROTOCOL } else { libc::RTPROT_KERNEL };
        let attributes = |writer: &mut Writer| {
            writer.put(libc::NDA_DST, &octets(self.address));
            writer.put(NDA_PROTOCOL, &[protocol]);
        };
        channel.ask(libc::RTM_NEWNEIGH, NLM_F_ACK, &fixed, attributes, |_| ())
    }
}
