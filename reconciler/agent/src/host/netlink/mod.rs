//! Reads and changes the interfaces, addresses and local routes of this host, over rtnetlink.
//!
//! The agent marks its addresses and routes with protocol 118 (IFA_PROTO, rtm_protocol), and
//! recognises them by it after a crash. Kernels before 5.18 forget the protocol of an address, so
//! it also has a metric that no other program uses. A lingering VIP has a route of type local on
//! `lo` instead of an address: the host accepts its traffic, and `ip addr` does not show it.
//!
//! A VIP is not the source of the host's own traffic, unless a route says so (`source_routes`):
//! - An IPv4 VIP on an interface is a /32 of scope global, which the kernel lists behind the
//!   interface's own address. The kernel and programs (kubelet, flannel, `hostname -I`) take the
//!   first one. If the interface later gets another address of its own, the VIPs move behind it
//!   ([`Netlink::ahead_of_own`]). The kernel would always list a VIP of scope host first.
//! - An IPv6 VIP is a /128 without duplicate address detection and with preferred lifetime 0. The
//!   kernel lists the newest IPv6 address first, so programs that take the first one may take a VIP
//!   for the host's address.

pub mod device;
pub mod monitor;
pub(super) mod sockets;
pub mod tlv;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::IpNet;
use libc::NETLINK_ROUTE;

use crate::system::error::{HostCode, HostError, errno};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use tlv::{
    Channel, Control, Message, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL,
    NLM_F_REQUEST, Writer, address, attribute, attributes, messages, ne32, text, until_complete,
};

/// IFA_PROTO and rtm_protocol of everything that the agent adds to the kernel.
pub const PROTOCOL: u8 = 118;

// include/uapi/linux/rtnetlink.h
const NEWLINK: u16 = libc::RTM_NEWLINK;
const DELLINK: u16 = libc::RTM_DELLINK;
const GETLINK: u16 = libc::RTM_GETLINK;
const NEWADDR: u16 = libc::RTM_NEWADDR;
pub(super) const DELADDR: u16 = libc::RTM_DELADDR;
const GETADDR: u16 = libc::RTM_GETADDR;
const NEWROUTE: u16 = libc::RTM_NEWROUTE;
const DELROUTE: u16 = libc::RTM_DELROUTE;
const GETROUTE: u16 = libc::RTM_GETROUTE;
const DELNEIGH: u16 = libc::RTM_DELNEIGH;
const GETNEIGH: u16 = libc::RTM_GETNEIGH;
/// The groups that announce changes of interfaces and addresses.
pub(super) const GROUPS: [u32; 3] =
    [libc::RTNLGRP_LINK, libc::RTNLGRP_IPV4_IFADDR, libc::RTNLGRP_IPV6_IFADDR];
/// The cause of a notification about an interface, and two of its values
/// (include/uapi/linux/if_link.h).
const IFLA_EVENT: u16 = 44;
const EVENT_BONDING_FAILOVER: u32 = 3;
const EVENT_NOTIFY_PEERS: u32 = 4;
const TABLE_LOCAL: u8 = 255;
const SCOPE_HOST: u8 = 254;
const TYPE_LOCAL: u8 = 2;
/// `lo` has index 1 in every network namespace (LOOPBACK_IFINDEX).
pub(super) const LOOPBACK: u32 = 1;
const ARPHRD_ETHER: u16 = 1;
const IPV4: u8 = libc::AF_INET as u8;
const IPV6: u8 = libc::AF_INET6 as u8;

/// Messages in one send. On a host with hundreds of IPv6 addresses, each takes up to half a
/// millisecond. A kernel without preemption runs nothing else on that CPU before the call returns.
/// Larger batches would hardly be faster.
const BATCH: usize = 16;

/// IFA_RT_PRIORITY of the agent's addresses, and its value. It is meant for the route to an
/// address's subnet, which a VIP does not need.
const IFA_RT_PRIORITY: u16 = 9;
const METRIC: u32 = 784_700_118;

/// An address on an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address {
    /// The address.
    pub address: IpAddr,
    /// Length of the address's prefix.
    pub prefix: u8,
    /// IFA_PROTO: the program that added it. [`PROTOCOL`] is this agent, 0 is unknown.
    pub protocol: u8,
    /// RT_SCOPE_*: 0 global, 253 link, 254 host.
    pub scope: u8,
    /// IFA_F_*.
    pub flags: u32,
}

impl Address {
    /// Whether the agent added this address.
    pub(crate) const fn is_ours(&self) -> bool {
        self.protocol == PROTOCOL
    }

    /// The address together with the length of its prefix.
    pub(crate) fn with_prefix(&self) -> Option<IpNet> {
        IpNet::new(self.address, self.prefix).ok()
    }

    /// Whether duplicate address detection found this address on another host.
    pub(crate) const fn is_duplicate(&self) -> bool {
        self.flags & libc::IFA_F_DADFAILED != 0
    }

    /// Whether this host may send from this address. Duplicate address detection must have finished
    /// (RFC 4862, section 5.4), unless the address is optimistic.
    pub(crate) const fn may_speak(&self) -> bool {
        !self.is_duplicate()
            && (self.flags & libc::IFA_F_TENTATIVE == 0 || self.flags & libc::IFA_F_OPTIMISTIC != 0)
    }
}

