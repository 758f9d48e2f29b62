//! Judges leases that end although no injected fault explains it.

use std::time::Duration;

use rendezvip_manifest::desired::Failover;
use rendezvip_types::time::Instant;

use super::World;
use crate::Faults;
use crate::addresses::vip;
use crate::report::Breach;

/// Time in which news reaches all nodes, and the cluster agrees on a view.
const SPREADING: Duration = Duration::from_secs(2);

/// Number of leases that each node may lose to short stalls in a run of any length.
const FREE_LEASES: u64 = 3;

/// Each node may lose one more lease in this time.
const TIME_PER_LEASE: Duration = Duration::from_secs(4 * 3_600);

impl World {
    /// The time in which all nodes notice a fault: twice the longest lease, and the time for the
    /// news to spread. Above two nodes, a dead port without heartbeats has its own documented time.
    pub(super) fn detection_time(&self) -> Duration {
        let mut longest = Duration::ZERO;
        for machine in &self.machines {
            longest = longest.max(machine.disk.holds.longest);
            if let Some(engine) = &machine.engine {
                longest = longest.max(engine.protocol().asked_lease());
            }
        }
        let by_heartbeats = longest * 2 + SPREADING;
        if self.commit.declared.len() > 2 && self.has_dead_service_port() {
            return by_heartbeats.max(self.service_port_time());
        }
        by_heartbeats
    }

    /// Notes the time if a host or the network is not flawless now.
    pub(super) fn note_impairments(&mut self) {
        let is_flawless = self.network.is_whole()
            && !self.network.is_lossy()
            && self.now >= self.network.silent_until
            && self.lasting.faulty.is_empty()
            && self.firewalls.is_empty()
            && self.all_run();
        if !is_flawless {
            self.impaired_at = self.now;
        }
    }

    /// Whether all hosts and the network work, and the nodes have had time to recover from the last
    /// fault.
    pub(super) fn is_flawless(&self) -> bool {
        self.now > self.impaired_at.max(self.changed_at) + self.detection_time()
    }

    /// The node has lost a lease long after the last fault. That must never happen in a flawless
    /// cluster, and seldom with stalls.
    pub(super) fn judge_lost_lease(&mut self, node: usize) {
        // An episode may have begun since the last probe.
        self.note_impairments();
        if self.is_flawless()
            || self.max_lost_leases().is_some_and(|max| self.report.false_takeovers > max)
        {
            self.breach(Breach::LostLease, vip(0), node);
        }
    }

    /// The bound on lost leases so far. Runs with loss, cuts or another heartbeat have none,
    /// because they can lose hundreds.
    fn max_lost_leases(&self) -> Option<u64> {
        let options = &self.options;
        let is_default = options.loss.unwrap_or(0) == 0 && options.failover == Failover::default();
        if !is_default || options.faults != Faults::Stalls {
            return None;
        }
        let earned = self.now.since(Instant::ZERO).as_secs() / TIME_PER_LEASE.as_secs();
        Some((FREE_LEASES + earned) * options.nodes as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Script};

    #[test]
    fn dead_port_gives_a_pair_no_extra_time() {
        let mut script = Script::new(&Options { nodes: 2, loss: Some(0), ..Options::default() });
        let before = script.world.detection_time();
        assert!(before < script.world.service_port_time());
        script.block_port(0, 1, true);
        script.run(Duration::from_millis(1));
        assert!(script.world.has_dead_service_port());
        assert_eq!(script.world.detection_time(), before);
    }
}
