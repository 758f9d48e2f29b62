//! Watches Kubernetes Services, and allocates their addresses.
//!
//! The daemon runs [`process::main`] as a child process. `docs/internals/kubernetes.md` explains
//! the design.

mod allocation;
mod allocator;
mod announcements;
mod census;
mod client;
mod daemon;
mod events;
#[cfg(test)]
mod fixture;
mod kube_proxy;
mod ledger;
pub mod nodes;
mod objects;
mod offers;
mod outages;
pub mod process;
mod roster;
mod status;
mod trials;
mod watch;
