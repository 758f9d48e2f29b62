//! Encodes and decodes Ethernet, ARP, neighbour discovery, ICMP echo, and the encrypted datagrams
//! between nodes. Whatever parses can be written again.
//!
//! Two numbers describe what a build understands. The protocol [`version`] covers the layout of a
//! heartbeat. The feature [`level`] covers additions that keep this layout, such as a new
//! [`extension`].

pub mod arp;
pub mod beacon;
pub mod echo;
pub mod ethernet;
pub mod extension;
pub mod forwarding;
pub mod frame;
pub mod gossip;
pub mod key;
pub mod level;
pub mod ndp;
pub mod seal;
pub mod tcp_probe;
pub mod version;
pub mod vrrp;
