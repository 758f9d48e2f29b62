//! The multicast group of a cluster, through which one datagram reaches all nodes.
//!
//! In: the cluster's name, the node's own address, the interface that has it. Out: the address of
//! the group, and a listening socket if the gossip port itself cannot receive. Not here: the
//! datagrams (`gossip`), whether they arrive (`membership`).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};

use socket2::{InterfaceIndexOrAddress, SockRef};

use rendezvip_types::digest::Digest;
use rendezvip_types::drift::Comparison;
use rendezvip_types::name::ClusterName;

/// Membership of the group on one interface.
pub struct Group {
    /// Address and port that all nodes of the cluster listen on.
    pub place: SocketAddr,
    /// Receives the group's datagrams if the gossip port is bound to one address. Such a socket
    /// receives nothing sent to other addresses.
    pub listener: Option<UdpSocket>,
}

/// A group, and the interface on which the host should be its member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Membership {
    /// The group's address.
    pub group: IpAddr,
    /// The node's own address.
    pub own: IpAddr,
    /// Index of the interface that has the node's own address.
    pub index: u32,
}

impl Membership {
    /// The membership of a node of this cluster.
    pub fn new(cluster: &ClusterName, own: IpAddr, index: u32) -> Self {
        Self { group: group_of(cluster, own), own, index }
    }

    /// Leaves the group, if this socket is a member.
    pub fn leave(self, socket: &UdpSocket) {
        let _ = match self.group {
            IpAddr::V4(group) => SockRef::from(socket)
                .leave_multicast_v4_n(&group, &InterfaceIndexOrAddress::Index(self.index)),
            IpAddr::V6(group) => socket.leave_multicast_v6(&group, self.index),
        };
    }

    /// Compares the membership with the kernel's list. A kernel without such a list counts as a
    /// member.
    pub fn compare(self) -> Comparison {
        let (list, group) = match self.group {
            IpAddr::V4(group) => ("igmp", format!("{:08X}", u32::from_ne_bytes(group.octets()))),
            IpAddr::V6(group) => ("igmp6", format!("{:032x}", group.to_bits())),
        };
        let Ok(list) = std::fs::read_to_string(format!("/proc/thread-self/net/{list}")) else {
            return Ok(());
        };
        // A line starts with the index of an interface. In `igmp`, its groups follow on indented
        // lines.
        let mut index = None;
        let is_listed = list.lines().any(|line| {
            if !line.starts_with('\t') {
                index = line.split_whitespace().next().and_then(|word| word.parse().ok());
            }
            index == Some(self.index) && line.split_whitespace().any(|word| word == group)
        });
        if is_listed { Ok(()) } else { Err(format!("the host is not in the group {}", self.group)) }
    }
}

impl Group {
    /// Joins the group. `socket` is the gossip port, bound to `bind`. From now on it also sends to
    /// the group on this interface.
    pub fn join(
        Membership { group, own, index }: Membership,
        socket: &UdpSocket,
        bind: SocketAddr,
    ) -> io::Result<Self> {
        let place = match group {
            IpAddr::V4(_) => SocketAddr::new(group, bind.port()),
            // The kernel binds an address of link-local scope only with its interface.
            IpAddr::V6(group) => SocketAddrV6::new(group, bind.port(), 0, index).into(),
        };
        let listener = if bind.ip().is_unspecified() {
            None
        } else {
            let listener = UdpSocket::bind(place)?;
            listener.set_nonblocking(true)?;
            Some(listener)
        };
        let sender = SockRef::from(socket);
        let receiver = SockRef::from(listener.as_ref().unwrap_or(socket));
        match (place.ip(), own) {
            (IpAddr::V4(group), IpAddr::V4(own)) => {
                receiver.join_multicast_v4_n(&group, &InterfaceIndexOrAddress::Index(index))?;
                sender.set_multicast_if_v4(&own)?;
                sender.set_multicast_loop_v4(false)?;
            }
            (IpAddr::V6(group), _) => {
                receiver.join_multicast_v6(&group, index)?;
                sender.set_multicast_if_v6(index)?;
                sender.set_multicast_loop_v6(false)?;
            }
            (IpAddr::V4(_), IpAddr::V6(_)) => {
                unreachable!("the group is of the family of the address")
            }
        }
        Ok(Self { place, listener })
    }
}

/// The group of a cluster. Each cluster has its own, so that two clusters on a segment do not wake
/// each other. An IPv4 group is in the Local Scope (RFC 2365, section 6.1). An IPv6 group is
/// transient and of link-local scope (RFC 4291, section 2.7).
fn group_of(cluster: &ClusterName, own: IpAddr) -> IpAddr {
    let tag = Digest::of(cluster.as_str().as_bytes()).0;
    let half = |at: usize| u16::from_be_bytes([tag[at], tag[at + 1]]);
    match own {
        IpAddr::V4(_) => Ipv4Addr::new(239, 255, tag[0], tag[1]).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0xff12, 0, 0, 0, half(0), half(2), half(4), half(6)).into(),
    }
}
