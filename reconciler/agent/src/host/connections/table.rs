//! Writes the nftables tables that forward packets to the nodes that know their connections. There
//! is a table for IPv4, one for IPv6, and one for outgoing frames. The submodules add the rules for
//! `spread`, resets, gateways, loops and counts.
//!
//! ```text
//!  prerouting   a TCP packet for a VIP that neither opens a connection nor belongs to one of this host: a copy to every next hop
//!               a new client of a VIP that this host may not serve any more: dropped, if it comes from the VIP's segment
//!               a reset from a peer: see `resets`
//!  postrouting  a TCP packet from a VIP: its connection may belong to this host, see `known`
//!               a reset without ACK, the kernel's reply for an unknown connection: see `resets`
//!  egress       a copy: loses the time of its arrival
//! ```
//!
//! - This host gets every packet too, until it has reset the connection. So a connection that was
//!   idle for long, or does not fit the set, loses nothing.
//! - Only owners pass on what comes from a peer's MAC address, because peers route for clients. No
//!   node copies a copy: see `loops`.
//! - Clients beyond the segment, such as this host's containers, have no other way to the VIP than
//!   through this host. So it serves them like its own programs.
//! - A copy keeps the time at which the packet arrived, if any program on the host asked for such
//!   times. The queueing discipline `fq` takes that for the time to send the copy at, and drops it.
//!   `fwd` clears the time.
//! - ICMP errors quote a packet of a connection, and are copied as well. Without them a connection
//!   hangs behind a smaller MTU.
//! - The rules work in a user namespace too: `dup` finds the MAC address by the next hop.
//! - From Linux 6.9 on, only this process can remove the tables. `nft flush ruleset` would end all
//!   connections of other nodes.

mod counts;
mod expressions;
pub(super) mod ipvs;
mod known;
mod loops;
pub mod probes;
mod resets;
mod routing;
mod spread;

pub(crate) use counts::{CountedPeer, Counter};

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use libc::NETLINK_NETFILTER;
use nix::net::if_::if_nameindex;

use crate::host::fence::OWNER_PERSIST;
use crate::host::fence::rules::{FAMILY_NETDEV, NETDEV_EGRESS};
use crate::host::netlink::octets;
use crate::host::netlink::tlv::Channel;
use crate::host::nftables::messages::{
    Expressions, LESS_THAN, META_IIF, META_MARK, META_PKTTYPE, NEWSETELEM, Parts, REGISTER, Set,
    TCP, Transaction, put_elements,
};
use crate::host::nftables::names::CONNECTIONS;
use crate::host::nftables::nfta;
use crate::host::nftables::reader::{Reader, Rules, rules_of};
use crate::system::error::{HostError, errno};
use rendezvip_types::drift::Comparison;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Name of all tables in messages.
const TABLE: &str = CONNECTIONS.plain;

/// Maximum number of connections that the kernel remembers as those of this host.
const MAX_LOCAL_CONNECTIONS: u32 = 65_536;
/// Maximum number of elements in one attribute, which ends at 64 KiB.
const MAX_ELEMENTS: usize = 1_500;

/// How often the first write tries again while another process owns the tables. A dying daemon
/// releases its fence first, and the tables only after its packet sockets (`system::descriptors`).
/// The cleanup helper owns the fence meanwhile, so this must take less time than the next daemon
/// waits for the fence.
const RELEASE_RETRIES: u32 = 200;
const RELEASE_PAUSE: Duration = Duration::from_millis(10);

// include/uapi/linux/netfilter.h
const PRE_ROUTING: u32 = 0;
const POST_ROUTING: u32 = 4;
/// Before connection tracking, which would take packets of unknown connections for new ones.
const BEFORE_CONNTRACK: i32 = -310;
/// After source NAT, so that answers of containers have the VIP as their source.
const AFTER_NAT: i32 = 310;
/// NFT_SET_EVAL: rules add elements.
const SET_DYNAMIC: u32 = 0x20;