/// An interface of this network namespace.
#[derive(Clone, PartialEq, Eq)]
pub struct Interface {
    /// The kernel's index. A recreated device gets another.
    pub index: u32,
    /// The interface's name.
    pub name: InterfaceName,
    /// The MAC address, if the interface is an Ethernet device.
    pub mac: Option<MacAddr>,
    /// IFF_UP: administratively up.
    pub up: bool,
    /// IFF_RUNNING: has a carrier and can send.
    pub running: bool,
    /// IFF_LOOPBACK.
    pub loopback: bool,
    /// All interface flags (netdevice(7)).
    pub flags: i32,
    /// Index of the bridge, if the interface is a port of one.
    pub bridge: Option<u32>,
    /// Whether the interface is a port of a bridge or a bond. The host's own traffic then uses the
    /// bridge or bond, and the port of a bridge also carries traffic of others. (The interfaces of
    /// a VRF keep their own traffic.)
    pub port: bool,
    /// The addresses, by address and prefix length.
    pub addresses: BTreeMap<(IpAddr, u8), Address>,
}

impl fmt::Debug for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, name, up, running, .. } = self;
        write!(f, "{name}#{index} up={up} running={running} addresses={}", self.addresses.len())
    }
}

impl Interface {
    /// The addresses that the agent did not add.
    pub(crate) fn host_addresses(&self) -> impl Iterator<Item = &Address> {
        self.addresses.values().filter(|address| !address.is_ours())
    }

    /// Whether the interface has this address, with any prefix.
    pub(crate) fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.range((address, 0)..=(address, u8::MAX)).next().is_some()
    }

    /// Whether the interface takes part in ARP and neighbour discovery.
    pub(crate) const fn uses_arp(&self) -> bool {
        self.flags & libc::IFF_NOARP == 0
    }

    /// Whether the host has an address of its own on this interface, beyond the link-local ones
    /// that every interface gets.
    pub(crate) fn has_own_address(&self) -> bool {
        let is_link_local =
            |address: IpAddr| matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local());
        self.host_addresses().any(|own| !is_link_local(own.address))
    }

    /// Whether both are equal in all properties that [`Change::Link`] reports.
    fn has_same_link(&self, other: &Self) -> bool {
        self.name == other.name
            && self.mac == other.mac
            && self.bridge == other.bridge
            && self.up == other.up
            && self.running == other.running
    }
}

/// The interfaces and addresses of this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// All interfaces by index.
    pub interfaces: BTreeMap<u32, Interface>,
}

impl Snapshot {
    /// Finds an interface by name.
    pub fn named(&self, name: &str) -> Option<&Interface> {
        self.interfaces.values().find(|interface| interface.name.as_str() == name)
    }

    /// Index of the interface that has the address in its subnet.
    pub fn interface_towards(&self, neighbour: IpAddr) -> Option<u32> {
        for interface in self.interfaces.values().filter(|interface| !interface.loopback) {
            let mut subnets = interface.host_addresses().filter_map(Address::with_prefix);
            if subnets.any(|subnet| subnet.contains(&neighbour)) {
                return Some(interface.index);
            }
        }
        None
    }

    /// Whether any interface has this VIP as an address that the agent added.
    pub(crate) fn has_vip(&self, vip: Vip) -> bool {
        self.ours().any(|(_, ours)| ours.address == vip.address())
    }

    /// All addresses that the agent added, with the index of their interface.
    pub fn ours(&self) -> impl Iterator<Item = (u32, &Address)> {
        self.interfaces.values().flat_map(|interface| {
            interface
                .addresses
                .values()
                .filter(|address| address.is_ours())
                .map(|address| (interface.index, address))
        })
    }
}

/// A change on this host, from a kernel notification or a dump.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// An interface appeared, or something other than its addresses changed: name, MAC, up,
    /// running, bridge.
    Link(u32),
    /// An interface may be behind another switch port: a bond has failed over, or the guest has
    /// migrated.
    Port,
    /// An interface disappeared, with all its addresses.
    LinkGone(Interface),
    /// An address appeared, or its flags changed.
    Address(u32, Address),
    /// An address disappeared.
    AddressGone(u32, Address),
}

/// A change to make to the addresses of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edit {
    /// Add a VIP to an interface. Succeeds if the agent's VIP is already there.
    Add {
        /// The VIP.
        vip: Vip,
        /// Index of the interface.
        interface: u32,
    },
    /// Remove a VIP from an interface. Removes only the /32 or /128, never another program's
    /// address with a shorter prefix. Succeeds if the VIP is already gone.
    Remove {
        /// The VIP.
        vip: Vip,
        /// Index of the interface.
        interface: u32,
    },
    /// Accept traffic for a VIP without its address. To leave no gap, put this before the `Remove`
    /// in the same list.
    Linger(Vip),
    /// Remove the local route of a lingering VIP.
    StopLingering(Vip),
    /// Accept traffic for a VIP for a limited time, even without a daemon: the kernel removes the
    /// address itself.
    Keep {
        /// The VIP, which becomes an address of `lo`.
        vip: Vip,
        /// The lifetime of the address.
        seconds: u32,
    },
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { vip, interface } | Self::Remove { vip, interface } => {
                // Use the name if the interface still exists.
                match nix::net::if_::if_indextoname(*interface) {
                    Ok(name) => write!(f, "{vip} on {}", name.to_string_lossy()),
                    Err(_) => write!(f, "{vip} on interface {interface}"),
                }
            }
            _ => write!(f, "{}", self.vip()),
        }
    }
}

