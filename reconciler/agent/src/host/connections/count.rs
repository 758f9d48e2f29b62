//! Counts the open TCP connections of each VIP on this host, and the connections and UDP flows that
//! it routes as a gateway.
//!
//! Three places know of connections: the sockets of this host, connection tracking for those that
//! another host or a container answers behind an address translation, and IPVS for those that it
//! balances.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use libc::NETLINK_NETFILTER;
use nix::ifaddrs::getifaddrs;

use crate::host::netlink::sockets::{OPEN, Sockets};
use crate::host::netlink::tlv::{Channel, address, attribute};
use crate::system::{clock, thread};
use rendezvip_engine::event::Event;
use rendezvip_engine::report::Report;
use rendezvip_manifest::desired::{Attach, Pool};
use rendezvip_placement::generation::Generation;
use rendezvip_types::vip::Vip;

/// Interval between two counts while VIPs are watched.
pub(in crate::host) const INTERVAL: Duration = Duration::from_secs(2);

// include/uapi/linux/netfilter/nfnetlink.h, nfnetlink_conntrack.h
const CONNTRACK_GET: u16 = 1 << 8 | 1;
/// TCP states of connection tracking from SYN received to last ACK (nf_conntrack_tcp.h).
const OPEN_CONNTRACK_STATES: std::ops::RangeInclusive<u8> = 2..=6;
/// IPS_ASSURED: a UDP flow with packets in both directions for more than two seconds.
const ASSURED: u32 = 1 << 2;

// include/uapi/linux/netfilter/nfnetlink_conntrack.h. Addresses have one attribute for IPv4 and one
// for IPv6.
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_TIMEOUT: u16 = 7;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_SRC: [u16; 2] = [1, 3];
const CTA_IP_DST: [u16; 2] = [2, 4];
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;

/// Number of tracked connections. A dump takes milliseconds even without any, because it visits
/// each bucket of the table.
const TRACKED_COUNT: &str = "/proc/sys/net/netfilter/nf_conntrack_count";

/// The seconds for which connection tracking keeps an established connection after each packet.
const ESTABLISHED_TIMEOUT: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established";
/// The longest timeout of other connections, such as those with unacknowledged data. It is
/// kube-proxy's value for the state CLOSE_WAIT.
const MAX_OTHER_TIMEOUT: Duration = Duration::from_secs(3_600);

/// IPVS's connections (net/netfilter/ipvs/ip_vs_conn.c), with their origin.
const IPVS_CONNECTIONS: &str = "/proc/thread-self/net/ip_vs_conn_sync";

/// Open connections of this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// TCP connections of each local address that may be a VIP, and UDP flows that this host
    /// translates to a gateway's VIP.
    pub vips: BTreeMap<Vip, usize>,
    /// Connections between other hosts that this host routes, for IPv4 and for IPv6. Counted only
    /// if a pool has `gateway`.
    pub routed: [usize; 2],
}

impl Counts {
    /// The connections of a pool's VIPs.
    pub(crate) fn of_pool(&self, pool: &Pool) -> usize {
        let routed = if pool.gateway { self.routed.iter().sum() } else { 0 };
        pool.addresses.iter().filter_map(|vip| self.vips.get(vip)).sum::<usize>() + routed
    }
}

fn add_connection(counts: &mut BTreeMap<Vip, usize>, address: IpAddr) {
    if let Ok(vip) = Vip::new(address) {
        *counts.entry(vip).or_default() += 1;
    }
}

/// Counts open connections. `generation` tells VIPs from other addresses.
pub fn count(generation: Option<&Generation>) -> io::Result<Counts> {
    count_except(generation, &|_| false)
}

/// Like [`count`], but without the translated connections that another node has probably reset.
/// They may merely be idle, so the node still keeps them when their VIP moves.
pub(crate) fn count_for_status(report: &Report) -> io::Result<Counts> {
    let generation = report.generation.as_deref();
    let Some(timeout) = established_timeout() else { return count(generation) };
    let now = clock::now();
    count_except(generation, &|flow| {
        let Ok(vip) = Vip::new(flow.destination) else { return false };
        let pool = generation.and_then(|generation| generation.pool_of(vip));
        pool.is_some_and(|pool| pool.attach == Attach::None)
            && flow.idle_time(timeout) > Some(now.since(report.interruptions.last(vip)))
    })
}

