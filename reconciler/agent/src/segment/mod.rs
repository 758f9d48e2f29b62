//! The network segment: datagrams between nodes, and frames of ARP and neighbour discovery.
//!
//! In: datagrams and frames, from the engine and from the wire. Out: the same for the other side.
//! Not here: their meaning (`membership`, `announce`).

pub(crate) mod counters;
pub(crate) mod gossip;
pub(crate) mod greetings;
pub mod group;
pub(crate) mod mailbox;
pub(crate) mod multicast_log;
pub mod next_hop;
pub mod outbox;
pub mod packet;
pub(crate) mod peer_reports;
pub mod round_trips;
pub(crate) mod shared_names;
pub(crate) mod sockets;
