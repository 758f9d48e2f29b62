//! Judges the moves that a client sees. A fault explains only the moves away from the node that has
//! it (I11).
//!
//! A needless move fails the run, unless faults overlapped. Then the report only counts it.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_manifest::desired::{Failback, IfAllFail, Partition, Pool, PoolKind};
use rendezvip_manifest::release_0_7::Defaults;
use rendezvip_membership::timing::Timing;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::World;
use super::everyday::PROVIDER;
use super::lost_links::LostLinks;
use super::verdict::RECOVERY;
use crate::addresses::segment_with;
use crate::faults::Fault;
use crate::node::Trouble;
use crate::report::{Breach, Violation};

/// Time after the end of a fault in which it still explains a move, and overlaps with a new fault.
pub(super) const AFTERMATH: Duration = Duration::from_secs(10);

/// Time in which a woken node renews a lease that is about to end.
const RENEWAL: Duration = Duration::from_millis(20);

/// The facts that can explain a move.
#[derive(Default)]
pub(super) struct Moves {
    /// By node and VIP: the last time at which the node had a reason to lose that VIP.
    unfit_at: BTreeMap<(usize, Vip), Instant>,
    resumed_at: BTreeMap<usize, Instant>,
    restarted_at: BTreeMap<usize, Instant>,
    /// By node: the end of its last pause, and the total of its pauses since it was last steady.
    pauses: BTreeMap<usize, (Instant, Duration)>,
    lost_links: LostLinks,
    /// A node of a pair had VIPs when its firewall caused a tie, so either node may win.
    is_tie_of_owners: bool,
    /// By node: the defaults of the manifests that it has loaded last.
    defaults: BTreeMap<usize, Defaults>,
    /// The last time at which a node changed its defaults. That moves VIPs, as a commit does.
    defaults_changed_at: Option<Instant>,
    /// The start of the latest fault.
    began_at: Option<Instant>,
    /// The latest death of a host.
    died_at: Option<Instant>,
    /// A fault that begins before this time overlaps with an earlier one.
    calm_from: Instant,
    do_faults_overlap: bool,
}

impl Moves {
    /// `resume` brings back the VIPs that a node had before its drain, except with
    /// `failback: manual`. It also ends the damping.
    pub(crate) fn note_resume(&mut self, now: Instant, node: usize) {
        self.resumed_at.insert(node, now);
    }

    /// A restart brings back the VIPs of active-standby pools that have the default `failback`.
    pub(crate) fn note_restart(&mut self, now: Instant, node: usize) {
        self.restarted_at.insert(node, now);
    }

    pub(crate) fn note_defaults(&mut self, now: Instant, node: usize, defaults: Defaults) {
        if self.defaults.insert(node, defaults).is_some_and(|before| before != defaults) {
            self.defaults_changed_at = Some(now);
        }
    }

    pub(crate) const fn note_tie_of_owners(&mut self) {
        self.is_tie_of_owners = true;
    }

    fn note_unfit(&mut self, node: usize, vip: Vip, until: Instant) {
        let unfit_at = self.unfit_at.entry((node, vip)).or_default();
        *unfit_at = until.max(*unfit_at);
    }
}

impl World {
    /// Notes whether a fault that is about to be injected overlaps with an earlier one. Faults that
    /// begin at the same instant have one cause, such as the restart of a switch. Deaths overlap
    /// all the same, because the survivors notice them one by one.
    pub(super) fn note_overlap(&mut self, fault: &Fault) {
        let is_death =
            matches!(fault, Fault::Dead(_) | Fault::KillHost { .. } | Fault::Reinstall { .. });
        let is_further_death = is_death && self.moves.died_at == Some(self.now);
        if is_death {
            self.moves.died_at = Some(self.now);
        }
        if self.is_repair(fault) || (self.moves.began_at == Some(self.now) && !is_further_death) {
            return;
        }
        let overlaps = self.now < self.moves.calm_from;
        if overlaps && !self.moves.do_faults_overlap && self.are_moves_judged() {
            self.report.overlaps += 1;
        }
        self.moves.do_faults_overlap = overlaps;
        self.moves.began_at = Some(self.now);
        self.moves.calm_from = self.now + AFTERMATH;
    }

