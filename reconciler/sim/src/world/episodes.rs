//! Episodes: faults for a while, then healing, then a check that every VIP is answered for.
//!
//! In: the options of the run. Out: when faults come and end, and VIPs that stay unanswered. Not
//! here: what a fault does (`injection`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_announce::conflict::FORGET;
use rendezvip_engine::Engine;
use rendezvip_engine::event::Event;
use rendezvip_lease::Configuration;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::{HEALING, Occurrence, WORN, World};
use crate::Faults;
use crate::addresses::{index_of, name, vip};
use crate::faults::{Fault, FaultRates};
use crate::node::Machine;
use crate::report::Violation;

/// The length of an episode of [`Faults::Stalls`].
const STALLS: Duration = Duration::from_secs(3_600);

/// Maximum number of views for each node after the faults have ended. Nodes that undo each other's
/// proposals accept thousands.
const MAX_VIEWS: u64 = 200;

impl World {
    pub(super) fn begin_episode(&mut self) {
        self.healing = false;
        self.report.episodes += 1;
        let episode = self.report.episodes;
        self.slow_disks = [1, 1, 10, 300].map(Duration::from_millis)[self.disks.pick(4)];
        match self.options.faults {
            Faults::All if self.is_upgrade_due() => self.begin_upgrade(),
            Faults::All if self.random.below(4) == 0 => self.begin_attack(None),
            Faults::All => {
                self.draw_fault_rates();
                self.network.spares_second_path = episode.is_multiple_of(2);
                self.forge.draw_faults();
                self.begin_copies();
                self.after(self.rates.span, Occurrence::Heal);
                let next = self.rates.next_in(&mut self.random);
                self.after(next, Occurrence::NextFault { episode });
            }
            Faults::Everyday => self.begin_everyday_episode(),
            Faults::Revisions => self.begin_operations(),
            Faults::Churn => self.continue_churn(),
            Faults::Attacks(one) => self.begin_attack(one),
            Faults::Crashes | Faults::Leaves => {
                let node = self.random.pick(self.machines.len());
                let down = Duration::from_secs(3);
                let crash = self.options.faults == Faults::Crashes;
                let leave = Fault::Leave { node, down: down + Duration::from_millis(300) };
                self.inject(if crash { Fault::KillHost { node, down } } else { leave });
                self.after(Duration::from_secs(4), Occurrence::Heal);
            }
            Faults::Cables => {
                let calm = Duration::from_secs(self.random.below(600));
                self.after(
                    calm,
                    Occurrence::UnexcusedFault(Fault::WearOut(WORN.min(self.machines.len() - 1))),
                );
                let worn = Duration::from_secs(self.random.between(30, 300));
                self.after(calm + worn, Occurrence::Heal);
            }
            Faults::Stalls => {
                let draws = &mut self.lasting.draws;
                let mean = Duration::from_secs([5, 60, 600][draws.pick(3)]).as_micros() as u64;
                let mut stalls = Vec::new();
                let mut after = Duration::from_micros(draws.below(mean * 2));
                while after < STALLS {
                    // Each length up to a quarter of a second is half as frequent as half that
                    // length.
                    let most = 1_000 << draws.between(2, 8);
                    let span = Duration::from_micros(draws.between(most / 2, most));
                    stalls.push((
                        after,
                        Fault::Pause {
                            node: draws.pick(self.machines.len()),
                            span,
                            in_step: false,
                        },
                    ));
                    after += Duration::from_micros(draws.below(mean * 2));
                }
                for (after, stall) in stalls {
                    self.after(after, Occurrence::UnexcusedFault(stall));
                }
                self.after(STALLS, Occurrence::Heal);
            }
            Faults::None => self.after(Duration::from_secs(30), Occurrence::Heal),
        }
    }

    /// Draws how often faults come in this episode, and how the network treats datagrams.
    pub(super) fn draw_fault_rates(&mut self) {
        self.rates = FaultRates::draw(&mut self.random, self.options.loss);
        self.network.loss = self.rates.loss;
        self.network.draw_multicast(self.machines.len());
        self.network.twice = self.rates.twice;
        self.network.late = self.rates.late;
        self.network.late_by = self.rates.late_by;
        self.network.latency = self.rates.latency;
        self.network.multicast_loss = self.rates.multicast_loss;
    }

    /// The cable of a node begins to lose datagrams.
    pub(super) fn wear_out(&mut self, node: usize) {
        let wear = self.network.draw_wear();
        if self.explains() {
            println!(
                "{:?} {} loses {wear:?} per mille of what it sends and receives",
                self.now,
                name(node)
            );
        }
        self.disturbed_at = self.now;
        self.excuse(node, Duration::from_secs(600));
        self.network.wear_out(node, self.machines.len(), wear);
    }

