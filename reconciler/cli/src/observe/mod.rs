//! Commands for a node, or for a clone with `--repo`. They read the status of a running cluster.

mod branch_explanation;
pub mod diff;
pub mod history;
pub mod rollout;
pub mod status;
mod status_source;
pub mod wait;
pub mod why;
