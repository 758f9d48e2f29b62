//! Parses and writes ARP packets for IPv4 on Ethernet (RFC 826).
//!
//! `pnet_packet` knows where each field is. It accepts any value in any field, so the checks of RFC
//! 826, "Packet Reception", are here. Bytes after the packet are the padding of short frames (IEEE
//! 802.3) and are ignored.

use std::fmt;
use std::net::Ipv4Addr;

use pnet_packet::arp::{
    Arp, ArpHardwareTypes, ArpOperation, ArpOperations, ArpPacket, MutableArpPacket,
};
use pnet_packet::ethernet::EtherTypes;

use super::ethernet::MacAddr;

/// Length of a packet in bytes.
pub const LEN: usize = ArpPacket::minimum_packet_size();

/// Length of a hardware address: a MAC address.
const HARDWARE_LENGTH: u8 = 6;
/// Length of a protocol address: an IPv4 address.
const PROTOCOL_LENGTH: u8 = 4;

/// Why a packet is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// Shorter than 28 bytes.
    TooShort,
    /// The hardware type is not Ethernet (RFC 826, "Do I have the hardware type").
    Hardware(u16),
    /// The protocol type is not IPv4 (RFC 826, "Do I speak the protocol").
    Protocol(u16),
    /// The address lengths are not six and four (RFC 826, "optionally check").
    Lengths(u8, u8),
    /// Neither request nor reply. Reverse ARP (RFC 903) and inverse ARP (RFC 2390) do not say who
    /// has an IPv4 address.
    Operation(u16),
}

/// The operation (RFC 826, "Definitions").
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Asks who has the target IP address, and states that the sender has the sender IP address.
    Request,
    /// States that the sender has the sender IP address.
    Reply,
}

/// An ARP packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Repr {
    /// Request or reply.
    pub operation: Operation,
    /// MAC address that has the sender IP address.
    pub sender_mac: MacAddr,
    /// IP address of the sender; 0.0.0.0 in a probe (RFC 5227, section 1.1).
    pub sender_ip: Ipv4Addr,
    /// MAC address of the target; zero in most requests (RFC 826 leaves it open).
    pub target_mac: MacAddr,
    /// IP address that is asked for, or that of the host that asked.
    pub target_ip: Ipv4Addr,
}

impl Repr {
    /// Reads a packet.
    pub fn parse(bytes: &[u8]) -> Result<Self, DropReason> {
        let packet = ArpPacket::new(bytes).ok_or(DropReason::TooShort)?;
        if packet.get_hardware_type() != ArpHardwareTypes::Ethernet {
            return Err(DropReason::Hardware(packet.get_hardware_type().0));
        }
        if packet.get_protocol_type() != EtherTypes::Ipv4 {
            return Err(DropReason::Protocol(packet.get_protocol_type().0));
        }
        if packet.get_hw_addr_len() != HARDWARE_LENGTH
            || packet.get_proto_addr_len() != PROTOCOL_LENGTH
        {
            return Err(DropReason::Lengths(packet.get_hw_addr_len(), packet.get_proto_addr_len()));
        }
        Ok(Self {
            operation: match packet.get_operation() {
                ArpOperations::Request => Operation::Request,
                ArpOperations::Reply => Operation::Reply,
                ArpOperation(other) => return Err(DropReason::Operation(other)),
            },
            sender_mac: MacAddr(packet.get_sender_hw_addr().octets()),
            sender_ip: packet.get_sender_proto_addr(),
            target_mac: MacAddr(packet.get_target_hw_addr().octets()),
            target_ip: packet.get_target_proto_addr(),
        })
    }

    /// Writes the packet over the first [`LEN`] bytes.
    ///
    /// # Panics
    /// If the buffer is shorter.
    pub fn emit(&self, buffer: &mut [u8]) {
        MutableArpPacket::new(buffer).expect("a buffer of at least LEN bytes").populate(&Arp {
            hardware_type: ArpHardwareTypes::Ethernet,
            protocol_type: EtherTypes::Ipv4,
            hw_addr_len: HARDWARE_LENGTH,
            proto_addr_len: PROTOCOL_LENGTH,
            operation: match self.operation {
                Operation::Request => ArpOperations::Request,
                Operation::Reply => ArpOperations::Reply,
            },
            sender_hw_addr: self.sender_mac.0.into(),
            sender_proto_addr: self.sender_ip,
            target_hw_addr: self.target_mac.0.into(),
            target_proto_addr: self.target_ip,
            payload: Vec::new(),
        });
    }