    /// VIPs that a node still has although its cable has been bad for half a minute, and others
    /// could have them.
    fn judge_worn(&mut self) {
        let worn = WORN.min(self.machines.len() - 1);
        if self.options.faults == Faults::Cables && self.machines.len() > 2 {
            for vip in self.kernels[worn].held.clone() {
                self.report.unanswered.push(Violation { at: self.now, vip, nodes: [worn; 2] });
            }
        }
    }

    /// Ends all faults but a lasting one.
    pub(super) fn heal(&mut self) {
        if self.explains() {
            println!("{:?} all faults end but {:?}", self.now, self.lasting.faulty);
        }
        self.judge_worn();
        self.note_change();
        self.availability.note_change(self.now);
        self.healing = true;
        self.view_at_healing = self.highest_view();
        self.disturbed_at = self.now;
        self.network.mend();
        self.forge.faults = 0;
        self.armed.clear();
        self.kept_off.clear();
        if matches!(self.options.faults, Faults::All | Faults::Churn) {
            self.network.loss = self.options.loss.unwrap_or(0);
            self.network.twice = 0;
            self.network.late = 0;
            self.network.latency = Duration::ZERO;
            self.network.multicast_loss = 0;
        }
        if let Some(branch) = &mut self.branch {
            branch.clear(self.commit.edition, self.machines.len());
        }
        let patience = self
            .lasting
            .faulty
            .first()
            .cloned()
            .map_or(Duration::ZERO, |faulty| self.make_faulty(faulty));
        // In some episodes an operator resumes every node, else only the drained ones.
        let impatient = self.random.below(2) == 0
            && !matches!(self.options.faults, Faults::Cables | Faults::Everyday);
        for node in 0..self.machines.len() {
            self.excuse(node, Duration::from_secs(2));
            self.machines[node].pause_in_step = None;
            self.machines[node].git_away = self.lasting.has(&Fault::GitAway { node, on: true });
            if self.machines[node].paused_until.is_some() {
                self.machines[node].paused_until = Some(self.now);
                self.wake_up(node);
            }
            if self.machines[node].engine.is_none() {
                let delay = Duration::from_millis(self.random.below(300));
                self.after(delay, Occurrence::Boot { node });
                continue;
            }
            // The service manager kills a node that is leaving, and starts it again.
            if self.machines[node].engine.as_ref().is_some_and(|engine| engine.is_stopping()) {
                self.stop(node, true);
                self.after(Duration::from_millis(100), Occurrence::Boot { node });
                continue;
            }
            let drained = |machine: &Machine| {
                machine.engine.as_ref().is_some_and(|it| it.protocol().is_draining())
            };
            if (impatient || drained(&self.machines[node]))
                && !self.lasting.has(&Fault::Drain { node, on: true })
            {
                self.step(node, Event::Resume);
            }
            for trouble in self.machines[node].troubles.clone() {
                self.set_trouble(
                    node,
                    trouble,
                    self.lasting.has(&Fault::Trouble { node, trouble, on: true }),
                );
            }
            let delay = Duration::from_millis(self.random.below(500));
            self.load_after(delay, node);
        }
        // The nodes remember a foreign host for a while.
        let forgetting = if self.remove_stranger() { FORGET } else { Duration::ZERO };
        self.after(patience.max(forgetting) + self.healing(), Occurrence::Judge);
    }

    /// Injects a lasting fault. Returns how long the other nodes wait for this one.
    fn make_faulty(&mut self, (node, fault): (usize, Fault)) -> Duration {
        let patience = fault.patience();
        self.excuse(node, patience + HEALING);
        if let Fault::Cut(links) = &fault
            && let [(_, other), (from, _)] = links[..]
            && other == from
        {
            self.excuse(other, HEALING);
        }
        self.apply(fault);
        patience
    }

    /// Time for healing. All times of a cluster scale with its heartbeat, which may double where
    /// commits change it.
    fn healing(&self) -> Duration {
        HEALING * if self.commit.changes_pace { 2 } else { 1 }
    }

    /// One machine is dead and there was no other fault: checks that the survivors serve what they
    /// may serve alone.
    pub(super) fn judge_alone(&mut self, dead: usize, since: Instant) {
        let disturbed = self.disturbed_at != since || !self.network.is_whole();
        if disturbed || self.machines[dead].engine.is_some() || self.neighbours.stranger.is_some() {
            return;
        }
        let wanted: Vec<Vip> = self
            .commit
            .available()
            .filter(|vip| self.must_be_served_alone(index_of(*vip)))
            .collect();
        let unanswered = self.checker.unanswered(self.now, &wanted, &self.kernels);
        if self.explains() && !unanswered.is_empty() {
            self.show_all();
        }
        for vip in unanswered {
            self.report.unanswered.push(Violation { at: self.now, vip, nodes: [dead, dead] });
        }
    }

