//! Membership: foca's list, heartbeats, leases and views.
//!
//! In: heartbeats and time. Out: heartbeats, the lease, the accepted view and how far it is established.
//! Not here: VIPs and the cost of losing them (`engine`), sealing (`wire`).

pub mod heartbeat;
pub mod list;
mod peer;
pub mod protocol;
pub mod record;
mod round_trips;
pub mod rule;
pub mod ticket;
pub mod timing;
pub mod view;
