//! The interfaces for people and other programs: HTTP, the control socket, metrics, the webhook,
//! systemd.
//!
//! In: requests, the shared state. Out: answers, commands for the reconcile loop. Not here: the
//! commands' effect (`reconcile_loop`).

pub mod backup_scripts;
pub mod bodies;
mod connection_limit;
pub mod control;
mod failed_services;
pub mod http;
pub mod metrics;
pub mod page;
pub mod pool_files;
pub mod pool_followers;
pub mod pool_targets;
pub mod port;
pub mod server;
mod service_counts;
pub mod service_handover;
pub mod service_manager;
pub mod webhook;