    /// Whether a VIP of an `available` pool is declared, waits for no paused owner, and has a node
    /// that can serve it.
    fn must_be_served_alone(&self, index: usize) -> bool {
        index < self.commit.vips
            && self.commit.possible_owners(index).any(|node| self.takes_any_vip(node))
            && self.generation.desired.wait(self.commit.pool(index)).is_zero()
    }

    /// Whether the node runs the newest commit, and nothing keeps a VIP from it.
    fn takes_any_vip(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let Some(engine) = &machine.engine else { return false };
        let eligibility = engine.protocol().own_eligibility();
        !engine.protocol().is_draining()
            && !engine.is_stopping()
            && !eligibility.is_empty()
            && eligibility.refused.is_empty()
            && machine.troubles.is_empty()
            && self.runs_newest(node)
    }

    /// Checks that the healed cluster answers for every VIP that a node may own, and goes on
    /// without a faulty node where it can.
    pub(super) fn judge(&mut self) {
        if self.explains() {
            self.show_all();
        }
        let all_vote = self.lasting.faulty.iter().all(|(_, fault)| fault.spares_the_vote());
        if all_vote && self.needs_operator() && !self.lasting.formed {
            self.lasting.formed = true;
            return self.form_by_hand();
        }
        self.lasting.formed = false;
        let faulty: BTreeSet<usize> = self.lasting.faulty.iter().map(|(node, _)| *node).collect();
        let is_wanted =
            |index: &usize| self.commit.possible_owners(*index).any(|node| !faulty.contains(&node));
        // A commit as a whole waits for the nodes that could carry its VIPs.
        let waits = (0..self.commit.vips)
            .any(|index| !is_wanted(&index) && self.commit.possible_owners(index).next().is_some());
        let silent: BTreeSet<usize> = self
            .lasting
            .faulty
            .iter()
            .filter(|(_, lasting)| !lasting.spares_the_vote())
            .map(|(node, _)| *node)
            .collect();
        let continues = self.has_quorum_without(&silent);
        let is_judged =
            !waits && (silent.is_empty() || (continues && self.agrees_without(&silent)));
        let mut wanted: BTreeSet<usize> =
            (0..self.commit.vips).filter(|index| is_judged && is_wanted(index)).collect();
        let kept = std::mem::take(&mut self.lasting.kept);
        wanted
            .extend(kept.iter().filter(|index| {
                continues && self.commit.possible_owners(**index).next().is_some()
            }));
        self.judge_owners(wanted.iter().copied());
        let wanted: Vec<Vip> = wanted.into_iter().map(vip).collect();
        let node = faulty.first().copied().unwrap_or(0);
        for vip in self.checker.unanswered(self.now, &wanted, &self.kernels) {
            self.report.unanswered.push(Violation { at: self.now, vip, nodes: [node; 2] });
        }
        let views = self.highest_view().saturating_sub(self.view_at_healing);
        if views > MAX_VIEWS * self.machines.len() as u64 {
            self.report.too_many_views.push((self.now, views));
        }
        for node in 0..self.machines.len() {
            self.judge_kernel(node);
        }
        if faulty.is_empty() {
            self.checker.end_split();
            let is_current = self.commit.declared.iter().all(|node| self.runs_newest(*node));
            if (0..self.machines.len()).all(|node| self.runs_newest(node)) {
                self.were_available = self.commit.available().collect();
            }
            if is_current {
                self.judge_refusals();
                self.demand_availability();
            }
            if self.commit.changes_pools && is_current {
                self.begin_trial();
            } else {
                self.begin_episode();
            }
            return;
        }
        if !self.lasting.struck_again && self.lasting.draws.below(2) == 0 {
            return self.strike_again();
        }
        self.lasting.struck_again = false;
        for (node, lasting) in std::mem::take(&mut self.lasting.faulty) {
            if self.machines[node].disk.is_writing() {
                self.start_write(node);
            }
            // Some dead machines are replaced, and the cluster may have changed meanwhile.
            let is_replaced = lasting == Fault::Dead(node) && self.lasting.draws.below(3) == 0;
            if is_replaced && self.can_do_without_disk(node) {
                self.wipe(node);
            }
        }
        self.heal();
    }

    fn highest_view(&self) -> u64 {
        let views = self
            .machines
            .iter()
            .filter_map(|machine| machine.engine.as_ref()?.protocol().accepted());
        views.map(|view| view.id().number).max().unwrap_or(0)
    }

    /// Do the latest voters lack a majority of their disks? Nobody else can tell what was on them.
    fn needs_operator(&self) -> bool {
        let full = self.with_disks();
        self.latest_voters()
            .into_iter()
            .any(|configuration| !self.has_enough_disks(configuration, &full))
    }

