//! Episodes of [`crate::Faults::Revisions`]: commits, holds and undos while hosts are off or lack
//! git. Each episode ends with the death of a host.
//!
//! The episode derives from its own operations which nodes are stale, so no node can excuse itself.
//! `rollbacks` and `redundancy` give the verdicts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_manifest::desired::{Partition, TieBreaker};

use super::branch::Branch;
use super::{Occurrence, World};
use crate::addresses::{name, vip};
use crate::commits::Commit;
use crate::faults::Fault;
use crate::node::Trouble;

/// Time in which the cluster comes to rest after an operation.
const INTERVAL: Duration = Duration::from_secs(15);

/// Time after which a restart tries a second boot. A daemon that cannot push its ticket takes 5 s
/// to stop, so it is still running at the first one.
const SLOW_RESTART: Duration = Duration::from_secs(7);

/// The number of VIPs with which an episode begins. Each commit adds one.
const FIRST_VIPS: usize = 2;

#[derive(Debug, Clone, Copy)]
enum Operation {
    AddVip,
    Hold,
    Pass,
    Undo,
    Revert,
    PowerOff,
    Boot,
    BootWithoutGit,
    Restart,
    ForgeDown,
    ForgeUp,
}

/// The operations, each with its relative frequency.
const OPERATIONS: [(Operation, usize); 11] = [
    (Operation::AddVip, 5),
    (Operation::Hold, 1),
    (Operation::Pass, 2),
    (Operation::Undo, 4),
    (Operation::Revert, 2),
    (Operation::PowerOff, 5),
    (Operation::Boot, 2),
    (Operation::BootWithoutGit, 4),
    (Operation::Restart, 2),
    (Operation::ForgeDown, 1),
    (Operation::ForgeUp, 1),
];

/// The additional frequency of a restart beside a node that is stale and cannot fetch.
const RESTARTS_BESIDE_STALE: usize = 20;

/// The operator's order that is in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Standing {
    #[default]
    None,
    Held,
    Undone,
}

/// The operator's knowledge of an episode.
#[derive(Default)]
pub(super) struct Operations {
    steps_left: usize,
    standing: Standing,
    /// The number of VIPs in the commit that must run.
    wanted: usize,
    /// The nodes that may lack that commit, each with the number of VIPs that it certainly knows.
    stale: BTreeMap<usize, usize>,
    /// The nodes that have run both the newest commit and the one before it.
    may_undo: BTreeSet<usize>,
}

impl World {
    /// Draws the manifests of a run, before the nodes boot.
    pub(super) fn draw_operated_cluster(&mut self) {
        let drawn = [TieBreaker::None, TieBreaker::Git][self.draws.pick(2)];
        let tie_breaker = self.options.tie_breaker.unwrap_or(drawn);
        let has_third_vote = self.options.nodes > 2 || tie_breaker == TieBreaker::Git;
        let drawn = if has_third_vote { [0, 0, 1, 2] } else { [1, 1, 1, 2] }[self.draws.pick(4)];
        let available = self.options.available.unwrap_or(drawn);
        self.commit = Commit { tie_breaker, ..Commit::first(&self.options, available, [].into()) };
        self.first_commit = self.commit.clone();
        self.generation = self.commit.generation();
        self.were_available = self.commit.available().collect();
        self.branch = Some(Branch::default());
        for machine in &mut self.machines {
            machine.last_good = Some(self.generation.clone());
        }
    }

    pub(super) fn begin_operations(&mut self) {
        let wanted = FIRST_VIPS.min(self.options.vips);
        let steps_left = 5 + self.random.pick(6);
        self.operations = Operations { steps_left, wanted, ..Operations::default() };
        self.slow_disks = Duration::from_millis(1);
        self.push_to_all(Commit { vips: wanted, ..self.commit.next() });
        self.after(INTERVAL, Occurrence::Operate);
    }

