//! The programs of the user: health checks and hooks.
//!
//! In: the checks of the node and of the repository, VIPs that start or stop. Out: results of
//! checks, runs of programs. Not here: their effect (`engine`).

mod acquired_file;
pub mod checks;
pub(crate) mod failed_checks;
pub(crate) mod failed_hooks;
pub mod hooks;
