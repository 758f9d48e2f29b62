//! The branch of the simulated repository, and the real [`Source`] by which each node follows it:
//! holds, undos, soaks, rewritten history.
//!
//! In: commits, orders of an operator, the nodes' records. Out: generations that a node loads, and
//! commits that ran too early.
//! Not here: the content of commits (`commits`).
//!
//! Without a [`Branch`], each node simply loads the commit that reaches it. Here, an order reaches
//! a node once it hears a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{AgentReport, Event};
use rendezvip_engine::release_0_7;
use rendezvip_engine::report::Report;
use rendezvip_manifest::desired::Desired;
use rendezvip_membership::protocol::LastChange;
use rendezvip_placement::generation::Generation;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_source::rollout::{Order, Proof};
use rendezvip_source::served::Served;
use rendezvip_source::{Attempt, Config, Lineage, Load, Seen, Source};
use rendezvip_status::WallTime;
use rendezvip_status::rollout::{Proven, Soak};
use rendezvip_types::failure::Failure;
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

use super::{Occurrence, World};
use crate::Faults;
use crate::addresses::{name, vip};
use crate::commits::{edition_of, revision};
use crate::report::Breach;

/// Interval at which a node compares its source with its peers.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);

/// Number of commits that the server keeps.
const KEPT: usize = 2_048;

/// The git server, the operator's orders, and the nodes' sources.
#[derive(Default)]
pub(super) struct Branch {
    commits: BTreeMap<u64, Arc<Generation>>,
    /// The commits that begin a new history.
    roots: BTreeSet<u64>,
    order: Option<Order>,
    /// The other cluster has proved the commits up to this one, and an operator has accepted their
    /// history.
    cleared: u64,
    /// The last commit that an operator let pass.
    passed: u64,
    /// The newest commit when the last node learned of the hold.
    held_at: Option<u64>,
    /// Nodes with empty disks have run a commit among themselves.
    is_bypassed: bool,
    followers: BTreeMap<usize, Follower>,
    /// The latest order on the disk of each node.
    orders: BTreeMap<usize, Order>,
    /// The served revisions on the disk of each node.
    pub served: BTreeMap<usize, Served>,
    /// The manifests of the nodes that read a directory instead.
    pub directories: BTreeMap<usize, Arc<Generation>>,
    /// The newest commit in the clone of each node.
    clones: BTreeMap<usize, u64>,
}

/// The reconcile loop of one daemon.
struct Follower {
    source: Source,
    reported: Option<AgentReport>,
    last_change: Option<LastChange>,
}

impl Branch {
    /// A new commit.
    pub(crate) fn push(&mut self, edition: u64, generation: Arc<Generation>) {
        self.commits.insert(edition, generation);
        if self.commits.len() > KEPT {
            self.commits.pop_first();
        }
    }

    /// The history begins again with this commit.
    pub(crate) fn rewrite(&mut self, edition: u64) {
        self.roots.insert(edition);
    }

    /// An operator holds new commits, or lets this one pass.
    pub(crate) fn give_order(&mut self, hold: bool, newest: u64) {
        self.order =
            Some(if hold { Order::Hold(String::new()) } else { Order::Pass(revision(newest)) });
        if !hold {
            self.held_at = None;
            self.passed = newest;
        }
    }

    /// Nothing keeps the newest commit from running any more.
    pub(crate) fn clear(&mut self, newest: u64, nodes: usize) {
        self.cleared = newest;
        self.is_bypassed = false;
        let is_held = self.commits.get(&newest).is_some_and(|it| it.desired.cluster.rollout.hold);
        if is_held || matches!(self.order, Some(Order::Hold(_) | Order::Undo(_))) {
            self.give_order(false, newest);
        }
        self.orders = (0..nodes).filter_map(|node| Some((node, self.order.clone()?))).collect();
    }

    /// A node has an empty disk.
    pub(crate) fn wipe(&mut self, node: usize) {
        self.orders.remove(&node);
        self.served.remove(&node);
        self.clones.remove(&node);
    }

    fn descends(&self, later: u64, earlier: u64) -> bool {
        earlier <= later && self.roots.range(earlier..=later).all(|root| *root == earlier)
    }

