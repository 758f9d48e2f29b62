//! Tests the condition Redundant: if a node shows it for a pool just before a host dies, the pool's
//! VIPs must be served again within the documented time.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_manifest::desired::Partition;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::World;
use crate::Faults;
use crate::operator::redundant_vips;
use crate::report::Breach;

/// Time beyond the failover time in which the survivors agree on a view, or find that they are
/// alone.
const TAKEOVER_HEARTBEATS: u32 = 5;

/// A VIP that must outlive a host.
pub(super) struct Promise {
    vip: Vip,
    dead: usize,
    deadline: Instant,
}

impl World {
    /// Reads the status of each node just before a host dies. The next fault voids the promises.
    pub(super) fn ask_before_death(&mut self, dead: usize) {
        let vips = if self.can_foresee_death(dead) { self.promised_vips() } else { [].into() };
        self.note_change();
        for vip in vips {
            let deadline = self.now + self.documented_failover(vip);
            self.promises.push(Promise { vip, dead, deadline });
        }
    }

    /// Whether the manual has a time for this death. Runs with faults of the network leave their
    /// outages to `availability`.
    fn can_foresee_death(&self, node: usize) -> bool {
        let has_sound_network = if self.is_manual() {
            self.availability.is_demanded() && self.network.is_whole()
        } else {
            matches!(self.options.faults, Faults::Revisions | Faults::Crashes)
        };
        has_sound_network
            && self.is_up(node)
            && self.is_predictable()
            && self.machines.iter().all(|it| self.now > it.up_since + self.detection_time())
    }

    fn promised_vips(&self) -> BTreeSet<Vip> {
        let mut vips = BTreeSet::new();
        for machine in &self.machines {
            if let Some(engine) = machine.running_engine() {
                vips.extend(redundant_vips(&engine.report(machine.local(self.now))));
            }
        }
        // A pair notices the loss of its git server only at the next poll.
        if self.rival_for_ticket(0).is_some() && self.machines.iter().any(|it| it.git_away) {
            vips.retain(|vip| self.commit.pool_of(*vip).partition == Partition::Available);
        }
        vips
    }

    /// The longest failover time in the status, or the patience if the VIP's pool waits for that.
    fn documented_failover(&self, vip: Vip) -> Duration {
        let mut time = self.generation.desired.wait(self.commit.pool_of(vip));
        for machine in &self.machines {
            if let Some(engine) = machine.running_engine() {
                time = time.max(engine.protocol().failover_time(machine.local(self.now)).0);
            }
        }
        time + self.commit.failover.heartbeat * TAKEOVER_HEARTBEATS + self.slow_disks * 4
    }

    pub(super) fn judge_promises(&mut self) {
        let now = self.now;
        let due: Vec<Promise> = self.promises.extract_if(.., |it| now >= it.deadline).collect();
        for Promise { vip, dead, .. } in due {
            // After a quick reboot, other times apply.
            if self.machines[dead].engine.is_some() {
                continue;
            }
            self.report.promised_failovers += 1;
            if !self.is_reachable(vip) {
                self.breach(Breach::FalseRedundant, vip, dead);
            }
        }
    }
}
