//! Demands availability while faults last. A VIP that could be served must reach its client within
//! the documented time. `moves` judges each change of the node that answers.
//!
//! `excuses` decides whether a VIP could be served. docs/internals/availability.md has the times.
//! The manual gives none for random loss, commits under way or lost disks, so these suspend the
//! verdict until the cluster has healed.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_manifest::desired::{Failback, Partition, Pool};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::World;
use super::everyday::PROVIDER;
use super::moves::AFTERMATH;
use crate::addresses::segment_with;
use crate::faults::Fault;
use crate::node::Trouble;
use crate::report::{Breach, Excuse};

/// Time beyond the lease in which a successor takes over after a single fault.
const TAKEOVER: Duration = Duration::from_secs(1);

/// Time in which a node judges a dead port that carries no heartbeats, once a request is missing.
const SERVICE_PORT_CHECK: Duration = Duration::from_secs(2);

/// Time in which nodes serve again after they have booted or found each other.
const RECOVERY: Duration = Duration::from_secs(5);

/// Interval at which a waiting node of a pair asks the git server again.
const GIT_RETRY: Duration = Duration::from_secs(10);

/// The longest lease that repeated stalls can cause, with the margin for a tie.
const MAX_LEASE: Duration = Duration::from_millis(3_500);

/// The state of the verdict.
#[derive(Default)]
pub(super) struct Availability {
    /// The manual has a time for everything that happened since the cluster last healed.
    is_demanded: bool,
    /// The faults since the cluster last healed, and the time of the last fault or boot.
    faults: usize,
    changed_at: Instant,
    /// The holder of the ticket won it from behind a dead port, against a sound peer.
    is_win_undeserved: bool,
    /// Since the cluster last healed, nodes that clients reach have been without both heartbeats
    /// and beacons from each other.
    was_split: bool,
    vips: BTreeMap<Vip, Service>,
    /// The last time at which each node was out of service, failed a check, or had a link cut.
    faulty_at: BTreeMap<usize, Instant>,
    /// Nodes that were stopped while their peer ran, until they have been back with it for a while.
    /// Each has the last time at which the two were apart.
    left_to_peer: BTreeMap<usize, Instant>,
}

/// The client's experience with one VIP.
#[derive(Default, Clone, Copy)]
struct Service {
    /// The node that last answered, and when.
    server: Option<usize>,
    served_at: Instant,
    /// The server before that one, for as long as it has kept both the VIP and its carrier. That
    /// node is the second owner of an `available` VIP, and may be the one that remains.
    displaced: Option<usize>,
    /// The end of the wait that the excuses for the present outage allow.
    excused_until: Instant,
    /// The longest lease during the present outage.
    lease: Duration,
}

impl Availability {
    pub(crate) const fn is_win_undeserved(&self) -> bool {
        self.is_win_undeserved
    }

    /// Whether the node has stopped as planned, so that its peer may serve alone.
    pub(crate) fn has_left_to_peer(&self, node: usize) -> bool {
        self.left_to_peer.contains_key(&node)
    }

    pub(crate) const fn was_split(&self) -> bool {
        self.was_split
    }

    pub(crate) const fn is_demanded(&self) -> bool {
        self.is_demanded
    }

    pub(crate) const fn suspend(&mut self) {
        self.is_demanded = false;
    }

    /// A fault begins or ends, or a node boots.
    pub(crate) const fn note_change(&mut self, now: Instant) {
        self.faults += 1;
        self.changed_at = now;
    }

    pub(crate) fn note_fault(&mut self, now: Instant, fault: &Fault) {
        if let Fault::Pause { node, .. } = fault {
            // A pause may begin and end between two probes.
            self.faulty_at.insert(*node, now);
        }
        self.note_change(now);
        self.is_demanded &= fault.has_documented_time();
    }
}

impl World {
    /// Begins the verdict, in a healed cluster that runs the newest commit.
    pub(super) fn demand_availability(&mut self) {
        self.availability.is_demanded = true;
        self.availability.faults = 0;
        self.availability.was_split = false;
        self.availability.changed_at = self.now;
    }

    /// The git server has accepted a claim of this node.
    pub(super) fn judge_win(&mut self, node: usize) {
        let Some(peer) = self.rival_for_ticket(node) else { return };
        self.availability.is_win_undeserved = !self.network.forwards(node)
            && self.has_been_sound(peer)
            && self.availability.faults == 1;
    }

    pub(super) fn has_been_sound(&self, node: usize) -> bool {
        self.availability.faulty_at.get(&node).is_none_or(|at| self.now > *at + AFTERMATH)
    }

    /// Probes the VIPs as a client does, and judges outages and moves.
    pub(super) fn judge_availability(&mut self) {
        if self.network.is_lossy() || self.forge.faults > 0 {
            self.availability.suspend();
        }
        self.note_faulty_nodes();
        self.note_unfit_nodes();
        self.update_sole_voter();
        self.availability.was_split |=
            self.network.has_cuts() || !self.can_agree_despite_firewalls();
        if !self.availability.is_demanded {
            self.availability.vips.clear();
            return;
        }
        for vip in self.probed_vips() {
            if !self.generation.declares(vip) {
                continue;
            }
            let mut before = self.availability.vips.get(&vip).copied().unwrap_or_default();
            before.displaced.take_if(|node| {
                !self.kernels[*node].held.contains(&vip)
                    || !self.has_carrier(*node, segment_with(vip))
            });
            let service = match self.server_of(vip) {
                Some(node) => {
                    if let Some(former) = before.server
                        && former != node
                        && before.displaced != Some(node)
                    {
                        self.judge_new_server(vip, former, node);
                    }
                    let is_available = self.commit.pool_of(vip).partition == Partition::Available;
                    let has_moved = before.server != Some(node);
                    let displaced =
                        if is_available && has_moved { before.server } else { before.displaced };
                    Service {
                        server: Some(node),
                        served_at: self.now,
                        displaced,
                        ..Service::default()
                    }
                }
                None => self.judge_outage(vip, before),
            };
            self.availability.vips.insert(vip, service);
        }
    }

