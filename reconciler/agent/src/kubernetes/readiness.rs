//! Decides whether a pod without a quorum is ready.
//!
//! A rollout replaces every pod that is not ready, all at once, and waits for each new one. So a
//! pod that serves must stay ready while its peer restarts. A new pod must first reach the cluster,
//! so that a wrong key or a closed port stops the rollout at that pod.

use std::collections::BTreeSet;

use super::{role, unheard};
use rendezvip_engine::report::Report;
use rendezvip_types::name::NodeName;

/// The contact of this daemon with its cluster, since it started.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    has_reached_cluster: bool,
}

impl Contact {
    /// Follows a report. `off` are the seats whose Nodes are gone or not ready.
    pub(crate) fn observe(&mut self, report: &Report, off: &BTreeSet<NodeName>) {
        let hears_all_that_run = !report.is_idle()
            && role::group_without_quorum(report).is_some()
            && unheard::nodes(report, off).is_empty();
        self.has_reached_cluster |= report.established || hears_all_that_run;
    }

    /// Whether the pod is ready even without a quorum.
    pub(crate) fn needs_no_quorum(&self, report: &Report) -> bool {
        self.has_reached_cluster && !role::has_strict_pool(report)
    }
}
