//! Takes the host from the state that the engine wanted to the one that it wants now.
//!
//! In: a step of the engine. Out: changes of the fence, tasks for the address worker, the step's actions. Not here: the state itself
//! (`engine::host`), changes that other programs make (`host`).

use std::time::Duration;

use super::{EventLoop, Host, timed};
use crate::system::clock;
use rendezvip_core::engine::Step;
use rendezvip_core::engine::action::Action;
use rendezvip_core::engine::host::HostState;
use rendezvip_core::vip::Vip;

/// An extension of the lease by less is not worth waking the fence worker. Each burst of heartbeats brings one.
const SLIGHT: Duration = Duration::from_millis(2);

impl EventLoop {
    /// Carries out a step. The node tells the truth in its datagrams, because the kernel allows nothing by then that the new state
    /// forbids. Frames claim VIPs, so they leave once the kernel allows everything that the state allows.
    pub(super) fn carry_out(&mut self, host: &mut Host, Step { host: wanted, actions }: Step) {
        // Most steps at rest change nothing on the host but the end of the lease.
        let lease = std::mem::replace(&mut host.state.lease, wanted.lease);
        if lease <= wanted.lease && host.state == wanted {
            if lease.zip(wanted.lease).is_some_and(|(old, new)| new < old + SLIGHT) {
                host.state.lease = lease;
            } else if lease != wanted.lease {
                self.change_fence(host, &wanted);
                self.choose_name();
            }
            return self.perform_all(host, actions);
        }
        host.state.lease = lease;
        let (frames, others) = actions.into_iter().partition(|action| matches!(action, Action::Transmit(_)));
        let changed = wanted.vips.changed_since(&host.state.vips);
        timed("forbid", || self.forbid(host, &wanted, &changed));
        let before = std::mem::replace(&mut host.state, wanted);
        if before.lease != host.state.lease {
            self.choose_name();
        }
        self.perform_all(host, others);
        timed("allow", || self.allow(host, &before, &changed));
        self.perform_all(host, frames);
    }

    /// Takes the fence to the new state, except for VIPs that start.
    fn forbid(&mut self, host: &mut Host, wanted: &HostState, changed: &[Vip]) {
        let before = host.state.clone();
        let is_stopped = |vip: &Vip| before.vips.attachment(*vip).is_some() && !wanted.vips.stays(*vip, &before.vips);
        let stopped: Vec<Vip> = changed.iter().copied().filter(is_stopped).collect();
        let mut without = HostState { vips: before.vips.clone(), ..wanted.clone() };
        stopped.iter().for_each(|vip| without.vips.set(*vip, None));
        self.change_fence(host, &without);
        if !stopped.is_empty() {
            host.takeovers.stopped(self.engine.protocol().me(), &stopped, before.lease);
            let given_up = stopped.into_iter().collect();
            host.links.iter_mut().for_each(|(name, link)| link.outbox.gave_up(name, &given_up));
            host.report_pending = true;
        }
    }

    /// Lets VIPs start, and has their addresses changed.
    fn allow(&mut self, host: &mut Host, before: &HostState, changed: &[Vip]) {
        let state = host.state.clone();
        self.change_fence(host, &state);
        let started: Vec<Vip> = changed.iter().copied().filter(|vip| state.vips.attachment(*vip).is_some()).collect();
        if !started.is_empty() {
            let (now, alone) = (clock::now(), state.lease.is_none());
            let new = started.into_iter().filter(|vip| !state.vips.stays(*vip, &before.vips));
            new.for_each(|vip| host.takeovers.took(now, vip, alone));
            host.report_pending = true;
        }
        host.report_pending |= before.resting != state.resting;
        let shares = (&before.connections, &before.macs) != (&state.connections, &state.macs);
        if changed.is_empty()
            && !shares
            && before.uplinks == state.uplinks
            && (&before.on_loopback, &before.senders, &before.resting)
                == (&state.on_loopback, &state.senders, &state.resting)
        {
            return;
        }
        // Change the settings before the first VIP is on `lo`. Otherwise the kernel answers ARP for it.
        if before.on_loopback.is_empty() && !state.on_loopback.is_empty() {
            host.links.keys().for_each(|name| self.prepare(name, true));
        }
        // An address that another program put in place of ours stays.
        let was_here = |vip: &Vip| before.vips.get(*vip).is_some() || before.on_loopback.contains(vip);
        let is_ours = |vip: &Vip| self.monitor.snapshot().ours().any(|(_, one)| one.address == vip.address());
        let gone = host.foreign.iter().filter(|vip| was_here(vip) && !is_ours(vip)).copied().collect();
        self.change_addresses(host, gone, shares);
    }
}
