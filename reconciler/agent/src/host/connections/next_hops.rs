//! Creates next hops by which this host forwards packets to another node's MAC address. Each next
//! hop is an unused IP address with a route and a permanent neighbour entry.
//!
//! A node's own addresses would not do: its gossip address may be on another network, or of the
//! other family. The IPv4 addresses come from the reserved block 240.0.0.0/4 (RFC 1112), because
//! test networks use all of the small documentation prefixes. That of IPv6 is large enough
//! (RFC 3849).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use libc::NETLINK_ROUTE;

use super::table::NextHop;
use crate::host::netlink::tlv::{
    Channel, NLM_F_ACK, NLM_F_CREATE, Writer, address, attribute, ne32,
};
use crate::host::netlink::{PROTOCOL, family, octets};
use crate::system::error::{HostError, errno};
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::forwarding::findings::Family;

/// Maximum number of next hops, more than nodes in a cluster. Each takes an address.
const MAX_NEXT_HOPS: u16 = 511;
/// The slot after those of the peers.
const PROBE_SLOT: u16 = MAX_NEXT_HOPS;
/// The first of the next hops' IPv4 addresses.
const V4: Ipv4Addr = Ipv4Addr::new(255, 118, 0, 0);
/// The first of the next hops' IPv6 addresses.
const V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x7276, 0, 0, 0, 0, 0);

// include/uapi/linux/rtnetlink.h and neighbour.h
const NLM_F_REPLACE: u16 = libc::NLM_F_REPLACE as u16;
const TABLE_MAIN: u8 = 254;
const SCOPE_LINK: u8 = 253;
const TYPE_UNICAST: u8 = 1;
const PERMANENT: [u8; 2] = 0x80_u16.to_ne_bytes();

/// The next hops of this host, and a socket to change them.
#[derive(Debug)]
pub(crate) struct NextHops {
    channel: Channel,
    slots: BTreeMap<(u32, MacAddr), u16>,
}

fn addresses(slot: u16) -> [IpAddr; 2] {
    [
        Ipv4Addr::from_bits(V4.to_bits() + u32::from(slot)).into(),
        Ipv6Addr::from_bits(V6.to_bits() + u128::from(slot)).into(),
    ]
}

/// The next hop of a probe. It has only a route, because the probe never leaves the host. Dropping
/// the value removes the route.
#[derive(Debug)]
pub(crate) struct ProbeHop {
    hops: NextHops,
    interface: u32,
    address: IpAddr,
}

impl ProbeHop {
    /// Adds the route.
    pub(crate) fn add(interface: u32, family: Family) -> io::Result<Self> {
        let mut hops = NextHops { channel: Channel::open(NETLINK_ROUTE)?, slots: BTreeMap::new() };
        let [v4, v6] = addresses(PROBE_SLOT);
        let address = if family == Family::V4 { v4 } else { v6 };
        hops.change(libc::RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, address, interface, None)?;
        Ok(Self { hops, interface, address })
    }

    /// The address to which a rule copies the probe.
    pub(crate) const fn address(&self) -> IpAddr {
        self.address
    }
}

impl Drop for ProbeHop {
    fn drop(&mut self) {
        self.hops.uninstall(self.address, self.interface);
    }
}

impl NextHops {
    /// Opens the socket, and removes what an earlier daemon left.
    pub(crate) fn open() -> Result<Self, HostError> {
        let channel = Channel::open(NETLINK_ROUTE)
            .map_err(|error| HostError::admin("open", "a netlink socket", errno(&error)))?;
        let mut hops = Self { channel, slots: BTreeMap::new() };
        hops.remove_leftovers();
        Ok(hops)
    }

    /// The MAC addresses in the kernel's neighbour table, each with the index of its interface.
    pub(crate) fn neighbours(&mut self) -> BTreeSet<(u32, MacAddr)> {
        let mut known = BTreeSet::new();
        // struct ndmsg; all zero stands for every family and interface.
        let _ = self.channel.list(libc::RTM_GETNEIGH, &[0; 12], |body| {
            let mac = body.get(12..).and_then(|rest| attribute(rest, libc::NDA_LLADDR));
            let mac = mac.and_then(|mac| Some(MacAddr(mac.try_into().ok()?)));
            if let Some(interface) = body.get(4..).and_then(ne32)
                && let Some(mac) = mac
            {
                known.insert((interface, mac));
            }
        });
        known
    }

