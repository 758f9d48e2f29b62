//! Commands, history and monitoring of a running cluster.

mod commands;
pub mod errors;
mod guards;
pub mod history;
mod monitoring;
mod replay;
mod slow_readers;
mod story;
mod verdicts;
