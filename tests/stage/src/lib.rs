//! Clusters in network namespaces for end-to-end tests and benchmarks, built from the lab's parts.
//!
//! [`stage::Stage`] is the central type: a cluster on a segment with fixed addresses, and a client
//! that measures what each fault costs. The binary does not depend on this crate.

pub mod cluster;
pub mod gateways;
pub mod hosts;
pub mod routers;
pub mod segment;
pub mod server;
pub mod stage;
