//! Builds the ARP and neighbour discovery frames of announcements, probes and requests. `schedule`
//! decides when they leave.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::schedule::{Announcement, Form};
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp::{self, Operation};
use rendezvip_wire::echo;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};
use rendezvip_wire::ndp::{
    self, ALL_NODES, Advertisement, Solicitation, multicast_mac, solicited_node,
};

/// An interface of this node, as it is now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LocalInterface {
    /// The interface is up and has a carrier.
    pub usable: bool,
    /// The interface's MAC address.
    pub mac: MacAddr,
    /// The subnets of the addresses in `own`.
    pub subnets: BTreeSet<IpNet>,
    /// The node's own addresses on the interface, without VIPs. The first one of a family is the
    /// source of requests.
    pub own: Vec<IpAddr>,
    /// The node forwards IPv6 here. Hosts remove a router whose advertisement denies it (RFC 4861,
    /// section 7.2.5).
    pub router: bool,
}

impl LocalInterface {
    /// A usable interface without addresses.
    pub fn with_mac(mac: MacAddr) -> Self {
        Self { usable: true, mac, ..Self::default() }
    }

    fn v4(&self) -> Option<Ipv4Addr> {
        self.own.iter().find_map(|own| match own {
            IpAddr::V4(own) => Some(*own),
            IpAddr::V6(_) => None,
        })
    }

    /// The first IPv6 address, a global one before a link-local one.
    fn v6(&self) -> Option<Ipv6Addr> {
        let mut link_local = None;
        for own in &self.own {
            let IpAddr::V6(address) = *own else { continue };
            if !address.is_unicast_link_local() {
                return Some(address);
            }
            link_local.get_or_insert(address);
        }
        link_local
    }

    /// Whether an address is on the segment, as far as the interface's own addresses show.
    pub fn reaches(&self, address: IpAddr) -> bool {
        is_link_local(address) || self.subnets.iter().any(|subnet| subnet.contains(&address))
    }

    /// One of the node's own addresses in the same subnet as `address`. Routers treat the two
    /// alike.
    pub fn own_beside(&self, address: IpAddr) -> Option<IpAddr> {
        self.own.iter().copied().find(|own| {
            let are_link_local = is_link_local(*own) && is_link_local(address);
            are_link_local
                || self
                    .subnets
                    .iter()
                    .any(|subnet| subnet.contains(own) && subnet.contains(&address))
        })
    }

    pub(super) fn arp(&self, destination: MacAddr, repr: arp::Repr) -> Frame {
        Frame { destination, source: self.mac, body: Body::Arp(repr) }
    }

    pub(super) fn ndp(&self, destination: MacAddr, repr: ndp::Repr) -> Frame {
        Frame { destination, source: self.mac, body: Body::Ndp(repr) }
    }

    /// Claims an address towards all hosts.
    fn claim(&self, address: IpAddr, form: Form) -> Frame {
        match address {
            IpAddr::V4(address) => {
                let (operation, target_mac) = match form {
                    Form::Request => (Operation::Request, MacAddr::ZERO),
                    // Linux takes a reply for gratuitous only if its target MAC is the sender's
                    // (arp_is_garp, net/ipv4/arp.c).
                    Form::Reply => (Operation::Reply, self.mac),
                };
                self.arp(
                    MacAddr::BROADCAST,
                    arp::Repr {
                        operation,
                        sender_mac: self.mac,
                        sender_ip: address,
                        target_mac,
                        target_ip: address,
                    },
                )
            }
            IpAddr::V6(target) => {
                let solicited = false;
                self.ndp(multicast_mac(ALL_NODES), self.advertisement(target, ALL_NODES, solicited))
            }
        }
    }

    /// Builds a neighbour advertisement. Its source is the target itself, as in the kernel's: the
    /// node may have no other address on the segment.
    pub(super) fn advertisement(
        &self,
        target: Ipv6Addr,
        destination: Ipv6Addr,
        solicited: bool,
    ) -> ndp::Repr {
        ndp::Repr::Advertisement(Advertisement {
            source: target,
            destination,
            target,
            target_mac: Some(self.mac),
            router: self.router,
            solicited,
            overrides: true,
        })
    }
}

const fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

/// The frame of an announcement: a gratuitous ARP (RFC 5227, section 2.3; RFC 5944, section 4.6),
/// or an unsolicited advertisement with override (RFC 4861, section 7.2.6).
pub fn announcement(announcement: &Announcement, port: &LocalInterface) -> Frame {
    port.claim(announcement.vip.address(), announcement.form)
}

