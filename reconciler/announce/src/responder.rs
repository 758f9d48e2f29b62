//! Replies to ARP requests and neighbour solicitations where the kernel sends none: with
//! `attach: loopback` and `none`, and for VIPs with a virtual MAC address. This file does not check
//! the lease, because the fence drops replies without one.
//!
//! A reply goes to the host that asked and to no group, so no request can make this node send to
//! many. The exception is duplicate address detection, whose answer goes to all nodes (RFC 4861,
//! section 7.2.4).

use std::net::{IpAddr, Ipv6Addr};

use super::frames::LocalInterface;
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp::{self, Operation};
use rendezvip_wire::frame::{Body, Frame};
use rendezvip_wire::ndp::{self, ALL_NODES, Solicitation, multicast_mac};

/// The address that a frame is about, if it may be a request.
pub fn asked_for(frame: &Frame) -> Option<Vip> {
    match &frame.body {
        Body::Arp(repr) => Vip::new(repr.target_ip.into()).ok(),
        Body::Ndp(ndp::Repr::Solicitation(solicitation)) => {
            Vip::new(solicitation.target.into()).ok()
        }
        Body::Ndp(ndp::Repr::Advertisement(_)) | Body::Echo(_) => None,
    }
}

/// The reply to a frame, if that asks this interface for a VIP that the node holds.
pub fn answer(
    received: &Frame,
    port: &LocalInterface,
    holds: impl Fn(Vip) -> bool,
) -> Option<Frame> {
    let for_us = received.destination == port.mac || received.destination.is_multicast();
    if !for_us || received.source == port.mac {
        return None;
    }
    match &received.body {
        Body::Arp(repr) => answer_arp(repr, port, holds),
        Body::Ndp(ndp::Repr::Solicitation(solicitation)) => {
            answer_solicitation(received, solicitation, port, holds)
        }
        Body::Ndp(ndp::Repr::Advertisement(_)) | Body::Echo(_) => None,
    }
}

/// RFC 826, "Packet Reception". A probe, from 0.0.0.0, gets a reply like any request (RFC 5227,
/// section 2.4, case (a)).
fn answer_arp(
    asked: &arp::Repr,
    port: &LocalInterface,
    holds: impl Fn(Vip) -> bool,
) -> Option<Frame> {
    let vip = Vip::new(IpAddr::V4(asked.target_ip)).ok()?;
    // A request from the VIP itself is a claim.
    let asks = asked.operation == Operation::Request && asked.sender_ip != asked.target_ip;
    if !asks || !asked.sender_mac.is_unicast() || !holds(vip) {
        return None;
    }
    let reply = arp::Repr {
        operation: Operation::Reply,
        sender_mac: port.mac,
        sender_ip: asked.target_ip,
        target_mac: asked.sender_mac,
        target_ip: asked.sender_ip,
    };
    Some(port.arp(asked.sender_mac, reply))
}