impl Edit {
    /// The VIP that changes.
    pub(crate) const fn vip(self) -> Vip {
        match self {
            Self::Add { vip, .. } | Self::Remove { vip, .. } | Self::Keep { vip, .. } => vip,
            Self::Linger(vip) | Self::StopLingering(vip) => vip,
        }
    }

    /// The edit that undoes this one. A removal has none.
    const fn reverse(self) -> Option<Self> {
        match self {
            Self::Add { vip, interface } => Some(Self::Remove { vip, interface }),
            Self::Keep { vip, .. } => Some(Self::Remove { vip, interface: LOOPBACK }),
            Self::Linger(vip) => Some(Self::StopLingering(vip)),
            Self::Remove { .. } | Self::StopLingering(_) => None,
        }
    }

    const fn operation(self) -> &'static str {
        match self {
            Self::Add { .. } => "add the address",
            Self::Remove { .. } => "remove the address",
            Self::Linger(_) => "add the local route to",
            Self::StopLingering(_) => "remove the local route to",
            Self::Keep { .. } => "keep for its connections the address",
        }
    }

    fn write(self, writer: &mut Writer, sequence: u32) {
        match self {
            Self::Add { vip, interface } => write_address(
                writer,
                sequence,
                NEWADDR,
                NLM_F_CREATE | NLM_F_EXCL,
                vip,
                interface,
                FOREVER,
            ),
            Self::Remove { vip, interface } => {
                write_address(writer, sequence, DELADDR, 0, vip, interface, FOREVER)
            }
            Self::Keep { vip, seconds } => {
                let flags = NLM_F_CREATE | libc::NLM_F_REPLACE as u16;
                write_address(writer, sequence, NEWADDR, flags, vip, LOOPBACK, seconds);
            }
            // Append, because the kernel's own route for the address may still be there.
            Self::Linger(vip) => {
                write_route(writer, sequence, NEWROUTE, NLM_F_CREATE | NLM_F_APPEND, vip)
            }
            Self::StopLingering(vip) => write_route(writer, sequence, DELROUTE, 0, vip),
        }
    }

    /// Whether the error means that the host is already in the wanted state.
    const fn is_done(self, errno: i32) -> bool {
        match self {
            Self::Add { .. } | Self::Keep { .. } => false,
            Self::Linger(_) => errno == libc::EEXIST,
            Self::Remove { .. } => matches!(errno, libc::EADDRNOTAVAIL | libc::ENODEV),
            Self::StopLingering(_) => matches!(errno, libc::ESRCH | libc::ENODEV),
        }
    }

    fn error(self, errno: i32) -> HostError {
        let mut error = HostError::admin(self.operation(), self.to_string(), errno);
        // addrconf_add_dev (net/ipv6/addrconf.c) returns EACCES if disable_ipv6 is set.
        if self.reverse().is_some()
            && !self.vip().is_ipv4()
            && matches!(errno, libc::EACCES | libc::EAFNOSUPPORT | libc::EOPNOTSUPP)
        {
            error.code = HostCode::Ipv6Disabled;
        }
        error
    }
}

pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    }
}

/// The address family, and the prefix length of a single host in it.
pub(super) const fn family(address: IpAddr) -> (u8, u8) {
    if address.is_ipv4() { (IPV4, 32) } else { (IPV6, 128) }
}

/// The lifetime of an address that only the agent removes.
const FOREVER: u32 = u32::MAX;

fn write_address(
    writer: &mut Writer,
    sequence: u32,
    kind: u16,
    flags: u16,
    vip: Vip,
    interface: u32,
    valid: u32,
) {
    let (family, prefix) = family(vip.address());
    let scope = if vip.is_ipv4() && interface == LOOPBACK { SCOPE_HOST } else { 0 };
    let [a, b, c, d] = interface.to_ne_bytes();
    writer.begin(kind, NLM_F_REQUEST | flags, sequence, &[family, prefix, 0, scope, a, b, c, d]);
    let address = octets(vip.address());
    writer.put(libc::IFA_LOCAL, &address);
    writer.put(libc::IFA_ADDRESS, &address);
    if kind == NEWADDR {
        if !vip.is_ipv4() {
            // The kernel leaves the prefix route behind when an address with a lifetime is removed.
            // The host could then not reach the VIP on its new owner.
            let no_route = if valid == FOREVER { 0 } else { libc::IFA_F_NOPREFIXROUTE };
            writer.put_ne32(libc::IFA_FLAGS, libc::IFA_F_NODAD | no_route);
        }
        if !vip.is_ipv4() || valid != FOREVER {
            // struct ifa_cacheinfo: preferred lifetime 0, valid lifetime, two timestamps.
            let mut lifetimes = [0; 16];
            lifetimes[4..8].copy_from_slice(&valid.to_ne_bytes());
            writer.put(libc::IFA_CACHEINFO, &lifetimes);
        }
        mark_address(writer);
    }
    writer.end();
}