    /// Whether the cluster must not run this commit yet.
    fn forbids(&self, generation: &Generation, faults: Faults) -> bool {
        let edition = generation.revision.parse().map_or(0, |revision| number(&revision));
        if let Some(Order::Undo(undo)) = &self.order {
            // A needed node may lack the target. In these runs, `rollbacks` judges the step back.
            let is_step_back = faults == Faults::Revisions && edition <= number(&undo.to);
            return !is_step_back && generation.digest() != undo.to_digest;
        }
        let rollout = &generation.desired.cluster.rollout;
        let waits = (rollout.hold || !rollout.after.is_empty()) && edition > self.passed;
        let is_held = self.held_at.is_some_and(|newest| edition > newest);
        edition > self.cleared && (waits || is_held || !self.descends(edition, self.cleared))
    }
}

fn number(revision: &Revision) -> u64 {
    revision.commit().map_or(0, edition_of)
}

fn wall_time(now: Instant) -> WallTime {
    WallTime::from_millis(now.as_micros() / 1_000)
}

impl World {
    /// A daemon starts to follow the branch.
    pub(super) fn begin_to_follow(&mut self, node: usize) {
        let (machine, Some(branch)) = (&mut self.machines[node], &mut self.branch) else { return };
        // A state directory has the former reading where 0.7.0 looks for it.
        if let Some(stored) = &mut machine.last_good
            && !Arc::ptr_eq(&machine.build.read(&stored.desired), &stored.desired)
        {
            let desired = machine.build.read(&stored.desired);
            *stored = Arc::new(Generation::new(desired, stored.revision.clone()));
            branch.served.remove(&node);
        }
        let last = machine
            .last_good
            .as_ref()
            .and_then(|it| Some((it.revision.parse().ok()?, &*it.desired)));
        let config = if branch.directories.contains_key(&node) {
            Config::directory()
        } else {
            Config::git(Duration::from_secs(15))
        };
        let source = Source::new(config, self.order, last, machine.clock.local(self.now))
            .with_served(branch.served.get(&node).cloned());
        branch.followers.insert(node, Follower { source, reported: None, last_change: None });
        let since = machine.up_since;
        self.after(Duration::ZERO, Occurrence::Reconcile { node, since });
    }

    /// A starting daemon loads the revisions that it has served since its last view.
    pub(super) fn load_served(&mut self, node: usize) {
        let Some(source) = self.source(node) else { return };
        let activated = source.last_activated().map(|load| &load.revision);
        let served = source.recently_loaded().filter(|load| Some(&load.revision) != activated);
        let served: Vec<Load> = served.cloned().collect();
        for load in served {
            self.load_revision(node, load);
        }
    }

    fn load_revision(&mut self, node: usize, Load { revision, desired, .. }: Load) {
        let generation = Generation::new(desired, revision.to_string());
        self.load(node, number(&revision), Arc::new(generation));
    }

    /// The source of the node's latest daemon.
    pub(super) fn source(&self, node: usize) -> Option<&Source> {
        Some(&self.branch.as_ref()?.followers.get(&node)?.source)
    }

    /// An operator runs `rendezvip rollout hold` on a node.
    pub(super) fn hold(&mut self, node: usize) {
        let Some(branch) = &mut self.branch else { return };
        branch.give_order(true, self.commit.edition);
        branch.orders.insert(node, Order::Hold(String::new()));
    }

    /// An operator runs `rendezvip rollout pass` on a node.
    pub(super) fn pass(&mut self, node: usize) {
        let Some(branch) = &mut self.branch else { return };
        branch.give_order(false, self.commit.edition);
        branch.orders.insert(node, Order::Pass(revision(self.commit.edition)));
    }

    /// An operator runs `rendezvip undo` on a node, perhaps with `--to`.
    pub(super) fn undo(&mut self, node: usize, to: Option<&Revision>) -> Result<(), Failure> {
        let Some(branch) = &mut self.branch else { return Ok(()) };
        let source = &branch.followers[&node].source;
        let now = wall_time(self.now);
        let proposal = match to {
            Some(to) => source.propose_undo_to(&to.hex(), &name(node), now)?,
            None if source.undo().is_some() => return Ok(()),
            None => source.propose_undo(&name(node), now)?,
        };
        let order = Order::Undo(Box::new(proposal.undo));
        branch.orders.insert(node, order.clone());
        branch.order = Some(order);
        Ok(())
    }

    /// Gives the newest commit the nodes to which the undo returned. Each simulated commit changes
    /// a label of the nodes, so a revert has to restore that label, too.
    pub(super) fn revert_nodes(&mut self) {
        if let Some(Branch { order: Some(Order::Undo(undo)), .. }) = &self.branch {
            self.restore_nodes(&undo.to.clone());
        }
    }