    /// An operator makes sure that all nodes run and hear each other, and forms the cluster again.
    fn form_by_hand(&mut self) {
        self.report.formed_by_hand += 1;
        if let Some(node) = self.commit.declared.first().copied() {
            let names = self.commit.declared.iter().map(|node| name(*node)).collect();
            self.step(node, Event::Form(names));
        }
        for node in 0..self.machines.len() {
            self.excuse(node, HEALING);
        }
        self.after(self.healing(), Occurrence::Judge);
    }

    /// Whether the other nodes are a majority of the declared ones.
    fn agrees_without(&self, silent: &BTreeSet<usize>) -> bool {
        self.commit.declared.difference(silent).count() * 2 > self.commit.declared.len()
    }

    /// Are the other nodes a majority of all voters that any node has on disk? Next voters without
    /// a possible majority do not count if a majority never wrote any.
    fn has_quorum_without(&self, silent: &BTreeSet<usize>) -> bool {
        let mut remaining = BTreeMap::new();
        for (node, machine) in self.machines.iter().enumerate() {
            if !silent.contains(&node)
                && let Some(voters) = &machine.disk.holds.configuration
            {
                remaining.insert(name(node), voters);
            }
        }
        for machine in &self.machines {
            let Some(voters) = &machine.disk.holds.configuration else { continue };
            let has_quorum = voters.majority(|voter| remaining.contains_key(voter));
            let can_give_up_change =
                Configuration { next: None, ..voters.clone() }.majority(|voter| {
                    remaining.get(voter).is_some_and(|written| written.number < voters.number)
                });
            if !has_quorum && !can_give_up_change {
                return false;
            }
        }
        !is_undecided(remaining)
    }

    /// One node has a lasting fault and the others go on without it: injects a fault there.
    fn strike_again(&mut self) {
        self.lasting.struck_again = true;
        self.disturbed_at = self.now;
        let well: Vec<usize> = (0..self.machines.len())
            .filter(|node| self.lasting.faulty.iter().all(|(faulty, _)| faulty != node))
            .collect();
        let one = well[self.lasting.draws.pick(well.len())];
        let (faulty, lasting) = self.lasting.faulty[0].clone();
        let drawn = self.lasting.draws.below(4);
        if self.explains() {
            println!("{:?} {} fault {drawn} beside {:?}", self.now, name(one), self.lasting.faulty);
        }
        match drawn {
            0 => {
                for node in well {
                    let down = Duration::from_millis(self.lasting.draws.between(50, 500));
                    self.apply(Fault::KillHost { node, down });
                }
            }
            1 => {
                self.lasting.faulty.push((one, Fault::Dead(one)));
                self.apply(Fault::Dead(one));
            }
            2 => self.apply(Fault::Leave { node: one, down: Duration::from_millis(700) }),
            _ => {
                let mut commit = self.commit.changed(
                    &mut self.lasting.draws,
                    self.machines.len(),
                    self.options.vips,
                );
                if self.lasting.draws.below(2) == 0 {
                    commit.replace_few(faulty);
                }
                // Only a commit that declares other nodes waits for a node, but not for one with a
                // hanging disk, which can have VIPs until the voters change.
                let names: BTreeSet<NodeName> =
                    commit.declared.iter().map(|node| name(*node)).collect();
                let waits = |engine: &Engine| {
                    engine.in_force().is_some_and(|in_force| in_force.names() != names)
                };
                let waits =
                    well.iter().all(|node| self.machines[*node].engine.as_ref().is_some_and(waits));
                let answers = |index: usize| {
                    well.iter().any(|node| self.kernels[*node].answers(self.now, vip(index)))
                };
                let waits = waits && lasting != Fault::DiskHangs(faulty);
                self.lasting.kept =
                    (0..commit.vips).filter(|index| waits && answers(*index)).collect();
                self.push_to_all(commit);
            }
        }
        let judged = lasting.patience() + self.healing();
        for node in 0..self.machines.len() {
            self.excuse(node, judged);
        }
        self.after(judged, Occurrence::Judge);
    }
}

/// Do these nodes have different next voters for one configuration, none of them with a majority of
/// the old voters? Then only the other nodes could decide.
fn is_undecided(mut written: BTreeMap<NodeName, &Configuration>) -> bool {
    let latest = written.values().map(|voters| voters.number).max();
    written.retain(|_, voters| Some(voters.number) == latest);
    for voters in written.values() {
        let is_unanimous = written.values().all(|other| other == voters);
        let supporters =
            voters.current.iter().filter(|voter| written.get(*voter) == Some(voters)).count();
        if is_unanimous || supporters * 2 > voters.current.len() {
            return false;
        }
    }
    !written.is_empty()
}