/// Asks whether a host has this address, without claiming any: an ARP probe (RFC 5227, section
/// 2.1.1) or a solicitation from :: (RFC 4862, section 5.4.2). It changes no neighbour cache.
pub fn probe(vip: Vip, port: &LocalInterface) -> Frame {
    match vip.address() {
        IpAddr::V4(target) => ask_v4(port, Ipv4Addr::UNSPECIFIED, target),
        IpAddr::V6(target) => ask_v6(port, Ipv6Addr::UNSPECIFIED, target),
    }
}

/// Asks for an address as a client does, from the node's own address. `None` if the node has none
/// of that family. The answer goes to this node only.
pub fn question(vip: Vip, port: &LocalInterface) -> Option<Frame> {
    Some(match vip.address() {
        IpAddr::V4(target) => ask_v4(port, port.v4()?, target),
        IpAddr::V6(target) => ask_v6(port, port.v6()?, target),
    })
}

/// An ordinary request from `source` for a neighbour, which learns the sender's MAC address from it
/// (RFC 826; RFC 4861, section 7.2.3). It goes to `mac` alone if that is known. `None` if the
/// addresses are of different families.
pub fn request(
    source: IpAddr,
    neighbour: IpAddr,
    mac: Option<MacAddr>,
    port: &LocalInterface,
) -> Option<Frame> {
    let mut frame = match (source, neighbour) {
        (IpAddr::V4(source), IpAddr::V4(target)) => ask_v4(port, source, target),
        (IpAddr::V6(source), IpAddr::V6(target)) => ask_v6(port, source, target),
        _ => return None,
    };
    if let Some(mac) = mac {
        frame.destination = mac;
        if let Body::Ndp(ndp::Repr::Solicitation(solicitation)) = &mut frame.body {
            solicitation.destination = solicitation.target;
        }
    }
    Some(frame)
}

/// An echo request to a neighbour with this MAC address. `None` if the addresses are of different
/// families.
pub fn echo(
    source: IpAddr,
    neighbour: IpAddr,
    mac: MacAddr,
    port: &LocalInterface,
) -> Option<Frame> {
    Some(Frame {
        destination: mac,
        source: port.mac,
        body: Body::Echo(echo::Repr::request(source, neighbour)?),
    })
}

/// An ordinary request or reply of ARP or neighbour discovery: neither a probe nor an announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exchange {
    /// The host that asks or answers.
    pub sender: IpAddr,
    /// The sender's MAC address.
    pub mac: MacAddr,
    /// The address that a request asks for, or the recipient of a reply.
    pub target: IpAddr,
    /// Whether the frame is a request.
    pub is_request: bool,
}

impl Exchange {
    /// The exchange in a frame, if it has one.
    pub fn of(frame: &Frame) -> Option<Self> {
        let exchange = match frame.body {
            Body::Arp(arp) => Self {
                sender: arp.sender_ip.into(),
                mac: arp.sender_mac,
                target: arp.target_ip.into(),
                is_request: arp.operation == Operation::Request,
            },
            Body::Ndp(ndp::Repr::Solicitation(request)) => Self {
                sender: request.source.into(),
                mac: request.source_mac.unwrap_or(frame.source),
                target: request.target.into(),
                is_request: true,
            },
            Body::Ndp(ndp::Repr::Advertisement(reply)) if reply.solicited => Self {
                sender: reply.target.into(),
                mac: reply.target_mac.unwrap_or(frame.source),
                target: reply.destination.into(),
                is_request: false,
            },
            Body::Ndp(ndp::Repr::Advertisement(_)) | Body::Echo(_) => return None,
        };
        let is_host = !exchange.sender.is_unspecified()
            && !exchange.sender.is_multicast()
            && exchange.mac.is_unicast();
        if !is_host || exchange.sender == exchange.target {
            return None;
        }
        Some(exchange)
    }
}

/// Announces the node's own addresses after a change of its MAC address, so that peers do not send
/// heartbeats to the old one until their neighbour entries expire. IPv4 addresses are announced in
/// both forms.
pub fn own_addresses(port: &LocalInterface) -> Vec<Frame> {
    let mut frames = Vec::new();
    for own in &port.own {
        frames.push(port.claim(*own, Form::Request));
        if own.is_ipv4() {
            frames.push(port.claim(*own, Form::Reply));
        }
    }
    frames
}

fn ask_v4(port: &LocalInterface, sender_ip: Ipv4Addr, target_ip: Ipv4Addr) -> Frame {
    port.arp(
        MacAddr::BROADCAST,
        arp::Repr {
            operation: Operation::Request,
            sender_mac: port.mac,
            sender_ip,
            target_mac: MacAddr::ZERO,
            target_ip,
        },
    )
}