// Names. nft's language must not have them as keywords, or it could not load a saved ruleset.
const VIPS: &str = "vips";
const OWNED: &str = "owned";
const PEERS: &str = "peers";
const CLOSED: &str = "closed";
const SHARED: &str = "shared";
const THIS_HOST: &str = "this-host";
const LOCAL_CONNECTIONS: &str = "here";
const NOT_HERE: &str = "not-here";
const UNATTACHED: &str = "unattached";
const REQUESTS: &str = "requests";
const COPIES: &str = "copies";
const ANSWERS: &str = "answers";

/// PACKET_HOST: the frame is for this host.
const PACKET_HOST: u8 = 0;

/// `lo` has this index in every network namespace.
const LOOPBACK: u32 = 1;

/// Next hop to another node, on one interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NextHop {
    /// Index of the interface.
    pub interface: u32,
    /// The node's MAC address there.
    pub mac: MacAddr,
    /// The IPv4 address by which the kernel finds the node's MAC address.
    pub v4: Ipv4Addr,
    /// The IPv6 address by which the kernel finds the node's MAC address.
    pub v6: Ipv6Addr,
}

/// Another node that gets packets from this host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PeerPath {
    /// The next hops to the node, the best first.
    pub hops: Vec<NextHop>,
    /// The VIPs whose packets are forwarded.
    pub vips: BTreeSet<Vip>,
}

/// Another node that may route connections through a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Router {
    /// The node, and the gateway's VIPs.
    pub path: PeerPath,
    /// Whether the node follows this host in the order of routers, and so gets the packets that
    /// peers forward to this host.
    pub is_after: bool,
}

/// The nodes that may know the connections through a gateway, in the order in which they get a
/// packet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Routers {
    /// The order for TCP connections and ICMP errors.
    pub tcp: Vec<Router>,
    /// The order for UDP flows.
    pub udp: Vec<Router>,
}

impl Routers {
    fn is_empty(&self) -> bool {
        self.tcp.is_empty() && self.udp.is_empty()
    }

    fn has_vips_of(&self, family: &Family) -> bool {
        self.tcp.iter().chain(&self.udp).any(|router| family.has_any(&router.path.vips))
    }
}

/// VIPs that the same nodes serve.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Spread {
    /// The VIPs whose packets are forwarded.
    pub vips: BTreeSet<Vip>,
    /// Each VIP with the interfaces to its segment. Other nodes can serve only the clients that
    /// arrive there.
    pub shared: BTreeSet<(u32, Vip)>,
    /// Whether the bucket of a TCP connection depends on the client's port as well as its address.
    pub by_port: bool,
    /// The next hop of each bucket of clients; none if this host serves it.
    pub to: Vec<Option<NextHop>>,
    /// Earlier values of `to`, whose nodes may still have connections. An entry that equals the one
    /// in `to` adds no node.
    pub before: Vec<Vec<Option<NextHop>>>,
}

/// The content of all tables.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Content {
    /// VIPs that have connections on several nodes.
    pub vips: BTreeSet<Vip>,
    /// Interfaces with VIPs for which this host drops whatever belongs to no open connection: it
    /// may not serve new clients there.
    pub closed: BTreeSet<(u32, Vip)>,
    /// The members of `vips` that this node owns.
    pub owned: BTreeSet<Vip>,
    /// VIPs whose clients other nodes serve as well.
    pub spread: Vec<Spread>,
    /// Whether copies must be hidden from IPVS on this host.
    pub bypasses_ipvs: bool,
    /// Nodes that get a copy of packets whose connection this host does not know.
    pub holders: Vec<PeerPath>,
    /// Nodes that may know the connections that this host routes as a gateway.
    pub routers: Routers,
    /// Nodes that get this host's resets.
    pub owners: Vec<PeerPath>,
    /// MAC addresses of all peers.
    pub peers: BTreeSet<MacAddr>,
    /// MAC addresses of this host. Without any, packets for other hosts cannot be told apart.
    pub own: BTreeSet<MacAddr>,
    /// For a daemon that stops: when the kernel forgets the VIPs.
    pub expires: Option<Duration>,
    /// VIPs with `attach: none` whose packets nodes pass on, each with the interfaces to its
    /// segment.
    pub unattached: BTreeSet<(u32, Vip)>,
    /// The addresses of Services that this node serves. They are in `unattached` too.
    pub announced: BTreeSet<Vip>,
    /// The host's default gateways, which would route packets for `unattached` VIPs back to their
    /// owner.
    pub default_gateways: BTreeSet<IpAddr>,
    /// The peers whose copies the rules count, in both directions.
    pub counted: Vec<CountedPeer>,
    /// VIPs for which the rules count the copies that arrive.
    pub copied: BTreeSet<Vip>,
}

