//! The host of a simulated node beside its fence: checks, links, addresses, open connections, and
//! its clocks.
//!
//! In: troubles, VIPs that start and stop. Out: the events by which the agent reports them. Not
//! here: the fence (`world`), frames (`frames`).

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::Engine;
use rendezvip_engine::event::{Event, Limits};
use rendezvip_types::time::{Instant, micros};
use rendezvip_types::vip::Vip;

use super::{Occurrence, World};
use crate::addresses::{check, interface, vip};
use crate::node::Trouble;

impl World {
    /// A trouble of a host begins or ends.
    pub(super) fn set_trouble(&mut self, node: usize, trouble: Trouble, on: bool) {
        let troubles = &mut self.machines[node].troubles;
        let has_changed = if on { troubles.insert(trouble) } else { troubles.remove(&trouble) };
        if !has_changed {
            return;
        }
        let event = match trouble {
            Trouble::Check(index) => Event::Check { check: check(index), passes: !on },
            Trouble::NoLink(_) | Trouble::Renumbered | Trouble::NoInterfaces => {
                self.interfaces(node)
            }
            Trouble::Limited => {
                let prefixes = on.then(|| interface(node, 0).subnets.into_iter().collect());
                Event::Limits(Limits { prefixes, ..Limits::default() })
            }
            Trouble::Occupied => {
                self.step(node, Event::Keepalived { runs: on });
                Event::Foreign(on.then(|| vip(0)).into_iter().collect())
            }
            Trouble::Withdrawn => self.offers(node),
            Trouble::DeadPort(_) => return,
            Trouble::Refusing if on => return,
            // The operator who removes the cause asks for a retry.
            Trouble::Refusing => Event::Resume,
        };
        self.step(node, event);
    }

    /// The kernel takes the addresses of VIPs that have started, or refuses them.
    pub(super) fn attach(&mut self, node: usize, vips: Vec<Vip>) {
        if self.is_manual() {
            return self.report_after(Duration::ZERO, node, Event::Attached(vips));
        }
        let soon = Duration::from_micros(50);
        let later = Duration::from_micros(500);
        if self.machines[node].troubles.contains(&Trouble::Refusing) {
            let refused =
                vips.into_iter().map(|vip| (vip, "no buffer space available".to_owned())).collect();
            return self.report_after(soon, node, Event::Refused(refused));
        }
        self.report_after(soon, node, Event::Accepts(vips.clone()));
        self.report_after(later, node, Event::Attached(vips));
    }

    /// The connections of VIPs that moved away end after a while. Where flows are judged, they stay
    /// open.
    pub(super) fn end_connections(&mut self, node: usize) {
        if self.flows.is_none() && !self.has_idle_clients {
            let after = Duration::from_millis(self.draws.between(100, 5_000));
            self.report_after(after, node, Event::Connected(BTreeSet::new()));
        }
    }

    /// An event that only the present daemon of the node gets.
    pub(super) fn report_after(&mut self, delay: Duration, node: usize, event: Event) {
        let since = self.machines[node].up_since;
        self.after(delay, Occurrence::Report { node, since, event });
    }

    /// A hypervisor stops the machine with its clocks, and with them the end of its lease.
    pub(super) fn freeze(&mut self, node: usize, span: Duration) {
        let machine = &mut self.machines[node];
        if machine.engine.is_some() && machine.paused_until.is_none() {
            machine.frozen_since = Some(self.now);
            self.kernels[node].until = Instant::ZERO;
            self.kernels[node].alone_until = Instant::ZERO;
            self.pause(node, span, false);
        }
    }

    /// The clocks of a frozen machine continue where they stopped.
    pub(super) fn thaw(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(since) = machine.frozen_since.take() else { return };
        machine.clock.offset -=
            micros(machine.clock.local(self.now).since(machine.clock.local(since))) as i64;
        let clock = machine.clock;
        let kernel = &mut self.kernels[node];
        let end = |until: Option<Instant>| until.map_or(Instant::ZERO, |until| clock.world(until));
        kernel.until = end(kernel.wanted.lease);
        kernel.alone_until = end(kernel.wanted.alone);
        let protocol = machine.engine.as_ref().map(Engine::protocol);
        let lease = protocol
            .map_or(Duration::ZERO, |protocol| protocol.timing().lease.max(protocol.asked_lease()));
        let overlaps_until = end(Some(clock.local(self.now) + lease));
        kernel.overlaps_until = overlaps_until;
        self.at(overlaps_until, Occurrence::JudgeKernel(node));
    }
}
