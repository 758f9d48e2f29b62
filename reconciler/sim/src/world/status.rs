//! Compares what the nodes tell an operator with what a client sees: the assessment, `Ready`, and
//! the answer of `may-stop`.
//!
//! The client's probes only read the world. They draw no random numbers and add no events, so they
//! change no trace.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::World;
use crate::addresses::{segment_with, vip};
use crate::node::Trouble;
use crate::operator::{self, looks_well, obstacles_to_stop};
use crate::report::Breach;

/// The time between two probes of a VIP.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of probed VIPs. The first ones include every kind of address.
const MAX_PROBED: usize = 32;

/// The time between two looks at `Ready` during an outage. A report costs as much as many steps.
const READY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum outage between an approved stop and the successor's first answer.
const MAX_HANDOVER: Duration = Duration::from_millis(300);

/// The time after an approved stop in which an outage counts against `may-stop`.
const STOP_WATCHED: Duration = Duration::from_secs(5);

/// The state of the client's probes, and the statements that they test.
#[derive(Default)]
pub(super) struct StatusWatch {
    probed: Vec<Vip>,
    next_probe: Instant,
    next_look: Instant,
    /// The first lost probe of each VIP that is unreachable now.
    outages: BTreeMap<Vip, Instant>,
    /// For a node that says `Ready=True` during the outage of a VIP: when it must have noticed.
    ready_deadlines: BTreeMap<(usize, Vip), Instant>,
    approved_stop: Option<ApprovedStop>,
}

impl StatusWatch {
    /// Begins to probe the first of these VIPs.
    pub(crate) fn new(vips: impl Iterator<Item = Vip>) -> Self {
        Self { probed: vips.take(MAX_PROBED).collect(), ..Self::default() }
    }

    /// The VIP that has been unreachable for the longest time, with its first lost probe.
    pub(crate) fn oldest_outage(&self) -> Option<(Vip, Instant)> {
        self.outages.iter().map(|(vip, since)| (*vip, *since)).min_by_key(|(_, since)| *since)
    }

    /// Something else has happened since the last planned stop, so an outage no longer counts
    /// against `may-stop`.
    pub(crate) fn forget_stop(&mut self) {
        self.approved_stop = None;
    }
}

/// A planned stop to which `may-stop` said yes.
struct ApprovedStop {
    node: usize,
    at: Instant,
    /// The VIPs that were reachable before the stop.
    vips: Vec<Vip>,
}

impl World {
    /// Whether a node with a link to the VIP's segment answers for the VIP.
    pub(super) fn is_reachable(&self, vip: Vip) -> bool {
        let segment = segment_with(vip);
        (0..self.kernels.len())
            .any(|node| self.kernels[node].answers(self.now, vip) && self.has_link(node, segment))
    }

    pub(super) fn probed_vips(&self) -> impl Iterator<Item = Vip> + use<> {
        self.status.probed.clone().into_iter()
    }

    /// Probes the VIPs if that is due, and judges the status by the result.
    pub(super) fn probe(&mut self) {
        if self.now < self.status.next_probe {
            return;
        }
        self.status.next_probe = self.now + PROBE_INTERVAL;
        self.note_impairments();
        for vip in self.probed_vips() {
            self.checker.note_sole_holder(vip, &self.kernels);
            if !self.is_reachable(vip) {
                self.status.outages.entry(vip).or_insert(self.now);
            } else if self.status.outages.remove(&vip).is_some() {
                self.status.ready_deadlines.retain(|(_, unreachable), _| *unreachable != vip);
            }
        }
        self.judge_approved_stop();
        self.judge_protected_vips();
        self.judge_promises();
        self.judge_availability();
        if self.now >= self.status.next_look {
            self.status.next_look = self.now + READY_INTERVAL;
            self.judge_readiness();
            self.notice_healing();
        }
    }

