//! Decides which nodes form the cluster, and whether this node may serve VIPs.
//!
//! [`protocol::Protocol`] is the central type. It takes heartbeats and the time, and yields
//! heartbeats, a *view* of the members, and the end of this node's *lease*. The header of
//! [`protocol`] defines the terms, and explains why a strict VIP never has two owners.
//!
//! The crate has no sockets, no clock and no disk. It says when VIPs may start, but does not know
//! which ones this node serves (`engine`).
//!
//! Three parts make the protocol quick and cheap. Each has private state, reads the peers through
//! a `PeerTable`, and returns its decisions. None can accept a view, acknowledge a peer or grant a
//! lease, so a mistake in one can delay a failover but cannot give a VIP two owners.
//!
//! | part | decides |
//! | --- | --- |
//! | `multicast` | which peers one datagram reaches, and when it leaves |
//! | `pacing` | when the other peers get a heartbeat, and when a late peer gets a request |
//! | `adaptive` | the lease duration to ask for, and how to treat silent peers after a pause |

mod adaptive;
pub mod discovery;
mod first_record;
#[cfg(test)]
mod fixture;
pub mod heartbeat;
pub mod hosts;
mod loan;
pub mod loss;
pub mod loss_gossip;
mod multicast;
mod pacing;
mod peer;
mod peer_table;
mod period;
pub mod protocol;
pub mod record;
pub mod roster;
mod round_trips;
pub mod rule;
mod rumours;
pub mod tag;
pub mod ticket;
mod tie_record;
pub mod timing;
pub mod view;