    /// Gives the newest commit the nodes of an earlier one.
    pub(super) fn restore_nodes(&mut self, earlier: &Revision) {
        let Some(branch) = &mut self.branch else { return };
        let nodes = branch.commits[&number(earlier)].desired.nodes.clone();
        let newest = &self.generation;
        let desired =
            Desired::new(newest.desired.cluster.clone(), nodes, newest.desired.pools.clone());
        self.generation = Arc::new(Generation::new(Arc::new(desired), newest.revision.clone()));
        branch.push(self.commit.edition, self.generation.clone());
    }

    /// A webhook tells the node to fetch.
    pub(super) fn fetch_now(&mut self, node: usize) {
        self.read_directory(node);
        self.with_source(node, |source, now| {
            source.reconcile(now);
            None
        });
    }

    /// Calls the source of a running node, and carries out what it asks for.
    pub(super) fn with_source(
        &mut self,
        node: usize,
        call: impl FnOnce(&mut Source, Instant) -> Option<Load>,
    ) {
        let machine = &self.machines[node];
        if machine.engine.is_none() {
            return;
        }
        let follower = self.branch.as_mut().and_then(|branch| branch.followers.get_mut(&node));
        let Some(Follower { source, reported, last_change }) = follower else { return };
        let now = machine.local(self.now);
        let since = machine.up_since;
        let load = call(source, now);
        let attempt = source.poll(now);
        let label = source.reported().map(ToString::to_string).unwrap_or_default();
        // Peers read this field only for edits of a directory, and for a change of the defaults.
        let is_read = |revision: &&Revision| revision.commit().is_none() || self.commit.omits_kinds;
        let attempted =
            source.announced_attempt().filter(is_read).map(ToString::to_string).unwrap_or_default();
        let mut report = None;
        if reported
            .as_ref()
            .is_none_or(|last| last.revision != label || last.attempted != attempted)
        {
            report = Some(AgentReport { revision: label, attempted, ..AgentReport::default() });
            reported.clone_from(&report);
        }
        let change = source.last_change();
        if std::mem::replace(last_change, change) != change {
            self.step(node, Event::LastChange(change));
        }
        if let Some(load) = load {
            self.load_revision(node, load);
        }
        if let Some(report) = report {
            self.step(node, Event::AgentReport(Box::new(report)));
        }
        if let Some(attempt) = attempt {
            let takes = Duration::from_millis(self.draws.between(5, 300));
            self.after(takes, Occurrence::Fetched { node, since, attempt: Box::new(attempt) });
        }
    }

    /// The server answers.
    pub(super) fn fetched(&mut self, node: usize, attempt: &Attempt) {
        let Some(branch) = &mut self.branch else { return };
        if !self.machines[node].git_away {
            branch.clones.insert(node, self.commit.edition);
        }
        let edition = attempt.at.map_or(self.commit.edition, edition_of);
        let is_on_branch = branch.descends(self.commit.edition, edition);
        let seen = match branch.commits.get(&edition).filter(|_| is_on_branch) {
            _ if self.machines[node].git_away => {
                Seen::Failed(Problem::new(Code::TimedOut, "no answer"))
            }
            None => Seen::Failed(Problem::new(Code::BranchMissing, "no such commit")),
            Some(_) if attempt.known.map(edition_of) == Some(edition) => {
                let calm_seconds = if edition <= branch.cleared { u64::MAX } else { 0 };
                let soak = Soak {
                    since: WallTime::default(),
                    ready_since: None,
                    calm_seconds,
                    problem: None,
                };
                let proof = Proof::Runs(Proven { revision: revision(edition), soak });
                let proofs: BTreeMap<_, _> =
                    attempt.after.iter().map(|it| (it.clone(), proof.clone())).collect();
                if proofs.is_empty() { Seen::Unchanged } else { Seen::Proofs(proofs) }
            }
            Some(generation) => {
                let accepted = |hash: &String| u64::from_str_radix(hash.get(..12)?, 16).ok();
                let lineage = Lineage {
                    activated: attempt
                        .activated
                        .is_none_or(|hash| branch.descends(edition, edition_of(hash))),
                    accepted: attempt
                        .accepted
                        .iter()
                        .filter_map(accepted)
                        .any(|it| branch.descends(edition, it)),
                };
                let parsed = Ok(self.machines[node].build.read(&generation.desired));
                Seen::Revision { revision: revision(edition), lineage, parsed }
            }
        };
        self.with_source(node, |source, now| source.observe(now, attempt.id, seen));
    }

