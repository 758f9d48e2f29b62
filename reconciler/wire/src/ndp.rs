//! Parses and writes the solicitations and advertisements of IPv6 neighbour discovery (RFC 4861).
//! The kernel handles router messages, redirects and multicast listener reports.
//!
//! `pnet_packet` knows where the fields of the IPv6 header, the messages and an option are, and
//! computes the checksum. The rules of RFC 4861, section 7.1, are here, and so is the walk over the
//! options ([`link_layer`]): pnet's own iterator computes an option's length in a `u8`, which
//! overflows from 32 units on (a panic in a debug build), and does not report options that are cut
//! off or have length zero. For the same reason nothing here calls `get_options`, `packet_size` or
//! `payload` on what was received.
//!
//! Of the options, the link-layer addresses matter (RFC 4861, section 4.6.1; on Ethernet six bytes,
//! so length 1: RFC 2464, section 6). Others are skipped, as RFC 4861, section 7.1, demands. Bytes
//! after the IPv6 payload are padding of the frame.

use std::fmt;
use std::net::Ipv6Addr;

use pnet_packet::Packet;
use pnet_packet::icmpv6::Icmpv6Types;
use pnet_packet::icmpv6::ndp::{
    Icmpv6Codes, MutableNeighborAdvertPacket, MutableNeighborSolicitPacket, NdpOption,
    NdpOptionPacket, NdpOptionType, NdpOptionTypes, NeighborAdvert, NeighborAdvertFlags,
    NeighborAdvertPacket, NeighborSolicit, NeighborSolicitPacket,
};
use pnet_packet::ip::IpNextHeaderProtocols;
use pnet_packet::ipv6::{Ipv6, Ipv6Packet, MutableIpv6Packet};
use pnet_packet::util::ipv6_checksum;

use super::ethernet::MacAddr;

/// Length of the IPv6 header.
const IPV6_HEADER_LEN: usize = Ipv6Packet::minimum_packet_size();
/// Length of either message without options.
const MESSAGE_LEN: usize = NeighborSolicitPacket::minimum_packet_size();
/// Length of a link-layer address option on Ethernet.
const OPTION_LEN: usize = 8;

/// Every router lowers the hop limit, so a packet that arrives with 255 was sent on this segment.
const HOP_LIMIT: u8 = 255;

/// All nodes of the segment, ff02::1 (RFC 4291, section 2.7.1).
pub const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// The solicited-node group of an address: ff02::1:ffXX:XXXX (RFC 4291, section 2.7.1).
pub fn solicited_node(address: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = address.octets();
    Ipv6Addr::from([0xff, 0x02, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c])
}

/// The Ethernet address of an IPv6 group: 33:33 and the group's last four bytes (RFC 2464, section
/// 7).
pub fn multicast_mac(group: Ipv6Addr) -> MacAddr {
    let [.., a, b, c, d] = group.octets();
    MacAddr([0x33, 0x33, a, b, c, d])
}

/// Why a packet is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// The packet ends within a header or a message.
    TooShort,
    /// Not version 6.
    Version(u8),
    /// ICMPv6 does not follow the IPv6 header. Fragments and extension headers are refused (RFC
    /// 6980, section 5).
    NextHeader(u8),
    /// The hop limit is not 255, so the packet came through a router (RFC 4861, sections 7.1.1 and
    /// 7.1.2).
    HopLimit(u8),
    /// The checksum is wrong (RFC 4443, section 2.3).
    Checksum,
    /// Neither solicitation nor advertisement.
    Type(u8),
    /// The code is not zero (RFC 4861, sections 7.1.1 and 7.1.2).
    Code(u8),
    /// The source is a group (RFC 4291, section 2.7).
    MulticastSource,
    /// The target is a group (RFC 4861, sections 7.1.1 and 7.1.2).
    MulticastTarget,
    /// An option has length zero or ends after the packet (RFC 4861, section 4.6).
    OptionLength,
    /// The source is :: and the destination is not a solicited-node group (RFC 4861, section
    /// 7.1.1).
    ProbeDestination,
    /// The source is :: and the packet has a source link-layer address (RFC 4861, section 7.1.1).
    ProbeWithSource,
    /// The destination is a group and the solicited flag is set (RFC 4861, section 7.1.2).
    SolicitedToGroup,
}

