//! The repository and the status branch.

pub mod holds;
mod lifelines;
mod logbook;
mod nodes;
mod overwritten;
mod random_log;
pub mod report;
mod review;
pub mod served;
mod signed_status;
pub mod sites;
mod sources;
mod stops;
mod survivors;
mod transcript;
mod undeclared;
mod undo;
#[path = "../../../cli/validator.rs"]
mod validator;
mod week;