fn established_timeout() -> Option<Duration> {
    let seconds = std::fs::read_to_string(ESTABLISHED_TIMEOUT).ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds))
}

fn count_except(
    generation: Option<&Generation>,
    is_stale: &dyn Fn(&Tracked) -> bool,
) -> io::Result<Counts> {
    let mut vips = count_sockets()?;
    let Counts { vips: mut forwarded, routed } = count_tracked(generation, is_stale);
    for (vip, balanced) in count_balanced() {
        // With `net.ipv4.vs.conntrack`, connection tracking also has most connections of IPVS.
        let tracked = forwarded.entry(vip).or_default();
        *tracked = balanced.max(*tracked);
    }
    for (vip, count) in forwarded {
        *vips.entry(vip).or_default() += count;
    }
    Ok(Counts { vips, routed })
}

/// Counts the open TCP sockets of this host by their local address.
fn count_sockets() -> io::Result<BTreeMap<Vip, usize>> {
    let mut counts = BTreeMap::new();
    Sockets::open()?.list(OPEN, |socket| *counts.entry(socket.local).or_default() += 1)?;
    Ok(counts)
}

/// Counts the connections that this host translates or routes, as connection tracking lists them.
fn count_tracked(generation: Option<&Generation>, is_stale: &dyn Fn(&Tracked) -> bool) -> Counts {
    let mut counts = Counts::default();
    if std::fs::read(TRACKED_COUNT).is_ok_and(|count| count == b"0\n") {
        return counts;
    }
    // A kernel without connection tracking translates no addresses, so errors mean that there is
    // nothing to count.
    let Ok(mut channel) = Channel::open(NETLINK_NETFILTER) else { return counts };
    let has_gateway = generation
        .is_some_and(|generation| generation.desired.pools.values().any(|pool| pool.gateway));
    let own = if has_gateway { own_addresses() } else { BTreeSet::new() };
    let is_remote = |address: IpAddr| !own.contains(&address) && !is_vip(generation, address);
    let _ = channel.list(CONNTRACK_GET, &[0; 4], |body| {
        let Some(flow) = Tracked::parse(body.get(4..).unwrap_or_default()) else { return };
        if is_stale(&flow) {
            return;
        }
        if let Some(vip) = flow.translated_vip(generation) {
            // UDP services move at once. Only the flows that a gateway sends from its VIP stay.
            let is_from_gateway = vip != flow.destination && is_gateway(generation, vip);
            if !flow.is_udp || is_from_gateway {
                add_connection(&mut counts.vips, vip);
            }
        } else if has_gateway && is_remote(flow.source) && is_remote(flow.destination) {
            counts.routed[usize::from(flow.destination.is_ipv6())] += 1;
        }
    });
    counts
}

/// Counts the connections that IPVS balances on this host.
fn count_balanced() -> BTreeMap<Vip, usize> {
    let mut counts = BTreeMap::new();
    let Ok(table) = File::open(IPVS_CONNECTIONS) else { return counts };
    for line in BufReader::new(table).lines().map_while(Result::ok) {
        if let Some(vip) = balanced(&line) {
            add_connection(&mut counts, vip);
        }
    }
    counts
}

/// Whether the address is a declared VIP. Without a generation, every address counts that could be
/// one.
fn is_vip(generation: Option<&Generation>, address: IpAddr) -> bool {
    let Ok(vip) = Vip::new(address) else { return false };
    generation.is_none_or(|generation| generation.declares(vip))
}

/// Whether the address is a VIP of a pool with `gateway`.
fn is_gateway(generation: Option<&Generation>, address: IpAddr) -> bool {
    let Some(generation) = generation else { return false };
    let Ok(vip) = Vip::new(address) else { return false };
    generation.pool_of(vip).is_some_and(|pool| pool.gateway)
}

fn own_addresses() -> BTreeSet<IpAddr> {
    let mut own = BTreeSet::new();
    let Ok(entries) = getifaddrs() else { return own };
    for address in entries.filter_map(|entry| entry.address) {
        if let Some(v4) = address.as_sockaddr_in() {
            own.insert(v4.ip().into());
        } else if let Some(v6) = address.as_sockaddr_in6() {
            own.insert(v6.ip().into());
        }
    }
    own
}