fn ask_v6(port: &LocalInterface, source: Ipv6Addr, target: Ipv6Addr) -> Frame {
    let destination = solicited_node(target);
    let source_mac = (!source.is_unspecified()).then_some(port.mac);
    port.ndp(
        multicast_mac(destination),
        ndp::Repr::Solicitation(Solicitation { source, destination, target, source_mac }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_types::name::InterfaceName;

    fn port() -> LocalInterface {
        LocalInterface {
            mac: MacAddr([2, 0, 0, 0, 0, 0x0a]),
            own: ["fe80::a", "10.99.0.10", "fd99::a", "10.99.0.11"]
                .map(|own| own.parse().unwrap())
                .to_vec(),
            ..LocalInterface::default()
        }
    }

    fn say(vip: &str, form: Form) -> String {
        let iface = InterfaceName::new("eth0").unwrap();
        let frame = announcement(&Announcement { iface, vip: vip.parse().unwrap(), form }, &port());
        assert_eq!(Frame::parse(&frame.to_bytes()), Ok(frame));
        frame.to_string()
    }

    #[test]
    fn announcements_suit_every_receiver() {
        insta::assert_snapshot!(
            [
                say("10.99.0.100", Form::Request),
                say("10.99.0.100", Form::Reply),
                say("fd99::100", Form::Request),
            ]
            .join("\n"),
            @"
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp who-has 10.99.0.100 tell 10.99.0.100, announced by 02:00:00:00:00:0a
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp 10.99.0.100 is-at 02:00:00:00:00:0a, gratuitous
        02:00:00:00:00:0a > 33:33:00:00:00:01 ndp fd99::100 > ff02::1: fd99::100 is at 02:00:00:00:00:0a override
        "
        );
        let iface = InterfaceName::new("eth0").unwrap();
        let reply = Announcement { iface, vip: "10.99.0.100".parse().unwrap(), form: Form::Reply };
        let Body::Arp(repr) = announcement(&reply, &port()).body else { panic!("not ARP") };
        assert_eq!(repr.target_mac, repr.sender_mac);
    }

    #[test]
    fn routers_set_the_router_flag() {
        let announced = Announcement {
            iface: InterfaceName::new("eth0").unwrap(),
            vip: "fd99::100".parse().unwrap(),
            form: Form::Request,
        };
        let frame = announcement(&announced, &LocalInterface { router: true, ..port() });
        assert!(frame.to_string().ends_with(" router override"), "{frame}");
    }

    /// A request has the node's own address as its source, as a client's has.
    #[test]
    fn probes_claim_no_address() {
        let [v4, v6] = ["10.99.0.100", "fd99::100"].map(|vip| vip.parse().unwrap());
        let lonely = LocalInterface { own: vec!["fe80::a".parse().unwrap()], ..port() };
        let frames = [
            Some(probe(v4, &port())),
            Some(probe(v6, &port())),
            question(v4, &port()),
            question(v6, &port()),
            question(v6, &lonely),
        ];
        let lines: Vec<String> = frames
            .into_iter()
            .flatten()
            .inspect(|frame| assert_eq!(Frame::parse(&frame.to_bytes()), Ok(*frame)))
            .map(|frame| frame.to_string())
            .collect();
        insta::assert_snapshot!(lines.join("\n"), @"
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp who-has 10.99.0.100, probe from 02:00:00:00:00:0a
        02:00:00:00:00:0a > 33:33:ff:00:01:00 ndp :: > ff02::1:ff00:100: who has fd99::100
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp who-has 10.99.0.100 tell 10.99.0.10 at 02:00:00:00:00:0a
        02:00:00:00:00:0a > 33:33:ff:00:01:00 ndp fd99::a > ff02::1:ff00:100: who has fd99::100 tell 02:00:00:00:00:0a
        02:00:00:00:00:0a > 33:33:ff:00:01:00 ndp fe80::a > ff02::1:ff00:100: who has fd99::100 tell 02:00:00:00:00:0a
        ");
        assert_eq!(question(v4, &lonely), None);
    }

    #[test]
    fn new_mac_announces_own_addresses() {
        let lines: Vec<String> = own_addresses(&port()).iter().map(Frame::to_string).collect();
        insta::assert_snapshot!(lines.join("\n"), @"
        02:00:00:00:00:0a > 33:33:00:00:00:01 ndp fe80::a > ff02::1: fe80::a is at 02:00:00:00:00:0a override
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp who-has 10.99.0.10 tell 10.99.0.10, announced by 02:00:00:00:00:0a
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp 10.99.0.10 is-at 02:00:00:00:00:0a, gratuitous
        02:00:00:00:00:0a > 33:33:00:00:00:01 ndp fd99::a > ff02::1: fd99::a is at 02:00:00:00:00:0a override
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp who-has 10.99.0.11 tell 10.99.0.11, announced by 02:00:00:00:00:0a
        02:00:00:00:00:0a > ff:ff:ff:ff:ff:ff arp 10.99.0.11 is-at 02:00:00:00:00:0a, gratuitous
        ");
    }
}
