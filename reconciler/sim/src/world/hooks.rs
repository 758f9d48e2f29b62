//! Judges when the hooks of single-instance pools would run.
//!
//! A node runs the service behind a VIP while it serves the VIP, or expects the VIP back after a
//! lost lease. The agent runs a hook when the service has to start or to stop.

use std::collections::BTreeSet;

use rendezvip_types::vip::Vip;

use super::World;
use crate::report::Breach;

/// The services that have to keep running.
#[derive(Default)]
pub(super) struct HookWatch {
    /// Owners with their VIPs, during a pause or a switch outage that ends within the patience.
    protected: BTreeSet<(usize, Vip)>,
}

impl HookWatch {
    /// The node must not stop the service behind this VIP.
    pub(crate) fn protect(&mut self, node: usize, vip: Vip) {
        self.protected.insert((node, vip));
    }
}

impl World {
    /// Reports each protected service that the node's wanted host state stops, unless a failback
    /// explains the stop.
    pub(super) fn judge_stopped_services(&mut self, node: usize) {
        let host = &self.kernels[node].wanted;
        let mut stopped = Vec::new();
        for (owner, vip) in &self.hooks.protected {
            if *owner == node
                && host.vips.attachment(*vip).is_none()
                && !host.expected_back.contains(vip)
            {
                stopped.push(*vip);
            }
        }
        for vip in stopped {
            self.hooks.protected.remove(&(node, vip));
            if !self.failbacks.is_due(self.now, vip) {
                self.breach(Breach::EarlyHook, vip, node);
            }
        }
    }

    /// The node starts a VIP. The former owner must have stopped the service by now, unless it is
    /// paused and cannot.
    pub(super) fn judge_started_service(&mut self, node: usize, vip: Vip) {
        // Nodes keep the wait for an absent owner in memory, so a restart or a commit may end it.
        // The promise therefore covers only a single fault. It excludes VIPs that were recently in
        // a pool with `partition: available`, because those may have two owners.
        if !self.is_single_fault || self.were_available.contains(&vip) {
            return;
        }
        for other in 0..self.machines.len() {
            let is_running = other != node && self.machines[other].running_engine().is_some();
            if is_running && self.kernels[other].wanted.expected_back.contains(&vip) {
                self.breach(Breach::EarlyHook, vip, node);
            }
        }
    }
}
