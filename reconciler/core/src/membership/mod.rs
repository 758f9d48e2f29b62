//! Decides which nodes form the cluster, and whether this node may serve VIPs. [`protocol`] has the
//! rules and defines the terms.

pub mod discovery;
pub mod heartbeat;
pub mod hosts;
pub mod list;
pub mod loan;
mod peer;
pub mod protocol;
pub mod record;
mod round_trips;
pub mod rule;
mod rumours;
pub mod ticket;
pub mod timing;
pub mod view;
