//! Judges when the hooks of single-instance pools would run.
//!
//! A node runs the service behind a VIP while it serves the VIP, or while the VIP rests there after
//! a lost lease. The agent runs a hook when the service has to start or to stop.

use std::collections::BTreeSet;

use super::World;
use crate::sim::report::Breach;
use crate::vip::Vip;

/// The services that have to keep running.
#[derive(Default)]
pub(super) struct HookWatch {
    /// Owners with their VIPs, during a pause or a hiccup that ends within the patience.
    protected: BTreeSet<(usize, Vip)>,
}

impl HookWatch {
    /// The node must not stop the service behind this VIP.
    pub fn protect(&mut self, node: usize, vip: Vip) {
        self.protected.insert((node, vip));
    }
}

impl World {
    /// The node wants a new state of its host. No protected service may stop in that state.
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
        // The wait for an absent owner is kept in memory. It is promised for one fault, but not
        // across a restart or a commit.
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
