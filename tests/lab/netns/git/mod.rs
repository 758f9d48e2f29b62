//! The repository and the status branch.

mod audit;
pub(crate) mod holds;
mod lifelines;
mod logbook;
mod nodes;
mod overwritten;
mod random_log;
pub(crate) mod report;
mod review;
pub(crate) mod served;
mod signed_status;
pub(crate) mod sites;
mod sources;
mod stops;
mod survivors;
mod tasks;
mod transcript;
mod undeclared;
mod undo;
#[path = "../../../cli/validator.rs"]
mod validator;
mod week;
