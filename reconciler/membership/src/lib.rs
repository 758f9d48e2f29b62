//! Decides which nodes form the cluster, and whether this node may serve VIPs.
//!
//! [`protocol::Protocol`] is the central type. It takes heartbeats and the time, and yields
//! heartbeats, a *view* of the members, and the end of this node's *lease*. The crate has no
//! sockets, no clock and no disk. It says when VIPs may start, but does not know which ones this
//! node serves (`engine`).
//!
//! The rules for safety are in [`rendezvip_lease`]. The parts here make the protocol live, quick and
//! cheap. Each owns its state, and can only make requests of that crate. So a mistake in one can
//! delay a failover, but cannot give a VIP two owners. A part reads only those above it:
//!
//! | part | decides |
//! | --- | --- |
//! | `knowledge` | nothing: it holds the agreement, the generations and the peers' heartbeats |
//! | `sender` | which datagrams leave, and when |
//! | `tuner` | the lease to ask for, and how to treat silent peers after a pause |
//! | `bidder` | when one of two nodes claims the ticket on the git server |
//! | `alone` | what a node may do without a lease, and whose manifests then prevail |
//! | `reunion` | whether this node yields to a second cluster |
//! | `proposer` | which view comes next |

mod alarm;
mod alone;
mod attendance;
mod bidder;
pub mod discovery;
mod first_record;
#[cfg(test)]
mod fixture;
pub mod heartbeat;
pub mod hosts;
mod knowledge;
pub mod loss;
pub mod loss_gossip;
mod proposer;
pub mod protocol;
pub mod record;
mod reunion;
pub mod roster;
mod rumours;
mod sender;
pub mod ticket;
mod tie_record;
pub mod timing;
mod tuner;
