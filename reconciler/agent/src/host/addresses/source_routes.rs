//! Makes the kernel choose a VIP as the source of the host's own new connections. The module keeps
//! a routing table of its own, with copies of the main table's routes, and the rules that lead to
//! it.
//!
//! ```text
//!  rules    IPv4  from 0.0.0.0 iif lo         our table: a program of this host has bound no address
//!           IPv6  from ::/1, 8000::/1 iif lo  main: it has bound one (no rule matches the absence alone)
//!                 from all iif lo             our table
//!  routes   those of the main table into the networks, with the VIP as their preferred source
//!           throw: on to the main table, for nodes, link-local addresses, routes through another interface than the VIP's, and
//!           whatever is no ordinary route
//! ```
//!
//! - A program that binds an address, an open connection and forwarded packets never come here. The
//!   main table stays as it is.
//! - The kernel looks a destination up once to choose the source, and again to connect. Only
//!   packets of unconnected sockets, such as those of some DNS servers, take the next hop of our
//!   table. So it has to be right, and follows the main table within [`POLL_INTERVAL`].
//! - Rules of an administrator come first: new ones get a lower number than any other.
//! - Source NAT would not do. The kernel's tables do not tell whether a program or the kernel chose
//!   the source.

mod overruled;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use libc::NETLINK_ROUTE;

use crate::host::netlink::tlv::{
    Channel, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, Writer, address, attribute, attributes, messages,
    ne32, until_complete,
};
use crate::host::netlink::{PROTOCOL, family, octets};
use crate::system::clock;
use crate::system::error::{HostError, errno};
use rendezvip_manifest::sender::NEVER;
use rendezvip_placement::senders::Senders;
use rendezvip_types::drift::Comparison;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Number of our table. Others use small ones.
const TABLE: u32 = 784_700_118;
/// Priority of our rules, directly before that of the main table.
const PRIORITY: u32 = 32_765;

/// Interval between two checks for changes of the main table. A routing daemon may make thousands
/// in a row.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which the main table is read without a notification. The kernel sends none for the
/// routes of an interface that goes down.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// After an update, the next one waits this many times its duration. That limits the CPU time for a
/// large routing table.
const PAUSE_PER_COST: u32 = 20;
/// Number of failures in a row before a warning. An IPv6 address may still be on its way to the
/// kernel.
const FAILURES_BEFORE_WARNING: u32 = 10;
/// Maximum number of routes in our table. The kernel takes some 10 µs for each, and a VIP that
/// moves away waits for that.
const MAX_ROUTES: usize = 10_000;

// include/uapi/linux/rtnetlink.h and fib_rules.h
const TABLE_MAIN: u32 = 254;
const TYPE_UNICAST: u8 = 1;
const TYPE_THROW: u8 = 9;
const CLONED: u32 = 0x200;
const ONLINK: u8 = 4;
const NLM_F_REPLACE: u16 = libc::NLM_F_REPLACE as u16;
const TO_TABLE: u8 = 1;
const RTA_NH_ID: u16 = 30;
/// Attributes of a route that a copy needs. All others are the kernel's own, or ours to set.
const COPIED: [u16; 8] = [
    libc::RTA_OIF,
    libc::RTA_GATEWAY,
    libc::RTA_METRICS,
    libc::RTA_MULTIPATH,
    libc::RTA_VIA,
    libc::RTA_PREF,
    libc::RTA_ENCAP_TYPE,
    libc::RTA_ENCAP,
];
const FRA_SRC: u16 = 2;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_TABLE: u16 = 15;
const FRA_PROTOCOL: u16 = 21;
const GROUPS: [u32; 5] = [
    libc::RTNLGRP_IPV4_ROUTE,
    libc::RTNLGRP_IPV6_ROUTE,
    libc::RTNLGRP_IPV4_RULE,
    libc::RTNLGRP_IPV6_RULE,
    libc::RTNLGRP_NEIGH,
];
const IPV4: u8 = libc::AF_INET as u8;
const IPV6: u8 = libc::AF_INET6 as u8;
const FAMILIES: [u8; 2] = [IPV4, IPV6];