/// The VIP in a line of [`IPVS_CONNECTIONS`], if that is an open TCP connection which this host
/// balances: protocol, address and port of the client, the VIP and the server, state, origin.
fn balanced(line: &str) -> Option<IpAddr> {
    let mut words = line.split_ascii_whitespace();
    let protocol = words.next()?;
    let vip = words.nth(2)?;
    let state = words.nth(3)?;
    let origin = words.next()?;
    if protocol != "TCP" || state != "ESTABLISHED" || origin != "LOCAL" {
        return None;
    }
    // The kernel prints an IPv4 address as one hexadecimal number.
    match u32::from_str_radix(vip, 16) {
        Ok(bits) => Some(Ipv4Addr::from_bits(bits).into()),
        Err(_) => vip.parse().ok(),
    }
}

/// An open connection in connection tracking.
struct Tracked {
    source: IpAddr,
    destination: IpAddr,
    reply_source: IpAddr,
    reply_destination: IpAddr,
    is_udp: bool,
    /// The time until the kernel forgets the entry.
    expires_in: Option<Duration>,
}

impl Tracked {
    /// Parses an entry of connection tracking. Returns `None` unless the connection is open.
    fn parse(entry: &[u8]) -> Option<Self> {
        let protocol =
            i32::from(*nested(entry, &[CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_NUM])?.first()?);
        let is_open = match protocol {
            libc::IPPROTO_TCP => {
                let state =
                    nested(entry, &[CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE])?
                        .first()?;
                OPEN_CONNTRACK_STATES.contains(state)
            }
            libc::IPPROTO_UDP => {
                let status = u32::from_be_bytes(attribute(entry, CTA_STATUS)?.try_into().ok()?);
                status & ASSURED != 0
            }
            _ => false,
        };
        if !is_open {
            return None;
        }
        Some(Self {
            source: tuple_address(entry, CTA_TUPLE_ORIG, CTA_IP_SRC)?,
            destination: tuple_address(entry, CTA_TUPLE_ORIG, CTA_IP_DST)?,
            reply_source: tuple_address(entry, CTA_TUPLE_REPLY, CTA_IP_SRC)?,
            reply_destination: tuple_address(entry, CTA_TUPLE_REPLY, CTA_IP_DST)?,
            is_udp: protocol == libc::IPPROTO_UDP,
            expires_in: attribute(entry, CTA_TIMEOUT)
                .and_then(|bytes| bytes.try_into().ok())
                .map(|bytes| Duration::from_secs(u32::from_be_bytes(bytes).into())),
        })
    }

    /// The time since the last packet. `None` if the entry may have another timeout than this one.
    fn idle_time(&self, established_timeout: Duration) -> Option<Duration> {
        let left = self.expires_in.filter(|left| *left > MAX_OTHER_TIMEOUT)?;
        established_timeout.checked_sub(left)
    }

    /// The VIP that stands for another host or a container in this connection, by destination NAT
    /// or source NAT.
    fn translated_vip(&self, generation: Option<&Generation>) -> Option<IpAddr> {
        if self.destination != self.reply_source && is_vip(generation, self.destination) {
            return Some(self.destination);
        }
        if self.reply_destination != self.source && is_vip(generation, self.reply_destination) {
            return Some(self.reply_destination);
        }
        None
    }
}

/// The value at the end of a path of nested attributes.
fn nested<'a>(mut value: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    for kind in path {
        value = attribute(value, *kind)?;
    }
    Some(value)
}

/// An address in a tuple of connection tracking, from the attribute of either family.
fn tuple_address(entry: &[u8], tuple: u16, [ipv4, ipv6]: [u16; 2]) -> Option<IpAddr> {
    let addresses = nested(entry, &[tuple, CTA_TUPLE_IP])?;
    address(attribute(addresses, ipv4).or_else(|| attribute(addresses, ipv6))?)
}

/// The VIPs with open connections. A connection that this host routes counts for all gateway VIPs
/// of its family.
pub(crate) fn connected(generation: Option<&Generation>) -> io::Result<BTreeSet<Vip>> {
    let Counts { vips, routed } = count(generation)?;
    let pools = generation.into_iter().flat_map(|generation| generation.desired.pools.values());
    let gateways =
        pools.filter(|pool| pool.gateway).flat_map(|pool| pool.addresses.iter().copied());
    let is_used = |vip: &Vip| routed[usize::from(!vip.is_ipv4())] > 0;
    Ok(vips.into_keys().chain(gateways.filter(is_used)).collect())
}

