//! Other software on a node's host.

mod boot;
pub mod drift;
mod families;
pub mod other_programs;
mod ruleset_changes;
mod saved_firewall;
mod state_directory;