impl Content {
    /// Whether the kernel needs any table.
    pub(crate) fn needs_tables(&self) -> bool {
        !self.vips.is_empty()
            || !self.spread.is_empty()
            || !self.unattached.is_empty()
            || self.counts_arrivals(&IPV4)
            || self.counts_arrivals(&IPV6)
    }

    /// The name of the tables. Those of a daemon that stops have the plain one.
    const fn table(&self) -> &'static str {
        if self.expires.is_some() { CONNECTIONS.plain } else { CONNECTIONS.live }
    }

    /// The part of the content that drops unclaimed packets, and copies none.
    fn only_against_loops(&self) -> Self {
        Self {
            owned: self.owned.clone(),
            peers: self.peers.clone(),
            own: self.own.clone(),
            expires: self.expires,
            unattached: self.unattached.clone(),
            announced: self.announced.clone(),
            default_gateways: self.default_gateways.clone(),
            ..Self::default()
        }
    }

    fn counts_arrivals(&self, family: &Family) -> bool {
        !self.counted.is_empty() && family.has_any(&self.copied)
    }

    fn has_unattached(&self, family: &Family) -> bool {
        self.unattached.iter().any(|(_, vip)| family.has(*vip))
    }
}

/// The offsets and numbers that differ between IPv4 and IPv6.
#[derive(Debug)]
struct Family {
    /// NFPROTO_IPV4 or NFPROTO_IPV6.
    number: u8,
    /// The type of an address in nft (`enum datatypes`).
    address_type: u32,
    address_length: u32,
    // Offsets of fields in the IP header.
    source: u32,
    destination: u32,
    ttl: u32,
    protocol: u32,
    /// The protocol number of ICMP or ICMPv6.
    icmp: u8,
    /// Types of ICMP errors that quote a packet.
    errors: &'static [u8],
}

const IPV4: Family = Family {
    number: 2,
    address_type: 7,
    address_length: 4,
    source: 12,
    destination: 16,
    ttl: 8,
    protocol: 9,
    icmp: 1,
    errors: &[3, 11, 12],
};
const IPV6: Family = Family {
    number: 10,
    address_type: 8,
    address_length: 16,
    source: 8,
    destination: 24,
    ttl: 7,
    protocol: 6,
    icmp: 58,
    errors: &[1, 2, 3, 4],
};

impl Family {
    const fn is_ipv4(&self) -> bool {
        self.number == IPV4.number
    }

    fn has_any(&self, vips: &BTreeSet<Vip>) -> bool {
        vips.iter().any(|vip| self.has(*vip))
    }

    /// The address of a next hop.
    fn address_of(&self, hop: &NextHop) -> IpAddr {
        if self.is_ipv4() { hop.v4.into() } else { hop.v6.into() }
    }

    const fn has(&self, vip: Vip) -> bool {
        vip.is_ipv4() == self.is_ipv4()
    }
}

/// The family with this number. Any other table counts as IPv4, which is harmless because its rules
/// read no address.
const fn family(number: u8) -> &'static Family {
    if number == IPV6.number { &IPV6 } else { &IPV4 }
}

/// The fate of a packet on this host after a rule has copied it to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Original {
    /// The next rule sees the packet.
    Continues,
    Accepted,
    Dropped,
}

/// The mark of a copy until it leaves. Other programs use higher bits.
const COPY_MARK: u32 = 118;

/// Types of nft: a MAC address, a port, the index of an interface.
const TYPE_MAC: u32 = 9;
const TYPE_PORT: u32 = 13;
const TYPE_INTERFACE: u32 = 20;