/// The fields that identify a route in its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    to: IpNet,
    /// The type of service.
    tos: u8,
    metric: u32,
}

/// The fields of a route that are not in its [`Key`].
#[derive(Debug, Clone, PartialEq, Eq)]
struct Route {
    kind: u8,
    scope: u8,
    /// RTNH_F_ONLINK: the gateway is in no subnet of the host.
    onlink: u8,
    attributes: Vec<(u16, Vec<u8>)>,
    source: Option<IpAddr>,
    /// Indices of the interfaces that packets leave by.
    interfaces: Vec<u32>,
}

impl Route {
    /// A route that makes the lookup continue in the main table.
    const THROW: Self = Self {
        kind: TYPE_THROW,
        scope: 0,
        onlink: 0,
        attributes: Vec::new(),
        source: None,
        interfaces: Vec::new(),
    };

    /// Parses a kernel message into the route's table, protocol, key and remaining fields.
    fn parse(body: &[u8]) -> Option<(u32, u8, Key, Self)> {
        let [family, prefix, from, tos, _, protocol, scope, kind, ..] = *body else { return None };
        let flags = ne32(body.get(8..)?)?;
        let rest = body.get(12..)?;
        if flags & CLONED != 0 || from != 0 {
            return None;
        }
        let any = if family == IPV4 {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED)
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let to =
            IpNet::new(attribute(rest, libc::RTA_DST).and_then(address).unwrap_or(any), prefix)
                .ok()?;
        let number = |kind| attribute(rest, kind).and_then(ne32);
        let key = Key { to, tos, metric: number(libc::RTA_PRIORITY).unwrap_or_default() };
        let route = if kind == TYPE_UNICAST {
            // If the route refers to a next hop object, the kernel also lists the object's
            // attributes. The copy takes only the reference.
            let copied = if number(RTA_NH_ID).is_some() {
                &[libc::RTA_METRICS, RTA_NH_ID][..]
            } else {
                &COPIED
            };
            let attributes = attributes(rest).filter(|(kind, _)| copied.contains(kind));
            Self {
                kind,
                scope,
                onlink: flags.to_ne_bytes()[0] & ONLINK,
                attributes: attributes
                    .map(|(kind, value)| (kind, without_state(kind, value)))
                    .collect(),
                source: attribute(rest, libc::RTA_PREFSRC).and_then(address),
                interfaces: match attribute(rest, libc::RTA_MULTIPATH) {
                    Some(hops) => next_hops(hops).filter_map(|at| ne32(&hops[at + 4..])).collect(),
                    None => number(libc::RTA_OIF).into_iter().collect(),
                },
            }
        } else {
            Self { kind, ..Self::THROW }
        };
        Some((number(libc::RTA_TABLE)?, protocol, key, route))
    }

    /// The route in our table that stands for this route of the main table. `protocol` is that of
    /// this route.
    fn copy_for(&self, protocol: u8, vip: Vip, carriers: &Carriers) -> Self {
        // Hosts behind another interface may have no route back to the VIP.
        let uses_vip_interface =
            self.interfaces.iter().all(|index| carriers.get(&vip) == Some(index));
        // The agent's own routes are next hops to other nodes, by addresses that no host has.
        if self.kind == TYPE_UNICAST && protocol != PROTOCOL && uses_vip_interface {
            Self { source: Some(vip.address()), ..self.clone() }
        } else {
            Self::THROW
        }
    }

    fn has_gateway(&self) -> bool {
        let gateways = [libc::RTA_GATEWAY, libc::RTA_VIA, libc::RTA_MULTIPATH];
        self.attributes.iter().any(|(kind, _)| gateways.contains(kind))
    }
}

