//! Faults, attacks and commits, as they hit the simulated machines.
//!
//! In: a [`Fault`]. Out: changes of machines, links and the repository. Not here: when they come
//! (`episodes`), how they are drawn (`faults`, `attacks`, `commits`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::{Configuration, Forming};
use rendezvip_manifest::desired::TieBreaker;
use rendezvip_membership::protocol::outlives;
use rendezvip_membership::timing::Timing;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::time::Instant;

use super::{ALONE_WITHIN, Occurrence, World};
use crate::Faults;
use crate::attacks::Attack;
use crate::builds::Build;
use crate::commits::Commit;
use crate::disk::Disk;
use crate::faults::Fault;

/// Time after which a daemon stops although no other node has taken its VIPs.
const HANDOVER: Duration = Duration::from_millis(1500);

impl World {
    pub(super) fn next_fault(&mut self, episode: u64) {
        if self.healing || episode != self.report.episodes {
            return;
        }
        let node = self.random.pick(self.machines.len());
        self.inject_at(node);
        let next = self.rates.next_in(&mut self.random);
        self.after(next, Occurrence::NextFault { episode });
    }

    /// A view or the voters have just changed on `node`: injects a fault there or on another node.
    pub(super) fn aim(&mut self, node: usize) {
        if !matches!(self.options.faults, Faults::All | Faults::Churn) {
            return;
        }
        let node =
            if self.random.below(2) == 0 { node } else { self.random.pick(self.machines.len()) };
        self.inject_at(node);
    }

    fn inject_at(&mut self, node: usize) {
        let fault = if self.options.faults == Faults::Churn {
            self.draw_churn_fault(node)
        } else {
            self.rates.fault(&mut self.random, node, self.machines.len(), self.options.vips)
        };
        self.inject(fault);
    }

    /// Injects a fault, and measures the outage if a host of a calm cluster dies.
    pub(super) fn inject(&mut self, fault: Fault) {
        let quiet = |since: Instant| self.now.since(since) > Duration::from_secs(4);
        // A node that has just booted waits, and the others wait for it.
        let calm = quiet(self.disturbed_at)
            && self.machines.iter().all(|m| m.engine.is_some() && quiet(m.up_since));
        let Fault::KillHost { node, down } = fault else { return self.strike(fault) };
        let lost = self.kernels[node].held.clone();
        self.strike(fault);
        if calm {
            for vip in lost {
                self.checker.lost(self.now, vip);
            }
            let engines = self.machines.iter().filter_map(|machine| machine.engine.as_ref());
            let slowest = engines.map(|engine| engine.protocol().asked_lease()).max();
            if down > ALONE_WITHIN && slowest <= Some(Timing::default().lease) {
                self.after(ALONE_WITHIN, Occurrence::JudgeAlone { node, since: self.now });
            }
        }
    }

    fn remove_addresses(&mut self, node: usize) {
        let vips = self.kernels[node].held.clone();
        self.kernels[node].removed.extend(&vips);
        self.step(node, Event::Removed(vips.into_iter().collect()));
    }

    /// Injects a fault, which excuses the leases that end soon afterwards.
    pub(super) fn strike(&mut self, fault: Fault) {
        self.excuse_fault(&fault);
        self.apply(fault);
    }

    /// Lets a fault that is about to begin explain lost leases and second owners.
    pub(super) fn excuse_fault(&mut self, fault: &Fault) {
        if self.explains() {
            println!("{:?} fault: {fault:?}", self.now);
        }
        self.disturbed_at = self.now;
        self.checker.forget();
        self.note_overlap(fault);
        if !matches!(fault, Fault::Pause { span, .. } if self.is_survived(*span)) {
            for node in 0..self.machines.len() {
                self.excuse(node, Duration::from_secs(2));
            }
        }
    }

    /// A fault begins, faults end, or a node loads a commit.
    pub(super) fn note_change(&mut self) {
        self.is_single_fault = self.is_flawless();
        self.changed_at = self.now;
        self.status.forget_stop();
        self.promises.clear();
    }