    /// Judges the last step, and takes the next one.
    pub(super) fn operate(&mut self) {
        self.judge_rollbacks();
        let running = self.running_nodes();
        // A node need not save a commit that it has only fetched.
        if self.is_reachable(vip(self.operations.wanted - 1)) {
            for node in running.iter().filter(|node| !self.machines[**node].git_away) {
                self.operations.stale.remove(node);
            }
        }
        let node = self.random.pick(self.machines.len());
        self.operations.steps_left -= 1;
        match (self.operations.steps_left, self.random.below(4)) {
            (0, _) => {
                self.strike(Fault::Dead(node));
                return self.after(INTERVAL, Occurrence::Heal);
            }
            // These two faults take away a standby, which Redundant has to notice.
            (1, 0) => self.strike(Fault::Drain { node, on: true }),
            (1, 1) => self.strike(Fault::Trouble { node, trouble: Trouble::Check(0), on: true }),
            _ => {
                let (operation, node) = self.draw_operation();
                self.carry_out(operation, node);
            }
        }
        self.after(INTERVAL, Occurrence::Operate);
    }

    fn running_nodes(&self) -> BTreeSet<usize> {
        (0..self.machines.len()).filter(|node| self.is_up(*node)).collect()
    }

    /// Whether the running nodes are a majority, or the survivor of a pair.
    fn may_decide(&self) -> bool {
        self.running_nodes().len() * 2 > self.machines.len() || self.machines.len() == 2
    }

    /// The running nodes other than this one that are not stale.
    fn current_peers(&self, node: usize) -> BTreeSet<usize> {
        let mut peers = self.running_nodes();
        peers.retain(|peer| *peer != node && !self.operations.stale.contains_key(peer));
        peers
    }

    fn draw_operation(&mut self) -> (Operation, usize) {
        let mut possible = Vec::new();
        for (operation, frequency) in OPERATIONS {
            for node in (0..self.machines.len()).filter(|node| self.is_possible(operation, *node)) {
                possible.extend(std::iter::repeat_n((operation, node), frequency));
            }
        }
        // A stale node seldom runs for long, and serves only once its peer has stopped.
        let running = self.running_nodes();
        for stale in running.iter().filter(|node| self.machines[**node].git_away) {
            if self.operations.stale.contains_key(stale) {
                for peer in self.current_peers(*stale) {
                    possible.extend([(Operation::Restart, peer); RESTARTS_BESIDE_STALE]);
                }
            }
        }
        possible[self.random.pick(possible.len())]
    }

    /// Whether an operation is possible on a node, and has a certain outcome.
    fn is_possible(&self, operation: Operation, node: usize) -> bool {
        let Operations { standing, stale, may_undo, .. } = &self.operations;
        if !self.is_up(node) {
            return matches!(operation, Operation::Boot | Operation::BootWithoutGit);
        }
        let running = self.running_nodes();
        let has_git = running.iter().all(|node| !self.machines[*node].git_away);
        let are_all_current = running.iter().all(|node| !stale.contains_key(node));
        let follows_git = has_git && are_all_current;
        match operation {
            Operation::AddVip => {
                follows_git && *standing != Standing::Undone && self.commit.vips < self.options.vips
            }
            Operation::Hold => *standing == Standing::None && !stale.contains_key(&node),
            Operation::Pass => follows_git && *standing != Standing::None,
            Operation::Undo => {
                *standing == Standing::None && self.may_decide() && may_undo.contains(&node)
            }
            Operation::Revert => follows_git && *standing == Standing::Undone,
            Operation::PowerOff => !self.current_peers(node).is_empty(),
            Operation::Boot | Operation::BootWithoutGit => false,
            Operation::Restart => true,
            Operation::ForgeDown => !self.machines[node].git_away,
            Operation::ForgeUp => !has_git,
        }
    }

