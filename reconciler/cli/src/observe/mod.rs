//! Commands for a node, or for a clone with `--repo`. They read the status of a running cluster.

mod branch_explanation;
pub(crate) mod diff;
pub(crate) mod history;
pub(crate) mod rollout;
pub(crate) mod status;
mod status_source;
pub(crate) mod wait;
pub(crate) mod why;
