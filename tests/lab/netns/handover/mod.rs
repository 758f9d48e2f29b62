//! Planned moves and restarts, and the connections that outlive them.

pub(crate) mod connections;
mod copies;
mod former_defaults;
pub(crate) mod gateway;
mod gateway_faults;
mod leftovers;
mod linger;
mod many_connections;
mod matrix;
mod may_stop;
mod outdated;
mod planned;
mod released;
mod routers;
mod several_macs;
mod shares;
mod short_faults;
mod spread;
mod standby_router;
pub(crate) mod upgrade;
mod verification;