/// The type of a key with several fields. nft gives each field six bits.
fn concatenated_type(fields: &[u32]) -> u32 {
    fields.iter().fold(0, |all, field| all << 6 | field)
}

/// Writes the tables.
#[derive(Debug)]
pub struct ConnectionTable {
    channel: Channel,
    batch: Transaction,
    /// By family, the parts that the next change replaces one by one, so that [`LOCAL_CONNECTIONS`]
    /// and the counters stay. Without them it replaces the table.
    replaceable: BTreeMap<u8, Parts>,
    /// The families whose next change also replaces [`LOCAL_CONNECTIONS`].
    forgetting: BTreeSet<u8>,
    /// Flags of the live tables; none before Linux 6.9.
    flags: u32,
    /// Whether the kernel lets rules rewrite packets. In a user namespace it does not, and then
    /// nodes cannot agree on resets: the owner resets a client only if no other node has old
    /// connections of the VIP.
    rewrites: bool,
    /// Whether rules can look up routes (`nft_fib`). Without that, a former gateway returns a new
    /// flow only if it has a route for it.
    has_fib: bool,
    /// Whether rules can reset packets for addresses that the host lacks (`nft_fib`, `nft_reject`).
    can_reject: bool,
    /// The counter of each next hop of the spread whose rules are being written.
    sent_counters: BTreeMap<NextHop, String>,
    /// The rules that the kernel accepted last, by family.
    written: BTreeMap<u8, Rules>,
    /// The families whose table does not have the latest content yet.
    pending: Vec<&'static Family>,
    /// The rest of [`RELEASE_RETRIES`].
    retries_left: u32,
}

impl ConnectionTable {
    /// Opens the socket. Tables of an earlier daemon stay as they are.
    pub fn open() -> Result<Self, HostError> {
        let channel = Channel::open(NETLINK_NETFILTER).map_err(|error| {
            HostError::admin("open the tables of connections by", "nfnetlink", errno(&error))
        })?;
        // The kernel refuses a send that is larger than the buffer.
        channel.set_buffers(8 << 20, 1 << 20);
        let batch = Transaction::new(CONNECTIONS.live, IPV4.number);
        Ok(Self {
            channel,
            batch,
            replaceable: BTreeMap::new(),
            forgetting: BTreeSet::new(),
            flags: OWNER_PERSIST,
            rewrites: !crate::host::nftables::rewrites::are_denied(),
            has_fib: true,
            can_reject: true,
            sent_counters: BTreeMap::new(),
            written: BTreeMap::new(),
            pending: Vec::new(),
            retries_left: RELEASE_RETRIES,
        })
    }

    /// Replaces the tables for IPv4 and IPv6, each in one transaction. Without VIPs there is none.
    /// The first call waits some 2 s for an earlier daemon to release them.
    pub fn set(&mut self, content: &Content) -> Result<(), HostError> {
        self.pending = vec![&IPV4, &IPV6];
        let written = self.write_pending(content);
        self.retries_left = 0;
        if written.as_ref().is_err_and(|error| error.errno == Some(libc::ENOENT)) {
            // A kernel that cannot copy packets can still loop them.
            for family in self.pending.clone() {
                if let Err(errno) = self.replace_as_supported(family, &content.only_against_loops())
                {
                    tracing::debug!(errno, "the kernel also refuses the rules against loops");
                }
            }
        }
        written
    }

    /// Writes the tables that the kernel has refused since the last [`Self::set`] of this content.
    /// A refused transaction does not disturb programs that read the ruleset, but writing the other
    /// table again would.
    pub(crate) fn write_pending(&mut self, content: &Content) -> Result<(), HostError> {
        while let Some(family) = self.pending.first().copied() {
            let mut replaced = self.replace_as_supported(family, content);
            // Older kernels have counters in the modules `nft_counter` and `nft_objref`.
            if replaced == Err(libc::ENOENT) && !content.counted.is_empty() {
                let uncounted = Content { counted: Vec::new(), ..content.clone() };
                replaced = self.replace_as_supported(family, &uncounted);
            }
            replaced.map_err(|errno| {
                HostError::admin(
                    "pass packets of open connections on by",
                    format!("the nftables table {TABLE}"),
                    errno,
                )
            })?;
            self.pending.remove(0);
        }
        Ok(())
    }

