//! Other software on a node's host.

mod boot;
pub(crate) mod drift;
mod families;
pub(crate) mod other_programs;
mod ruleset_changes;
mod saved_firewall;
mod state_directory;