/// A list of next hops without the state of their links, which the kernel refuses in a new route.
fn without_state(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut copy = value.to_vec();
    if kind == libc::RTA_MULTIPATH {
        for offset in next_hops(value) {
            copy[offset + 2] &= ONLINK;
        }
    }
    copy
}

/// The offset of each `struct rtnexthop` in a list: length, flags, weight, index of the interface.
fn next_hops(list: &[u8]) -> impl Iterator<Item = usize> {
    let next = |at: &usize| {
        let length = u16::from_ne_bytes(list.get(*at..at + 2)?.try_into().ok()?);
        Some(at + usize::from(length).max(8).next_multiple_of(4))
    };
    std::iter::successors(Some(0), next).take_while(|at| at + 8 <= list.len())
}

/// The IP address and the MAC address in a kernel's message about a neighbour.
fn neighbour(body: &[u8]) -> Option<(IpAddr, MacAddr)> {
    let rest = body.get(12..)?;
    let mac = attribute(rest, libc::NDA_LLADDR)?.try_into().ok()?;
    Some((attribute(rest, libc::NDA_DST).and_then(address)?, MacAddr(mac)))
}

/// The index of the interface that carries each VIP.
pub(crate) type Carriers = BTreeMap<Vip, u32>;

/// The content of our table for one family. `main` is the main table, with the protocol of each
/// route.
fn wanted_routes(
    senders: &Senders,
    carriers: &Carriers,
    ipv4: bool,
    main: &BTreeMap<Key, (u8, Route)>,
) -> BTreeMap<Key, Route> {
    let mut networks = senders.networks.clone();
    networks.retain(|net, _| net.addr().is_ipv4() == ipv4);
    let mut table = BTreeMap::new();
    // A network may have no route of its own, so it gets the most specific routes that contain it.
    for (net, vip) in &networks {
        let longest_prefix =
            main.keys().filter(|key| key.to.contains(net)).map(|key| key.to.prefix_len()).max();
        for (key, (protocol, route)) in main {
            if key.to.contains(net) && Some(key.to.prefix_len()) == longest_prefix {
                table.insert(Key { to: *net, ..*key }, route.copy_for(*protocol, *vip, carriers));
            }
        }
    }
    for (key, (protocol, route)) in main {
        if let Some(vip) = source_for(&networks, &key.to) {
            table.insert(*key, route.copy_for(*protocol, vip, carriers));
        }
    }
    // Connections to nodes and to special addresses never leave from a VIP.
    let nodes = senders.nodes.iter().copied().map(IpNet::from);
    let exempt: Vec<IpNet> =
        nodes.chain(NEVER).filter(|net| source_for(&networks, net).is_some()).collect();
    table.retain(|key, _| !exempt.iter().any(|net| net.contains(&key.to)));
    let metric = if ipv4 { 0 } else { 1_024 };
    for to in exempt {
        table.insert(Key { to, tos: 0, metric }, Route::THROW);
    }
    table
}

/// The VIP of the smallest network that contains the destination.
fn source_for(networks: &BTreeMap<IpNet, Vip>, to: &IpNet) -> Option<Vip> {
    let containing = networks.iter().filter(|(net, _)| net.contains(to));
    containing.max_by_key(|(net, _)| net.prefix_len()).map(|(_, vip)| *vip)
}

/// A routing rule of the agent.
#[derive(Debug, PartialEq, Eq)]
struct Rule {
    /// The source addresses that the rule matches. `None` matches all.
    source: Option<IpNet>,
    table: u32,
}

/// The rules of a family, in order.
fn rules(family: u8) -> Vec<Rule> {
    if family == IPV4 {
        return vec![Rule { source: Some(IpAddr::V4(Ipv4Addr::UNSPECIFIED).into()), table: TABLE }];
    }
    let half = |first: u16| IpNet::new(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0).into(), 1).ok();
    vec![
        Rule { source: half(0), table: TABLE_MAIN },
        Rule { source: half(0x8000), table: TABLE_MAIN },
        Rule { source: None, table: TABLE },
    ]
}