    /// Replaces a table, and leaves out the features that the kernel refuses.
    fn replace_as_supported(&mut self, family: &Family, content: &Content) -> Result<(), i32> {
        match self.replace_once_released(family, content) {
            Err(libc::ENOENT) if self.can_reject && content.expires.is_some() => {
                self.can_reject = false;
                self.replace_as_supported(family, content)
            }
            Err(libc::EPERM) if self.rewrites => {
                self.rewrites = false;
                let replaced = self.replace(family, content);
                if replaced.is_err() {
                    // The rewrites were not the cause.
                    self.rewrites = true;
                }
                replaced
            }
            // The kernel may not know the flags.
            Err(libc::EOPNOTSUPP | libc::EINVAL) if self.flags != 0 => {
                self.flags = 0;
                self.replace_as_supported(family, content)
            }
            // The kernel lacks `nft_fib`, or connection tracking for the packets that it routes.
            Err(libc::ENOENT) if !content.routers.is_empty() => {
                self.has_fib = false;
                if self.replace(family, content).is_ok() {
                    return Ok(());
                }
                self.has_fib = true;
                self.replace(family, &Content { routers: Routers::default(), ..content.clone() })
            }
            other => other,
        }
    }

    fn replace_once_released(&mut self, family: &Family, content: &Content) -> Result<(), i32> {
        loop {
            match self.replace(family, content) {
                Err(libc::EPERM) if self.retries_left > 0 => {
                    self.retries_left -= 1;
                    std::thread::sleep(RELEASE_PAUSE);
                }
                result => return result,
            }
        }
    }

    /// Makes the next change forget which connections belong to this host.
    pub(crate) fn forget_connections(&mut self) {
        self.forgetting = [IPV4.number, IPV6.number].into();
    }

    /// Makes the next change replace the whole tables, including their counters.
    pub fn start_over(&mut self) {
        self.replaceable.clear();
    }

    fn replace(&mut self, family: &Family, content: &Content) -> Result<(), i32> {
        // The number of a spread is part of the names of its sets and chains.
        let spread: Vec<(usize, &Spread)> = content
            .spread
            .iter()
            .enumerate()
            .filter(|(_, spread)| family.has_any(&spread.vips))
            .collect();
        let forwards =
            family.has_any(&content.vips) || !spread.is_empty() || content.has_unattached(family);
        // A server of a pool with `spread` may need nothing but the counts.
        let counts_arrivals = content.counts_arrivals(family);
        let needs_table = forwards || counts_arrivals;
        let replaceable = self.replaceable.remove(&family.number);
        let stays_live = needs_table && content.expires.is_none();
        let mut parts = if stays_live { replaceable } else { None };
        let forgets = self.forgetting.remove(&family.number);
        if forwards
            && !forgets
            && let Some(parts) = &mut parts
        {
            parts.sets.retain(|name| !known::LASTING_SETS.contains(&name.as_str()));
        }
        self.begin(family.number, content, parts.as_ref());
        if needs_table {
            self.add_table(content);
            self.batch.base_chain("before-routing", PRE_ROUTING, BEFORE_CONNTRACK, None);
        }
        if counts_arrivals {
            self.count_arrivals(content);
        }
        if forwards {
            self.add_sets(content);
            self.catch_peer_resets();
            for (number, spread) in &spread {
                self.add_spread_rules(&format!("spread-{number}"), spread, content);
            }
            self.add_request_rules(content);
            self.add_reset_rules(content, &spread);
            self.add_reply_rules(content);
            self.bypass_ipvs(content);
            self.add_gateway_rules(content);
            self.drop_returning(content);
            if self.can_reject && content.expires.is_some() {
                self.reset_without_address(content);
            }
        }
        if let Some(parts) = &parts {
            self.batch.remove_unused_counters(parts);
        }
        match self.commit() {
            // Another program may have removed a part.
            Err(_) if parts.is_some() => return self.replace(family, content),
            committed => committed?,
        }
        if stays_live {
            self.replaceable.insert(family.number, std::mem::take(&mut self.batch.added));
        }
        self.written.insert(family.number, rules_of(&self.batch));
        Ok(())
    }

