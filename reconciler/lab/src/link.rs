//! Links of a lab: bridges, veth pairs, their ports, addresses and counters.
//!
//! In: the link to add or change, in the network namespace of the calling thread. Out: the kernel's
//! answer, over rtnetlink.
//! Not here: which links a segment has (`segment`), the addresses of VIPs (`agent`).

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;

use ipnet::IpNet;
use libc::NETLINK_ROUTE;
use nix::libc;
use nix::net::if_::if_nametoindex;
use rendezvip_agent::host::netlink::tlv::{
    Channel, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, Writer, attribute,
};

use crate::local_routes;

// Attributes: include/uapi/linux/if_link.h, veth.h and if_addr.h.
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_STATS64: u16 = 23;
const IFLA_NET_NS_FD: u16 = 28;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const VETH_INFO_PEER: u16 = 1;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_FLAGS: u16 = 8;

/// Netlink's own header, in front of a message's fixed part.
const HEADER: usize = 16;

/// A MAC address.
pub type Mac = [u8; 6];

/// A MAC address as people write it.
pub fn mac_text(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// The attribute with the bridge of an entry (linux/neighbour.h).
const NDA_MASTER: u16 = 9;

/// A connection to the kernel's routing socket, in the namespace of the thread that opened it.
#[derive(Debug)]
pub struct Links {
    channel: Channel,
}

/// Frames that a link has received and sent so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Frames received.
    pub received: u64,
    /// Frames sent.
    pub sent: u64,
}

impl Links {
    /// Connects, in the calling thread's namespace.
    pub fn open() -> io::Result<Self> {
        Ok(Self { channel: Channel::open(NETLINK_ROUTE)? })
    }

    /// Adds a bridge and sets it up.
    pub fn bridge(&mut self, name: &str) -> io::Result<()> {
        self.add(name, |writer| writer.put_str(IFLA_INFO_KIND, "bridge"))?;
        self.up(name)
    }

    /// Adds a veth pair: `port` here, `inner` with `mac` in the network namespace `network`.
    pub fn veth(&mut self, port: &str, inner: &str, mac: Mac, network: &File) -> io::Result<()> {
        // The kernel expects the peer as a complete link message without its netlink header.
        let mut peer = Writer::default();
        peer.begin(0, 0, 0, &link_header(0, 0));
        peer.put_str(IFLA_IFNAME, inner);
        peer.put(IFLA_ADDRESS, &mac);
        peer.put_ne32(IFLA_NET_NS_FD, network.as_raw_fd().cast_unsigned());
        self.add(port, |writer| {
            writer.put_str(IFLA_INFO_KIND, "veth");
            writer
                .nest(IFLA_INFO_DATA, |writer| writer.put(VETH_INFO_PEER, &peer.bytes()[HEADER..]));
        })
    }

    /// Adds `port` to `bridge`.
    pub fn enslave(&mut self, port: &str, bridge: &str) -> io::Result<()> {
        let index = if_nametoindex(bridge)?;
        self.change(port, link_header(0, 0), |writer| writer.put_ne32(IFLA_MASTER, index))
    }

    /// Sets a link up.
    pub fn up(&mut self, name: &str) -> io::Result<()> {
        self.change(name, link_header(libc::IFF_UP, libc::IFF_UP), |_| ())
    }

    /// Sets a link down: the other end of a veth pair loses its carrier.
    pub fn down(&mut self, name: &str) -> io::Result<()> {
        self.change(name, link_header(0, libc::IFF_UP), |_| ())
    }

    /// Deletes a link. Deleting one end of a veth pair deletes both.
    pub fn delete(&mut self, name: &str) -> io::Result<()> {
        self.ask(libc::RTM_DELLINK, NLM_F_ACK, &link_header(0, 0), |writer| {
            writer.put_str(IFLA_IFNAME, name)
        })
        .map(drop)
    }

    /// Adds an address to a link, without duplicate address detection. Returns once it works.
    pub fn add_address(&mut self, name: &str, address: IpNet) -> io::Result<()> {
        self.address(libc::RTM_NEWADDR, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, name, address)?;
        if address.addr().is_ipv6() { local_routes::wait() } else { Ok(()) }
    }

    /// Deletes an address from a link.
    pub fn delete_address(&mut self, name: &str, address: IpNet) -> io::Result<()> {
        self.address(libc::RTM_DELADDR, NLM_F_ACK, name, address)
    }

