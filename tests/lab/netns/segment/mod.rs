//! Clients and other hosts on the segment.

mod announcements;
mod bridges;
mod foreign_hosts;
mod link_local_hosts;
mod neighbours;
mod owner_probes;
mod round_trips;
pub(crate) mod routed_clients;
mod source_address;
mod virtual_mac;