    /// Compares the kernel's tables with this content, which was written last.
    pub fn compare(&mut self, content: &Content) -> Comparison {
        for family in [IPV4, IPV6] {
            let written = self.written.get(&family.number).cloned().unwrap_or_default();
            let mut reader = Reader {
                channel: &mut self.channel,
                family: family.number,
                table: content.table(),
            };
            let cannot_read = |error| format!("cannot read the nftables table {TABLE}: {error}");
            let rules = reader.rules().map_err(cannot_read)?;
            let vips = reader.vips(VIPS).map_err(cannot_read)?;
            if rules != written
                || !vips.iter().eq(content.vips.iter().filter(|vip| family.has(**vip)))
            {
                return Err(format!("another program changed the nftables table {TABLE}"));
            }
        }
        Ok(())
    }

    /// Whether the kernel accepted this content only without the rules for gateways.
    pub(crate) fn lacks_gateway_rules(&self, content: &Content) -> bool {
        self.written
            .iter()
            .any(|(number, rules)| routing::lacks_rules(family(*number), content, rules))
    }

    /// Replaces the table that clears the time of copies, with a chain for each interface that
    /// these leave by. Call this after [`Self::set`]. Kernels without egress hooks or
    /// `nft_fwd_netdev` refuse it, and need it only for `fq`.
    pub(crate) fn clear_timestamps(&mut self, content: &Content) -> Result<(), i32> {
        self.begin(FAMILY_NETDEV, content, None);
        let spread = content.spread.iter().flat_map(Spread::servers).flatten();
        let others = content.holders.iter().chain(&content.owners).flat_map(|node| &node.hops);
        let interfaces: BTreeSet<u32> =
            others.copied().chain(spread).map(|hop| hop.interface).collect();
        let names = if_nameindex();
        let mut leaving = Vec::new();
        for interface in names.iter().flatten() {
            if interfaces.contains(&interface.index())
                && let Ok(name) = interface.name().to_str()
            {
                leaving.push((interface.index(), name));
            }
        }
        if !leaving.is_empty() {
            self.add_table(content);
        }
        for (index, name) in leaving {
            let chain = format!("copies-{index}");
            self.batch.base_chain(&chain, NETDEV_EGRESS, 0, Some(name));
            self.batch.rule(&chain, |e| {
                e.meta(META_MARK).equals(&COPY_MARK.to_ne_bytes());
                // The frame passes this chain again, without the mark.
                e.constant(&[0; 4]).set_mark(REGISTER);
                e.constant(&index.to_ne_bytes()).numbers("fwd", &[(nfta::FWD_SREG_DEV, REGISTER)]);
            });
        }
        self.commit()
    }

    /// Begins a transaction that removes these parts, or else the whole table.
    fn begin(&mut self, family: u8, content: &Content, parts: Option<&Parts>) {
        self.batch.table = content.table();
        self.batch.family = family;
        self.batch.begin(self.channel.skip(1 << 12));
        if let Some(parts) = parts {
            self.batch.remove(parts);
            return;
        }
        self.batch.remove_table(CONNECTIONS.live);
        self.batch.remove_table(CONNECTIONS.plain);
    }

    /// Adds the table. That of a daemon that stops has no owner, and so no flags.
    fn add_table(&mut self, content: &Content) {
        self.batch.table(if content.expires.is_some() { 0 } else { self.flags });
    }