/// Adds the attributes by which the agent recognises an address as its own.
pub(super) fn mark_address(writer: &mut Writer) {
    writer.put(IFA_PROTO, &[PROTOCOL]);
    writer.put_ne32(IFA_RT_PRIORITY, METRIC);
}

/// IFA_PROTO (Linux 5.18).
const IFA_PROTO: u16 = 11;

fn write_route(writer: &mut Writer, sequence: u32, kind: u16, flags: u16, vip: Vip) {
    let (family, prefix) = family(vip.address());
    let fixed = [family, prefix, 0, 0, TABLE_LOCAL, PROTOCOL, SCOPE_HOST, TYPE_LOCAL, 0, 0, 0, 0];
    writer.begin(kind, NLM_F_REQUEST | flags, sequence, &fixed);
    writer.put(libc::RTA_DST, &octets(vip.address()));
    writer.put_ne32(libc::RTA_OIF, LOOPBACK);
    writer.end();
}

/// A socket for requests to the kernel.
#[derive(Debug)]
pub struct Netlink {
    channel: Channel,
}

impl Netlink {
    /// Opens the socket and allocates the buffers.
    pub fn open() -> Result<Self, HostError> {
        let channel = Channel::open(NETLINK_ROUTE)
            .map_err(|error| HostError::admin("open", "a netlink socket", errno(&error)))?;
        channel.set_buffers(1 << 20, 4 << 20);
        // With strict checking the kernel itself leaves out the routes of other tables and
        // protocols.
        let _ = channel.socket().set_netlink_strict_chk(true);
        Ok(Self { channel })
    }

    /// Reads all interfaces and addresses of this host.
    pub fn snapshot(&mut self) -> Result<Snapshot, HostError> {
        until_complete(
            |error: &HostError| error.errno,
            || {
                let mut snapshot = Snapshot::default();
                let mut ignored = Vec::new();
                // struct ifinfomsg and struct ifaddrmsg. All zero stands for every family.
                self.dump(GETLINK, &[0; 16], |message| snapshot.update(message, &mut ignored))?;
                self.dump(GETADDR, &[0; 8], |message| snapshot.update(message, &mut ignored))?;
                Ok(snapshot)
            },
        )
    }

    /// The port that identifies this socket in kernel notifications.
    pub(crate) fn port(&self) -> u32 {
        self.channel.port()
    }

    /// IPv4 VIPs that the kernel lists before the interface's own address. Programs that look for
    /// the host's address take the first.
    pub fn ahead_of_own(&mut self, interface: u32) -> Result<Vec<Vip>, HostError> {
        until_complete(|error: &HostError| error.errno, || self.read_ahead_of_own(interface))
    }

    fn read_ahead_of_own(&mut self, interface: u32) -> Result<Vec<Vip>, HostError> {
        let mut ahead = Vec::new();
        let mut has_found_own = false;
        let [a, b, c, d] = interface.to_ne_bytes();
        // A dump lists addresses in the kernel's own order.
        self.dump(GETADDR, &[IPV4, 0, 0, 0, a, b, c, d], |message| {
            let Some((index, address)) = parse_address(message.body) else { return };
            if index != interface || has_found_own {
                return;
            }
            match Vip::new(address.address) {
                Ok(vip) if address.is_ours() => ahead.push(vip),
                _ => has_found_own = address.scope == libc::RT_SCOPE_UNIVERSE,
            }
        })?;
        if !has_found_own {
            ahead.clear();
        }
        Ok(ahead)
    }

    /// VIPs that an earlier daemon left for their connections ([`Edit::Keep`]), and how long they
    /// still stay.
    pub(crate) fn kept(&mut self) -> Result<BTreeMap<Vip, Duration>, HostError> {
        let mut kept = BTreeMap::new();
        self.dump(GETADDR, &[0; 8], |message| {
            let lifetimes =
                message.body.get(8..).and_then(|rest| attribute(rest, libc::IFA_CACHEINFO));
            if let Some((LOOPBACK, address)) = parse_address(message.body)
                && address.is_ours()
                && let Ok(vip) = Vip::new(address.address)
                && let Some(valid) = lifetimes.and_then(|lifetimes| ne32(lifetimes.get(4..)?))
                && valid != FOREVER
            {
                kept.insert(vip, Duration::from_secs(valid.into()));
            }
        })?;
        Ok(kept)
    }

    /// Lists the edits after which the host has the results of `wanted`, and nothing else of the
    /// agent.
    pub fn edits_to(&mut self, wanted: &[Edit]) -> Result<Vec<Edit>, HostError> {
        let mut edits = until_complete(|error: &HostError| error.errno, || self.removals())?;
        let kept: BTreeSet<Edit> = wanted.iter().filter_map(|edit| edit.reverse()).collect();
        edits.retain(|edit| !kept.contains(edit));
        edits.splice(0..0, wanted.iter().copied());
        Ok(edits)
    }

