//! Observes the parts of this host that the daemon does not control: links, settings, traffic and
//! other programs.

pub mod host_watch;
pub(crate) mod lost_links;
pub(super) mod name_servers;
pub(crate) mod pod_links;
pub mod ruleset;
pub(crate) mod traffic;
