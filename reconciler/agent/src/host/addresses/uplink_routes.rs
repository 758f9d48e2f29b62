//! Keeps the main table's routes through uplinks: interfaces on which the host has no address of
//! its own.
//!
//! With the last IPv4 address of an interface, the kernel removes its routes and neighbour entries.
//! A former owner needs both for its open connections. So the interface has a loopback address of
//! scope host as long as it has routes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use libc::NETLINK_ROUTE;

use crate::host::netlink::device::Device;
use crate::host::netlink::tlv::{
    Channel, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, Writer, address, attribute, ne32,
};
use crate::host::netlink::{Netlink, family, mark_address, octets};
use rendezvip_engine::host::{HostState, UplinkRoute};
use rendezvip_types::drift::Comparison;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

/// The protocol of uplink routes. It differs from `netlink::PROTOCOL`, which marks next hops to
/// peers in the main table.
pub(super) const PROTOCOL: u8 = 119;
/// The metric at the owner. It is above those of network managers, so no commit replaces a host's
/// default route unasked.
const OWNER_METRIC: u32 = 30_000;
/// The metric at a former owner. Any other default route goes first, except for open connections
/// (`former_uplinks`).
const FORMER_OWNER_METRIC: u32 = 4_000_000_000;
/// The address that keeps the routes of an interface.
const ANCHOR: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 118);

// include/uapi/linux/rtnetlink.h
const TABLE_MAIN: u8 = 254;
const SCOPE_LINK: u8 = 253;
const SCOPE_HOST: u8 = 254;
const TYPE_UNICAST: u8 = 1;
pub(super) const ONLINK: u32 = 4;

/// An address or a route on an uplink. Entries sort in the order in which the kernel must get them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Entry {
    Anchor,
    Route { gateway: Option<IpAddr>, to: IpNet, metric: u32 },
}

/// Entries, each with the index of its interface.
type Entries = BTreeSet<(Entry, u32)>;

/// The routes of this host's uplinks.
#[derive(Debug, Default)]
pub(crate) struct UplinkRoutes {
    wanted: Entries,
    /// The kernel refused a change, so it may have other entries.
    is_refused: bool,
}

impl UplinkRoutes {
    /// Removes the routes and anchor addresses that a daemon left.
    pub(crate) fn remove_leftovers() -> io::Result<()> {
        let mut channel = open()?;
        let present = read_entries(&mut channel)?;
        apply(&mut channel, &Entries::new(), &present).map(drop)
    }

    /// Sets these routes, and removes the earlier ones.
    pub(crate) fn follow(
        &mut self,
        routes: &BTreeSet<UplinkRoute>,
        interfaces: &BTreeMap<InterfaceName, Device>,
    ) {
        let mut wanted = Entries::new();
        for &UplinkRoute { ref interface, to, gateway, is_owner } in routes {
            let Some(index) = interfaces.get(interface).map(|device| device.index) else {
                continue;
            };
            let metric = if is_owner { OWNER_METRIC } else { FORMER_OWNER_METRIC };
            wanted.insert((Entry::Route { gateway, to, metric }, index));
            if to.addr().is_ipv4() {
                wanted.insert((Entry::Anchor, index));
            }
        }
        if wanted.is_empty() && self.wanted.is_empty() {
            return;
        }
        let gone = self.wanted.difference(&wanted).copied().collect();
        // An interface that was down has lost its routes, so all are added again.
        if let Err(error) = open().and_then(|mut channel| apply(&mut channel, &wanted, &gone)) {
            tracing::warn!(%error, "cannot change the routes of an uplink; retrying");
            self.is_refused = true;
        }
        self.wanted = wanted;
    }

    /// Compares the kernel's routes with the wanted ones, and repairs them.
    pub(crate) fn audit(&mut self) -> Comparison {
        if self.wanted.is_empty() && !self.is_refused {
            return Ok(());
        }
        let repaired = open().and_then(|mut channel| {
            let present = read_entries(&mut channel)?;
            apply(&mut channel, &(&self.wanted - &present), &(&present - &self.wanted))
        });
        self.is_refused = repaired.is_err();
        match repaired.map_err(|error| format!("cannot set the routes of an uplink: {error}"))? {
            0 => Ok(()),
            _ => Err("another program changed the routes of an uplink".to_owned()),
        }
    }
}

/// Checks that the owner of an uplink does not route to itself, by the route that it needs as a
/// standby.
pub(super) fn audit_precedence(state: &HostState, netlink: &mut Netlink) -> Comparison {
    if !state.uplinks.iter().any(|route| route.is_owner && route.gateway.is_some()) {
        return Ok(());
    }
    for (index, gateway) in netlink.default_gateways() {
        let Ok(vip) = Vip::new(gateway) else { continue };
        let Some((interface, _)) = state.vips.attachment(vip) else { continue };
        // The provider's router may have the same link-local address on another interface.
        if nix::net::if_::if_nametoindex(interface.as_str()) == Ok(index) {
            return Err(format!(
                "the default route through the VIP {vip} hides the uplink; give it the metric 40000"
            ));
        }
    }
    Ok(())
}

