//! Open TCP connections of VIPs on this host, and connections that it routes as a gateway.
//!
//! In: the generation in force. Out: the number of connections of each local address that may be a VIP, and of those that a gateway
//! routes, UDP flows included. Not here: what follows from it (`engine`).
//!
//! Three places know of connections: the sockets of this host, connection tracking for those that another host or a container answers
//! behind an address translation, and IPVS for those that it balances.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_SOCK_DIAG};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;

use super::tlv::{Channel, address, attribute};
use crate::system::thread;
use rendezvip_core::engine::event::Event;
use rendezvip_core::manifest::desired::Pool;
use rendezvip_core::placement::generation::Generation;
use rendezvip_core::vip::Vip;

/// Interval between two counts while VIPs are watched.
const INTERVAL: Duration = Duration::from_secs(2);

// include/uapi/linux/inet_diag.h
/// Lists the sockets of both families in one pass. Each pass visits all buckets of the kernel's table, even on an idle host.
const TCPDIAG_GETSOCK: u16 = 18;
/// Established, SYN received, FIN wait 1 and 2, close wait, last ACK and closing (include/net/tcp_states.h).
const OPEN: u32 = 1 << 1 | 1 << 3 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9 | 1 << 11;
/// Size of `struct inet_diag_req`, and the position of `idiag_states`. All other bytes are zero.
const REQUEST: usize = 60;
const STATES: std::ops::Range<usize> = 52..56;

// include/uapi/linux/netfilter/nfnetlink.h, nfnetlink_conntrack.h
const CONNTRACK_GET: u16 = 1 << 8 | 1;
/// TCP states of connection tracking from SYN received to last ACK (nf_conntrack_tcp.h).
const TRACKED: std::ops::RangeInclusive<u8> = 2..=6;
/// IPS_ASSURED: a UDP flow with packets in both directions for more than two seconds.
const ASSURED: u32 = 1 << 2;

// include/uapi/linux/netfilter/nfnetlink_conntrack.h. Addresses have one attribute for IPv4 and one for IPv6.
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_SRC: [u16; 2] = [1, 3];
const CTA_IP_DST: [u16; 2] = [2, 4];
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;

/// Number of tracked connections. A dump takes milliseconds even without any, because it visits each bucket of the table.
const TRACKED_COUNT: &str = "/proc/sys/net/netfilter/nf_conntrack_count";

/// IPVS's connections (net/netfilter/ipvs/ip_vs_conn.c), with their origin.
const BALANCED: &str = "/proc/thread-self/net/ip_vs_conn_sync";

/// Open connections of this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// TCP connections of each local address that may be a VIP, and UDP flows that this host translates to a gateway's VIP.
    pub vips: BTreeMap<Vip, usize>,
    /// Those between other hosts that this one routes, by IPv4 and IPv6. Counted for pools with `gateway` alone.
    pub routed: [usize; 2],
}

impl Counts {
    /// The connections of a pool's VIPs.
    pub fn of_pool(&self, pool: &Pool) -> usize {
        let routed = if pool.gateway { self.routed.iter().sum() } else { 0 };
        pool.addresses.iter().filter_map(|vip| self.vips.get(vip)).sum::<usize>() + routed
    }
}

fn found(counts: &mut BTreeMap<Vip, usize>, address: IpAddr) {
    if let Ok(vip) = Vip::new(address) {
        *counts.entry(vip).or_default() += 1;
    }
}

