//! Writes the packet that tests the forwarding. It looks like a client's packet from the middle of
//! a TCP connection, so that firewalls treat it like one.

use std::net::IpAddr;

use pnet_packet::ip::IpNextHeaderProtocols::Tcp;
use pnet_packet::util::{checksum, ipv4_checksum, ipv6_checksum};

use super::ethernet::MacAddr;

/// The usual destination port: that of the discard service (RFC 863).
pub const PORT: u16 = 9;

const TTL: u8 = 64;
const TCP_LENGTH: u8 = 20;
/// The places of the checksums in their headers, in words of 16 bits.
const IPV4_CHECKSUM: usize = 5;
const TCP_CHECKSUM: usize = 8;

/// An empty acknowledgement.
#[derive(Debug, Clone, Copy)]
pub struct TcpProbe {
    /// The source address.
    pub source: IpAddr,
    /// The source port.
    pub source_port: u16,
    /// The destination address.
    pub destination: IpAddr,
    /// The destination port.
    pub port: u16,
}

impl TcpProbe {
    /// The Ethernet frame; `None` if the addresses are of different families.
    pub fn frame(self, from: MacAddr, to: MacAddr) -> Option<Vec<u8>> {
        let mut tcp = [self.source_port.to_be_bytes(), self.port.to_be_bytes()].concat();
        // Both sequence numbers, the header's length, ACK, the window, and two empty fields.
        tcp.extend([0, 0, 0, 1, 0, 0, 0, 1, 0x50, 0x10, 0xff, 0xff, 0, 0, 0, 0]);
        let (ethertype, ip, sum) = match (self.source, self.destination) {
            (IpAddr::V4(source), IpAddr::V4(destination)) => {
                // Version and header length, TOS, total length, ID, "don't fragment", TTL,
                // protocol, and room for the checksum (RFC 791, section 3.1).
                let fixed = [0x45, 0, 0, 20 + TCP_LENGTH, 0, 0, 0x40, 0, TTL, Tcp.0, 0, 0];
                let mut ip = [&fixed[..], &source.octets(), &destination.octets()].concat();
                let sum = checksum(&ip, IPV4_CHECKSUM);
                set_word(&mut ip, IPV4_CHECKSUM, sum);
                (0x0800_u16, ip, ipv4_checksum(&tcp, TCP_CHECKSUM, &[], &source, &destination, Tcp))
            }
            (IpAddr::V6(source), IpAddr::V6(destination)) => {
                // Version, class and flow label, payload length, next header, and hop limit (RFC
                // 8200, section 3).
                let fixed = [0x60, 0, 0, 0, 0, TCP_LENGTH, Tcp.0, TTL];
                let ip = [&fixed[..], &source.octets(), &destination.octets()].concat();
                (0x86dd, ip, ipv6_checksum(&tcp, TCP_CHECKSUM, &[], &source, &destination, Tcp))
            }
            _ => return None,
        };
        set_word(&mut tcp, TCP_CHECKSUM, sum);
        Some([&to.0[..], &from.0, &ethertype.to_be_bytes(), &ip, &tcp].concat())
    }
}

fn set_word(header: &mut [u8], place: usize, value: u16) {
    header[2 * place..][..2].copy_from_slice(&value.to_be_bytes());
}
