//! Rolling upgrades from an earlier release, and back to it.

use std::time::Duration;

use super::{Occurrence, World};
use crate::builds::Build;
use crate::faults::Fault;

/// The time for which a daemon is down, including its handover.
const RESTART: Duration = Duration::from_secs(3);

/// The time from one node's restart to the next. It exceeds the usual detection time, so that the
/// answers of `may-stop` are judged.
const INTERVAL: Duration = Duration::from_secs(9);

impl World {
    /// In a run that starts with an earlier build, every fourth episode is an upgrade.
    pub(super) fn is_upgrade_due(&self) -> bool {
        self.first_build != Build::OWN && self.report.episodes % 4 == 2
    }

    /// Restarts the nodes with the earlier build one at a time. If there are none, all nodes return
    /// to it. Half of the upgrades stop early, so that later faults meet a mixed cluster.
    pub(super) fn begin_upgrade(&mut self) {
        let earliest = self.machines.iter().map(|machine| machine.build).min();
        let mut nodes: Vec<usize> = (0..self.machines.len()).collect();
        nodes.retain(|node| Some(self.machines[*node].build) == earliest);
        let left_out = if self.draws.below(2) == 0 { 0 } else { self.draws.pick(nodes.len()) };
        let episode = self.report.episodes;
        let mut after = Duration::ZERO;
        while nodes.len() > left_out {
            let node = nodes.remove(self.draws.pick(nodes.len()));
            let fault = Fault::OtherBuild { node, down: RESTART };
            self.after(after, Occurrence::Scripted { episode, fault });
            after += INTERVAL;
        }
        self.after(after, Occurrence::Heal);
    }
}
