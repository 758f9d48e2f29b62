//! Codecs: Ethernet, ARP, neighbour discovery and ICMP echo on `pnet_packet`, and the sealed datagram between nodes.
//!
//! In: bytes or values. Out: values or bytes. Whatever parses can be emitted again.
//! Not here: sockets (`agent`), when to send what (`announce`).

pub mod arp;
pub mod echo;
pub mod ethernet;
pub mod extension;
pub mod frame;
pub mod key;
pub mod level;
pub mod ndp;
pub mod seal;
pub mod version;
pub mod vrrp;
