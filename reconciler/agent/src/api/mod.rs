//! The interfaces for people and other programs: HTTP, the control socket, metrics, the webhook,
//! systemd.
//!
//! In: requests, the shared state. Out: answers, commands for the reconcile loop. Not here: the
//! commands' effect (`reconcile_loop`).

pub mod backup_scripts;
pub(crate) mod bodies;
mod caller;
mod connection_limit;
pub mod control;
mod failed_services;
pub mod http;
pub(crate) mod metrics;
pub(crate) mod page;
pub(crate) mod pool_files;
pub(crate) mod pool_followers;
pub(crate) mod pool_targets;
pub mod port;
pub mod server;
mod service_counts;
pub(crate) mod service_handover;
pub(crate) mod service_manager;
pub mod webhook;