    /// Tells the judges of a fault that is about to begin.
    pub(super) fn note_fault(&mut self, fault: &Fault) {
        self.availability.note_fault(self.now, fault);
        self.sole_voter.note_fault(self.now, fault);
        self.causes.note_fault(self.now, fault);
        self.note_drain(fault);
        match *fault {
            Fault::Leave { node, .. } => self.ask_before_stop(node),
            Fault::Dead(node) | Fault::KillHost { node, .. } => self.ask_before_death(node),
            // The restart is a planned stop, which comes here again.
            Fault::OtherBuild { .. } => {}
            _ => self.note_change(),
        }
    }

    /// Carries out a fault.
    #[expect(clippy::too_many_lines, reason = "one short arm for each fault")]
    pub(super) fn apply(&mut self, fault: Fault) {
        self.note_fault(&fault);
        let nodes = self.machines.len();
        match fault {
            Fault::KillProcess { node, down } => {
                let helper_survives = self.order.is_multiple_of(2);
                if helper_survives {
                    self.wake_cleanup_helper(node);
                }
                self.restart(node, false, down);
            }
            Fault::KillHost { node, down } => self.restart(node, true, down),
            Fault::Reinstall { node, down } => self.reinstall(node, down),
            Fault::KillAll { down } => {
                for node in 0..nodes {
                    let down = down + Duration::from_millis(self.random.below(400));
                    self.restart(node, self.order.is_multiple_of(2), down);
                }
            }
            Fault::Dead(node) => self.stop(node, true),
            Fault::Pause { node, span, in_step } => self.pause(node, span, in_step),
            Fault::Leave { node, down } => {
                self.step(node, Event::Leave);
                self.report_after(HANDOVER, node, Event::Abandon);
                self.after(down, Occurrence::Boot { node });
            }
            // No write begins while the fault lasts.
            Fault::DiskHangs(_) => {}
            Fault::Cut(links) => self.network.cut(&links),
            Fault::Mend(links) => self.network.mend_some(&links),
            Fault::Port(node, port) => self.set_port(node, port),
            Fault::Firewall(node, firewall) => self.set_firewall(node, firewall),
            Fault::Blip(span) => self.blip(span),
            Fault::WearOut(node) => self.wear_out(node),
            Fault::Drain { node, on } => {
                self.step(node, if on { Event::Drain } else { Event::Resume })
            }
            Fault::Trouble { node, trouble, on } => self.set_trouble(node, trouble, on),
            Fault::Flush(node) => self.remove_addresses(node),
            Fault::Stranger(index) => self.add_stranger(index),
            Fault::Freeze { node, span } => self.freeze(node, span),
            Fault::OtherBuild { node, down } => {
                let machine = &mut self.machines[node];
                machine.installed =
                    if machine.build == Build::OWN { self.first_build } else { Build::OWN };
                self.apply(Fault::Leave { node, down });
            }
            Fault::Hiccup(span) => {
                self.network.silent_until = self.network.silent_until.max(self.now + span)
            }
            Fault::Hold(hold) => {
                if let Some(branch) = &mut self.branch {
                    branch.give_order(hold, self.commit.edition);
                }
            }
            Fault::WaitingCommit { soaks } => {
                let mut commit = self.commit.changed(&mut self.random, nodes, self.options.vips);
                commit.rollout.hold = !soaks;
                commit
                    .rollout
                    .after
                    .extend(soaks.then(|| ClusterName::new("staging").expect("a name")));
                self.push_to_all(commit);
            }
            Fault::Rewrite => {
                if let Some(branch) = &mut self.branch {
                    branch.rewrite(self.commit.edition + 1);
                }
                self.apply(Fault::Commit);
            }
            Fault::Speak(node) => {
                if let Some(generation) =
                    self.machines[node].engine.as_ref().and_then(|it| it.newest().cloned())
                {
                    self.step(node, Event::Loaded(generation));
                }
            }
            Fault::GitAway { node, on } => {
                self.machines[node].git_away = on;
                if !on {
                    self.load_after(Duration::ZERO, node);
                }
            }
            Fault::Commit => {
                let commit = self.commit.changed(&mut self.random, nodes, self.options.vips);
                self.push_to_all(commit);
            }
            Fault::SetChange => {
                let mut commit = self.commit.next();
                commit.change_set(&mut self.random, nodes);
                self.push_to_all(commit);
            }
            Fault::Declare { names, by, within } => {
                let first = self.first_commit.clone();
                self.push_to(Commit { declared: names, ..first }, &by, within);
            }
            Fault::Pace { heartbeat, by, within } => {
                let mut commit = self.first_commit.clone();
                commit.failover.heartbeat = heartbeat;
                commit.failover.adapts = false;
                self.push_to(commit, &by, within);
            }
            Fault::Form { node, names } => {
                // The operator makes sure that all others are off and stay off. An earlier fault
                // may have started one, or may do so soon.
                let others: BTreeSet<usize> =
                    (0..nodes).filter(|other| !names.contains(other)).collect();
                if others.iter().all(|other| self.machines[*other].engine.is_none()) {
                    self.kept_off = others;
                    self.step(
                        node,
                        Event::Form(names.into_iter().map(|it| self.commit.name(it)).collect()),
                    );
                }
            }
            Fault::MistakenForm { node, names } => {
                self.checker.begin_split(self.now);
                self.step(
                    node,
                    Event::Form(names.into_iter().map(|it| self.commit.name(it)).collect()),
                );
            }
            Fault::WhenItWrites { node, odd, then } => self.armed.push((node, odd, then)),
        }
        // A fault may begin and end between two probes.
        self.note_unfit_nodes();
    }