    fn note_faulty_nodes(&mut self) {
        let nodes = self.machines.len();
        for node in 0..nodes {
            // A silent provider affects all nodes alike.
            let has_own_trouble = self.machines[node]
                .troubles
                .iter()
                .any(|trouble| *trouble != Trouble::Check(PROVIDER));
            let has_cut_link = (0..nodes)
                .any(|peer| self.network.is_cut(node, peer) || self.network.is_cut(peer, node));
            self.note_planned_stop(node);
            let is_filtered = self.firewalls.contains_key(&node);
            if has_own_trouble || has_cut_link || is_filtered || !self.is_in_service(node) {
                self.availability.faulty_at.insert(node, self.now);
            }
        }
    }

    fn note_planned_stop(&mut self, node: usize) {
        let Some(peer) = self.rival_for_ticket(node) else { return };
        let has_left = self.machines[node].was_told_to_stop && self.is_up(peer);
        let apart_at = self.availability.left_to_peer.get(&node).copied();
        if has_left || (apart_at.is_some() && !self.has_majority(node)) {
            self.availability.left_to_peer.insert(node, self.now);
        } else if apart_at.is_some_and(|at| self.now > at + RECOVERY) {
            self.availability.left_to_peer.remove(&node);
        }
    }

    /// The node that answers a client for the VIP. At a site, the client keeps sending
    /// to the MAC address that was announced last.
    pub(super) fn server_of(&self, vip: Vip) -> Option<usize> {
        let segment = segment_with(vip);
        let answers = |node: &usize| {
            self.has_link(*node, segment)
                && self.kernels.get(*node).is_some_and(|kernel| kernel.answers(self.now, vip))
        };
        match self.neighbours.cache.get(&vip) {
            Some(mac) if self.site.is_some() => {
                self.neighbours.host_at(segment, *mac).filter(answers)
            }
            _ => (0..self.kernels.len()).find(answers),
        }
    }

    fn judge_outage(&mut self, vip: Vip, mut service: Service) -> Service {
        for machine in &self.machines {
            service.lease = service.lease.max(machine.disk.holds.longest);
        }
        let node = match self.possible_server(vip) {
            Ok(node) => node,
            Err(excuse) => {
                *self.report.excused.entry(excuse).or_default() += 1;
                let has_asked_git = self.rival_for_ticket(0).is_some()
                    && self.commit.pool_of(vip).partition == Partition::Strict
                    && !self.sole_voter.exists()
                    && excuse != Excuse::ChecksFail;
                let retry = if has_asked_git { GIT_RETRY } else { Duration::ZERO };
                service.excused_until = service.excused_until.max(self.now + retry);
                // After a long time without any owner, the next start is no move. Nor does an
                // automatic failback wait while a pool has no owner.
                let has_no_vote =
                    matches!(excuse, Excuse::NoQuorum | Excuse::GitDown | Excuse::TicketHeld);
                let fails_back = self.commit.pool_of(vip).failback != Failback::Manual;
                if self.now > service.served_at + AFTERMATH || (has_no_vote && fails_back) {
                    service.server = None;
                }
                return service;
            }
        };
        let since = service.served_at.max(service.excused_until).max(self.availability.changed_at);
        if self.now > since + self.allowed_outage(node, self.commit.pool_of(vip), service.lease) {
            self.breach(Breach::Unavailable, vip, node);
            service.excused_until = Instant::NEVER;
        }
        service
    }

    /// The documented time in which VIPs leave a dead port that carries no heartbeats. Four nodes a
    /// second test their ports.
    pub(super) fn service_port_time(&self) -> Duration {
        let peers = self.commit.declared.len().saturating_sub(1);
        SERVICE_PORT_CHECK + Duration::from_secs(peers.div_ceil(4) as u64)
    }

    /// The documented time in which this node, or another one, serves a pool again.
    fn allowed_outage(&self, node: usize, pool: &Pool, lease: Duration) -> Duration {
        let has_ticket = self.rival_for_ticket(node).is_some();
        let push = if has_ticket { self.forge.longest_request() } else { Duration::ZERO };
        let lease = lease.min(MAX_LEASE + push * 3 / 2);
        let mut failover = lease.max(self.generation.desired.wait(pool)) + self.slow_disks * 4;
        // All times of the protocol grow with the heartbeat.
        let scale = self.commit.failover.heartbeat.as_millis().div_ceil(100) as u32;
        if self.has_dead_service_port() {
            failover = failover.max(self.service_port_time());
        }
        if self.availability.faults == 1 && !self.network.has_cuts() && self.firewalls.is_empty() {
            return failover + TAKEOVER * scale;
        }
        // A node with a fault of its own claims the ticket late, and may have to read it first.
        let late_claim = if has_ticket { (lease + push) * 2 } else { Duration::ZERO };
        failover + late_claim + RECOVERY * scale
    }
}
