//! The daemon's side of Kubernetes: a child process watches the API server, and its updates become
//! offers for the engine and notes for the status.
//!
//! The crate `rendezvip-kubernetes` has the code of that process.

mod cordon;
mod findings;
pub mod link;
pub mod privileges;
pub mod protocol;
pub mod readiness;
pub mod role;
mod saved_offers;
mod supervisor;
mod unheard;
pub(crate) mod watchers;