    /// A node without a desired state takes the newest commit. A view of such nodes runs it, and
    /// the others follow.
    fn judge_activation(&mut self, node: usize, generation: &Generation) {
        let view =
            self.machines[node].engine.as_ref().and_then(|engine| engine.protocol().accepted());
        let mut members = view.into_iter().flat_map(|view| view.members().keys());
        let has_state =
            members.any(|member| self.machines[self.indices[member]].last_good.is_some());
        let Some(branch) = &mut self.branch else { return };
        branch.is_bypassed |= !has_state;
        if !branch.is_bypassed && branch.forbids(generation, self.options.faults) {
            self.breach(Breach::Premature, vip(0), node);
        }
    }

    /// Tells the source what the cluster runs, the latest order, and what the peers have loaded, as
    /// the agent does.
    pub(super) fn reconcile(&mut self, node: usize) {
        let nodes = self.machines.len();
        let machine = &self.machines[node];
        let (Some(engine), Some(branch)) = (&machine.engine, &mut self.branch) else { return };
        let now = machine.local(self.now);
        let since = machine.up_since;
        let protocol = engine.protocol();
        let heard = || protocol.peer_names().filter(|peer| protocol.hears(now, peer));
        let records = heard().filter_map(|peer| protocol.record_of(peer));
        let peers: Vec<(Revision, _)> =
            records.filter_map(|it| Some((it.revision.parse().ok()?, it.generation))).collect();
        if let Some(order) = &branch.order
            && (nodes == 1 || heard().next().is_some())
        {
            branch.orders.insert(node, order.clone());
        }
        let holds = |order: Option<&Order>| matches!(order, Some(Order::Hold(_)));
        if holds(branch.order.as_ref()) && (0..nodes).all(|node| holds(branch.orders.get(&node))) {
            branch.held_at.get_or_insert(self.commit.edition);
        }
        let order = branch.orders.get(&node).cloned();
        let cleared = branch.cleared;
        let Some(Follower { source, .. }) = branch.followers.get_mut(&node) else { return };
        let activated = |source: &Source| {
            source.last_activated().map(|it| (it.revision.clone(), it.desired.digest))
        };
        let before = activated(source);
        let report = engine.report(now);
        source.follow_activity(wall_time(self.now), report.activity(), || None);
        let is_new = activated(source) != before;
        let activated = if is_new { engine.in_force().cloned() } else { None };
        branch.served.insert(node, source.served().clone());
        if let Some(passed) = source.revert().or_else(|| source.overtaking_revision())
            && branch.order == order
        {
            branch.order = Some(Order::Pass(passed.clone()));
            branch.orders.insert(node, Order::Pass(passed.clone()));
        }
        let is_rewritten =
            source.problem().is_some_and(|problem| problem.code == Code::HistoryRewritten);
        if is_rewritten && !source.accepts(&revision(cleared).hex()) {
            source.accept_history(now, &revision(cleared).hex()).expect("a hash");
        }
        if let Some(generation) = activated {
            self.judge_activation(node, &generation);
            self.machines[node].last_good = Some(generation);
        }
        self.with_source(node, |source, _| source.order(order));
        if self.machines[node].build.has_current_defaults() {
            self.with_source(node, |source, _| release_0_7::choose_defaults(&report, source));
        }
        self.with_source(node, |source, now| {
            source.handle_peer_revisions(now, peers.iter().map(|(it, name)| (it, *name)))
        });
        self.with_source(node, |source, now| {
            source.review_edit(now, report.activity(), &report.peer_files())
        });
        self.compare_with_peers(node, now, &report);
        self.after(RECONCILE_INTERVAL, Occurrence::Reconcile { node, since });
    }

    fn compare_with_peers(&mut self, node: usize, now: Instant, report: &Report) {
        let Some(Branch { followers, clones, .. }) = &mut self.branch else { return };
        let Some(Follower { source, .. }) = followers.get_mut(&node) else { return };
        let is_in_clone = |commit| Some(edition_of(commit) <= *clones.get(&node)?);
        let peers = report.peer_revisions();
        for load in source.compare_with_peers(now, report.activity(), &peers, is_in_clone) {
            self.load_revision(node, load);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::world::script::Script;

    #[test]
    fn undo_forbids_commits_before_its_target() {
        let mut script = Script::new(&Options { available: Some(0), ..Options::default() });
        let first = script.world.generation.clone();
        script.change_pools(|pool| pool.linger = Some(Duration::from_secs(7)));
        script.change_pools(|pool| pool.linger = Some(Duration::from_secs(8)));
        script.undo(0).unwrap();
        let branch = script.world.branch.as_ref().unwrap();
        assert!(branch.forbids(&first, Faults::All));
        assert!(!branch.forbids(&first, Faults::Revisions));
    }
}