/// Our table and rules.
#[derive(Debug)]
pub struct SourceRoutes {
    channel: Channel,
    /// The kernel's notifications of changed routes and rules, while this host sends from a VIP.
    notifications: Option<Channel>,
    senders: Arc<Senders>,
    carriers: Carriers,
    /// MAC addresses of the other nodes.
    peers: BTreeSet<MacAddr>,
    /// The other nodes' addresses in the neighbour table. A former owner still has the VIP for its
    /// connections, so it could not reply to a connection from the VIP.
    peers_addresses: BTreeSet<IpAddr>,
    /// When to read the notifications next.
    poll_at: Instant,
    /// When to read the main table even without a notification.
    resync_at: Instant,
    /// The number of updates in a row that have failed.
    failures: u32,
}

impl SourceRoutes {
    /// Opens the socket.
    pub fn open() -> Result<Self, HostError> {
        let channel = Channel::open(NETLINK_ROUTE)
            .map_err(|error| HostError::admin("open", "a netlink socket", errno(&error)))?;
        // With strict checking the kernel itself leaves out the routes of other tables.
        let _ = channel.socket().set_netlink_strict_chk(true);
        Ok(Self {
            channel,
            notifications: None,
            senders: Arc::default(),
            carriers: Carriers::new(),
            peers: BTreeSet::new(),
            peers_addresses: BTreeSet::new(),
            poll_at: Instant::ZERO,
            resync_at: Instant::ZERO,
            failures: 0,
        })
    }

    /// Removes the routes and rules that a daemon left.
    pub(crate) fn remove_leftovers(&mut self) -> Result<(), HostError> {
        self.update(&Senders::default()).map_err(|error| {
            HostError::admin("remove", "the routes for connections from a VIP", errno(&error))
        })
    }

    /// Makes these VIPs the source addresses.
    pub(crate) fn follow(&mut self, senders: &Arc<Senders>, carriers: Carriers) {
        if self.senders == *senders && self.carriers == carriers {
            return;
        }
        self.senders = senders.clone();
        self.carriers = carriers;
        if senders.networks.is_empty() {
            self.notifications = None;
        } else if self.notifications.is_none() {
            self.notifications = Channel::open(NETLINK_ROUTE).ok();
            if let Some(notifications) = &mut self.notifications {
                for group in GROUPS {
                    let _ = notifications.join(group);
                }
            }
            self.find_peers();
        }
        let _ = self.refresh();
    }

    /// Sets the MAC addresses of the other nodes. Updates the table in any case, because there may
    /// be new next hops to them.
    pub(crate) fn set_peers(&mut self, macs: BTreeSet<MacAddr>) {
        let is_new = self.peers != macs;
        self.peers = macs;
        if self.notifications.is_some() {
            if is_new {
                self.find_peers();
            }
            let _ = self.refresh();
        }
    }

    fn find_peers(&mut self) {
        let mut found = BTreeSet::new();
        // struct ndmsg; all zero stands for every family and interface.
        let listed = self.channel.list(libc::RTM_GETNEIGH, &[0; 12], |body| {
            if let Some((address, mac)) = neighbour(body)
                && self.peers.contains(&mac)
            {
                found.insert(address);
            }
        });
        if let Err(error) = listed {
            tracing::debug!(%error, "cannot list the neighbours; notices will name them");
        }
        self.peers_addresses = found;
    }