/// The state that a [`ConnectionWatch`] shares with its thread.
#[derive(Debug, Default)]
struct Watched {
    state: Mutex<WatchState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct WatchState {
    vips: Vec<Vip>,
    is_stopped: bool,
}

impl Watched {
    fn lock(&self) -> MutexGuard<'_, WatchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the next count is due, and returns its VIPs. Returns `None` once the thread must
    /// stop.
    fn wait(&self) -> Option<Vec<Vip>> {
        let woken = self
            .changed
            .wait_while(self.lock(), |state| state.vips.is_empty() && !state.is_stopped);
        let state = woken.unwrap_or_else(PoisonError::into_inner);
        let vips = state.vips.clone();
        // Without a pause, a host with many connections would do nothing but count.
        let woken = self.changed.wait_timeout_while(state, INTERVAL, |state| !state.is_stopped);
        let (state, _) = woken.unwrap_or_else(PoisonError::into_inner);
        if state.is_stopped { None } else { Some(vips) }
    }
}

/// Counts the connections of VIPs that moved away, and reports when one has none any more.
#[derive(Debug)]
pub(crate) struct ConnectionWatch {
    watched: Arc<Watched>,
    _thread: thread::Joined,
}

impl Drop for ConnectionWatch {
    fn drop(&mut self) {
        self.watched.lock().is_stopped = true;
        self.watched.changed.notify_all();
    }
}

impl ConnectionWatch {
    /// Starts the thread. It passes [`Event::Connected`] to `deliver`. `in_force` returns the
    /// generation in force.
    pub(crate) fn start(
        in_force: impl Fn() -> Option<Arc<Generation>> + Send + 'static,
        deliver: impl Fn(Event) + Send + 'static,
    ) -> io::Result<Self> {
        let watched = Arc::new(Watched::default());
        let shared = watched.clone();
        let thread =
            thread::Joined::start("connections", move || watch(&shared, in_force, deliver))?;
        Ok(Self { watched, _thread: thread })
    }

    /// Watches exactly these VIPs.
    pub(crate) fn watch(&self, vips: Vec<Vip>) {
        self.watched.lock().vips = vips;
        self.watched.changed.notify_all();
    }
}

fn watch(
    shared: &Watched,
    in_force: impl Fn() -> Option<Arc<Generation>>,
    deliver: impl Fn(Event),
) {
    while let Some(vips) = shared.wait() {
        // Until this node has a view, it cannot tell which VIPs are gateways.
        let Some(generation) = in_force() else { continue };
        match connected(Some(&generation)) {
            Ok(connected) if vips.iter().all(|vip| connected.contains(vip)) => {}
            Ok(connected) => deliver(Event::Connected(connected)),
            // Without a count, the VIPs stay until their pool's `handover.linger` is over.
            Err(error) => tracing::debug!(%error, "cannot count open connections"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_address_is_the_ipv4_vip() {
        let mapped: std::net::Ipv6Addr = "::ffff:10.99.0.100".parse().unwrap();
        assert_eq!(address(&mapped.octets()).unwrap().to_canonical().to_string(), "10.99.0.100");
    }

    /// Lines of Linux 6.12.
    #[test]
    fn balanced_connections_belong_to_their_vip() {
        let vips = [
            "Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Origin Expires",
            "TCP 0A6300F0 D2F0 0A630068 1B59 0A460002 1B59 ESTABLISHED LOCAL      899",
            "TCP 0A6300F0 D2F1 0A630068 1B59 0A460002 1B59 ESTABLISHED SYNC       179",
            "TCP 0A6300F0 D2F2 0A630068 1B59 0A460002 1B59 FIN_WAIT    LOCAL       12",
            "UDP 0A6300F0 D2F2 0A630068 0035 0A460002 0035 UDP         LOCAL      299",
            "TCP fd99:0000:0000:0000:0000:0000:0000:0240 B0C2 fd99:0000:0000:0000:0000:0000:0000:0100 1B59 \
             fd99:0000:0000:0000:0000:0000:0000:0060 1B59 ESTABLISHED LOCAL      899",
        ];
        let vips: Vec<String> =
            vips.into_iter().filter_map(balanced).map(|vip| vip.to_string()).collect();
        assert_eq!(vips, ["10.99.0.104", "fd99::100"]);
    }
}
