//! Commands, history and monitoring of a running cluster.

mod commands;
pub(crate) mod errors;
mod guards;
pub(crate) mod history;
mod monitoring;
mod replay;
mod slow_readers;
mod story;
mod verdicts;