    /// No node may keep a green assessment or `Ready=True` while a wanted address is unreachable.
    fn judge_readiness(&mut self) {
        let earlier = std::mem::take(&mut self.status.ready_deadlines);
        if self.has_undetectable_dead_port() {
            return;
        }
        for node in 0..self.machines.len() {
            for (vip, patience) in self.hidden_outages(node) {
                let deadline = match earlier.get(&(node, vip)) {
                    Some(deadline) => *deadline,
                    None => self.now + self.detection_time() + patience,
                };
                if self.now > deadline {
                    self.breach(Breach::FalseReady, vip, node);
                } else {
                    self.status.ready_deadlines.insert((node, vip), deadline);
                }
            }
        }
    }

    /// The unreachable VIPs over which the status looks well, each with the time for which it
    /// may wait for a paused owner.
    fn hidden_outages(&self, node: usize) -> Vec<(Vip, Duration)> {
        let machine = &self.machines[node];
        let Some(engine) = machine.running_engine() else { return Vec::new() };
        let Some(generation) = engine.in_force() else { return Vec::new() };
        let mut outages = Vec::new();
        for vip in self.status.outages.keys() {
            if let Some(pool) = generation.pool_of(*vip) {
                outages.push((*vip, generation.desired.wait(pool)));
            }
        }
        if outages.is_empty() {
            return outages;
        }
        let status = operator::status(&engine.report(machine.local(self.now)), self.source(node));
        if looks_well(&status) { outages } else { Vec::new() }
    }

    /// Whether the node runs, and `rendezvip may-stop` says yes there.
    pub(super) fn may_stop(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let Some(engine) = machine.running_engine() else { return false };
        let obstacles = obstacles_to_stop(&engine.report(machine.local(self.now)));
        if self.explains() {
            println!(
                "{:?} {} has these obstacles to a stop: {obstacles:?}",
                self.now,
                engine.protocol().me()
            );
        }
        obstacles.is_empty()
    }

    /// Asks `may-stop` just before a planned stop. After a yes, the probes watch the VIPs until the
    /// next fault.
    pub(super) fn ask_before_stop(&mut self, node: usize) {
        let is_approved = self.is_predictable() && self.may_stop(node);
        self.note_change();
        if is_approved {
            let vips = self.probed_vips().filter(|vip| self.is_reachable(*vip)).collect();
            self.status.approved_stop = Some(ApprovedStop { node, at: self.now, vips });
            self.report.approved_stops += 1;
        }
    }

    /// Whether a node can know the effect of its stop: the last fault has had time to show, and
    /// nothing fails at random or at first use.
    pub(super) fn is_predictable(&self) -> bool {
        self.now > self.changed_at.max(self.network.silent_until) + self.detection_time()
            && !self.network.is_lossy()
            && !self.has_undetectable_dead_port()
            && self.forge.faults == 0
            && self.neighbours.stranger.is_none()
            && self
                .machines
                .iter()
                .all(|machine| machine.paused_until.is_none() && machine.pause_in_step.is_none())
            && self.machines.iter().all(|machine| !machine.troubles.contains(&Trouble::Refusing))
    }

    fn judge_approved_stop(&mut self) {
        let Some(stop) = self.status.approved_stop.take() else { return };
        if self.now > stop.at + STOP_WATCHED {
            return;
        }
        for vip in &stop.vips {
            let Some(since) = self.status.outages.get(vip) else { continue };
            if self.now.since(*since) >= MAX_HANDOVER {
                self.breach(Breach::UnsafeStop, *vip, stop.node);
                return;
            }
        }
        self.status.approved_stop = Some(stop);
    }

    /// In a healed cluster with a voter to spare and a second carrier for each VIP, every node may
    /// stop.
    pub(super) fn judge_refusals(&mut self) {
        let has_successors =
            (0..self.commit.vips).all(|index| self.commit.possible_owners(index).count() > 1);
        if self.commit.declared.len() < 3 || !has_successors || !self.is_predictable() {
            return;
        }
        for node in self.commit.declared.clone() {
            if !self.may_stop(node) {
                self.breach(Breach::RefusedStop, vip(0), node);
            }
        }
    }
}
