//! Code that commands of several groups use: arguments, output, and access to nodes and clones.

pub mod answer;
pub mod args;
pub mod arrival;
pub mod cells;
pub mod check_scripts;
pub mod clusters;
pub mod control;
pub mod exit;
pub mod forge;
pub mod host_git;
pub mod kubernetes;
pub mod node_client;
pub mod paint;
pub mod revision;
pub mod root_scripts;
pub mod status_branch;
pub mod status_lag;
pub mod this_host;