    fn is_repair(&self, fault: &Fault) -> bool {
        match fault {
            Fault::Port(node, _) => !self.network.forwards(*node),
            Fault::Drain { on, .. } | Fault::Trouble { on, .. } | Fault::GitAway { on, .. } => !on,
            Fault::Mend(_) | Fault::Firewall(_, None) => true,
            _ => false,
        }
    }

    /// Random runs without a site have their own, stricter trials (`verdict`).
    const fn are_moves_judged(&self) -> bool {
        self.site.is_some() || !self.has_episodes
    }

    /// The link that carries a node's heartbeats has gone or returned.
    pub(super) fn note_carrier(&mut self, node: usize, has_carrier: bool) {
        if !has_carrier {
            return self.moves.lost_links.note_loss(self.now, node);
        }
        let reports = |peer: usize, since: Instant| {
            let machine = &self.machines[peer];
            // A new daemon knows of no loss, and `resume` forgets it.
            machine.engine.is_some()
                && machine.up_since < since
                && self.moves.resumed_at.get(&peer).is_none_or(|resumed| *resumed < since)
        };
        let heartbeat = self.commit.failover.heartbeat;
        self.moves.lost_links.note_return(self.now, node, heartbeat, reports);
    }

    /// Notes the VIPs that a node may lose because of a pause that begins now.
    pub(super) fn note_pause(&mut self, node: usize, span: Duration) {
        let ends_lease = self.now + span + RENEWAL >= self.kernels[node].until;
        let (ended, total) = self.moves.pauses.entry(node).or_default();
        if self.now >= *ended + RECOVERY + self.generation.desired.longest_patience() {
            *total = Duration::ZERO;
        }
        *ended = self.now + span;
        *total += span + RECOVERY;
        let spent = *total;
        // The patience counts from the last heartbeat before the pause.
        let heartbeat = self.commit.failover.heartbeat;
        let silence = spent - RECOVERY + heartbeat;
        let limit = self.moves.lost_links.limit(self.now, node, heartbeat);
        // Beside a node of 0.7.0, a pool that names no kind does not wait for a paused owner.
        let defaults = self.moves.defaults.get(&node);
        let reading = defaults.and_then(|it| self.generation.desired.other_reading(*it));
        for vip in self.probed_vips() {
            let pool = self.commit.pool_of(vip);
            // For an `available` VIP, a peer does not wait for the part of a lease that git adds.
            let seems_silent = pool.partition == Partition::Available
                && span >= Timing::new(self.commit.failover).slack();
            let wait = match &reading {
                Some(it) => (it.pools.values())
                    .find(|pool| pool.addresses.contains(&vip))
                    .map_or(Duration::ZERO, |pool| it.wait(pool)),
                None => self.generation.desired.wait(pool),
            };
            let outlasts_patience = spent >= wait || limit.is_some_and(|limit| silence >= limit);
            if (ends_lease || seems_silent) && outlasts_patience {
                self.moves.note_unfit(node, vip, self.now + span);
            }
        }
    }

    /// Notes the VIPs that each node may lose because of the faults that last now.
    pub(super) fn note_unfit_nodes(&mut self) {
        if !self.are_moves_judged() {
            return;
        }
        if self.firewalls.is_empty() {
            self.moves.is_tie_of_owners = false;
        }
        if !self.has_any_fault() {
            return;
        }
        self.moves.calm_from = self.now + AFTERMATH;
        for node in 0..self.machines.len() {
            for vip in self.probed_vips() {
                if self.is_unfit(node, vip) {
                    self.moves.note_unfit(node, vip, self.now);
                }
            }
        }
    }

    fn has_any_fault(&self) -> bool {
        let has_faulty_host = self.machines.iter().enumerate().any(|(node, machine)| {
            !self.is_in_service(node) || machine.git_away || !machine.troubles.is_empty()
        });
        has_faulty_host || self.network.has_cuts() || !self.firewalls.is_empty()
    }