    fn restart(&mut self, node: usize, kernel_too: bool, down: Duration) {
        self.stop(node, kernel_too);
        self.after(down, Occurrence::Boot { node });
    }

    /// The latest voters on any disk, in several versions if changes crossed.
    pub(super) fn latest_voters(&self) -> Vec<&Configuration> {
        let on_disk =
            || self.machines.iter().filter_map(|machine| machine.disk.holds.configuration.as_ref());
        let latest = on_disk().map(|configuration| configuration.number).max();
        on_disk().filter(|configuration| Some(configuration.number) == latest).collect()
    }

    /// The machines whose disks are not empty.
    pub(super) fn with_disks(&self) -> BTreeSet<NodeName> {
        let all = self.machines.iter().enumerate();
        all.filter(|(_, machine)| machine.disk.holds.configuration.is_some())
            .map(|(node, _)| self.commit.name(node))
            .collect()
    }

    /// Do the latest voters, and those that follow, keep a majority of their disks without this
    /// one? Otherwise an operator would have to decide.
    pub(super) fn can_do_without_disk(&self, node: usize) -> bool {
        let mut full = self.with_disks();
        full.remove(&self.commit.name(node));
        let next = Configuration::first(self.generation.names());
        let mut voters = self.latest_voters().into_iter().chain([&next]);
        voters.all(|voters| self.has_enough_disks(voters, &full))
    }

    /// Whether these disks decide who the voters are. One of a pair teaches the other.
    pub(super) fn has_enough_disks(
        &self,
        voters: &Configuration,
        full: &BTreeSet<NodeName>,
    ) -> bool {
        let is_pair = voters.is_pair() && self.first_commit.tie_breaker == TieBreaker::Git;
        voters.majority(|voter| full.contains(voter))
            || (is_pair && !voters.current.is_disjoint(full))
    }

    /// A machine that is down gets an empty disk.
    pub(super) fn wipe(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        machine.disk = Disk::default();
        machine.last_good = None;
        if let Some(branch) = &mut self.branch {
            branch.wipe(node);
        }
        machine.damped.clear();
        machine.ticket_seen = 0;
        machine.owners = rendezvip_placement::Owners::default();
    }

    /// The daemon is about to die, and its cleanup helper will send the goodbye.
    pub(super) fn wake_cleanup_helper(&mut self, node: usize) {
        let Some(engine) = &self.machines[node].engine else { return };
        let epoch = engine.protocol().epoch();
        let words = Arc::new(engine.protocol().last_words());
        let after = Duration::from_micros(self.random.between(200, 30_000));
        self.after(after, Occurrence::CleanupHelper { node, epoch, words });
    }

    /// The machine comes back with an empty disk, unless that would be one too many.
    fn reinstall(&mut self, node: usize, down: Duration) {
        self.restart(node, true, down);
        if self.options.faults == Faults::All && !self.can_do_without_disk(node) {
            return;
        }
        self.wipe(node);
    }

    /// Commits this, and lets the nodes `by` load it in at most `within` milliseconds.
    pub(super) fn push_to(&mut self, commit: Commit, by: &BTreeSet<usize>, within: u64) {
        self.push(Commit { edition: self.commit.edition + 1, ..commit });
        for node in by {
            let delay = Duration::from_micros(self.random.below(within * 1000));
            self.load_after(delay, *node);
        }
    }

