//! The UDP sockets of the gossip port, and the address families that they reach.
//!
//! The default of `gossip.bind` is an IPv4 address, and the Nodes are only known later. The first
//! IPv6 Node therefore adds a second socket. The first one stays open, so no heartbeat gets lost
//! while a commit changes the family.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, SockRef, Socket, Type};

use rendezvip_manifest::desired::Desired;
use rendezvip_types::name::NodeName;

/// A socket with the address to which it is bound.
pub(super) struct Bound {
    pub socket: UdpSocket,
    pub address: SocketAddr,
}

impl Bound {
    fn new(socket: UdpSocket, address: SocketAddr) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        mark_as_network_control(&socket);
        enlarge_send_buffer(&socket);
        Ok(Self { socket, address })
    }
}

pub(super) struct Sockets {
    /// The socket of `gossip.bind`.
    first: Bound,
    /// The socket for IPv6 Nodes, beside the default of `gossip.bind`.
    ipv6: Option<Bound>,
}

impl Sockets {
    pub(crate) fn open(bind: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(bind), Type::DGRAM, None)?;
        if bind.is_ipv6() {
            // `::` has both families, whatever `net.ipv6.bindv6only` says.
            socket.set_only_v6(false)?;
        }
        socket.bind(&bind.into())?;
        Ok(Self { first: Bound::new(socket.into(), bind)?, ipv6: None })
    }

    /// Also listens on all IPv6 addresses, unless an IPv6 socket is open.
    pub(crate) fn add_ipv6(&mut self) -> io::Result<()> {
        if self.all().any(|bound| bound.address.is_ipv6()) {
            return Ok(());
        }
        let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, self.first.address.port()));
        let socket = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
        // The first socket has the same port for IPv4.
        socket.set_only_v6(true)?;
        socket.bind(&address.into())?;
        self.ipv6 = Some(Bound::new(socket.into(), address)?);
        Ok(())
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Bound> {
        self.ipv6.iter().chain([&self.first])
    }

    /// The socket that sends to this address.
    pub(crate) fn towards(&self, address: IpAddr) -> &Bound {
        match &self.ipv6 {
            Some(ipv6) if address.is_ipv6() => ipv6,
            _ => &self.first,
        }
    }

    /// The address to bind for a further socket that reaches the same peers as these.
    pub(crate) fn source(&self) -> IpAddr {
        self.ipv6.as_ref().unwrap_or(&self.first).address.ip()
    }

    /// Returns whether the kernel has accepted the datagram.
    pub(crate) fn send(&self, datagram: &[u8], to: SocketAddr) -> bool {
        self.towards(to.ip()).socket.send_to(datagram, to).is_ok()
    }
}

/// Explains why a socket on `bind` cannot reach a Node, if its family or its scope is the cause. A
/// socket on `::` has both families.
pub(crate) fn wrong_family(bind: SocketAddr, me: &NodeName, desired: &Desired) -> Option<String> {
    if bind.ip() == Ipv6Addr::UNSPECIFIED {
        return None;
    }
    let mut nodes = desired.nodes.get_key_value(me).into_iter().chain(&desired.nodes);
    let is_unreachable = |address: IpAddr| {
        address.is_ipv4() != bind.is_ipv4()
            || scope(bind.ip()).is_some_and(|own| scope(address) != Some(own))
    };
    let (name, node) = nodes.find(|(_, node)| is_unreachable(node.address.ip()))?;
    let address = node.address.ip();
    let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
    let scope = scope(bind.ip()).map(|it| format!(", a {it} address")).unwrap_or_default();
    Some(format!("{bind}{scope}, but the Node {name} has the {family} address {address}"))
}

/// The scope of an address that reaches only others of its kind.
fn scope(address: IpAddr) -> Option<&'static str> {
    match address {
        IpAddr::V6(address) if address.is_unicast_link_local() => Some("link-local"),
        _ => address.is_loopback().then_some("loopback"),
    }
}

/// Keeps dead peers from blocking the heartbeats to live ones. Datagrams that wait for ARP count
/// against the socket, and by default those for one peer may fill its whole buffer
/// (`unres_qlen_bytes` in arp(7)).
fn enlarge_send_buffer(socket: &UdpSocket) {
    /// The kernel doubles this limit, which makes room for 78 full queues.
    const BYTES: usize = 8 << 20;
    if setsockopt(socket, sockopt::SndBufForce, &BYTES).is_err() {
        let _ = setsockopt(socket, sockopt::SndBuf, &BYTES);
    }
}

/// Lets heartbeats pass other traffic in the queues of this host and of switches. Without the marks
/// they still arrive.
fn mark_as_network_control(socket: &UdpSocket) {
    /// DSCP CS6 (RFC 4594, section 3.2) in the upper six bits.
    const NETWORK_CONTROL: u32 = 0xc0;
    /// TC_PRIO_INTERACTIVE, the highest priority that needs no capability (socket(7)). It selects
    /// the first band of `pfifo_fast` and `fq`.
    const PRIORITY: u32 = 6;
    let socket = SockRef::from(socket);
    // A socket on `::` sends both families. The first call also resets the priority.
    let _ = socket.set_tos_v4(NETWORK_CONTROL);
    let _ = socket.set_tclass_v6(NETWORK_CONTROL);
    let _ = socket.set_priority(PRIORITY);
}

#[cfg(test)]
mod tests {
    use rendezvip_manifest::{SourceFile, load};

    use super::*;

    #[test]
    fn narrow_scope_is_named() {
        let text = "{apiVersion: rendezvip/v1, kind: Cluster, metadata: {name: lab}}\n---\n\
            {apiVersion: rendezvip/v1, kind: Node, metadata: {name: a}, spec: {address: 'fd99::a'}}";
        let desired = load(&[SourceFile { path: "a.yaml".into(), text: text.into() }]).desired;
        let (me, desired) = ("a".parse().unwrap(), desired.unwrap());
        let problem = |bind: &str| wrong_family(bind.parse().unwrap(), &me, &desired);
        assert!(problem("[fe80::a%2]:7847").unwrap().contains("a link-local address, but"));
        assert!(problem("[::1]:7847").unwrap().contains("a loopback address, but"));
        assert_eq!([problem("[fd99::a]:7847"), problem("[::]:7847")], [None, None]);
    }
}
