//! Parses and writes the ICMP echoes (RFC 792, RFC 4443) with which the daemon checks routers.
//! Other echoes do not parse.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use pnet_packet::ip::IpNextHeaderProtocols::{Icmp, Icmpv6};
use pnet_packet::ipv4::{self, Ipv4Flags, Ipv4Packet, MutableIpv4Packet};
use pnet_packet::ipv6::{Ipv6Packet, MutableIpv6Packet};
use pnet_packet::util::{checksum, ipv6_checksum};

/// The identifier of all echoes. The filter of the packet socket accepts no other.
pub const IDENTIFIER: u16 = 0x7276;

/// The sequence number, always 1, and a payload that identifies rendezvip in a packet capture.
const CONTENT: &[u8] = b"\0\x01rendezvip router check";

/// Length of the ICMP message: type, code, checksum, identifier and content.
const MESSAGE_LEN: usize = 6 + CONTENT.len();
/// The place of the checksum in the message, in words of 16 bits.
const CHECKSUM_WORD: usize = 1;
const IPV4_HEADER_LEN: usize = Ipv4Packet::minimum_packet_size();
const IPV6_HEADER_LEN: usize = Ipv6Packet::minimum_packet_size();
const HOP_LIMIT: u8 = 64;
const ICMP_ECHO_REQUEST: u8 = 8;
const ICMP_ECHO_REPLY: u8 = 0;
const ICMPV6_ECHO_REQUEST: u8 = 128;
const ICMPV6_ECHO_REPLY: u8 = 129;

/// The source and the destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Ends {
    V4(Ipv4Addr, Ipv4Addr),
    V6(Ipv6Addr, Ipv6Addr),
}

/// An echo request or reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Repr {
    ends: Ends,
    is_reply: bool,
}

impl Repr {
    /// A request. `None` if the addresses are of different families.
    pub const fn request(source: IpAddr, destination: IpAddr) -> Option<Self> {
        let ends = match (source, destination) {
            (IpAddr::V4(source), IpAddr::V4(destination)) => Ends::V4(source, destination),
            (IpAddr::V6(source), IpAddr::V6(destination)) => Ends::V6(source, destination),
            _ => return None,
        };
        Some(Self { ends, is_reply: false })
    }

    /// The reply to this request.
    #[must_use]
    pub const fn reply(self) -> Self {
        let ends = match self.ends {
            Ends::V4(source, destination) => Ends::V4(destination, source),
            Ends::V6(source, destination) => Ends::V6(destination, source),
        };
        Self { ends, is_reply: true }
    }

    /// Whether the echo is a reply.
    pub const fn is_reply(self) -> bool {
        self.is_reply
    }

    /// The source and the destination.
    pub fn ends(self) -> (IpAddr, IpAddr) {
        match self.ends {
            Ends::V4(source, destination) => (source.into(), destination.into()),
            Ends::V6(source, destination) => (source.into(), destination.into()),
        }
    }

    /// Whether the echo uses IPv4.
    pub(crate) const fn is_ipv4(self) -> bool {
        matches!(self.ends, Ends::V4(..))
    }

    /// Reads an IPv4 packet without options.
    pub(crate) fn parse_v4(packet: &[u8]) -> Option<Self> {
        let ip = Ipv4Packet::new(packet)?;
        if ip.get_version() != 4
            || ip.get_header_length() != 5
            || ip.get_next_level_protocol() != Icmp
        {
            return None;
        }
        Self::parse(Ends::V4(ip.get_source(), ip.get_destination()), packet.get(IPV4_HEADER_LEN..)?)
    }

    /// Reads an IPv6 packet without extension headers.
    pub(crate) fn parse_v6(packet: &[u8]) -> Option<Self> {
        let ip = Ipv6Packet::new(packet)?;
        if ip.get_version() != 6 || ip.get_next_header() != Icmpv6 {
            return None;
        }
        Self::parse(Ends::V6(ip.get_source(), ip.get_destination()), packet.get(IPV6_HEADER_LEN..)?)
    }

