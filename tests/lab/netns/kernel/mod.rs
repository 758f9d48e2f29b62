//! Requests to the kernel, most of them in one new network namespace each (`support::namespace`).

pub(crate) mod cleanup;
mod connections;
mod emulated;
pub(crate) mod fence;
mod frames;
mod host;
pub(crate) mod leases;
pub(crate) mod rewrites;
mod transactions;