/// A neighbour solicitation asks who has the target (RFC 4861, section 4.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Solicitation {
    /// Source address; :: in duplicate address detection (RFC 4862, section 5.4.2).
    pub source: Ipv6Addr,
    /// Destination address.
    pub destination: Ipv6Addr,
    /// Address that is asked for.
    pub target: Ipv6Addr,
    /// MAC address of the source.
    pub source_mac: Option<MacAddr>,
}

/// A neighbour advertisement states that the sender has the target (RFC 4861, section 4.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Advertisement {
    /// Source address.
    pub source: Ipv6Addr,
    /// Destination address.
    pub destination: Ipv6Addr,
    /// Address that the sender has.
    pub target: Ipv6Addr,
    /// MAC address of the target.
    pub target_mac: Option<MacAddr>,
    /// The sender is a router. Hosts remove a router that clears this flag from their list (RFC
    /// 4861, section 7.2.5).
    pub router: bool,
    /// The advertisement answers a solicitation.
    pub solicited: bool,
    /// Receivers replace the MAC address that they have cached.
    pub overrides: bool,
}

/// A neighbour discovery message with the addresses of its IPv6 packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Repr {
    /// Asks who has an address.
    Solicitation(Solicitation),
    /// States who has an address.
    Advertisement(Advertisement),
}

impl Repr {
    /// Reads a packet and applies the validity rules of RFC 4861, section 7.1.
    pub fn parse(packet: &[u8]) -> Result<Self, DropReason> {
        let ip = Ipv6Packet::new(packet).ok_or(DropReason::TooShort)?;
        if ip.get_version() != 6 {
            return Err(DropReason::Version(ip.get_version()));
        }
        if ip.get_next_header() != IpNextHeaderProtocols::Icmpv6 {
            return Err(DropReason::NextHeader(ip.get_next_header().0));
        }
        if ip.get_hop_limit() != HOP_LIMIT {
            return Err(DropReason::HopLimit(ip.get_hop_limit()));
        }
        let message = packet[IPV6_HEADER_LEN..]
            .get(..ip.get_payload_length().into())
            .ok_or(DropReason::TooShort)?;
        // Both messages have type, code and target in the same place.
        let common = NeighborSolicitPacket::new(message).ok_or(DropReason::TooShort)?;
        let source = ip.get_source();
        let destination = ip.get_destination();
        let target = common.get_target_addr();
        if checksum(message, source, destination) != 0 {
            return Err(DropReason::Checksum);
        }
        let kind = common.get_icmpv6_type();
        if ![Icmpv6Types::NeighborSolicit, Icmpv6Types::NeighborAdvert].contains(&kind) {
            return Err(DropReason::Type(kind.0));
        }
        if common.get_icmpv6_code() != Icmpv6Codes::NoCode {
            return Err(DropReason::Code(common.get_icmpv6_code().0));
        }
        if source.is_multicast() {
            return Err(DropReason::MulticastSource);
        }
        if target.is_multicast() {
            return Err(DropReason::MulticastTarget);
        }
        let options = &message[MESSAGE_LEN..];
        if kind == Icmpv6Types::NeighborSolicit {
            let source_mac = link_layer(options, NdpOptionTypes::SourceLLAddr)?;
            if source.is_unspecified() {
                // Any solicited-node group will do: the RFC does not ask for that of the target.
                if destination != solicited_node(destination) {
                    return Err(DropReason::ProbeDestination);
                }
                if source_mac.is_some() {
                    return Err(DropReason::ProbeWithSource);
                }
            }
            Ok(Self::Solicitation(Solicitation { source, destination, target, source_mac }))
        } else {
            let target_mac = link_layer(options, NdpOptionTypes::TargetLLAddr)?;
            let flags = NeighborAdvertPacket::new(message).ok_or(DropReason::TooShort)?.get_flags();
            if destination.is_multicast() && flags & NeighborAdvertFlags::Solicited != 0 {
                return Err(DropReason::SolicitedToGroup);
            }
            Ok(Self::Advertisement(Advertisement {
                source,
                destination,
                target,
                target_mac,
                router: flags & NeighborAdvertFlags::Router != 0,
                solicited: flags & NeighborAdvertFlags::Solicited != 0,
                overrides: flags & NeighborAdvertFlags::Override != 0,
            }))
        }
    }

