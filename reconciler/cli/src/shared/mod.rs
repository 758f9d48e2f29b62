//! Code that commands of several groups use: arguments, output, and access to nodes and clones.

pub(crate) mod answer;
pub(crate) mod args;
pub(crate) mod arrival;
pub(crate) mod cells;
pub(crate) mod check_scripts;
pub(crate) mod clusters;
pub(crate) mod control;
pub(crate) mod exit;
pub(crate) mod forge;
pub(crate) mod host_git;
pub(crate) mod kubernetes;
pub(crate) mod node_client;
pub(crate) mod paint;
pub(crate) mod revision;
pub(crate) mod root_scripts;
pub(crate) mod status_branch;
pub(crate) mod status_lag;
pub(crate) mod this_host;
