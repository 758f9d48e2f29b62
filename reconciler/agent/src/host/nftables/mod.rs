//! The messages of nftables, which the fence and the tables for open connections share.

pub mod messages;
pub mod names;
pub mod nfta;
pub mod reader;
pub mod rewrites;
pub(crate) mod stale_tables;