    /// Adds next hops for these MAC addresses, each on its interface. Those that exist get their
    /// routes again, because the kernel removes them when the interface goes down.
    pub(crate) fn add(
        &mut self,
        wanted: &BTreeSet<(u32, MacAddr)>,
    ) -> BTreeMap<(u32, MacAddr), NextHop> {
        let mut hops = BTreeMap::new();
        for &(interface, mac) in wanted {
            let slot = match self.slots.get(&(interface, mac)) {
                Some(&slot) => {
                    let _ = self.install(slot, interface, mac);
                    slot
                }
                None => {
                    let free = (0..MAX_NEXT_HOPS)
                        .find(|slot| self.slots.values().all(|used| used != slot));
                    let Some(slot) = free else { break };
                    if let Err(error) = self.install(slot, interface, mac) {
                        // The interface may be down. The others still carry packets.
                        tracing::warn!(%error, "open connections of one node end when their VIP moves");
                        continue;
                    }
                    self.slots.insert((interface, mac), slot);
                    slot
                }
            };
            if let [IpAddr::V4(v4), IpAddr::V6(v6)] = addresses(slot) {
                hops.insert((interface, mac), NextHop { interface, mac, v4, v6 });
            }
        }
        hops
    }

    /// Removes all next hops but these.
    pub(crate) fn retain(&mut self, wanted: &BTreeSet<(u32, MacAddr)>) {
        for ((interface, mac), slot) in self.slots.clone() {
            if wanted.contains(&(interface, mac)) {
                continue;
            }
            self.slots.remove(&(interface, mac));
            for address in addresses(slot) {
                self.uninstall(address, interface);
            }
        }
    }

    fn install(&mut self, slot: u16, interface: u32, mac: MacAddr) -> Result<(), HostError> {
        let flags = NLM_F_CREATE | NLM_F_REPLACE;
        for address in addresses(slot) {
            let added = self
                .change(libc::RTM_NEWNEIGH, flags, address, interface, Some(mac))
                .and_then(|()| self.change(libc::RTM_NEWROUTE, flags, address, interface, None));
            // IPv6 may be disabled on the interface, which then carries no IPv6 VIP either.
            if let Err(error) = added
                && address.is_ipv4()
            {
                let object = format!("a next hop for open connections ({address})");
                return Err(HostError::admin("add", object, errno(&error)));
            }
        }
        Ok(())
    }

    /// Removes the route and the neighbour entry of a next hop. Both may be gone with their
    /// interface.
    fn uninstall(&mut self, address: IpAddr, interface: u32) {
        let _ = self.change(libc::RTM_DELROUTE, 0, address, interface, None);
        let _ = self.change(libc::RTM_DELNEIGH, 0, address, interface, None);
    }

    fn change(
        &mut self,
        kind: u16,
        flags: u16,
        address: IpAddr,
        interface: u32,
        mac: Option<MacAddr>,
    ) -> io::Result<()> {
        let is_route = matches!(kind, libc::RTM_NEWROUTE | libc::RTM_DELROUTE);
        let (family, prefix) = family(address);
        let [a, b, c, d] = interface.to_ne_bytes();
        let scope = if address.is_ipv4() { SCOPE_LINK } else { 0 };
        let [low, high] = PERMANENT;
        let fixed = if is_route {
            [family, prefix, 0, 0, TABLE_MAIN, PROTOCOL, scope, TYPE_UNICAST, 0, 0, 0, 0]
        } else {
            [family, 0, 0, 0, a, b, c, d, low, high, 0, 0]
        };
        let attributes = |writer: &mut Writer| {
            // RTA_DST and NDA_DST are both 1.
            writer.put(libc::RTA_DST, &octets(address));
            if is_route {
                writer.put_ne32(libc::RTA_OIF, interface);
            }
            if let Some(mac) = mac {
                writer.put(libc::NDA_LLADDR, &mac.0);
            }
        };
        self.channel.ask(kind, NLM_F_ACK | flags, &fixed, attributes, |_| ())
    }

    fn remove_leftovers(&mut self) {
        let mut left = Vec::new();
        for family in [libc::AF_INET as u8, libc::AF_INET6 as u8] {
            let fixed = [family, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
            let _ = self.channel.list(libc::RTM_GETROUTE, &fixed, |body| {
                let [_, _, _, _, TABLE_MAIN, PROTOCOL, _, TYPE_UNICAST, ..] = body else { return };
                let rest = body.get(12..).unwrap_or_default();
                if let Some(destination) = attribute(rest, libc::RTA_DST).and_then(address)
                    && let Some(interface) = attribute(rest, libc::RTA_OIF).and_then(ne32)
                {
                    left.push((destination, interface));
                }
            });
        }
        for (address, interface) in left {
            self.uninstall(address, interface);
        }
    }
}