    /// Lists those of the `wanted` edits whose result the host lacks, and the removal of everything
    /// else of the agent.
    pub(crate) fn differences(&mut self, wanted: &BTreeSet<Edit>) -> Result<Vec<Edit>, HostError> {
        let present = until_complete(|error: &HostError| error.errno, || self.removals())?;
        let mut surplus: BTreeSet<Edit> = present.into_iter().collect();
        let mut edits = Vec::new();
        for edit in wanted {
            let Some(removal) = edit.reverse() else { continue };
            let is_present = surplus.remove(&removal);
            if !is_present {
                edits.push(*edit);
            }
        }
        edits.extend(surplus);
        Ok(edits)
    }

    /// Lists the removal of all addresses and routes that the agent has on this host.
    fn removals(&mut self) -> Result<Vec<Edit>, HostError> {
        let mut edits = Vec::new();
        self.dump(GETADDR, &[0; 8], |message| {
            if let Some((interface, address)) = parse_address(message.body)
                && address.is_ours()
                && let Ok(vip) = Vip::new(address.address)
            {
                edits.push(Edit::Remove { vip, interface });
            }
        })?;
        for family in [IPV4, IPV6] {
            let fixed = [family, 0, 0, 0, TABLE_LOCAL, PROTOCOL, 0, 0, 0, 0, 0, 0];
            let dumped = self.dump(GETROUTE, &fixed, |message| {
                if let [_, _, _, _, TABLE_LOCAL, PROTOCOL, _, TYPE_LOCAL, ..] = message.body
                    && message.kind == NEWROUTE
                    && let Some(destination) =
                        message.body.get(12..).and_then(|body| attribute(body, libc::RTA_DST))
                    && let Some(Ok(vip)) = address(destination).map(Vip::new)
                {
                    edits.push(Edit::StopLingering(vip));
                }
            });
            match dumped {
                // A kernel without IPv6 has no such routes, and a namespace without any address has
                // no such table.
                Err(error) if matches!(error.errno, Some(libc::EOPNOTSUPP | libc::ENOENT)) => {}
                other => other?,
            }
        }
        Ok(edits)
    }

    /// Applies the edits in order, a few per system call. Returns those that the kernel refused.
    pub fn apply(&mut self, edits: &[Edit]) -> Vec<(Edit, HostError)> {
        let mut refused = Vec::new();
        for piece in edits.chunks(BATCH) {
            self.send(piece, |edit, errno| refused.push((edit, edit.error(errno))));
        }
        if refused.iter().any(|(_, error)| error.errno == Some(libc::EEXIST)) {
            // The address already exists. This is an error only if another program added it.
            let existing = self.snapshot().unwrap_or_default();
            refused.retain(|(edit, error)| match edit {
                Edit::Add { vip, interface } if error.errno == Some(libc::EEXIST) => {
                    !existing.ours().any(|(index, address)| {
                        index == *interface && address.address == vip.address()
                    })
                }
                _ => true,
            });
        }
        refused
    }

