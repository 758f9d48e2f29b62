//! The interfaces to this host's kernel: the fence, addresses, routes, and the tables for open
//! connections. The engine decides what the host should have, and these modules set it up.

pub mod address_worker;
pub mod between_runs;
pub mod cleanup;
pub mod connection_count;
pub mod connection_table;
pub mod connections;
pub mod device;
pub mod fence_audit;
pub(crate) mod fence_rules;
pub mod fence_worker;
mod former_uplinks;
pub mod host_watch;
pub mod last_connections;
pub mod lifelines;
pub mod lost_links;
mod mac_filter;
pub mod monitor;
mod name_servers;
pub mod netlink;
pub mod next_hops;
pub mod nft;
pub mod nft_messages;
pub mod nft_reader;
pub mod nfta;
pub mod rewrites;
pub mod ruleset;
mod send_only;
mod sockets;
pub mod solicited;
pub mod source_routes;
mod stale_sockets;
pub mod subnet;
pub mod tlv;
pub(crate) mod traffic;
mod uplink_routes;