    /// The family of the table that the next command is for.
    const fn family(&self) -> &'static Family {
        family(self.batch.family)
    }

    fn add_sets(&mut self, content: &Content) {
        self.add_vip_set(VIPS, &content.vips, content.expires);
        self.add_vip_set(OWNED, &content.owned, None);
        for (name, macs, expires) in
            [(PEERS, &content.peers, content.expires), (THIS_HOST, &content.own, None)]
        {
            let set = Set { name, key: (TYPE_MAC, 6), expires, ..Set::default() };
            self.add_set(set, macs.iter().map(|mac| mac.0));
        }
        let shared =
            content.spread.iter().flat_map(|spread| spread.shared.iter().copied()).collect();
        self.add_interface_vip_set(CLOSED, &content.closed);
        self.add_interface_vip_set(SHARED, &shared);
        self.add_known_sets();
    }

    /// Adds a set of pairs of an interface and a VIP of the family.
    fn add_interface_vip_set(&mut self, name: &str, pairs: &BTreeSet<(u32, Vip)>) {
        let family = self.family();
        let key =
            (concatenated_type(&[TYPE_INTERFACE, family.address_type]), 4 + family.address_length);
        let pairs = pairs.iter().filter(|(_, vip)| family.has(*vip));
        let elements =
            pairs.map(|(index, vip)| [&index.to_ne_bytes()[..], &octets(vip.address())].concat());
        self.add_set(Set { name, key, ..Set::default() }, elements);
    }

    /// Adds a set of connections that forgets each after a while.
    fn add_connection_set(&mut self, name: &str, expires: Duration) {
        let family = self.family();
        // The key is the client, the VIP, the client's port and the VIP's port. Each port is padded
        // to four bytes.
        let kind =
            concatenated_type(&[family.address_type, family.address_type, TYPE_PORT, TYPE_PORT]);
        let key = (kind, 2 * family.address_length + 8);
        self.add_set(
            Set {
                name,
                flags: SET_DYNAMIC,
                key,
                size: Some(MAX_LOCAL_CONNECTIONS),
                expires: Some(expires),
                ..Set::default()
            },
            std::iter::empty::<Vec<u8>>(),
        );
    }

    /// Adds a set with the VIPs of the table's family.
    fn add_vip_set(&mut self, name: &str, vips: &BTreeSet<Vip>, expires: Option<Duration>) {
        let family = self.family();
        let elements = vips.iter().filter(|vip| family.has(**vip)).map(|vip| octets(vip.address()));
        self.add_set(
            Set {
                name,
                key: (family.address_type, family.address_length),
                expires,
                ..Set::default()
            },
            elements,
        );
    }

    /// Adds the rules for packets to a VIP. They copy the packets of unknown connections to the
    /// holders.
    fn add_request_rules(&mut self, content: &Content) {
        for chain in [REQUESTS, COPIES] {
            self.batch.chain(chain);
        }
        self.batch.rule("before-routing", |e| e.destination().in_set(VIPS).goto(REQUESTS));
        self.drop_routed_discovery(REQUESTS);
        self.accept_foreign(REQUESTS, content);
        self.batch.rule(REQUESTS, |e| {
            e.opens_connection().interface_and_vip().in_set(CLOSED).drop_packet()
        });
        self.batch
            .rule(REQUESTS, |e| e.opens_connection().request_key().forget_in(NOT_HERE).accept());
        self.accept_local_connections(REQUESTS);
        self.batch.rule(REQUESTS, |e| e.protocol(TCP).goto(COPIES));
        for error in self.family().errors {
            self.batch.rule(REQUESTS, |e| e.icmp(*error).goto(COPIES));
        }
        self.batch.rule(REQUESTS, |e| e.interface_and_vip().in_set(CLOSED).drop_packet());
        for (number, holder) in content.holders.iter().enumerate() {
            let vips = format!("holder-{number}");
            self.add_vip_set(&vips, &holder.vips, None);
            self.accept_copies(COPIES, &vips, holder.hops.iter().map(|hop| hop.mac));
        }
        for (number, holder) in content.holders.iter().enumerate() {
            let vips = format!("holder-{number}");
            self.count_copies(content, holder, &vips);
            self.add_copy_rules(
                COPIES,
                holder,
                |e| _ = e.destination().in_set(&vips),
                Original::Continues,
            );
        }
    }

    /// Adds rules that copy the matching packets to another node.
    fn add_copy_rules(
        &mut self,
        chain: &str,
        node: &PeerPath,
        matches: impl Fn(&mut Expressions<'_>),
        original: Original,
    ) {
        let family = self.family();
        let mut interfaces = BTreeSet::new();
        let mut hops = node.hops.clone();
        hops.retain(|hop| interfaces.insert(hop.interface));
        for (hop, is_ethernet) in hops.iter().flat_map(|hop| [(hop, true), (hop, false)]) {
            self.batch.rule(chain, |e| {
                matches(e);
                e.is_ethernet(is_ethernet);
                // While two nodes count as owners, a copy would go back and forth. Packets that
                // this host drops cannot loop, because they visit the nodes in a fixed order.
                if is_ethernet && original == Original::Continues {
                    e.source_mac().differs(&hop.mac.0);
                }
                // A copy leaves by the interface that the packet came from if the node is there,
                // and otherwise by the best next hop.
                if Some(hop) == hops.first() {
                    for other in interfaces.iter().filter(|interface| **interface != hop.interface)
                    {
                        e.meta(META_IIF).differs(&other.to_ne_bytes());
                    }
                } else {
                    e.meta(META_IIF).equals(&hop.interface.to_ne_bytes());
                }
                e.copy_to(family.address_of(hop));
                e.finish_original(original);
            });
        }
    }

    /// With br_netfilter, rules also see packets that a bridge forwards between others, as if they
    /// were for this host.
    fn accept_bridged(&mut self, chain: &str, content: &Content) {
        if !content.own.is_empty() {
            self.batch.rule(chain, |e| {
                e.is_ethernet(true).destination_mac().not_in_set(THIS_HOST).accept()
            });
        }
    }

    /// Accepts packets that must not be passed on.
    fn accept_foreign(&mut self, chain: &str, content: &Content) {
        // An interface in promiscuous mode also receives packets for other hosts.
        self.batch.rule(chain, |e| e.meta(META_PKTTYPE).differs(&[PACKET_HOST]).accept());
        self.accept_bridged(chain, content);
        // This host's own programs use its own service.
        self.batch.rule(chain, |e| e.meta(META_IIF).equals(&LOOPBACK.to_ne_bytes()).accept());
        // A peer passed the packet on, unless it comes from a program there. Owners also get
        // packets that peers route for clients.
        self.batch.rule(chain, |e| {
            e.comes_from_peer().was_forwarded().destination().not_in_set(OWNED).accept()
        });
        self.batch.rule(chain, |e| e.ttl().compare(LESS_THAN, &[2]).accept());
    }

    /// Adds the rules for packets from a VIP. They record which connections belong to this host.
    fn add_reply_rules(&mut self, content: &Content) {
        self.batch.chain(ANSWERS);
        self.batch.base_chain("after-routing", POST_ROUTING, AFTER_NAT, None);
        self.batch.rule("after-routing", |e| e.source().in_set(VIPS).goto(ANSWERS));
        self.learn_from_replies(content);
    }

    /// Adds a set with its elements. Returns its number.
    fn add_set(&mut self, set: Set<'_>, elements: impl Iterator<Item = impl AsRef<[u8]>>) -> u32 {
        let elements: Vec<_> = elements.collect();
        // Without a size, the kernel grows the hash table again and again while a takeover waits.
        let count = u32::try_from(elements.len()).ok().filter(|count| *count > 0);
        let id = self.batch.set(&Set { size: set.size.or(count), ..set });
        for chunk in elements.chunks(MAX_ELEMENTS) {
            self.batch.command(NEWSETELEM, |w| {
                w.put_str(nfta::SET_ELEM_LIST_SET, set.name);
                // The kernel finds an anonymous set by its ID, because it changes the name.
                w.put_be32(nfta::SET_ELEM_LIST_SET_ID, id);
                put_elements(w, chunk);
            });
        }
        id
    }

    /// Sends the transaction and waits for the kernel's reply. Returns the errno of the first
    /// refusal.
    fn commit(&mut self) -> Result<(), i32> {
        self.batch.commit(&mut self.channel).map_err(|(errno, _)| errno)
    }
}
