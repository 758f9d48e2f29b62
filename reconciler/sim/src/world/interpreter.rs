//! Derives the facts that the judges need from the events that a test hands to an engine.
//!
//! The drawn world knows a fault first, and then tells the engine. In a
//! [`ManualScript`](super::ManualScript), the event comes first.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{Event, Limits};
use rendezvip_manifest::desired::Failback;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::CheckName;

use super::World;
use super::status::StatusWatch;
use crate::faults::Fault;
use crate::node::{Machine, Trouble};

impl World {
    /// Notes the state of the host or of the repository that an event reports.
    pub(super) fn interpret(&mut self, node: usize, event: &Event) {
        match event {
            Event::Loaded(generation) => self.note_loaded(node, generation),
            Event::Drain => self.announce_fault(&Fault::Drain { node, on: true }),
            Event::Resume => self.announce_fault(&Fault::Drain { node, on: false }),
            Event::Leave => self.announce_fault(&Fault::Leave { node, down: Duration::ZERO }),
            Event::Check { check, passes } => {
                let index = self.index_of_check(check);
                self.note_trouble(node, Trouble::Check(index), !passes);
            }
            Event::Interfaces(interfaces) => {
                let usable = interfaces.values().filter(|interface| interface.usable).count();
                self.note_trouble(node, Trouble::NoLink(0), usable == 0);
                // The judges do not know which VIPs need which of the test's interfaces.
                self.note_trouble(node, Trouble::Limited, usable > 0 && usable < interfaces.len());
            }
            Event::Limits(limits) => {
                self.note_trouble(node, Trouble::Limited, *limits != Limits::default());
            }
            Event::Foreign(vips) => self.note_trouble(node, Trouble::Occupied, !vips.is_empty()),
            Event::Refused(_) => self.note_trouble(node, Trouble::Refusing, true),
            Event::Offers { .. } => {
                self.note_trouble(node, Trouble::Withdrawn, true);
                self.note_undocumented_change();
            }
            Event::Form(_) | Event::Recorded(_) | Event::Abandon => self.note_undocumented_change(),
            _ => {}
        }
    }

    /// Tells the judges of a fault that the caller carries out.
    pub(super) fn announce_fault(&mut self, fault: &Fault) {
        self.excuse_fault(fault);
        self.note_fault(fault);
    }

    fn note_trouble(&mut self, node: usize, trouble: Trouble, on: bool) {
        if self.machines[node].troubles.contains(&trouble) == on {
            return;
        }
        self.announce_fault(&Fault::Trouble { node, trouble, on });
        if on {
            self.machines[node].troubles.insert(trouble);
        } else {
            self.machines[node].troubles.remove(&trouble);
        }
    }

    fn index_of_check(&mut self, check: &CheckName) -> usize {
        self.checks.iter().position(|known| known == check).unwrap_or_else(|| {
            self.checks.push(check.clone());
            self.checks.len() - 1
        })
    }

    /// Notes a change for which the manual gives no time. Outages and moves are judged again once
    /// the cluster has healed.
    pub(super) fn note_undocumented_change(&mut self) {
        self.disturbed_at = self.now;
        self.availability.suspend();
        self.note_change();
    }

    /// The manifests that any node has loaded last count as the newest commit.
    fn note_loaded(&mut self, node: usize, generation: &Arc<Generation>) {
        if generation.digest() != self.generation.digest() {
            self.adopt(generation);
        }
        self.generation = generation.clone();
        self.machines[node].last_good = Some(generation.clone());
        if self.machines[node].edition != self.commit.edition {
            self.note_undocumented_change();
        }
        for machine in &mut self.machines {
            if machine.last_good.as_ref().is_some_and(|it| it.digest() == generation.digest()) {
                machine.edition = self.commit.edition;
            }
        }
    }

    fn adopt(&mut self, generation: &Generation) {
        let desired = &generation.desired;
        let declared = desired.nodes.keys().filter_map(|name| self.indices.get(name));
        self.commit.declared = declared.copied().collect();
        self.commit.pools = desired.pools.clone();
        self.commit.failover = desired.cluster.failover;
        self.commit.tie_breaker = desired.cluster.tie_breaker;
        self.commit.edition += 1;
        self.were_available.extend(self.commit.available());
        let vips = desired.pools.values().flat_map(|pool| &pool.addresses);
        self.status = StatusWatch::new(vips.copied());
    }

    /// Whether a node will get VIPs at the end of a wait. The judges do not know when the wait of a
    /// new member began.
    fn awaits_share(&self, machine: &Machine) -> bool {
        let Some(engine) = &machine.engine else { return false };
        let spare_for = engine.protocol().own_eligibility().spare.iter();
        let mut pools = spare_for.filter_map(|name| self.commit.pools.get(name));
        pools.any(|pool| pool.failback != Failback::Manual)
    }

    /// A test has no episodes that end its faults. So outages and moves are judged as soon as a
    /// sound cluster of all declared nodes serves the newest commit.
    pub(super) fn notice_healing(&mut self) {
        if !self.is_manual() || self.availability.is_demanded() {
            return;
        }
        let is_healed = self.is_flawless()
            && self.commit.declared.len() == self.generation.desired.nodes.len()
            && self.machines.iter().all(|machine| {
                machine.troubles.is_empty()
                    && machine.clone.is_none()
                    && !self.awaits_share(machine)
                    && machine.edition == self.commit.edition
            })
            && self.straggler().is_none()
            && self.status.oldest_outage().is_none();
        if is_healed {
            self.were_available = self.commit.available().collect();
            self.demand_availability();
        }
    }
}