    /// The addresses determine every byte of a request or reply, so one comparison also verifies
    /// the checksum. Trailing bytes, such as Ethernet padding, do not count.
    fn parse(ends: Ends, message: &[u8]) -> Option<Self> {
        let request = Self { ends, is_reply: false };
        let reply = Self { ends, is_reply: true };
        [request, reply].into_iter().find(|echo| message.starts_with(&echo.message()))
    }

    fn message(self) -> [u8; MESSAGE_LEN] {
        let mut message = [0; MESSAGE_LEN];
        message[0] = match self.ends {
            Ends::V4(..) if self.is_reply => ICMP_ECHO_REPLY,
            Ends::V4(..) => ICMP_ECHO_REQUEST,
            Ends::V6(..) if self.is_reply => ICMPV6_ECHO_REPLY,
            Ends::V6(..) => ICMPV6_ECHO_REQUEST,
        };
        message[4..6].copy_from_slice(&IDENTIFIER.to_be_bytes());
        message[6..].copy_from_slice(CONTENT);
        let sum = match self.ends {
            Ends::V4(..) => checksum(&message, CHECKSUM_WORD),
            Ends::V6(source, destination) => {
                ipv6_checksum(&message, CHECKSUM_WORD, &[], &source, &destination, Icmpv6)
            }
        };
        message[2..4].copy_from_slice(&sum.to_be_bytes());
        message
    }

    /// Number of bytes that [`Repr::emit`] writes.
    pub const fn size(self) -> usize {
        MESSAGE_LEN + if self.is_ipv4() { IPV4_HEADER_LEN } else { IPV6_HEADER_LEN }
    }

    /// Writes the packet over the first [`size`](Self::size) bytes.
    ///
    /// # Panics
    /// If the buffer is shorter.
    pub fn emit(self, buffer: &mut [u8]) {
        let (header, message) = buffer[..self.size()].split_at_mut(self.size() - MESSAGE_LEN);
        header.fill(0);
        message.copy_from_slice(&self.message());
        match self.ends {
            Ends::V4(source, destination) => {
                let mut ip = MutableIpv4Packet::new(header).expect("IPV4 bytes");
                ip.set_version(4);
                ip.set_header_length(5);
                ip.set_total_length(self.size() as u16);
                ip.set_flags(Ipv4Flags::DontFragment);
                ip.set_ttl(HOP_LIMIT);
                ip.set_next_level_protocol(Icmp);
                ip.set_source(source);
                ip.set_destination(destination);
                ip.set_checksum(ipv4::checksum(&ip.to_immutable()));
            }
            Ends::V6(source, destination) => {
                let mut ip = MutableIpv6Packet::new(header).expect("IPV6 bytes");
                ip.set_version(6);
                ip.set_payload_length(MESSAGE_LEN as u16);
                ip.set_next_header(Icmpv6);
                ip.set_hop_limit(HOP_LIMIT);
                ip.set_source(source);
                ip.set_destination(destination);
            }
        }
    }
}

impl fmt::Display for Repr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (source, destination) = self.ends();
        write!(
            f,
            "icmp {source} > {destination}: echo {}",
            if self.is_reply { "reply" } else { "request" }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::ethernet::{self, MacAddr};
    use super::super::frame::{Body, Frame};
    use super::*;

    #[test]
    fn only_intact_echoes_are_read() {
        for (source, destination) in [("10.0.0.7", "10.0.0.1"), ("fd00::7", "fe80::1")] {
            let request =
                Repr::request(source.parse().unwrap(), destination.parse().unwrap()).unwrap();
            for echo in [request, request.reply()] {
                let frame = Frame {
                    destination: MacAddr([2; 6]),
                    source: MacAddr([4; 6]),
                    body: Body::Echo(echo),
                };
                let bytes = frame.to_bytes();
                assert_eq!(Frame::parse(&bytes), Ok(frame));
                assert!((0..bytes.len()).all(|length| Frame::parse(&bytes[..length]).is_err()));
                for place in ethernet::LEN + echo.size() - MESSAGE_LEN..bytes.len() {
                    let mut changed = bytes.clone();
                    changed[place] ^= 1;
                    assert!(Frame::parse(&changed).is_err(), "{frame}, byte {place}");
                }
            }
        }
    }
}
