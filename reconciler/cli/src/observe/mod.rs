//! Commands for a node, or for a clone with `--repo`. They read the status of a running cluster.

pub mod diff;
pub mod history;
pub mod rollout;
pub mod status;
pub mod wait;
pub mod why;
