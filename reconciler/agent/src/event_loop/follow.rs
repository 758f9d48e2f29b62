//! Carries out a step of the engine. It changes the fence and the addresses to the new host state,
//! and performs the step's actions in an order that rules out a split brain.

use std::time::Duration;

use super::{ConnectionTables, EventLoop, Host, timed};
use crate::system::clock;
use rendezvip_engine::Step;
use rendezvip_engine::action::Action;
use rendezvip_engine::host::HostState;
use rendezvip_manifest::desired::Attach;
use rendezvip_types::vip::Vip;

/// The smallest extension of the lease that is worth a renewal. Each burst of heartbeats brings a
/// smaller one.
const MIN_EXTENSION: Duration = Duration::from_millis(2);

impl EventLoop {
    /// Carries out a step. Datagrams leave after the kernel has stopped everything that the new
    /// state forbids, so they tell the truth. Frames claim VIPs, so they leave after the kernel
    /// allows everything that the state allows.
    pub(super) fn carry_out(&mut self, host: &mut Host, step: Step) {
        let Step { host: wanted, actions } = step;
        // Most steps of an idle node change nothing on the host but the end of the lease.
        if changes_only_lease(&host.state, &wanted) && host.state.lease <= wanted.lease {
            self.extend_lease(host, &wanted);
            self.perform_all(host, actions);
            return;
        }
        let (frames, others) =
            actions.into_iter().partition(|action| matches!(action, Action::Transmit(_)));
        let changed = wanted.vips.changed_since(&host.state.vips);
        timed("forbid", || self.forbid(host, &wanted, &changed));
        let before = std::mem::replace(&mut host.state, wanted);
        if before.lease != host.state.lease {
            self.choose_cluster_name();
        }
        self.perform_all(host, others);
        timed("allow", || self.allow(host, &before, &changed));
        self.perform_all(host, frames);
    }

    /// Applies a state that differs from the last one at most by a later end of the lease.
    fn extend_lease(&mut self, host: &mut Host, wanted: &HostState) {
        let Some(new_end) = wanted.lease else { return };
        if host.state.lease.is_some_and(|old_end| new_end < old_end + MIN_EXTENSION) {
            return;
        }
        host.state.lease = wanted.lease;
        self.change_fence(host, wanted);
        self.choose_cluster_name();
    }

    /// Applies the new state to the fence, except for VIPs that start.
    fn forbid(&mut self, host: &mut Host, wanted: &HostState, changed: &[Vip]) {
        let before = host.state.clone();
        let is_stopped = |vip: &Vip| {
            before.vips.attachment(*vip).is_some() && !wanted.vips.stays(*vip, &before.vips)
        };
        let stopped: Vec<Vip> = changed.iter().copied().filter(is_stopped).collect();
        let mut without_starts = HostState { vips: before.vips.clone(), ..wanted.clone() };
        for vip in &stopped {
            without_starts.vips.set(*vip, None);
        }
        self.change_fence(host, &without_starts);
        if !stopped.is_empty() {
            host.takeovers.stopped(self.engine.protocol().me(), &stopped, before.lease);
            let given_up = stopped.into_iter().collect();
            for (name, link) in &mut host.links {
                link.outbox.gave_up(name, &given_up);
            }
            host.reports.request();
        }
    }

    /// Opens the fence for VIPs that start, and hands the new state to the address worker.
    fn allow(&mut self, host: &mut Host, before: &HostState, changed: &[Vip]) {
        let state = host.state.clone();
        self.change_fence(host, &state);
        let started: Vec<Vip> =
            changed.iter().copied().filter(|vip| state.vips.attachment(*vip).is_some()).collect();
        if !started.is_empty() {
            let now = clock::now();
            // The survivor of a pair may take over before its own lease has ended.
            let is_alone = state.lease.is_none()
                || self.engine.protocol().alone().presumes_other_voter_dead(now);
            for vip in started {
                if !state.vips.stays(vip, &before.vips) {
                    host.takeovers.took(now, vip, is_alone);
                }
            }
            host.reports.request();
        }
        if before.expected_back != state.expected_back {
            host.reports.request();
        }
        let changes_tables = before.connections != state.connections
            || before.macs != state.macs
            || serves_unattached(before, changed)
            || serves_unattached(&state, changed);
        let changes_addresses = !changed.is_empty()
            || before.on_loopback != state.on_loopback
            || before.abandoned != state.abandoned
            || before.expected_back != state.expected_back;
        let changes_routes = before.uplinks != state.uplinks || before.senders != state.senders;
        if !changes_tables && !changes_addresses && !changes_routes {
            return;
        }
        // Change the settings before the first VIP is on `lo`. Otherwise the kernel answers ARP for
        // it.
        if before.on_loopback.is_empty() && !state.on_loopback.is_empty() {
            for name in host.links.keys() {
                self.prepare_settings(name, true);
            }
        }
        // An address that another program put in place of ours stays.
        let mut gone = Vec::new();
        for vip in &host.foreign {
            let was_here = before.vips.get(*vip).is_some() || before.on_loopback.contains(vip);
            if was_here && !self.monitor.snapshot().has_vip(*vip) {
                gone.push(*vip);
            }
        }
        self.update_receivers(host);
        let tables = if changes_tables { ConnectionTables::Update } else { ConnectionTables::Keep };
        self.change_addresses(host, gone, tables);
    }
}

/// Whether the host serves one of these VIPs with `attach: none`. The rules against loops depend on
/// such VIPs.
fn serves_unattached(state: &HostState, vips: &[Vip]) -> bool {
    vips.iter().any(|vip| matches!(state.vips.attachment(*vip), Some((_, Attach::None))))
}

/// Whether two states are equal apart from the end of the quorum's lease.
fn changes_only_lease(old: &HostState, new: &HostState) -> bool {
    let renewed = HostState { lease: new.lease, ..old.clone() };
    renewed == *new
}