    /// Number of bytes that [`Repr::emit`] writes.
    pub fn size(&self) -> usize {
        let mac = match self {
            Self::Solicitation(solicitation) => solicitation.source_mac,
            Self::Advertisement(advertisement) => advertisement.target_mac,
        };
        if mac.is_some() {
            IPV6_HEADER_LEN + MESSAGE_LEN + OPTION_LEN
        } else {
            IPV6_HEADER_LEN + MESSAGE_LEN
        }
    }

    /// Writes the IPv6 packet with its checksum over the first [`size`](Self::size) bytes.
    ///
    /// # Panics
    /// If the buffer is shorter.
    pub fn emit(&self, buffer: &mut [u8]) {
        let (ip, message) = buffer[..self.size()].split_at_mut(IPV6_HEADER_LEN);
        let (source, destination) = match self {
            Self::Solicitation(solicitation) => (solicitation.source, solicitation.destination),
            Self::Advertisement(advertisement) => (advertisement.source, advertisement.destination),
        };
        MutableIpv6Packet::new(ip).expect("IPV6_HEADER_LEN bytes").populate(&Ipv6 {
            version: 6,
            traffic_class: 0,
            flow_label: 0,
            payload_length: message.len() as u16,
            next_header: IpNextHeaderProtocols::Icmpv6,
            hop_limit: HOP_LIMIT,
            source,
            destination,
            payload: Vec::new(),
        });
        match self {
            Self::Solicitation(solicitation) => {
                let solicit = NeighborSolicit {
                    icmpv6_type: Icmpv6Types::NeighborSolicit,
                    icmpv6_code: Icmpv6Codes::NoCode,
                    checksum: 0,
                    reserved: 0,
                    target_addr: solicitation.target,
                    options: option(NdpOptionTypes::SourceLLAddr, solicitation.source_mac),
                    payload: Vec::new(),
                };
                let mut packet =
                    MutableNeighborSolicitPacket::new(message).expect("at least MESSAGE_LEN bytes");
                packet.populate(&solicit);
                packet.set_checksum(checksum(packet.packet(), source, destination));
            }
            Self::Advertisement(advertisement) => {
                let flag = |set: bool, flag: u8| if set { flag } else { 0 };
                let advert = NeighborAdvert {
                    icmpv6_type: Icmpv6Types::NeighborAdvert,
                    icmpv6_code: Icmpv6Codes::NoCode,
                    checksum: 0,
                    flags: flag(advertisement.router, NeighborAdvertFlags::Router)
                        | flag(advertisement.solicited, NeighborAdvertFlags::Solicited)
                        | flag(advertisement.overrides, NeighborAdvertFlags::Override),
                    reserved: 0,
                    target_addr: advertisement.target,
                    options: option(NdpOptionTypes::TargetLLAddr, advertisement.target_mac),
                    payload: Vec::new(),
                };
                let mut packet =
                    MutableNeighborAdvertPacket::new(message).expect("at least MESSAGE_LEN bytes");
                packet.populate(&advert);
                packet.set_checksum(checksum(packet.packet(), source, destination));
            }
        }
    }
}