    /// When [`Self::tick`] is due; never while this host sends from no VIP.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        if self.senders.networks.is_empty() && self.failures == 0 {
            return None;
        }
        Some(self.poll_at)
    }

    /// Follows changes that other programs made.
    pub(crate) fn tick(&mut self) {
        let now = clock::now();
        if self.next_deadline().is_none_or(|next| now < next) {
            return;
        }
        self.poll_at = now + POLL_INTERVAL;
        if self.read_notifications() || self.failures > 0 || now >= self.resync_at {
            let _ = self.refresh();
        }
    }

    /// Reads all notifications. Returns true if another program changed a route or a rule, or a
    /// peer has a new address.
    fn read_notifications(&mut self) -> bool {
        let Some(notifications) = &mut self.notifications else { return false };
        let mut changed = false;
        loop {
            let datagram = match notifications.receive() {
                Ok(Some(datagram)) => datagram,
                Ok(None) => return changed,
                // The kernel has dropped notifications.
                Err(_) => return true,
            };
            for message in messages(datagram) {
                match message.kind {
                    libc::RTM_NEWNEIGH => {
                        if let Some((address, mac)) = neighbour(message.body)
                            && self.peers.contains(&mac)
                        {
                            changed |= self.peers_addresses.insert(address);
                        }
                    }
                    libc::RTM_DELNEIGH => {}
                    _ => changed |= message.port != self.channel.port(),
                }
            }
        }
    }

    /// Restores missing routes and rules, and checks that the kernel chooses the VIPs as sources.
    pub(crate) fn audit(&mut self) -> Comparison {
        if self.next_deadline().is_none() {
            return Ok(());
        }
        let overruled = self.refresh().and_then(|()| self.overruled());
        match overruled
            .map_err(|error| format!("cannot set the routes of table {TABLE}: {error}"))?
        {
            Some((to, vip)) => Err(format!(
                "connections to {to} do not leave from {vip}: an earlier `ip rule` decides"
            )),
            None => Ok(()),
        }
    }

    /// Follows the main table. After an error, [`Self::tick`] tries again.
    fn refresh(&mut self) -> io::Result<()> {
        let mut senders = Senders::clone(&self.senders);
        senders.nodes.extend(&self.peers_addresses);
        let began = clock::now();
        let updated = self.update(&senders);
        let now = clock::now();
        self.poll_at = now + POLL_INTERVAL.max(now.since(began) * PAUSE_PER_COST);
        self.resync_at = now + RESYNC_INTERVAL;
        match &updated {
            Ok(()) => self.failures = 0,
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                self.poll_at =
                    self.poll_at + (POLL_INTERVAL * self.failures.min(FAILURES_BEFORE_WARNING));
                if self.failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(%error, "cannot set the routes for connections from a VIP: some leave from the host's own address; retrying");
                }
            }
        }
        updated
    }

    /// Updates the routes and rules of both families. Continues after an error, and returns the
    /// first.
    fn update(&mut self, senders: &Senders) -> io::Result<()> {
        let mut result = Ok(());
        for family in FAMILIES {
            let updated = match self.update_family(family, senders) {
                // The kernel has no IPv6, or a table without routes does not exist.
                Err(error)
                    if matches!(
                        error.raw_os_error(),
                        Some(libc::EOPNOTSUPP | libc::EAFNOSUPPORT)
                    ) =>
                {
                    Ok(())
                }
                other => other,
            };
            result = result.and(updated);
        }
        result
    }

    fn update_family(&mut self, family: u8, senders: &Senders) -> io::Result<()> {
        let ipv4 = family == IPV4;
        let is_used = senders.networks.keys().any(|net| net.addr().is_ipv4() == ipv4);
        let wanted = if is_used {
            let main = self.routes(family, TABLE_MAIN)?;
            wanted_routes(senders, &self.carriers, ipv4, &main)
        } else {
            self.set_rules(family, &[])?;
            BTreeMap::new()
        };
        if wanted.len() > MAX_ROUTES {
            self.set_rules(family, &[])?;
            let message = "the main table has more than 10,000 routes into the networks of `source`; name smaller ones";
            return Err(io::Error::other(message));
        }
        let present = self.routes(family, TABLE)?;
        let mut result = Ok(());
        let is_new =
            |(key, route): &(&Key, &Route)| present.get(*key).is_none_or(|(_, old)| old != *route);
        let mut new: Vec<(&Key, &Route)> = wanted.iter().filter(is_new).collect();
        // Routes with a gateway come last, because the kernel looks for the gateway among the
        // routes of the same table first.
        new.sort_by_key(|(_, route)| route.has_gateway());
        for (key, route) in new {
            result = result.and(self.change(
                libc::RTM_NEWROUTE,
                NLM_F_CREATE | NLM_F_REPLACE,
                key,
                route,
            ));
        }
        for (key, (_, route)) in present.iter().filter(|(key, _)| !wanted.contains_key(*key)) {
            match self.change(libc::RTM_DELROUTE, 0, key, route) {
                // The kernel removed the route with its interface.
                Err(error) if matches!(error.raw_os_error(), Some(libc::ESRCH | libc::ENODEV)) => {}
                removed => result = result.and(removed),
            }
        }
        if is_used {
            result = result.and(self.set_rules(family, &rules(family)));
        }
        result
    }

    /// The routes of a table, with their protocols.
    fn routes(&mut self, family: u8, table: u32) -> io::Result<BTreeMap<Key, (u8, Route)>> {
        until_complete(io::Error::raw_os_error, || {
            let mut routes = BTreeMap::new();
            let in_table = |writer: &mut Writer| writer.put_ne32(libc::RTA_TABLE, table);
            let fixed = [family, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
            let dumped =
                self.channel.ask(libc::RTM_GETROUTE, NLM_F_DUMP, &fixed, in_table, |message| {
                    if let Some((number, protocol, key, route)) = Route::parse(message.body)
                        && number == table
                    {
                        routes.entry(key).or_insert((protocol, route));
                    }
                });
            match dumped {
                // No route was ever in this table.
                Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(BTreeMap::new()),
                other => other.map(|()| routes),
            }
        })
    }

    /// Replaces our rules unless they are these, in this order.
    fn set_rules(&mut self, family: u8, wanted: &[Rule]) -> io::Result<()> {
        let mut present: Vec<Rule> = Vec::new();
        let fixed = [family, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        self.channel.list(libc::RTM_GETRULE, &fixed, |body| {
            let Some(rest) = body.get(12..) else { return };
            if attribute(rest, FRA_PROTOCOL) == Some(&[PROTOCOL]) {
                let source = attribute(rest, FRA_SRC).and_then(address);
                let source = source.and_then(|source| IpNet::new(source, body[2]).ok());
                let table = attribute(rest, FRA_TABLE).and_then(ne32).unwrap_or_default();
                present.push(Rule { source, table });
            }
        })?;
        if present == wanted {
            return Ok(());
        }
        // The rule for our table goes first and comes last. Without the others, it would catch
        // programs that have bound an address.
        for rule in present.iter().rev() {
            self.change_rule(libc::RTM_DELRULE, 0, family, rule)?;
        }
        for rule in wanted {
            self.change_rule(libc::RTM_NEWRULE, NLM_F_CREATE, family, rule)?;
        }
        Ok(())
    }

    fn change_rule(
        &mut self,
        kind: u16,
        flags: u16,
        family: u8,
        Rule { source, table }: &Rule,
    ) -> io::Result<()> {
        let length = source.map_or(0, |source| source.prefix_len());
        let attributes = |writer: &mut Writer| {
            if let Some(source) = source {
                writer.put(FRA_SRC, &octets(source.addr()));
            }
            writer.put_str(FRA_IIFNAME, "lo");
            writer.put_ne32(FRA_PRIORITY, PRIORITY);
            writer.put_ne32(FRA_TABLE, *table);
            writer.put(FRA_PROTOCOL, &[PROTOCOL]);
        };
        let fixed = [family, 0, length, 0, 0, 0, 0, TO_TABLE, 0, 0, 0, 0];
        self.channel.ask(kind, NLM_F_ACK | flags, &fixed, attributes, |_| ())
    }

    fn change(
        &mut self,
        kind: u16,
        flags: u16,
        Key { to, tos, metric }: &Key,
        route: &Route,
    ) -> io::Result<()> {
        let attributes = |writer: &mut Writer| {
            writer.put(libc::RTA_DST, &octets(to.addr()));
            writer.put_ne32(libc::RTA_TABLE, TABLE);
            if *metric != 0 {
                writer.put_ne32(libc::RTA_PRIORITY, *metric);
            }
            for (kind, value) in &route.attributes {
                writer.put(*kind, value);
            }
            if let Some(source) = route.source {
                writer.put(libc::RTA_PREFSRC, &octets(source));
            }
        };
        let (family, _) = family(to.addr());
        let fixed = [
            family,
            to.prefix_len(),
            0,
            *tos,
            0,
            PROTOCOL,
            route.scope,
            route.kind,
            route.onlink,
            0,
            0,
            0,
        ];
        self.channel.ask(kind, NLM_F_ACK | flags, &fixed, attributes, |_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A main table with a subnet, a default gateway, a blocked network, a next hop to another
    /// node, and a second card.
    fn main_table() -> BTreeMap<Key, (u8, Route)> {
        let route = |kind, scope| Route { kind, scope, interfaces: vec![2], ..Route::THROW };
        [
            ("0.0.0.0/0", 0, route(TYPE_UNICAST, 0)),
            ("10.99.0.0/16", 2, route(TYPE_UNICAST, 253)),
            ("10.7.0.0/16", 4, route(6, 0)),
            ("10.8.0.0/16", 2, Route { interfaces: vec![3], ..route(TYPE_UNICAST, 253) }),
            ("10.9.0.0/16", 4, Route { interfaces: vec![2, 3], ..route(TYPE_UNICAST, 0) }),
            ("203.0.113.3/32", PROTOCOL, route(TYPE_UNICAST, 253)),
        ]
        .into_iter()
        .map(|(to, protocol, route)| {
            (Key { to: to.parse().unwrap(), tos: 0, metric: 0 }, (protocol, route))
        })
        .collect()
    }

    /// The table for these senders: each destination with its source, or `main`.
    fn table(senders: &[(&str, &str)]) -> Vec<String> {
        let networks =
            senders.iter().map(|(net, vip)| (net.parse().unwrap(), vip.parse().unwrap())).collect();
        let nodes = BTreeSet::from(["10.99.0.11".parse().unwrap()]);
        let carriers = senders.iter().map(|(_, vip)| (vip.parse().unwrap(), 2)).collect();
        let wanted = wanted_routes(&Senders { networks, nodes }, &carriers, true, &main_table());
        let words = |(Key { to, .. }, route): (&Key, &Route)| {
            format!(
                "{to} {}",
                route.source.map_or_else(|| "main".to_owned(), |source| source.to_string())
            )
        };
        wanted.iter().map(words).collect()
    }

    #[test]
    fn smallest_network_decides_about_the_source() {
        assert_eq!(
            table(&[("0.0.0.0/0", "10.99.0.100"), ("198.51.100.0/24", "10.99.0.101")]),
            [
                "0.0.0.0/0 10.99.0.100",
                "10.7.0.0/16 main",
                "10.8.0.0/16 main",
                "10.9.0.0/16 main",
                "10.99.0.0/16 10.99.0.100",
                "10.99.0.11/32 main",
                "169.254.0.0/16 main",
                "198.51.100.0/24 10.99.0.101",
                "203.0.113.3/32 main",
                "224.0.0.0/3 main",
            ]
        );
        assert_eq!(table(&[("10.99.5.0/24", "10.99.0.100")]), ["10.99.5.0/24 10.99.0.100"]);
        assert_eq!(table(&[]), [""; 0]);
    }
}
