//! Parses and writes Ethernet headers and MAC addresses.
//!
//! There are no VLAN tags here. The kernel removes them before a packet socket receives the frame,
//! and the socket's filter refuses frames of other VLANs.

use std::fmt;

pub use pnet_packet::ethernet::{EtherType, EtherTypes};
use pnet_packet::ethernet::{Ethernet, EthernetPacket, MutableEthernetPacket};

/// The address of an Ethernet interface.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize, serde::Deserialize,
)]
pub struct MacAddr(pub [u8; 6]);

impl MacAddr {
    /// The broadcast address.
    pub const BROADCAST: Self = Self([0xff; 6]);
    /// The all-zero address, which stands for an address that is not known yet.
    pub const ZERO: Self = Self([0; 6]);

    /// Reads six pairs of hexadecimal digits with colons between them.
    pub fn parse(text: &str) -> Option<Self> {
        let mut bytes = Vec::new();
        for pair in text.split(':') {
            if pair.len() != 2 || !pair.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return None;
            }
            bytes.push(u8::from_str_radix(pair, 16).ok()?);
        }
        bytes.try_into().ok().map(Self)
    }

    /// The address of a group (IEEE 802, the I/G bit). Broadcast is one.
    pub const fn is_multicast(self) -> bool {
        self.0[0] & 1 == 1
    }

    /// An address that one interface can have.
    pub fn is_unicast(self) -> bool {
        !self.is_multicast() && self != Self::ZERO
    }
}

impl fmt::Display for MacAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl fmt::Debug for MacAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Length of the header in bytes.
pub const LEN: usize = EthernetPacket::minimum_packet_size();

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    /// Destination address.
    pub destination: MacAddr,
    /// Source address.
    pub source: MacAddr,
    /// Type of the payload.
    pub ethertype: EtherType,
}

/// The frame ends within its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TooShort;

impl Header {
    /// Splits a frame into its header and its payload.
    pub(crate) fn parse(frame: &[u8]) -> Result<(Self, &[u8]), TooShort> {
        let packet = EthernetPacket::new(frame).ok_or(TooShort)?;
        let header = Self {
            destination: MacAddr(packet.get_destination().octets()),
            source: MacAddr(packet.get_source().octets()),
            ethertype: packet.get_ethertype(),
        };
        Ok((header, &frame[LEN..]))
    }

    /// Writes the header over the first [`LEN`] bytes.
    ///
    /// # Panics
    /// If the buffer is shorter.
    pub(crate) fn emit(&self, buffer: &mut [u8]) {
        MutableEthernetPacket::new(buffer).expect("a buffer of at least LEN bytes").populate(
            &Ethernet {
                destination: self.destination.0.into(),
                source: self.source.0.into(),
                ethertype: self.ethertype,
                payload: Vec::new(),
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn groups_and_zero_are_not_unicast() {
        assert!(MacAddr([2, 0, 0, 0, 0, 1]).is_unicast());
        for mac in [MacAddr::ZERO, MacAddr::BROADCAST, MacAddr([0x33, 0x33, 0, 0, 0, 1])] {
            assert!(!mac.is_unicast(), "{mac}");
        }
    }

    proptest! {
        #[test]
        fn parsed_header_is_emitted_unchanged(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            match Header::parse(&bytes) {
                Err(TooShort) => prop_assert!(bytes.len() < LEN),
                Ok((header, rest)) => {
                    let mut emitted = [0xa5; LEN];
                    header.emit(&mut emitted);
                    prop_assert_eq!([&emitted, rest].concat(), bytes);
                }
            }
        }
    }
}
