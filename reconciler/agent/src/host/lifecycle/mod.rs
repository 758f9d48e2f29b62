//! Prepares the host for a daemon, and cleans it after one has stopped or died.

pub(crate) mod between_runs;
pub mod cleanup;
pub(crate) mod last_connections;
pub mod purge;
