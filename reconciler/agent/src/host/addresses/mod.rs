//! Puts VIPs on this host: their addresses, routes and multicast groups.

pub(super) mod former_uplinks;
pub(crate) mod lifelines;
mod mac_filter;
pub mod solicited;
pub mod source_routes;
pub mod subnet;
pub(super) mod uplink_routes;
pub mod worker;
