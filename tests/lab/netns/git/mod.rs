//! The repository and the status branch.

pub mod holds;
mod lifelines;
mod nodes;
pub mod report;
mod served;
mod signed_status;
pub mod sites;
mod sources;
mod stops;
mod transcript;
mod undeclared;
mod undo;
