//! Parses and writes whole Ethernet frames that carry ARP, neighbour discovery, or an echo of the
//! daemon.

use std::fmt;

use super::ethernet::{self, EtherType, EtherTypes, Header, MacAddr};
use super::{arp, echo, ndp};

/// Payload of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Body {
    /// ARP, for IPv4.
    Arp(arp::Repr),
    /// Neighbour discovery, for IPv6.
    Ndp(ndp::Repr),
    /// An echo between the daemon and a router.
    Echo(echo::Repr),
}

/// An Ethernet frame that carries ARP, neighbour discovery, or an echo of the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Frame {
    /// Destination address.
    pub destination: MacAddr,
    /// Source address.
    pub source: MacAddr,
    /// Payload.
    pub body: Body,
}

/// Why a frame is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// The frame ends within the Ethernet header.
    TooShort,
    /// Neither ARP, IPv6 nor an echo of the daemon.
    EtherType(u16),
    /// Invalid ARP, or ARP for other protocols than IPv4 on Ethernet.
    Arp(arp::DropReason),
    /// IPv6 that is not valid neighbour discovery.
    Ndp(ndp::DropReason),
}

impl Frame {
    /// Reads a frame.
    pub fn parse(bytes: &[u8]) -> Result<Self, DropReason> {
        let (header, rest) =
            Header::parse(bytes).map_err(|ethernet::TooShort| DropReason::TooShort)?;
        let body = match header.ethertype {
            EtherTypes::Arp => Body::Arp(arp::Repr::parse(rest).map_err(DropReason::Arp)?),
            EtherTypes::Ipv6 => match ndp::Repr::parse(rest) {
                Ok(repr) => Body::Ndp(repr),
                Err(reason) => {
                    Body::Echo(echo::Repr::parse_v6(rest).ok_or(DropReason::Ndp(reason))?)
                }
            },
            EtherTypes::Ipv4 => Body::Echo(
                echo::Repr::parse_v4(rest).ok_or(DropReason::EtherType(header.ethertype.0))?,
            ),
            EtherType(other) => return Err(DropReason::EtherType(other)),
        };
        Ok(Self { destination: header.destination, source: header.source, body })
    }

    /// Number of bytes that [`Frame::emit`] writes. The interface pads short frames.
    pub fn size(&self) -> usize {
        ethernet::LEN
            + match &self.body {
                Body::Arp(_) => arp::LEN,
                Body::Ndp(repr) => repr.size(),
                Body::Echo(repr) => repr.size(),
            }
    }

    /// Writes the frame over the first [`size`](Self::size) bytes.
    ///
    /// # Panics
    /// If the buffer is shorter.
    pub fn emit(&self, buffer: &mut [u8]) {
        let ethertype = match &self.body {
            Body::Arp(_) => EtherTypes::Arp,
            Body::Echo(repr) if repr.is_ipv4() => EtherTypes::Ipv4,
            Body::Ndp(_) | Body::Echo(_) => EtherTypes::Ipv6,
        };
        Header { destination: self.destination, source: self.source, ethertype }.emit(buffer);
        let rest = &mut buffer[ethernet::LEN..];
        match &self.body {
            Body::Arp(repr) => repr.emit(rest),
            Body::Ndp(repr) => repr.emit(rest),
            Body::Echo(repr) => repr.emit(rest),
        }
    }

    /// The frame's bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.size()];
        self.emit(&mut bytes);
        bytes
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} > {} ", self.source, self.destination)?;
        match &self.body {
            Body::Arp(repr) => fmt::Display::fmt(repr, f),
            Body::Ndp(repr) => fmt::Display::fmt(repr, f),
            Body::Echo(repr) => fmt::Display::fmt(repr, f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Name, line and bytes of each frame in `tests/vectors/frames.txt`.
    fn vectors() -> Vec<(&'static str, &'static str, Vec<u8>)> {
        let text = include_str!("../../../tests/vectors/frames.txt");
        let blocks = text.split("\n\n").skip(1);
        blocks
            .map(|block| {
                let [name, line, hex] =
                    block.trim().lines().collect::<Vec<_>>().try_into().unwrap();
                let bytes = (0..hex.len() / 2)
                    .map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap());
                (name, line, bytes.collect())
            })
            .collect()
    }

    /// Linux made most of these frames. They parse, display as expected, and are emitted with the
    /// same bytes.
    #[test]
    fn foreign_frames_are_reproduced() {
        let vectors = vectors();
        assert_eq!(vectors.len(), 11);
        for (name, line, bytes) in vectors {
            let frame = Frame::parse(&bytes).unwrap_or_else(|drop| panic!("{name}: {drop:?}"));
            assert_eq!(frame.to_string(), line, "{name}");
            let mut emitted = vec![0xa5; frame.size()];
            frame.emit(&mut emitted);
            if name.contains("nonce") {
                assert_eq!(Frame::parse(&emitted), Ok(frame), "{name}");
            } else {
                assert_eq!(emitted, bytes[..frame.size()], "{name}");
                assert!(
                    bytes[frame.size()..].iter().all(|byte| *byte == 0),
                    "{name}: all but padding is read"
                );
            }
        }
    }

    #[test]
    fn truncated_frames_are_dropped() {
        for (name, _, bytes) in vectors() {
            let size = if name.contains("nonce") {
                bytes.len()
            } else {
                Frame::parse(&bytes).unwrap().size()
            };
            for cut in 0..size {
                assert!(Frame::parse(&bytes[..cut]).is_err(), "{name} at {cut}");
            }
        }
    }

    #[test]
    fn other_ethertypes_are_dropped() {
        let mut bytes = [0; 60];
        bytes[12..14].copy_from_slice(&[0x88, 0xcc]);
        assert_eq!(Frame::parse(&bytes), Err(DropReason::EtherType(0x88cc)));
    }
}