impl fmt::Display for Repr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Solicitation(Solicitation { source, destination, target, source_mac }) => {
                write!(f, "ndp {source} > {destination}: who has {target}")?;
                if let Some(mac) = source_mac {
                    write!(f, " tell {mac}")?;
                }
                Ok(())
            }
            Self::Advertisement(advertisement) => {
                write!(
                    f,
                    "ndp {} > {}: {} is",
                    advertisement.source, advertisement.destination, advertisement.target
                )?;
                match advertisement.target_mac {
                    Some(mac) => write!(f, " at {mac}")?,
                    None => f.write_str(" mine")?,
                }
                for (set, flag) in [
                    (advertisement.router, " router"),
                    (advertisement.solicited, " solicited"),
                    (advertisement.overrides, " override"),
                ] {
                    if set {
                        f.write_str(flag)?;
                    }
                }
                Ok(())
            }
        }
    }
}

/// The checksum over pseudo-header and message (RFC 8200, section 8.1), the message's own checksum
/// field included: zero where that field is right, and the value for it where it is still zero.
fn checksum(message: &[u8], source: Ipv6Addr, destination: Ipv6Addr) -> u16 {
    // No message has this many words, so none is left out.
    const NO_WORD: usize = usize::MAX;
    ipv6_checksum(message, NO_WORD, &[], &source, &destination, IpNextHeaderProtocols::Icmpv6)
}

/// The link-layer address option of a message that is to be sent.
fn option(option_type: NdpOptionType, mac: Option<MacAddr>) -> Vec<NdpOption> {
    mac.map(|mac| NdpOption { option_type, length: 1, data: mac.0.to_vec() }).into_iter().collect()
}