    /// Waits, at most `limit`, until the kernel accepts traffic for the addresses of these IPv6
    /// VIPs.
    ///
    /// The kernel acknowledges an IPv6 address first. One of its workers (addrconf_dad_work) adds
    /// the route later, on a busy host by some milliseconds. A node that announces the VIP before
    /// that loses the traffic that arrives meanwhile.
    pub(crate) fn await_routes(&mut self, vips: &[Vip], limit: Duration) {
        const PAUSE: Duration = Duration::from_micros(500);
        let mut missing: Vec<Vip> = vips.iter().filter(|vip| !vip.is_ipv4()).copied().collect();
        for _ in 0..=limit.as_micros() / PAUSE.as_micros() {
            missing.retain(|vip| !self.has_route(*vip));
            if missing.is_empty() {
                return;
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// The gateway that the kernel would use to reach an address, if any.
    pub(crate) fn gateway_to(&mut self, destination: IpAddr) -> Option<IpAddr> {
        let (_, gateway) = self.way_out(destination)?;
        gateway
    }

    /// The index of the interface by which the kernel would reach an address, and the gateway
    /// there, if any.
    pub(crate) fn way_out(&mut self, destination: IpAddr) -> Option<(u32, Option<IpAddr>)> {
        let mut next_hop = None;
        let _ = self.route_to(destination, |route| {
            let attributes = route.get(12..).unwrap_or_default();
            let gateway = attribute(attributes, libc::RTA_GATEWAY).and_then(address);
            next_hop =
                attribute(attributes, libc::RTA_OIF).and_then(ne32).map(|index| (index, gateway));
        });
        next_hop
    }

    /// The default gateways, IPv4 first, each with the index of its interface. These are the
    /// gateways to documentation addresses, which no host has (RFC 5737, RFC 3849). A test network
    /// may be in such a prefix, so a second IPv4 address stands in.
    pub(crate) fn default_gateways(&mut self) -> Vec<(u32, IpAddr)> {
        let unused: [&[IpAddr]; 2] = [
            &[Ipv4Addr::new(192, 0, 2, 1).into(), Ipv4Addr::new(255, 118, 2, 1).into()],
            &[Ipv6Addr::new(0x2001, 0xdb8, 0x7276, 1, 0, 0, 0, 1).into()],
        ];
        let mut gateways = Vec::new();
        for of_family in unused {
            for &address in of_family {
                let Some((index, gateway)) = self.way_out(address) else { break };
                if let Some(gateway) = gateway {
                    gateways.push((index, gateway));
                    break;
                }
            }
        }
        gateways
    }

    /// Passes the route that the kernel would use to `each`.
    fn route_to(&mut self, destination: IpAddr, mut each: impl FnMut(&[u8])) -> io::Result<()> {
        let (family, prefix) = family(destination);
        let to = |writer: &mut Writer| writer.put(libc::RTA_DST, &octets(destination));
        let fixed = [family, prefix, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        self.channel.ask(GETROUTE, NLM_F_ACK, &fixed, to, |message| each(message.body))
    }

    /// Whether the VIP has a local route other than the one that lets it linger. True if the kernel
    /// does not answer.
    pub(crate) fn has_route(&mut self, vip: Vip) -> bool {
        let mut has_route = false;
        let answer = self.route_to(vip.address(), |route| {
            has_route = matches!(route, [_, _, _, _, _, protocol, _, TYPE_LOCAL, ..] if *protocol != PROTOCOL);
        });
        has_route || answer.is_err_and(|error| errno(&error) == libc::EPROTO)
    }

    /// Makes the kernel resolve a neighbour again if it waits in vain for the MAC address.
    ///
    /// A request can get lost while the link or the switch's port is still coming up. The kernel
    /// repeats it only after a second (neigh/retrans_time_ms), and holds back everything for the
    /// neighbour meanwhile. Once the entry is deleted, the next datagram triggers a new request.
    /// Returns true if there was such an entry.
    pub fn forget_unresolved(&mut self, interface: u32, neighbour: IpAddr) -> bool {
        // NUD_INCOMPLETE and NUD_FAILED (linux/neighbour.h).
        const UNRESOLVED: u16 = 0x01 | 0x20;
        let (family, _) = family(neighbour);
        let [a, b, c, d] = interface.to_ne_bytes();
        // struct ndmsg.
        let fixed = [family, 0, 0, 0, a, b, c, d, 0, 0, 0, 0];
        let destination = |writer: &mut Writer| writer.put(libc::NDA_DST, &octets(neighbour));
        let mut state = 0;
        let found = self.channel.ask(GETNEIGH, NLM_F_ACK, &fixed, destination, |message| {
            state =
                message.body.get(8..10).map_or(0, |state| u16::from_ne_bytes([state[0], state[1]]));
        });
        if found.is_err() || state & UNRESOLVED == 0 {
            return false;
        }
        self.channel.ask(DELNEIGH, NLM_F_ACK, &fixed, destination, |_| ()).is_ok()
    }

    /// Sends up to [`BATCH`] edits in one system call, and passes each failed one to `refused` with
    /// its errno.
    fn send(&mut self, edits: &[Edit], mut refused: impl FnMut(Edit, i32)) {
        if edits.is_empty() {
            return;
        }
        let first = self.channel.skip(BATCH as u32);
        self.channel.request.clear();
        let mut last = first;
        for (sequence, edit) in (first..).zip(edits) {
            edit.write(&mut self.channel.request, sequence);
            last = sequence;
        }
        // The kernel processes the whole list before the call returns. It answers the last message,
        // and each one that it refuses.
        self.channel.request.add_flags(NLM_F_ACK);
        self.channel.drain();
        if let Err(error) = self.channel.send(self.channel.request.bytes()) {
            for edit in edits {
                refused(*edit, errno(&error));
            }
            return;
        }
        loop {
            let datagram = match self.channel.receive() {
                Ok(Some(datagram)) => datagram,
                // Without an answer to the last message, its result is unknown.
                Ok(None) => {
                    refused(edits[edits.len() - 1], libc::EPROTO);
                    return;
                }
                Err(error) => {
                    for edit in edits {
                        refused(*edit, errno(&error));
                    }
                    return;
                }
            };
            for message in messages(datagram) {
                let Control::Answer(errno) = message.control() else { continue };
                let Some(position) = message.sequence.checked_sub(first) else { continue };
                if let Some(edit) = edits.get(position as usize)
                    && errno != 0
                    && !edit.is_done(errno)
                {
                    refused(*edit, errno);
                }
                if message.sequence == last {
                    return;
                }
            }
        }
    }

    fn dump(
        &mut self,
        kind: u16,
        fixed: &[u8],
        each: impl FnMut(Message<'_>),
    ) -> Result<(), HostError> {
        let attributes = |writer: &mut Writer| {
            if kind == GETLINK {
                writer.put_ne32(libc::IFLA_EXT_MASK, libc::RTEXT_FILTER_SKIP_STATS.cast_unsigned());
            }
        };
        self.channel
            .ask(kind, NLM_F_DUMP, fixed, attributes, each)
            .map_err(|error| HostError::admin("list", "interfaces and addresses", errno(&error)))
    }
}

/// Whether a notification about an interface asks programs to announce their addresses again.
fn reports_port_change(body: &[u8]) -> bool {
    let Some(attributes) = body.get(16..) else { return false };
    matches!(
        attribute(attributes, IFLA_EVENT).and_then(ne32),
        Some(EVENT_BONDING_FAILOVER | EVENT_NOTIFY_PEERS)
    )
}

impl Snapshot {
    /// Applies a kernel message, and adds the resulting changes to `changes`.
    pub(super) fn update(&mut self, message: Message<'_>, changes: &mut Vec<Change>) {
        match message.kind {
            NEWLINK => {
                let Some(mut link) = parse_link(message.body) else { return };
                let index = link.index;
                let old = self.interfaces.remove(&index);
                let same = old.as_ref().is_some_and(|old| old.has_same_link(&link));
                link.addresses = old.map(|old| old.addresses).unwrap_or_default();
                self.interfaces.insert(index, link);
                if !same {
                    changes.push(Change::Link(index));
                }
                if reports_port_change(message.body) {
                    changes.push(Change::Port);
                }
            }
            DELLINK => {
                // A bridge sends DELLINK of family AF_BRIDGE when a port leaves it. The interface
                // itself stays.
                if message.body.first() == Some(&0)
                    && let Some(gone) = message
                        .body
                        .get(4..)
                        .and_then(ne32)
                        .and_then(|i| self.interfaces.remove(&i))
                {
                    changes.push(Change::LinkGone(gone));
                }
            }
            NEWADDR | DELADDR => {
                let Some((index, address)) = parse_address(message.body) else { return };
                let Some(interface) = self.interfaces.get_mut(&index) else { return };
                let key = (address.address, address.prefix);
                if message.kind == DELADDR {
                    if let Some(gone) = interface.addresses.remove(&key) {
                        changes.push(Change::AddressGone(index, gone));
                    }
                } else if interface.addresses.insert(key, address) != Some(address) {
                    changes.push(Change::Address(index, address));
                }
            }
            _ => {}
        }
    }

    /// Adds the changes that lead from `self` to `later`.
    pub(super) fn difference(&self, later: &Self, changes: &mut Vec<Change>) {
        for (index, old) in &self.interfaces {
            let Some(new) = later.interfaces.get(index) else {
                changes.push(Change::LinkGone(old.clone()));
                continue;
            };
            for (key, address) in &old.addresses {
                if !new.addresses.contains_key(key) {
                    changes.push(Change::AddressGone(*index, *address));
                }
            }
        }
        for (index, new) in &later.interfaces {
            let old = self.interfaces.get(index);
            if !old.is_some_and(|old| old.has_same_link(new)) {
                changes.push(Change::Link(*index));
            }
            for (key, address) in &new.addresses {
                if old.and_then(|old| old.addresses.get(key)) != Some(address) {
                    changes.push(Change::Address(*index, *address));
                }
            }
        }
    }
}

/// Parses struct ifinfomsg and its attributes.
fn parse_link(body: &[u8]) -> Option<Interface> {
    let (fixed, rest) = body.split_at_checked(16)?;
    // A bridge's own notifications about its ports have family AF_BRIDGE and fewer attributes.
    if fixed[0] != 0 {
        return None;
    }
    let kind = u16::from_ne_bytes([fixed[2], fixed[3]]);
    let flags = ne32(&fixed[8..])?.cast_signed();
    let mac =
        attribute(rest, libc::IFLA_ADDRESS).and_then(|mac| Some(MacAddr(mac.try_into().ok()?)));
    let master = attribute(rest, libc::IFLA_LINKINFO)
        .and_then(|info| attribute(info, libc::IFLA_INFO_SLAVE_KIND));
    let master = master.and_then(text);
    Some(Interface {
        index: ne32(&fixed[4..])?,
        name: InterfaceName::new(attribute(rest, libc::IFLA_IFNAME).and_then(text)?).ok()?,
        mac: if kind == ARPHRD_ETHER { mac } else { None },
        up: flags & libc::IFF_UP != 0,
        running: flags & libc::IFF_RUNNING != 0,
        loopback: flags & libc::IFF_LOOPBACK != 0,
        flags,
        bridge: match master {
            Some("bridge" | "openvswitch") => attribute(rest, libc::IFLA_MASTER).and_then(ne32),
            _ => None,
        },
        port: master.is_some_and(|kind| kind != "vrf"),
        addresses: BTreeMap::new(),
    })
}

/// Parses struct ifaddrmsg and its attributes.
fn parse_address(body: &[u8]) -> Option<(u32, Address)> {
    let (fixed, rest) = body.split_at_checked(8)?;
    let mut plain = None;
    let mut local = None;
    let mut flags = u32::from(fixed[2]);
    let mut protocol = 0;
    for (kind, value) in attributes(rest) {
        match kind {
            libc::IFA_ADDRESS => plain = address(value),
            // The local end of a point-to-point interface. Elsewhere the same as IFA_ADDRESS.
            libc::IFA_LOCAL => local = address(value),
            libc::IFA_FLAGS => flags = ne32(value)?,
            IFA_PROTO => protocol = *value.first()?,
            IFA_RT_PRIORITY if ne32(value) == Some(METRIC) => protocol = PROTOCOL,
            _ => {}
        }
    }
    let address =
        Address { address: local.or(plain)?, prefix: fixed[1], protocol, scope: fixed[3], flags };
    Some((ne32(&fixed[4..])?, address))
}

/// A kernel setting that the agent changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The setting's name, as `sysctl` writes it.
    pub name: String,
    /// The setting's path.
    pub path: String,
    /// The setting's old value.
    pub old: String,
    /// The setting's new value.
    pub new: &'static str,
}

/// Changes the kernel settings that VIPs need on an interface. Returns the settings that were
/// changed.
/// - `arp_announce=2`: otherwise the host's own ARP requests would announce a VIP.
/// - `keep_addr_on_down=1`: otherwise IPv6 VIPs disappear when the interface goes down.
/// - `arp_ignore=1`, only with VIPs on `lo`: otherwise the kernel answers ARP for them whether the
///   node owns them or not.
pub fn prepare_interface(
    interface: &InterfaceName,
    vips_on_loopback: bool,
) -> Result<Vec<Setting>, HostError> {
    let mut wanted = vec![ARP_ANNOUNCE, KEEP_ADDR_ON_DOWN];
    if vips_on_loopback {
        wanted.push(ARP_IGNORE);
    }
    change_settings(interface.as_str(), &wanted)
}

/// Keeps the host from answering ARP for VIPs on `lo`, and from naming them in its own requests.
/// The fence does so too, but without a daemon `nft flush ruleset` removes it. These settings also
/// hold for interfaces that appear later.
pub(crate) fn silence_loopback() -> Result<Vec<Setting>, HostError> {
    change_settings("all", &[ARP_ANNOUNCE, ARP_IGNORE])
}

/// The value that VIPs need for the setting `net.FAMILY.conf.INTERFACE.KEY`.
struct Sysctl {
    family: &'static str,
    key: &'static str,
    value: &'static str,
}

const ARP_ANNOUNCE: Sysctl = Sysctl { family: "ipv4", key: "arp_announce", value: "2" };
const ARP_IGNORE: Sysctl = Sysctl { family: "ipv4", key: "arp_ignore", value: "1" };
const KEEP_ADDR_ON_DOWN: Sysctl = Sysctl { family: "ipv6", key: "keep_addr_on_down", value: "1" };

fn change_settings(interface: &str, wanted: &[Sysctl]) -> Result<Vec<Setting>, HostError> {
    let mut changed = Vec::new();
    for &Sysctl { family, key, value: new } in wanted {
        let path = format!("/proc/sys/net/{family}/conf/{interface}/{key}");
        let name = format!("net.{family}.conf.{interface}.{key}");
        let explain = |error| setting_error(format!("{name}={new}"), &error);
        let old = match std::fs::read_to_string(&path) {
            // A kernel without IPv6 has no addresses to keep.
            Err(error) if error.kind() == io::ErrorKind::NotFound && family == "ipv6" => continue,
            other => other.map_err(explain)?,
        };
        let old = old.trim();
        // For all three settings a higher value is stricter.
        if old.parse::<i32>().ok() < new.parse().ok() {
            std::fs::write(&path, new).map_err(explain)?;
            changed.push(Setting { name, path, old: old.to_owned(), new });
        }
    }
    Ok(changed)
}

fn setting_error(assignment: String, error: &io::Error) -> HostError {
    let code = match error.kind() {
        io::ErrorKind::NotFound => HostCode::InterfaceMissing,
        io::ErrorKind::PermissionDenied => HostCode::NoNetAdmin,
        _ => HostCode::Refused,
    };
    HostError::new(code, "set", assignment, error.raw_os_error())
}

/// Whether `path` names a setting that [`change_settings`] changes.
fn is_changed_setting(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    let ["", "proc", "sys", "net", family, "conf", interface, key] = parts[..] else {
        return false;
    };
    let known = [ARP_ANNOUNCE, ARP_IGNORE, KEEP_ADDR_ON_DOWN];
    interface != ".." && known.iter().any(|known| known.family == family && known.key == key)
}

/// Restores the settings that still have the value that this program wrote. Each has a path, the
/// old value and ours.
pub(crate) fn restore_settings<'a>(settings: impl Iterator<Item = (&'a str, &'a str, &'a str)>) {
    for (path, old, new) in settings {
        // The daemon's user can write the list, and root may be reading it.
        if !is_changed_setting(path) {
            tracing::warn!(?path, "ignoring a saved setting that the daemon never changes");
            continue;
        }
        // The settings of a removed interface are gone with it.
        if std::fs::read_to_string(path).is_ok_and(|now| now.trim() == new)
            && let Err(error) = std::fs::write(path, old)
        {
            tracing::warn!(path, %error, "cannot restore a kernel setting; it stays as the daemon set it");
        }
    }
}