    /// Plans an attack on a healthy cluster of all nodes, and the healing after it.
    pub(super) fn begin_attack(&mut self, attack: Option<Attack>) {
        let is_drawn = |attack: &Attack| {
            attack.nodes() <= self.machines.len() && *attack != Attack::MistakenForm
        };
        let fit: Vec<Attack> = Attack::ALL.into_iter().filter(is_drawn).collect();
        if fit.is_empty() {
            return self.after(Duration::from_secs(1), Occurrence::Heal);
        }
        let attack = attack.unwrap_or_else(|| match fit[self.random.pick(fit.len())] {
            // Both attacks with `form` share a draw, so that the seeds in tests and comments keep
            // their other attacks.
            Attack::FormedWithout if self.draws.below(2) == 0 => Attack::MistakenForm,
            drawn => drawn,
        });
        let episode = self.report.episodes;
        let nodes = self.machines.len();
        let all: BTreeSet<usize> = (0..nodes).collect();
        let calm = Fault::Declare { names: all.clone(), by: all, within: 50 };
        self.after(Duration::ZERO, Occurrence::Scripted { episode, fault: calm });
        let begin = Duration::from_secs(8);
        let mut end = begin;
        for (at, fault) in attack.faults(&mut self.random, nodes) {
            end = end.max(begin + at);
            self.after(begin + at, Occurrence::Scripted { episode, fault });
        }
        self.after(end + Duration::from_millis(1500), Occurrence::Heal);
    }

    /// Does the lease of a healthy node outlast this stall if the nodes exchange heartbeats in
    /// pairs? Then its end counts.
    fn is_survived(&self, stall: Duration) -> bool {
        stall < Timing::new(self.commit.failover).slack()
    }

    pub(super) fn pause(&mut self, node: usize, span: Duration, in_step: bool) {
        let machine = &mut self.machines[node];
        if machine.engine.is_none() || machine.paused_until.is_some() {
            return;
        }
        let until = self.now + span;
        if in_step {
            machine.pause_in_step = Some(until);
        } else {
            machine.paused_until = Some(until);
            self.at(until, Occurrence::WakeUp { node });
        }
        self.note_pause(node, span);
        if !self.is_survived(span) {
            self.excuse(node, span + Duration::from_secs(2));
        }
    }

    /// Makes this the newest revision. No node has loaded it yet.
    fn push(&mut self, commit: Commit) {
        self.availability.suspend();
        self.commit = commit;
        self.generation = self.commit.generation();
        self.were_available.extend(self.commit.available());
        if let Some(branch) = &mut self.branch {
            branch.push(self.commit.edition, self.generation.clone());
        }
        self.history.declared.insert(self.commit.edition, self.commit.declared.clone());
        self.history
            .first_declared
            .entry(self.commit.declared.clone())
            .or_insert(self.commit.edition);
    }

    pub(super) fn push_to_all(&mut self, commit: Commit) {
        self.push(commit);
        for node in 0..self.machines.len() {
            let delay = Duration::from_millis(
                [0, 5, 300, 3000][self.random.pick(4)] + self.random.below(50),
            );
            self.load_after(delay, node);
        }
    }

    /// The nodes that may form a cluster, by the history of a revision.
    pub(super) fn may_form(&self, edition: u64, generation: &Generation) -> Event {
        if self.options.faults == Faults::Churn {
            let forming = if edition == 0 { Forming::All } else { Forming::ByHand };
            return Event::MayForm(generation.names(), forming);
        }
        let now = &self.history.declared[&edition];
        let mut forming = Forming::Majority;
        for (before, _) in self
            .history
            .first_declared
            .iter()
            .filter(|(before, first)| *before != now && **first < edition)
        {
            forming = if outlives(before, now) || forming == Forming::ByHand {
                Forming::ByHand
            } else {
                Forming::All
            };
        }
        Event::MayForm(generation.names(), forming)
    }

    pub(super) fn load_after(&mut self, delay: Duration, node: usize) {
        let generation = self.generation.clone();
        self.after(delay, Occurrence::Load { node, edition: self.commit.edition, generation });
    }
}