    /// Whether the node has a reason to lose the VIP, other than a pause.
    fn is_unfit(&self, node: usize, vip: Vip) -> bool {
        let machine = &self.machines[node];
        let pool = self.commit.pool_of(vip);
        let has_trouble = machine.troubles.iter().any(|trouble| match *trouble {
            // A silent provider affects all nodes alike.
            Trouble::Check(PROVIDER) => pool.if_all_fail == IfAllFail::Release,
            Trouble::NoLink(segment) | Trouble::DeadPort(segment) => {
                pool.together || segment == segment_with(vip)
            }
            _ => true,
        });
        has_trouble
            || machine.engine.is_none()
            || machine.was_told_to_stop
            || machine.was_told_to_drain
            || !self.network.forwards(node)
            || self.is_cut_off(node)
            || self.is_filtered(node, pool)
    }

    /// A cut between a node of the majority and one outside it counts only against the latter.
    fn is_cut_off(&self, node: usize) -> bool {
        (0..self.machines.len())
            .filter(|peer| self.network.is_cut(node, *peer) || self.network.is_cut(*peer, node))
            .any(|peer| !self.has_majority(node) || self.has_majority(peer))
    }

    /// Whether a firewall may cost the node VIPs of the pool. Beacons keep the `available` VIPs of
    /// a pair on their owners.
    fn is_filtered(&self, node: usize, pool: &Pool) -> bool {
        if pool.partition == Partition::Available && self.can_agree_despite_firewalls() {
            return false;
        }
        self.firewalls.contains_key(&node) || self.moves.is_tie_of_owners
    }

    fn is_recent(&self, time: Option<&Instant>) -> bool {
        time.is_some_and(|time| self.now <= *time + AFTERMATH)
    }

    /// The client's answers for the VIP now come from another node.
    pub(super) fn judge_new_server(&mut self, vip: Vip, former: usize, successor: usize) {
        if !self.are_moves_judged() || self.is_move_explained(vip, former, successor) {
            return;
        }
        let needless = Violation { at: self.now, vip, nodes: [former, successor] };
        if !self.moves.do_faults_overlap || self.now > self.moves.calm_from {
            return self.breach(Breach::Unexplained, vip, successor);
        }
        if self.explains() {
            println!("{:?} needless move: {vip}, node {}", self.now, self.commit.name(successor));
        }
        self.report.needless_moves.push(needless);
    }

    /// Whether the node has just completed the pool's `failback.after` since its last fault.
    /// `Failbacks` knows only the waits that an engine reports, such as damped ones.
    fn has_awaited_failback(&self, node: usize, vip: Vip) -> bool {
        let Failback::After(delay) = self.commit.pool_of(vip).failback else { return false };
        let Some(unfit_at) = self.moves.unfit_at.get(&(node, vip)) else { return false };
        // The node's clock may be 1 % fast.
        let due = *unfit_at + delay * 99 / 100;
        (due..=due + self.detection_time()).contains(&self.now)
    }

    fn is_move_explained(&self, vip: Vip, former: usize, successor: usize) -> bool {
        // An `available` pool has two owners while the nodes do not reach each other.
        let is_second_owner = self.commit.pool_of(vip).partition == Partition::Available
            && self.kernels[former].answers(self.now, vip)
            && self.is_recent(self.moves.unfit_at.get(&(successor, vip)));
        // A woken guest answers beside the owner until the rest of its lease ends.
        let is_woken_guest = self.now < self.kernels[successor].overlaps_until
            && self.kernels[former].answers(self.now, vip);
        let is_resumed = self.commit.pool_of(vip).failback != Failback::Manual
            && self.is_recent(self.moves.resumed_at.get(&successor));
        let pool = self.commit.pool_of(vip);
        let is_restarted = pool.kind() == PoolKind::ActiveStandby
            && pool.failback == Pool::default().failback
            && self.is_recent(self.moves.restarted_at.get(&successor));
        is_second_owner
            || is_restarted
            || is_woken_guest
            || self.is_recent(self.moves.unfit_at.get(&(former, vip)))
            || is_resumed
            || self.is_recent(self.moves.defaults_changed_at.as_ref())
            || self.failbacks.is_due(self.now, vip)
            || self.has_awaited_failback(successor, vip)
    }
}
