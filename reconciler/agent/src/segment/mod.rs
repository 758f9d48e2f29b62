//! The network segment: datagrams between nodes, and frames of ARP and neighbour discovery.
//!
//! In: datagrams and frames, from the engine and from the wire. Out: the same for the other side.
//! Not here: their meaning (`membership`, `announce`).

pub mod counters;
pub mod gossip;
pub mod greetings;
pub mod group;
pub mod mailbox;
pub mod multicast_log;
pub mod next_hop;
pub mod outbox;
pub mod packet;
pub mod peer_reports;
pub mod round_trips;
pub mod shared_names;
pub(crate) mod sockets;