    /// A probe asks for an address without claiming one (RFC 5227, section 1.1).
    pub(crate) fn is_probe(&self) -> bool {
        self.operation == Operation::Request && self.sender_ip.is_unspecified()
    }

    /// An announcement states the sender's own address unasked (RFC 5227, section 1.1: ARP
    /// Announcement; RFC 5944, section 4.6: Gratuitous ARP).
    pub fn is_gratuitous(&self) -> bool {
        self.sender_ip == self.target_ip && !self.sender_ip.is_unspecified()
    }
}

impl fmt::Display for Repr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sender_mac, sender_ip, target_ip, .. } = self;
        match self.operation {
            Operation::Request if self.is_probe() => {
                write!(f, "arp who-has {target_ip}, probe from {sender_mac}")
            }
            Operation::Request if self.is_gratuitous() => {
                write!(f, "arp who-has {target_ip} tell {sender_ip}, announced by {sender_mac}")
            }
            Operation::Request => {
                write!(f, "arp who-has {target_ip} tell {sender_ip} at {sender_mac}")
            }
            Operation::Reply if self.is_gratuitous() => {
                write!(f, "arp {sender_ip} is-at {sender_mac}, gratuitous")
            }
            Operation::Reply => write!(f, "arp {sender_ip} is-at {sender_mac}, for {target_ip}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn mac(last: u8) -> MacAddr {
        MacAddr([2, 0, 0, 0, 0, last])
    }

    #[test]
    fn invalid_fields_are_dropped() {
        let good = {
            let mut bytes = [0xa5; LEN];
            let repr = Repr {
                operation: Operation::Request,
                sender_mac: mac(1),
                sender_ip: Ipv4Addr::new(10, 0, 0, 1),
                target_mac: MacAddr::ZERO,
                target_ip: Ipv4Addr::new(10, 0, 0, 2),
            };
            repr.emit(&mut bytes);
            assert_eq!(Repr::parse(&bytes), Ok(repr));
            bytes
        };
        let with = |at: usize, value: u8| {
            let mut bytes = good;
            bytes[at] = value;
            Repr::parse(&bytes).unwrap_err()
        };
        assert_eq!(Repr::parse(&good[..27]), Err(DropReason::TooShort));
        assert_eq!(with(1, 6), DropReason::Hardware(6));
        assert_eq!(with(3, 6), DropReason::Protocol(0x0806));
        assert_eq!(with(4, 8), DropReason::Lengths(8, 4));
        assert_eq!(with(5, 16), DropReason::Lengths(6, 16));
        assert_eq!(with(7, 3), DropReason::Operation(3));
        assert_eq!(with(6, 1), DropReason::Operation(0x0101));
    }

    #[test]
    fn packet_displays_as_one_line() {
        let all = Ipv4Addr::UNSPECIFIED;
        let a = Ipv4Addr::new(10, 0, 0, 1);
        let b = Ipv4Addr::new(10, 0, 0, 2);
        let line = |operation, sender_ip, target_ip| {
            Repr { operation, sender_mac: mac(1), sender_ip, target_mac: MacAddr::ZERO, target_ip }
                .to_string()
        };
        insta::assert_snapshot!(
            [
                line(Operation::Request, a, b),
                line(Operation::Request, all, b),
                line(Operation::Request, a, a),
                line(Operation::Reply, a, b),
                line(Operation::Reply, a, a),
            ]
            .join("\n"),
            @"
        arp who-has 10.0.0.2 tell 10.0.0.1 at 02:00:00:00:00:01
        arp who-has 10.0.0.2, probe from 02:00:00:00:00:01
        arp who-has 10.0.0.1 tell 10.0.0.1, announced by 02:00:00:00:00:01
        arp 10.0.0.1 is-at 02:00:00:00:00:01, for 10.0.0.2
        arp 10.0.0.1 is-at 02:00:00:00:00:01, gratuitous
        "
        );
    }

    proptest! {
        #[test]
        fn parsed_packet_is_emitted_unchanged(
            mut bytes in prop::collection::vec(any::<u8>(), 0..64), valid: bool, reply: bool,
        ) {
            if valid && bytes.len() >= 8 {
                bytes[..8].copy_from_slice(&[0, 1, 8, 0, 6, 4, 0, 1 + u8::from(reply)]);
            }
            if let Ok(repr) = Repr::parse(&bytes) {
                let mut emitted = [0xa5; LEN];
                repr.emit(&mut emitted);
                prop_assert_eq!(&emitted[..], &bytes[..LEN]);
                let _ = repr.to_string();
            }
        }
    }
}