/// Counts open connections. `generation` tells VIPs from other addresses.
pub fn count(generation: Option<&Generation>) -> io::Result<Counts> {
    let mut counts = Counts::default();
    let mut sockets = Channel::open(NETLINK_SOCK_DIAG)?;
    let mut request = [0; REQUEST];
    request[STATES].copy_from_slice(&OPEN.to_ne_bytes());
    // struct inet_diag_msg: the local address follows four bytes and both ports.
    dump(&mut sockets, TCPDIAG_GETSOCK, &request, |body| {
        let length = if body.first() == Some(&(libc::AF_INET as u8)) { 4 } else { 16 };
        if let Some(local) = body.get(8..8 + length).and_then(address) {
            found(&mut counts.vips, local.to_canonical());
        }
    })?;
    let mut others = BTreeMap::new();
    // Where nothing tracks connections, nothing translates addresses.
    let is_empty = std::fs::read(TRACKED_COUNT).is_ok_and(|count| count == b"0\n");
    if !is_empty && let Ok(mut channel) = Channel::open(NETLINK_NETFILTER) {
        let is_vip = |address: &IpAddr| {
            Vip::new(*address).is_ok_and(|vip| generation.is_none_or(|generation| generation.declares(vip)))
        };
        let has_gateway = generation.is_some_and(|it| it.desired.pools.values().any(|pool| pool.gateway));
        let is_gateway = |address: &IpAddr| {
            let pool = generation.zip(Vip::new(*address).ok()).and_then(|(it, vip)| it.pool_of(vip));
            pool.is_some_and(|pool| pool.gateway)
        };
        let own = if has_gateway { own_addresses() } else { BTreeSet::new() };
        let is_elsewhere = |address: &IpAddr| !own.contains(address) && !is_vip(address);
        let _ = dump(&mut channel, CONNTRACK_GET, &[0; 4], |body| {
            let Some(Tracked { addresses, is_udp }) = tracked(body.get(4..).unwrap_or_default()) else { return };
            let [from, to, answers_from, answers_to] = addresses;
            // Another host or a container answers, or gets the answers.
            let translated = [(to, answers_from), (answers_to, from)].into_iter();
            let vip = translated.filter(|(here, there)| here != there).map(|(here, _)| here).find(is_vip);
            match vip {
                // UDP services move at once.
                Some(vip) if is_udp && (vip == to || !is_gateway(&vip)) => {}
                Some(vip) => found(&mut others, vip),
                None if has_gateway && is_elsewhere(&from) && is_elsewhere(&to) => {
                    counts.routed[usize::from(to.is_ipv6())] += 1;
                }
                None => {}
            }
        });
    }
    if let Ok(table) = File::open(BALANCED) {
        let mut count = BTreeMap::new();
        let lines = BufReader::new(table).lines().map_while(Result::ok);
        lines.filter_map(|line| balanced(&line)).for_each(|vip| found(&mut count, vip));
        for (vip, count) in count {
            // With `net.ipv4.vs.conntrack`, connection tracking has most of them as well.
            let tracked = others.entry(vip).or_default();
            *tracked = count.max(*tracked);
        }
    }
    others.into_iter().for_each(|(vip, count)| *counts.vips.entry(vip).or_default() += count);
    Ok(counts)
}

fn own_addresses() -> BTreeSet<IpAddr> {
    let addresses = getifaddrs().into_iter().flatten().filter_map(|one| one.address);
    let address = |one: SockaddrStorage| {
        one.as_sockaddr_in().map(|v4| v4.ip().into()).or_else(|| one.as_sockaddr_in6().map(|v6| v6.ip().into()))
    };
    addresses.filter_map(address).collect()
}

/// The VIP in a line of [`BALANCED`], if that is an open TCP connection which this host balances: protocol, address and port of the
/// client, the VIP and the server, state, origin.
fn balanced(line: &str) -> Option<IpAddr> {
    let mut words = line.split_ascii_whitespace();
    let (protocol, vip) = (words.next()?, words.nth(2)?);
    let (state, origin) = (words.nth(3)?, words.next()?);
    if (protocol, state, origin) != ("TCP", "ESTABLISHED", "LOCAL") {
        return None;
    }
    u32::from_str_radix(vip, 16).map(|bits| Ipv4Addr::from_bits(bits).into()).or_else(|_| vip.parse()).ok()
}

fn dump(channel: &mut Channel, kind: u16, fixed: &[u8], each: impl FnMut(&[u8])) -> io::Result<()> {
    match channel.list(kind, fixed, each) {
        // Connections came and went meanwhile.
        Err(error) if error.raw_os_error() == Some(libc::EINTR) => Ok(()),
        other => other,
    }
}

/// An open connection in connection tracking.
struct Tracked {
    /// Source and destination of its first packet, and of the answers.
    addresses: [IpAddr; 4],
    is_udp: bool,
}

