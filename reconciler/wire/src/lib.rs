//! Encodes and decodes Ethernet, ARP, neighbour discovery, ICMP echo, and the encrypted datagrams
//! between nodes. Whatever parses can be written again.
//!
//! [`frame::Frame`] is the central type for neighbours, and [`seal::Sealer`] for peers. The crate
//! has no sockets. It does not know when a frame should leave (`announce`), or what the payload of
//! a datagram means (`membership`).
//!
//! ```
//! use rendezvip_wire::arp::{Operation, Repr};
//! use rendezvip_wire::ethernet::MacAddr;
//! use rendezvip_wire::frame::{Body, Frame};
//!
//! // In a gratuitous request, the owner asks for its own VIP.
//! let owner = MacAddr([2, 0, 0, 0, 0, 1]);
//! let vip = [10, 99, 0, 100].into();
//! let arp = Repr {
//!     operation: Operation::Request,
//!     sender_mac: owner,
//!     sender_ip: vip,
//!     target_mac: MacAddr([0; 6]),
//!     target_ip: vip,
//! };
//! let frame = Frame { destination: MacAddr([0xff; 6]), source: owner, body: Body::Arp(arp) };
//! let bytes = frame.to_bytes();
//! assert_eq!(Frame::parse(&bytes), Ok(frame));
//! assert!(Frame::parse(&bytes[..20]).is_err());
//! ```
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