/// The first link-layer address of this type among the options.
fn link_layer(mut options: &[u8], wanted: NdpOptionType) -> Result<Option<MacAddr>, DropReason> {
    let mut found = None;
    while !options.is_empty() {
        let header = NdpOptionPacket::new(options).ok_or(DropReason::OptionLength)?;
        let length = 8 * usize::from(header.get_length());
        if length == 0 {
            return Err(DropReason::OptionLength);
        }
        let (option, rest) = options.split_at_checked(length).ok_or(DropReason::OptionLength)?;
        if header.get_option_type() == wanted && found.is_none() {
            let option: &[u8; OPTION_LEN] =
                option.try_into().map_err(|_| DropReason::OptionLength)?;
            found = option.last_chunk().copied().map(MacAddr);
        }
        options = rest;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAC: MacAddr = MacAddr([2, 0, 0, 0, 0, 1]);

    fn ip(text: &str) -> Ipv6Addr {
        text.parse().unwrap()
    }

    fn solicitation() -> Solicitation {
        Solicitation {
            source: ip("fe80::1"),
            destination: solicited_node(ip("fd99::100")),
            target: ip("fd99::100"),
            source_mac: Some(MAC),
        }
    }

    fn advertisement() -> Advertisement {
        Advertisement {
            source: ip("fd99::100"),
            destination: ip("fe80::2"),
            target: ip("fd99::100"),
            target_mac: Some(MAC),
            router: false,
            solicited: true,
            overrides: true,
        }
    }

    fn emitted(repr: Repr) -> Vec<u8> {
        let mut bytes = vec![0xa5; repr.size()];
        repr.emit(&mut bytes);
        bytes
    }

    /// The packet with some bytes changed, its checksum mended.
    fn mended(repr: Repr, changes: &[(usize, u8)]) -> Vec<u8> {
        let mut bytes = emitted(repr);
        for &(at, value) in changes {
            bytes[at] = value;
        }
        mend(&mut bytes);
        bytes
    }

    fn mend(bytes: &mut [u8]) {
        bytes[42..44].fill(0);
        let ip = Ipv6Packet::new(bytes).unwrap();
        let checksum = checksum(&bytes[IPV6_HEADER_LEN..], ip.get_source(), ip.get_destination());
        bytes[42..44].copy_from_slice(&checksum.to_be_bytes());
    }

    #[test]
    fn group_addresses_follow_the_rfcs() {
        // The example of RFC 4291, section 2.7.1.
        assert_eq!(solicited_node(ip("4037::01:800:200e:8c6c")), ip("ff02::1:ff0e:8c6c"));
        assert_eq!(
            multicast_mac(ip("ff02::1:ff0e:8c6c")),
            MacAddr([0x33, 0x33, 0xff, 0x0e, 0x8c, 0x6c])
        );
        assert_eq!(multicast_mac(ALL_NODES).to_string(), "33:33:00:00:00:01");
    }

    /// RFC 4861, section 7.1.
    #[test]
    fn invalid_messages_are_dropped() {
        let ns = Repr::Solicitation(solicitation());
        let na = Repr::Advertisement(advertisement());
        let drop = |bytes: &[u8]| Repr::parse(bytes).unwrap_err();
        for repr in [ns, na] {
            let good = emitted(repr);
            assert_eq!(Repr::parse(&good), Ok(repr));
            for cut in 0..good.len() {
                assert_eq!(drop(&good[..cut]), DropReason::TooShort, "{cut}");
            }
            assert_eq!(drop(&mended(repr, &[(0, 0x40)])), DropReason::Version(4));
            assert_eq!(drop(&mended(repr, &[(6, 44)])), DropReason::NextHeader(44));
            assert_eq!(drop(&mended(repr, &[(7, 254)])), DropReason::HopLimit(254));
            assert_eq!(drop(&mended(repr, &[(40, 134)])), DropReason::Type(134));
            assert_eq!(drop(&mended(repr, &[(41, 1)])), DropReason::Code(1));
            assert_eq!(drop(&mended(repr, &[(8, 0xff)])), DropReason::MulticastSource);
            assert_eq!(drop(&mended(repr, &[(48, 0xff)])), DropReason::MulticastTarget);
            assert_eq!(drop(&mended(repr, &[(65, 0)])), DropReason::OptionLength);
            assert_eq!(drop(&mended(repr, &[(65, 2)])), DropReason::OptionLength);
            let short = mended(repr, &[(5, 23)]);
            assert_eq!(drop(&short), DropReason::TooShort);
        }
        let probe =
            Solicitation { source: Ipv6Addr::UNSPECIFIED, source_mac: None, ..solicitation() };
        assert!(Repr::parse(&emitted(Repr::Solicitation(probe))).is_ok());
        let unicast = Solicitation { destination: probe.target, ..probe };
        assert_eq!(drop(&emitted(Repr::Solicitation(unicast))), DropReason::ProbeDestination);
        let telling = Solicitation { source_mac: Some(MAC), ..probe };
        assert_eq!(drop(&emitted(Repr::Solicitation(telling))), DropReason::ProbeWithSource);
        let loud = Advertisement { destination: ALL_NODES, ..advertisement() };
        assert_eq!(drop(&emitted(Repr::Advertisement(loud))), DropReason::SolicitedToGroup);
    }

    #[test]
    fn checksum_detects_any_changed_bit() {
        let good = emitted(Repr::Advertisement(advertisement()));
        for bit in 8 * 8..good.len() * 8 {
            let mut bytes = good.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            Repr::parse(&bytes).expect_err(&format!("bit {bit}"));
        }
    }

    /// Options of other types are skipped.
    #[test]
    fn first_link_layer_address_counts() {
        // A nonce (RFC 3971, section 5.3.2) as Linux sends it in duplicate address detection (RFC
        // 7527), then two addresses.
        let mut bytes =
            emitted(Repr::Solicitation(Solicitation { source_mac: None, ..solicitation() }));
        bytes.extend([14, 1, 1, 2, 3, 4, 5, 6, 1, 1, 2, 0, 0, 0, 0, 1, 1, 1, 2, 0, 0, 0, 0, 9]);
        bytes[5] += 24;
        mend(&mut bytes);
        bytes.extend([0; 3]);
        assert_eq!(Repr::parse(&bytes), Ok(Repr::Solicitation(solicitation())));
    }

    /// From length 32 on, an option has more bytes than a `u8` counts, which `pnet_packet`'s own
    /// options do not survive.
    #[test]
    fn options_of_any_length_are_safe() {
        for length in 0..=255 {
            for other_option in [false, true] {
                let kind = if other_option { 14 } else { 1 };
                let mut bytes =
                    mended(Repr::Solicitation(solicitation()), &[(64, kind), (65, length)]);
                if length != 1 {
                    assert_eq!(Repr::parse(&bytes), Err(DropReason::OptionLength), "{length}");
                }
                let missing = 8 * usize::from(length.max(1)) - OPTION_LEN;
                bytes.resize(bytes.len() + missing, 0xa5);
                bytes[4..6]
                    .copy_from_slice(&((MESSAGE_LEN + OPTION_LEN + missing) as u16).to_be_bytes());
                mend(&mut bytes);
                assert_eq!(
                    Repr::parse(&bytes).is_ok(),
                    length == 1 || (other_option && length > 0),
                    "{length}"
                );
            }
        }
    }

    #[test]
    fn packet_displays_as_one_line() {
        let lines = [
            Repr::Solicitation(solicitation()),
            Repr::Solicitation(Solicitation {
                source: Ipv6Addr::UNSPECIFIED,
                source_mac: None,
                ..solicitation()
            }),
            Repr::Advertisement(advertisement()),
            Repr::Advertisement(Advertisement {
                destination: ALL_NODES,
                target_mac: None,
                router: true,
                solicited: false,
                ..advertisement()
            }),
        ];
        insta::assert_snapshot!(
            lines.map(|line| line.to_string()).join("\n"),
            @"
        ndp fe80::1 > ff02::1:ff00:100: who has fd99::100 tell 02:00:00:00:00:01
        ndp :: > ff02::1:ff00:100: who has fd99::100
        ndp fd99::100 > fe80::2: fd99::100 is at 02:00:00:00:00:01 solicited override
        ndp fd99::100 > ff02::1: fd99::100 is mine router override
        "
        );
    }

    /// Bytes that get past some of the checks: a made-up packet with a fitting checksum.
    fn packets() -> impl Strategy<Value = Vec<u8>> {
        let bytes = prop::collection::vec(any::<u8>(), MESSAGE_LEN..120);
        (bytes, any::<[u8; 16]>(), any::<[u8; 16]>(), any::<bool>(), any::<bool>(), 0u8..4)
            .prop_map(|(mut message, source, destination, ns, from_nobody, option)| {
                message[0] = if ns { 135 } else { 136 };
                message[1] = 0;
                if message.len() >= MESSAGE_LEN + 2 {
                    message[MESSAGE_LEN..MESSAGE_LEN + 2].copy_from_slice(&[option, 1]);
                    message.truncate(
                        MESSAGE_LEN
                            + OPTION_LEN * ((message.len() - MESSAGE_LEN) / OPTION_LEN).min(1),
                    );
                }
                let mut packet = vec![0x60, 0, 0, 0, 0, message.len() as u8, 58, HOP_LIMIT];
                packet.extend(if from_nobody { [0; 16] } else { source });
                packet.extend(if from_nobody {
                    solicited_node(destination.into()).octets()
                } else {
                    destination
                });
                packet.extend(message);
                mend(&mut packet);
                packet
            })
    }

    proptest! {
        #[test]
        fn parsed_message_survives_a_round_trip(packet in packets()) {
            if let Ok(repr) = Repr::parse(&packet) {
                prop_assert_eq!(Repr::parse(&emitted(repr)), Ok(repr));
                let _ = repr.to_string();
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(packet in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = Repr::parse(&packet);
        }
    }
}