    fn carry_out(&mut self, operation: Operation, node: usize) {
        if self.explains() {
            let stale = &self.operations.stale;
            println!("{:?} operation: {operation:?} on {}; stale: {stale:?}", self.now, name(node));
        }
        let wanted = self.operations.wanted;
        match operation {
            Operation::AddVip => self.add_vip(node),
            Operation::Hold => {
                self.watch_served(node, wanted, |_, _| true);
                self.operations.standing = Standing::Held;
                self.hold(node);
            }
            Operation::Pass => {
                self.watch_served(node, wanted, |_, _| true);
                self.operations.standing = Standing::None;
                self.want(self.commit.vips);
                self.pass(node);
            }
            Operation::Undo => {
                self.watch_served(node, wanted - 1, |_, _| true);
                if self.undo(node, None).is_ok() {
                    self.report.undos += 1;
                    self.operations.standing = Standing::Undone;
                    self.want(wanted - 1);
                }
            }
            Operation::Revert => {
                self.watch_served(node, wanted, |_, _| true);
                self.operations.standing = Standing::None;
                self.push_to_all(Commit { vips: wanted, ..self.commit.next() });
                self.revert_nodes();
            }
            Operation::PowerOff => {
                self.watch_served(node, wanted, |_, _| false);
                self.strike(Fault::Dead(node));
            }
            Operation::Boot | Operation::BootWithoutGit => {
                self.watch_served(node, wanted, |world, index| world.outlasts_start(node, index));
                let on = matches!(operation, Operation::BootWithoutGit);
                self.strike(Fault::GitAway { node, on });
                self.boot(node);
            }
            Operation::Restart => {
                self.watch_served(node, wanted, |world, index| {
                    world.outlasts_stop(node, index) && world.outlasts_start(node, index)
                });
                self.strike(Fault::Leave { node, down: Duration::from_secs(2) });
                self.after(SLOW_RESTART, Occurrence::Boot { node });
            }
            Operation::ForgeDown | Operation::ForgeUp => {
                let on = matches!(operation, Operation::ForgeDown);
                for node in 0..self.machines.len() {
                    self.strike(Fault::GitAway { node, on });
                }
            }
        }
        let is_start =
            matches!(operation, Operation::Boot | Operation::BootWithoutGit | Operation::Restart);
        if is_start && !self.needs_views() {
            self.watch_takeovers();
        }
    }

    fn add_vip(&mut self, node: usize) {
        let wanted = self.operations.wanted;
        self.watch_served(node, wanted, |_, _| true);
        self.push_to_all(Commit { vips: self.commit.vips + 1, ..self.commit.next() });
        if self.operations.standing == Standing::Held {
            return;
        }
        self.want(self.commit.vips);
        if self.is_reachable(vip(wanted - 1)) {
            self.operations.may_undo = self.running_nodes();
        }
    }

    /// Notes that a commit with this number of VIPs must run. Hosts that are off miss it, and a
    /// minority may forget it.
    fn want(&mut self, vips: usize) {
        let before = std::mem::replace(&mut self.operations.wanted, vips);
        self.operations.may_undo.clear();
        for node in 0..self.machines.len() {
            if !self.is_up(node) || !self.may_decide() {
                self.operations.stale.entry(node).or_insert(before);
            }
        }
    }

    /// Whether the other nodes can continue with the VIP at an index when this one stops.
    fn outlasts_stop(&self, node: usize, index: usize) -> bool {
        // The pair has needed this stale node, and so has no common commit for a planned move.
        if self.operations.stale.contains_key(&node) && self.sole_voter.is(node) {
            return false;
        }
        let peers = self.current_peers(node).len();
        let needs_no_majority = self.commit.pool(index).partition == Partition::Available
            || self.commit.tie_breaker == TieBreaker::Git;
        peers * 2 > self.machines.len()
            || (self.machines.len() == 2 && peers == 1 && needs_no_majority)
    }

    /// Whether the VIP at an index must continue when this node starts. It need not if the quorum
    /// depends on a stale node that lacks the VIP.
    fn outlasts_start(&self, node: usize, index: usize) -> bool {
        let peers = self.current_peers(node);
        let has_quorum = peers.len() * 2 > self.machines.len()
            || self.ticket_claimant().is_some_and(|winner| peers.contains(&winner));
        let is_known_to_all = self.operations.stale.values().all(|known| index < *known);
        has_quorum || !self.needs_views() || is_known_to_all
    }

    /// Only a pair with nothing but `available` pools does without views for a stale node.
    fn needs_views(&self) -> bool {
        self.machines.len() > 2
            || self.commit.tie_breaker == TieBreaker::Git
            || self.commit.pools.values().any(|pool| pool.partition == Partition::Strict)
    }
}