fn tracked(entry: &[u8]) -> Option<Tracked> {
    let nested = |path: &[u16]| path.iter().try_fold(entry, |outer, inner| attribute(outer, *inner));
    let ip = |tuple: u16, places: [u16; 2]| {
        places.into_iter().find_map(|place| nested(&[tuple, CTA_TUPLE_IP, place])).and_then(address)
    };
    let protocol = i32::from(*nested(&[CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_NUM])?.first()?);
    let is_open = match protocol {
        libc::IPPROTO_TCP => {
            TRACKED.contains(nested(&[CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE])?.first()?)
        }
        libc::IPPROTO_UDP => u32::from_be_bytes(nested(&[CTA_STATUS])?.try_into().ok()?) & ASSURED != 0,
        _ => false,
    };
    let addresses = [
        ip(CTA_TUPLE_ORIG, CTA_IP_SRC)?,
        ip(CTA_TUPLE_ORIG, CTA_IP_DST)?,
        ip(CTA_TUPLE_REPLY, CTA_IP_SRC)?,
        ip(CTA_TUPLE_REPLY, CTA_IP_DST)?,
    ];
    is_open.then_some(Tracked { addresses, is_udp: protocol == libc::IPPROTO_UDP })
}

/// VIPs with open connections. All VIPs of a gateway have those that this host routes.
pub fn connected(generation: Option<&Generation>) -> io::Result<BTreeSet<Vip>> {
    let Counts { vips, routed } = count(generation)?;
    let pools = generation.into_iter().flat_map(|generation| generation.desired.pools.values());
    let gateways = pools.filter(|pool| pool.gateway).flat_map(|pool| pool.addresses.iter().copied());
    let is_used = |vip: &Vip| routed[usize::from(!vip.is_ipv4())] > 0;
    Ok(vips.into_keys().chain(gateways.filter(is_used)).collect())
}

/// VIPs to watch, and whether to stop.
type Watched = (Mutex<(Vec<Vip>, bool)>, Condvar);

/// Counts the connections of VIPs that moved away, and reports when one has none any more.
#[derive(Debug)]
pub struct ConnectionWatch {
    watched: Arc<Watched>,
    _thread: thread::Joined,
}

impl Drop for ConnectionWatch {
    fn drop(&mut self) {
        self.watched.0.lock().unwrap_or_else(PoisonError::into_inner).1 = true;
        self.watched.1.notify_all();
    }
}

impl ConnectionWatch {
    /// Starts the thread. It passes [`Event::Connected`] to `deliver`. `in_force`: the generation in force.
    pub fn start(
        in_force: impl Fn() -> Option<Arc<Generation>> + Send + 'static,
        deliver: impl Fn(Event) + Send + 'static,
    ) -> io::Result<Self> {
        let watched = Arc::new(Watched::default());
        let shared = watched.clone();
        let thread = thread::Joined::start("connections", move || watch(&shared, in_force, deliver))?;
        Ok(Self { watched, _thread: thread })
    }

    /// Watches exactly these VIPs.
    pub fn watch(&self, vips: Vec<Vip>) {
        self.watched.0.lock().unwrap_or_else(PoisonError::into_inner).0 = vips;
        self.watched.1.notify_all();
    }
}

fn watch(shared: &Watched, in_force: impl Fn() -> Option<Arc<Generation>>, deliver: impl Fn(Event)) {
    loop {
        let vips = {
            let is_idle = |(vips, stop): &mut (Vec<Vip>, bool)| vips.is_empty() && !*stop;
            let guard = shared.0.lock().unwrap_or_else(PoisonError::into_inner);
            let guard = shared.1.wait_while(guard, is_idle).unwrap_or_else(PoisonError::into_inner);
            // Without a pause a host with many connections would do nothing else.
            let vips = guard.0.clone();
            let goes_on = |(_, stop): &mut (Vec<Vip>, bool)| !*stop;
            let (guard, _) =
                shared.1.wait_timeout_while(guard, INTERVAL, goes_on).unwrap_or_else(PoisonError::into_inner);
            if guard.1 {
                return;
            }
            vips
        };
        // Until this node has a view, it cannot tell which VIPs are gateways.
        let Some(generation) = in_force() else { continue };
        match connected(Some(&generation)) {
            Ok(connected) if vips.iter().all(|vip| connected.contains(vip)) => {}
            Ok(connected) => deliver(Event::Connected(connected)),
            // Then they stay for as long as the pool says.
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
        let vips: Vec<String> = vips.into_iter().filter_map(balanced).map(|vip| vip.to_string()).collect();
        assert_eq!(vips, ["10.99.0.104", "fd99::100"]);
    }
}