    /// Adds or replaces the default route of the gateway's family.
    pub(crate) fn set_default_route(&mut self, gateway: IpAddr) -> io::Result<()> {
        let (family, octets) = match gateway {
            IpAddr::V4(v4) => (libc::AF_INET, v4.octets().to_vec()),
            IpAddr::V6(v6) => (libc::AF_INET6, v6.octets().to_vec()),
        };
        // struct rtmsg: family, two prefix lengths, type of service, table, protocol, scope, type
        // and flags.
        let mut header = [0; 12];
        header[0] = family as u8;
        header[4] = libc::RT_TABLE_MAIN;
        header[5] = libc::RTPROT_STATIC;
        header[7] = libc::RTN_UNICAST;
        let flags = NLM_F_ACK | NLM_F_CREATE | libc::NLM_F_REPLACE as u16;
        let attributes = |writer: &mut Writer| writer.put(libc::RTA_GATEWAY, &octets);
        self.ask(libc::RTM_NEWROUTE, flags, &header, attributes).map(drop)
    }

    /// A link's counters.
    pub fn counters(&mut self, name: &str) -> io::Result<Counters> {
        let header = link_header(0, 0);
        let link = self.ask(libc::RTM_GETLINK, NLM_F_ACK, &header, |writer| {
            writer.put_str(IFLA_IFNAME, name)
        })?;
        // struct rtnl_link_stats64 begins with the packets received and sent.
        let packets =
            link.get(header.len()..).and_then(|attributes| attribute(attributes, IFLA_STATS64));
        let (counts, _) = packets.unwrap_or_default().as_chunks();
        match counts {
            [received, sent, ..] => Ok(Counters {
                received: u64::from_ne_bytes(*received),
                sent: u64::from_ne_bytes(*sent),
            }),
            _ => Err(io::Error::other(format!("no counters of {name}"))),
        }
    }

    /// The index of the port at which a bridge has learnt a MAC address.
    pub(crate) fn port_of(&mut self, bridge: &str, mac: Mac) -> io::Result<u32> {
        // struct ndmsg: family, padding, index of the port, state, flags, type.
        let mut header = [0; 12];
        header[0] = libc::AF_BRIDGE as u8;
        let index = if_nametoindex(bridge)?;
        let entry = self.ask(libc::RTM_GETNEIGH, NLM_F_ACK, &header, |writer| {
            writer.put(libc::NDA_LLADDR, &mac);
            writer.put_ne32(NDA_MASTER, index);
        })?;
        let port =
            entry.get(4..).and_then(|rest| rest.first_chunk()).ok_or(io::ErrorKind::NotFound)?;
        Ok(u32::from_ne_bytes(*port))
    }

    /// Adds a link; `info` writes its kind.
    fn add(&mut self, name: &str, info: impl FnOnce(&mut Writer)) -> io::Result<()> {
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        let link = |writer: &mut Writer| {
            writer.put_str(IFLA_IFNAME, name);
            writer.nest(IFLA_LINKINFO, info);
        };
        self.ask(libc::RTM_NEWLINK, flags, &link_header(0, 0), link).map(drop)
    }

    fn change(
        &mut self,
        name: &str,
        header: [u8; 16],
        attributes: impl FnOnce(&mut Writer),
    ) -> io::Result<()> {
        let link = |writer: &mut Writer| {
            writer.put_str(IFLA_IFNAME, name);
            attributes(writer);
        };
        self.ask(libc::RTM_SETLINK, NLM_F_ACK, &header, link).map(drop)
    }

    fn address(&mut self, kind: u16, flags: u16, name: &str, address: IpNet) -> io::Result<()> {
        // struct ifaddrmsg: family, prefix length, flags, scope, index of the link.
        let family = if address.addr().is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
        let mut header = [family as u8, address.prefix_len(), 0, 0, 0, 0, 0, 0];
        header[4..].copy_from_slice(&if_nametoindex(name)?.to_ne_bytes());
        let attributes = |writer: &mut Writer| match address.addr() {
            IpAddr::V4(v4) => {
                writer.put(IFA_ADDRESS, &v4.octets());
                writer.put(IFA_LOCAL, &v4.octets());
            }
            IpAddr::V6(v6) => {
                writer.put(IFA_ADDRESS, &v6.octets());
                writer.put_ne32(IFA_FLAGS, libc::IFA_F_NODAD);
            }
        };
        self.ask(kind, flags, &header, attributes).map(drop)
    }

    /// Sends a request and returns the body of the answer, which is empty for a mere
    /// acknowledgement.
    fn ask(
        &mut self,
        kind: u16,
        flags: u16,
        fixed: &[u8],
        attributes: impl FnOnce(&mut Writer),
    ) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        self.channel.ask(kind, flags, fixed, attributes, |answer| body = answer.body.to_vec())?;
        Ok(body)
    }
}

/// struct ifinfomsg: sets the flags in `mask` to `flags`. An attribute names the link.
fn link_header(flags: i32, mask: i32) -> [u8; 16] {
    let mut header = [0; 16];
    header[8..12].copy_from_slice(&flags.to_ne_bytes());
    header[12..].copy_from_slice(&mask.to_ne_bytes());
    header
}