fn open() -> io::Result<Channel> {
    let channel = Channel::open(NETLINK_ROUTE)?;
    // With strict checking the kernel itself leaves out the routes of other protocols.
    let _ = channel.socket().set_netlink_strict_chk(true);
    Ok(channel)
}

/// Adds entries and then removes others. Returns the number of changes, or the first error after
/// all were tried.
fn apply(channel: &mut Channel, new: &Entries, gone: &Entries) -> io::Result<usize> {
    let mut results = Vec::new();
    for &(entry, index) in new {
        results.push(change(channel, Operation::Add, entry, index));
    }
    for &(entry, index) in gone.iter().rev() {
        results.push(change(channel, Operation::Remove, entry, index));
    }
    let mut changes = 0;
    for result in results {
        match result {
            Ok(()) => changes += 1,
            Err(error) if is_harmless(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(changes)
}

/// Whether an error means that the host is already in the wanted state, or that the interface is
/// down or gone.
pub(super) fn is_harmless(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EEXIST | libc::ESRCH | libc::EADDRNOTAVAIL | libc::ENETDOWN | libc::ENODEV)
    )
}

#[derive(PartialEq, Eq)]
enum Operation {
    Add,
    Remove,
}

fn change(channel: &mut Channel, operation: Operation, entry: Entry, index: u32) -> io::Result<()> {
    let adds = operation == Operation::Add;
    let flags = NLM_F_ACK | if adds { NLM_F_CREATE | NLM_F_APPEND } else { 0 };
    let Entry::Route { gateway, to, metric } = entry else {
        let [a, b, c, d] = index.to_ne_bytes();
        let attributes = |writer: &mut Writer| {
            writer.put(libc::IFA_LOCAL, &ANCHOR.octets());
            mark_address(writer);
        };
        let kind = if adds { libc::RTM_NEWADDR } else { libc::RTM_DELADDR };
        return channel.ask(
            kind,
            flags,
            &[libc::AF_INET as u8, 32, 0, SCOPE_HOST, a, b, c, d],
            attributes,
            |_| (),
        );
    };
    let scope = if gateway.is_none() && to.addr().is_ipv4() { SCOPE_LINK } else { 0 };
    let route_flags = if gateway.is_some() { ONLINK } else { 0 };
    let [a, b, c, d] = route_flags.to_ne_bytes();
    let fixed = [
        family(to.addr()).0,
        to.prefix_len(),
        0,
        0,
        TABLE_MAIN,
        PROTOCOL,
        scope,
        TYPE_UNICAST,
        a,
        b,
        c,
        d,
    ];
    let attributes = |writer: &mut Writer| {
        writer.put(libc::RTA_DST, &octets(to.addr()));
        writer.put_ne32(libc::RTA_OIF, index);
        writer.put_ne32(libc::RTA_PRIORITY, metric);
        if let Some(gateway) = gateway {
            writer.put(libc::RTA_GATEWAY, &octets(gateway));
        }
    };
    channel.ask(
        if adds { libc::RTM_NEWROUTE } else { libc::RTM_DELROUTE },
        flags,
        &fixed,
        attributes,
        |_| (),
    )
}

fn read_entries(channel: &mut Channel) -> io::Result<Entries> {
    let mut entries = Entries::new();
    channel.list(libc::RTM_GETADDR, &[libc::AF_INET as u8, 0, 0, 0, 0, 0, 0, 0], |body| {
        let is_anchor = body.get(8..).and_then(|rest| attribute(rest, libc::IFA_LOCAL))
            == Some(&ANCHOR.octets());
        if is_anchor && let Some(index) = body.get(4..).and_then(ne32) {
            entries.insert((Entry::Anchor, index));
        }
    })?;
    for unspecified in [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)] {
        let fixed = [family(unspecified).0, 0, 0, 0, 0, PROTOCOL, 0, 0, 0, 0, 0, 0];
        match channel
            .list(libc::RTM_GETROUTE, &fixed, |body| entries.extend(parse_route(body, unspecified)))
        {
            // The kernel has no IPv6.
            Err(error)
                if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EAFNOSUPPORT)) => {}
            other => other?,
        }
    }
    Ok(entries)
}

fn parse_route(body: &[u8], unspecified: IpAddr) -> Option<(Entry, u32)> {
    let [_, prefix, _, _, TABLE_MAIN, PROTOCOL, ..] = *body else { return None };
    let value = |kind| attribute(body.get(12..)?, kind);
    let to =
        IpNet::new(value(libc::RTA_DST).and_then(address).unwrap_or(unspecified), prefix).ok()?;
    let metric = ne32(value(libc::RTA_PRIORITY)?)?;
    if metric != OWNER_METRIC && metric != FORMER_OWNER_METRIC {
        return None;
    }
    let gateway = value(libc::RTA_GATEWAY).and_then(address);
    let index = ne32(value(libc::RTA_OIF)?)?;
    Some((Entry::Route { gateway, to, metric }, index))
}