/// RFC 4861, section 7.2.4: a solicited advertisement to the host that asked, or an unsolicited one
/// to all nodes if the solicitation came from ::. Override is set, as no other node has the VIP,
/// and the link-layer address is always included.
fn answer_solicitation(
    received: &Frame,
    asked: &Solicitation,
    port: &LocalInterface,
    holds: impl Fn(Vip) -> bool,
) -> Option<Frame> {
    let vip = Vip::new(IpAddr::V6(asked.target)).ok()?;
    if asked.source == asked.target || !holds(vip) {
        return None;
    }
    if asked.source == Ipv6Addr::UNSPECIFIED {
        let solicited = false;
        return Some(port.ndp(
            multicast_mac(ALL_NODES),
            port.advertisement(asked.target, ALL_NODES, solicited),
        ));
    }
    let mac = asked.source_mac.unwrap_or(received.source);
    if !mac.is_unicast() {
        return None;
    }
    let solicited = true;
    Some(port.ndp(mac, port.advertisement(asked.target, asked.source, solicited)))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;
    use rendezvip_wire::ethernet::MacAddr;
    use rendezvip_wire::ndp::solicited_node;

    const CLIENT: MacAddr = MacAddr([2, 0, 0, 0, 0, 0xc]);
    const VIP4: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 100);

    fn port() -> LocalInterface {
        LocalInterface {
            own: vec!["10.99.0.10".parse().unwrap()],
            ..LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 0x0a]))
        }
    }

    fn vip6() -> Ipv6Addr {
        "fd99::100".parse().unwrap()
    }

    fn held(vip: Vip) -> bool {
        vip.address() == IpAddr::V4(VIP4) || vip.address() == IpAddr::V6(vip6())
    }

    fn request(sender_ip: Ipv4Addr, target_ip: Ipv4Addr, destination: MacAddr) -> Frame {
        let repr = arp::Repr {
            operation: Operation::Request,
            sender_mac: CLIENT,
            sender_ip,
            target_mac: MacAddr::ZERO,
            target_ip,
        };
        Frame { destination, source: CLIENT, body: Body::Arp(repr) }
    }

    fn solicitation(
        source: &str,
        destination: Ipv6Addr,
        mac: MacAddr,
        source_mac: Option<MacAddr>,
    ) -> Frame {
        let it = Solicitation {
            source: source.parse().unwrap(),
            destination,
            target: vip6(),
            source_mac,
        };
        Frame { destination: mac, source: CLIENT, body: Body::Ndp(ndp::Repr::Solicitation(it)) }
    }

    fn reply_to(frame: &Frame) -> String {
        answer(frame, &port(), held).map_or_else(|| "nothing".to_owned(), |frame| frame.to_string())
    }

    #[test]
    fn requests_get_the_right_reply() {
        let client = Ipv4Addr::new(10, 99, 0, 200);
        let group = solicited_node(vip6());
        let lines = [
            ("plain request", reply_to(&request(client, VIP4, MacAddr::BROADCAST))),
            ("unicast request", reply_to(&request(client, VIP4, port().mac))),
            (
                "probe from 0.0.0.0",
                reply_to(&request(Ipv4Addr::UNSPECIFIED, VIP4, MacAddr::BROADCAST)),
            ),
            (
                "solicitation",
                reply_to(&solicitation("fe80::c", group, multicast_mac(group), Some(CLIENT))),
            ),
            ("from ::", reply_to(&solicitation("::", group, multicast_mac(group), None))),
            (
                "unicast from a global address",
                reply_to(&solicitation("fd99::c", vip6(), port().mac, None)),
            ),
        ];
        let text: Vec<String> =
            lines.iter().map(|(name, line)| format!("{name}: {line}")).collect();
        insta::assert_snapshot!(text.join("\n"), @"
        plain request: 02:00:00:00:00:0a > 02:00:00:00:00:0c arp 10.99.0.100 is-at 02:00:00:00:00:0a, for 10.99.0.200
        unicast request: 02:00:00:00:00:0a > 02:00:00:00:00:0c arp 10.99.0.100 is-at 02:00:00:00:00:0a, for 10.99.0.200
        probe from 0.0.0.0: 02:00:00:00:00:0a > 02:00:00:00:00:0c arp 10.99.0.100 is-at 02:00:00:00:00:0a, for 0.0.0.0
        solicitation: 02:00:00:00:00:0a > 02:00:00:00:00:0c ndp fd99::100 > fe80::c: fd99::100 is at 02:00:00:00:00:0a solicited override
        from ::: 02:00:00:00:00:0a > 33:33:00:00:00:01 ndp fd99::100 > ff02::1: fd99::100 is at 02:00:00:00:00:0a override
        unicast from a global address: 02:00:00:00:00:0a > 02:00:00:00:00:0c ndp fd99::100 > fd99::c: fd99::100 is at 02:00:00:00:00:0a solicited override
        ");
    }

    #[test]
    fn other_frames_get_no_reply() {
        let client = Ipv4Addr::new(10, 99, 0, 200);
        let elsewhere = MacAddr([2, 0, 0, 0, 0, 0x0b]);
        let group = solicited_node(vip6());
        let mut reply = request(client, VIP4, MacAddr::BROADCAST);
        let mut broadcaster = reply;
        let mut own = reply;
        if let Body::Arp(repr) = &mut reply.body {
            repr.operation = Operation::Reply;
        }
        if let Body::Arp(repr) = &mut broadcaster.body {
            repr.sender_mac = MacAddr::BROADCAST;
        }
        own.source = port().mac;
        for (why, frame) in [
            ("not held", request(client, Ipv4Addr::new(10, 99, 0, 101), MacAddr::BROADCAST)),
            (
                "an address that cannot be a VIP",
                request(client, Ipv4Addr::BROADCAST, MacAddr::BROADCAST),
            ),
            ("a claim", request(VIP4, VIP4, MacAddr::BROADCAST)),
            ("flooded by a switch, meant for another", request(client, VIP4, elsewhere)),
            ("an answer", reply),
            ("a broadcast sender", broadcaster),
            ("our own frame", own),
            (
                "a solicitation from the VIP",
                solicitation("fd99::100", group, multicast_mac(group), Some(CLIENT)),
            ),
            (
                "a source that is a group",
                solicitation("fd99::c", vip6(), port().mac, Some(MacAddr::BROADCAST)),
            ),
        ] {
            assert_eq!(answer(&frame, &port(), held), None, "{why}");
        }
    }

    proptest! {
        /// A reply has at most eight bytes more than the request: its link-layer address option.
        #[test]
        fn replies_are_valid_and_short(
            bytes in prop::collection::vec(any::<u8>(), 0..120), mut v4 in prop::collection::vec(any::<u8>(), 42..60),
        ) {
            v4[12..22].copy_from_slice(&[8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
            for bytes in [bytes, v4] {
                if let Ok(received) = Frame::parse(&bytes)
                    && let Some(frame) = answer(&received, &port(), |_| true)
                {
                    let sent = frame.to_bytes();
                    prop_assert_eq!(Frame::parse(&sent), Ok(frame));
                    prop_assert!(sent.len() <= bytes.len() + 8);
                }
            }
        }
    }
}
