//! Requests to the kernel, most of them in one new network namespace each (`support::namespace`).

pub mod cleanup;
mod connections;
mod emulated;
pub mod fence;
mod frames;
mod host;
pub mod leases;
pub mod rewrites;
mod transactions;
