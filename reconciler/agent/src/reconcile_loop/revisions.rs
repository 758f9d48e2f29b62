//! Carries out the decisions of [`Source`]: fetches, hands revisions to the engine, runs their
//! checks, and saves the one that runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::founders::Founders;
use super::generations::{Generations, Seating};
use super::ports::Ports;
use super::saved_revisions::SavedRevisions;
use super::source_log::SourceLog;
use crate::journal::history_writer::HistoryWriter;
use crate::programs::checks::Checks;
use crate::shared::message::Answer;
use crate::source::ancestry::AncestryCache;
use crate::source::new_addresses::NewAddresses;
use crate::source::watch::Watch;
use crate::system::clock;
use rendezvip_engine::event::Event;
use rendezvip_engine::release_0_7;
use rendezvip_engine::report::Report;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_membership::protocol::LastChange;
use rendezvip_membership::roster::Running;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_source::rollout::Order;
use rendezvip_source::{Config, Load, Seen, Source, revert};
use rendezvip_status::WallTime;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, ClusterName, NodeName};
use rendezvip_types::note::Reason;
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

pub(super) struct Revisions {
    ports: Arc<Ports>,
    source: Source,
    /// `None` unless the source is a directory.
    watch: Option<Watch>,
    checks: Checks,
    generations: Generations,
    /// The manifests that were loaded last.
    newest: Option<Digest>,
    /// The last change, as the engine knows it.
    last_change: Option<LastChange>,
    /// The commits that nodes refused in the last report.
    refused: BTreeSet<Revision>,
    saved: SavedRevisions,
    founders: Founders,
    log: SourceLog,
    ancestry: AncestryCache,
    new_addresses: NewAddresses,
}

impl Revisions {
    pub(crate) fn new(
        ports: Arc<Ports>,
        source: Source,
        watch: Option<Watch>,
        checks: Checks,
    ) -> Self {
        Self {
            saved: SavedRevisions::new(&source),
            founders: Founders::new(ports.clone()),
            generations: Generations::new(ports.clone()),
            ports,
            source,
            watch,
            checks,
            newest: None,
            last_change: None,
            refused: BTreeSet::new(),
            log: SourceLog::default(),
            ancestry: AncestryCache::default(),
            new_addresses: NewAddresses::default(),
        }
    }

    pub(crate) const fn source(&self) -> &Source {
        &self.source
    }

    pub(crate) const fn founders(&mut self) -> &mut Founders {
        &mut self.founders
    }

    /// The name of the cluster in the newest revision.
    pub(crate) fn cluster_name(&self) -> Option<&ClusterName> {
        self.source.recently_loaded().next_back().map(|load| &load.desired.cluster.name)
    }

    /// Whether a recent revision declares this address.
    pub(crate) fn was_vip(&self, address: IpAddr) -> bool {
        let mut pools = self.source.recently_loaded().flat_map(|load| load.desired.pools.values());
        pools.any(|pool| pool.addresses.iter().any(|vip| vip.address() == address))
    }

    /// The revision that this node serves.
    pub(crate) fn running(&self) -> Option<&Load> {
        let digest = self.source.running_digest()?;
        self.source.recently_loaded().find(|load| load.desired.digest == digest)
    }

    /// The activated revision, unless another one is served or loaded, or an edit waits.
    pub(crate) fn settled(&self) -> Option<&Load> {
        if self.source.waiting_edit().is_some() {
            return None;
        }
        let activated = self.source.last_activated()?;
        (self.generations_in_use() == [Some(activated.desired.digest); 3]).then_some(activated)
    }

    // ---- Reading the source ----

    pub(crate) const fn reads_directory(&self) -> bool {
        self.watch.is_some()
    }

    /// Continues from the `settled` revision with another source, as a new daemon would.
    pub(crate) fn leave_directory(&mut self, now: Instant, config: Config, settled: Load) {
        self.watch = None;
        let seed = getrandom::u64().unwrap_or_default();
        self.source = Source::new(config, seed, Some((settled.revision, &settled.desired)), now)
            .with_served(Some(self.source.served().clone()))
            .checking_addresses();
    }

    /// Hands the state on disk to the engine. `in_force` has the seats of the last view.
    pub(crate) fn start(&mut self, in_force: &BTreeMap<NodeName, Node>, seating: Option<Seating>) {
        self.note_seating(seating);
        if let Some(Load { revision, desired, .. }) = self.source.last_activated()
            && desired.has_roster()
            && !in_force.is_empty()
        {
            self.run_declared_checks();
            self.generations.send(revision, Arc::new(desired.with_nodes(in_force.clone())));
        }
        self.load_all();
    }

    fn load_all(&mut self) {
        let saved: Vec<Load> = self.source.recently_loaded().cloned().collect();
        for load in saved {
            // A node that never had a view may serve only once it knows the history of the nodes.
            if self.source.last_activated().is_none() {
                self.founders.ask(&load, self.watch.as_ref().map(Watch::path));
            }
            self.load(&load.revision, load.desired);
        }
    }

    /// Starts a fetch if one is due, and returns whether it was.
    pub(crate) fn poll(&mut self, now: Instant) -> bool {
        let Some(attempt) = self.source.poll(now) else { return false };
        let Some(git) = self.ports.git.get() else { return false };
        let id = attempt.id;
        if !git.pull(attempt) {
            let problem =
                Problem::new(Code::TimedOut, "earlier questions to git are not answered yet");
            self.source.observe(now, id, Seen::Failed(problem));
        }
        true
    }

    pub(crate) fn fetch_now(&mut self, now: Instant) {
        self.source.reconcile(now);
    }

    /// Fetches at once, or reads the directory again.
    pub(crate) fn read_now(&mut self, now: Instant) {
        self.fetch_now(now);
        if let Some(watch) = &self.watch {
            watch.read_now();
        }
    }

    /// Handles the result of a fetch, or a change of the directory.
    pub(crate) fn receive(&mut self, now: Instant, id: u64, seen: Seen) {
        if let Some(description) = self.ports.git.get().and_then(|git| git.take_description()) {
            self.source.describe(description);
        }
        let load = self.source.observe(now, id, seen);
        self.apply(load);
    }

    /// Obeys the latest order of an operator.
    pub(crate) fn obey(&mut self, order: Option<Order>, held_since: Option<WallTime>) {
        self.source.set_held_since(held_since);
        let load = self.source.order(order);
        if load.is_some() {
            self.apply(load);
        }
    }

    /// Loads the waiting edit without the peers, as an operator orders. Returns whether it did.
    pub(crate) fn pass_edit(&mut self) -> bool {
        let Some(load) = self.source.pass_edit() else { return false };
        self.apply(Some(load));
        true
    }

    /// Follows a rewritten history that contains `revision`, as an operator asks.
    pub(crate) fn accept_history(&mut self, now: Instant, revision: &str) -> Answer {
        self.source.accept_history(now, revision).map_err(|problem| problem.report())?;
        tracing::warn!(
            revision,
            "an operator accepted a rewritten history that contains this commit"
        );
        Ok(format!("accepted: the node follows a rewritten history that contains {revision}"))
    }

    /// Whether the running revision, or else the `newest` one, is `revision` or descends from it.
    /// `None` until git has answered.
    pub(crate) fn includes(&mut self, now: Instant, revision: &str, newest: bool) -> Option<bool> {
        let tip = if newest {
            self.source.attempted().cloned()
        } else {
            self.ports.shared.published().and_then(|it| it.snapshot.revision.clone())
        };
        let Some(tip) = tip else { return Some(false) };
        if tip.matches(revision) {
            return Some(true);
        }
        let (Some(commit), Some(ancestor), Some(git)) =
            (tip.commit(), tip.prefix(revision), self.ports.git.get())
        else {
            return Some(false);
        };
        self.ancestry
            .is_ancestor(now, ancestor, commit, |id, ancestor| git.descends(id, ancestor, commit))
    }

    pub(crate) fn receive_ancestry(&mut self, now: Instant, id: u64, descends: Option<bool>) {
        self.ancestry.answer(now, id, descends);
        if descends.is_some() {
            // `compare_with_peers` may wait for this answer, which soon expires.
            self.ports.inlet.want_report();
        }
    }

    // ---- Following the cluster ----

    /// Tells the source which generation this node and its cluster run.
    pub(crate) fn note_running(&mut self, report: &Report, history: &HistoryWriter) {
        let before = self.generations_in_use();
        let loaded = self.loaded_by_peers(report);
        let recorded = || history.last_activated(loaded.iter().map(|(_, digest)| *digest));
        self.source.follow_activity(history.common(clock::wall()), report.activity(), recorded);
        self.send_last_change();
        self.saved.save_changes(&self.source, &self.ports.state_writer);
        if self.generations_in_use() == before {
            return;
        }
        if let Some(note) = self.source.rollback_note() {
            tracing::warn!(detail = note.message, "the cluster runs an earlier revision again");
        } else if let Some(revision) = self.source.running() {
            tracing::info!(%revision, "the cluster runs this revision");
        }
        self.run_declared_checks();
    }

    /// Tells the source which revisions the peers have loaded.
    pub(crate) fn follow_peers(&mut self, now: Instant, report: &Report) {
        self.fetch_refused_commits(now, report);
        if let Some(load) = release_0_7::choose_defaults(report, &mut self.source) {
            self.apply(Some(load));
        }
        let loaded = self.loaded_by_peers(report);
        let before = self.source.problem().cloned();
        let followed = self.source.handle_peer_revisions(
            now,
            loaded.iter().map(|(revision, digest)| (revision, *digest)),
        );
        if followed.is_some() {
            self.apply(followed);
        }
        if let Some(problem) =
            self.source.problem().filter(|problem| before.as_ref() != Some(problem))
        {
            tracing::error!(%problem, "a peer reads different manifests from the same commit");
        }
    }

    /// Fetches once for each commit that a peer refuses. A webhook reaches one node, and the status
    /// would blame that node alone until the others poll.
    fn fetch_refused_commits(&mut self, now: Instant, report: &Report) {
        let mut refused = BTreeSet::new();
        for record in report.nodes.values().filter_map(|known| known.record.as_ref()) {
            if record.attempted != record.revision
                && record.notes.iter().any(|note| note.reason == Reason::Stalled)
                && let Ok(revision @ Revision::Git { .. }) = record.attempted.parse()
            {
                refused.insert(revision);
            }
        }
        if refused.difference(&self.refused).any(|new| Some(new) != self.source.attempted()) {
            self.source.reconcile(now);
        }
        self.refused = refused;
    }

    /// Lets the source deal with peers whose manifests differ after an edit, or while one side
    /// cannot fetch.
    pub(crate) fn compare_with_peers(&mut self, now: Instant, report: &Report) {
        if self.reads_directory()
            && let Some(edit) =
                self.source.review_edit(now, report.activity(), &report.peer_files())
        {
            self.apply(Some(edit));
        }
        let peers = report.peer_revisions();
        let loads = self.source.compare_with_peers(now, report.activity(), &peers, |commit| {
            let git = self.ports.git.get()?;
            // A commit is its own ancestor if the repository has it.
            self.ancestry.is_ancestor(now, commit.to_string(), commit, |id, ancestor| {
                git.descends(id, ancestor, commit)
            })
        });
        if let Some(Load { revision, .. }) = loads.first() {
            tracing::warn!(%revision, "loading earlier manifests that a peer has, because one of the two nodes cannot fetch");
        }
        for load in loads {
            self.load(&load.revision, load.desired);
        }
        self.saved.save_changes(&self.source, &self.ports.state_writer);
    }

    fn loaded_by_peers(&self, report: &Report) -> Vec<(Revision, Digest)> {
        // Before it joins, a node counts nobody as alive. Without the newest revision, it needs
        // what they have loaded.
        let is_outside = report.view.is_none() || report.awaited_lead.is_some();
        let needs_peers = is_outside && self.source.lacks_newest();
        let mut loaded = Vec::new();
        for (name, peer) in &report.nodes {
            if *name != report.node
                && (peer.state == MemberState::Alive || needs_peers)
                && let Some(record) = &peer.record
                && let Ok(revision) = record.revision.parse()
            {
                loaded.push((revision, record.generation));
            }
        }
        loaded
    }

    /// Loads a commit that waits for new node addresses, once enough hosts have them.
    pub(crate) fn check_new_addresses(&mut self, now: Instant, report: &Report) {
        // A commit that waits for a hold or a soak can also wait for the next poll.
        let is_urgent = !self.source.is_held()
            && (self.source.rollout().is_none() || self.source.renumbering().is_some());
        if is_urgent && self.new_addresses.needs_fetch(self.source.attempted(), report) {
            self.source.reconcile(now);
        }
        if let Some(renumbering) = self.source.renumbering()
            && self.new_addresses.are_ready(now, &renumbering, report)
        {
            let load = self.source.confirm_addresses();
            self.apply(load);
        }
    }

    /// Accepts a rewritten history that an operator accepted on a peer. Only a node that refuses a
    /// history does so: an old acceptance must not apply to a later rewrite.
    pub(crate) fn accept_history_of_peers(&mut self, report: &Report) {
        let is_refused = self.source.problem().is_some_and(|problem| {
            matches!(problem.code, Code::HistoryRewritten | Code::OlderCommit)
        });
        if !is_refused {
            return;
        }
        // A peer's state does not matter. A node that returns sees all others as dead until it
        // joins their view, and for that it needs their history.
        for (peer, known) in report.nodes.iter().filter(|(name, _)| **name != report.node) {
            let Some(record) = &known.record else { continue };
            let revision = &record.accepted_history;
            if revision.is_empty() || self.source.accepts(revision) {
                continue;
            }
            tracing::warn!(%peer, revision, "an operator accepted a rewritten history on a peer; this node accepts it too");
            if let Err(problem) = self.source.accept_history(clock::now(), revision) {
                tracing::warn!(%peer, %problem, "cannot accept the rewritten history; the current revision stays in effect");
            }
        }
    }

    // ---- The roster ----

    /// Whether this node has manifests, and the engine has none for lack of a roster.
    pub(crate) fn awaits_roster(&self) -> bool {
        self.generations.is_empty() && self.source.loaded().is_some()
    }

    /// Loads the newest manifests with these seats.
    pub(crate) fn set_seating(&mut self, seating: Option<Seating>) {
        if !self.note_seating(seating) {
            return;
        }
        if self.generations.is_empty() {
            return self.load_all();
        }
        let newest = self.source.recently_loaded().rfind(|it| !self.generations.holds(&it.desired));
        let Some(newest) = newest.cloned() else { return };
        if !newest.desired.has_roster() {
            // The last roster may have held these manifests.
            if !self.generations.is_newest(&newest.desired) {
                self.load(&newest.revision, newest.desired);
            }
            return;
        }
        if self.generations.is_newest(&newest.desired) {
            return self.generations.send_forming();
        }
        // A new node may have only the running manifests.
        if let Some(running) = self.running().cloned()
            && running.desired.digest != newest.desired.digest
            && revert::obstacle(&running.desired, &newest.desired).is_none()
        {
            self.load(&running.revision, running.desired);
        }
        self.load(&newest.revision, newest.desired);
    }

    /// Returns whether the seating has changed.
    fn note_seating(&mut self, seating: Option<Seating>) -> bool {
        if let Some(seating) = &seating {
            self.source.set_seats(seating.nodes.clone());
        }
        self.generations.set_seating(seating)
    }

    /// Takes the manifests of the roster as the last good state, and reads the source again.
    pub(crate) fn inherit(&mut self, now: Instant, running: &Running) {
        tracing::info!(revision = %running.revision, "took the running manifests from the roster");
        self.source.inherit(now, running);
        self.saved.save_changes(&self.source, &self.ports.state_writer);
        self.load_all();
        self.read_now(now);
    }

    // ---- Loading ----

    /// Loads the revision that the source has chosen, or logs why there is none.
    fn apply(&mut self, load: Option<Load>) {
        self.log.note_waiting(&self.source);
        let Some(load) = load else { return self.log.note_problem(self.source.problem()) };
        self.log.note_problem(None);
        self.log.defaults.note(&load.desired);
        // In a shared repository, most commits change no manifest.
        if self.newest == Some(load.desired.digest) {
            tracing::debug!(revision = %load.revision, "a revision without changes for this cluster is loaded");
        } else {
            tracing::info!(revision = %load.revision, "revision loaded");
            tracing::debug!(digest = ?load.desired.digest, "generation loaded");
        }
        // A commit that changes no manifest runs at once: its declared state is already in effect.
        self.saved.save_changes(&self.source, &self.ports.state_writer);
        self.founders.ask(&load, self.watch.as_ref().map(Watch::path));
        self.load(&load.revision, load.desired);
    }

    /// Hands manifests to the engine, unless they wait for a roster.
    fn load(&mut self, revision: &Revision, desired: Arc<Desired>) {
        self.newest = Some(desired.digest);
        self.send_last_change();
        let Some(desired) = self.generations.complete(&desired) else { return };
        self.run_declared_checks();
        for check in self.undefined_checks(&desired) {
            tracing::warn!(%check, "pools require a check that the node configuration does not define; it counts as failing");
            self.ports.inlet.put(Event::Check { check: check.clone(), passes: false });
        }
        self.generations.send(revision, desired);
    }

    fn send_last_change(&mut self) {
        let change = self.source.last_change();
        if std::mem::replace(&mut self.last_change, change) != change {
            self.ports.inlet.put(Event::LastChange(change));
        }
    }

    /// The checks that pools require, and that neither they nor the node configuration define.
    fn undefined_checks<'a>(&self, desired: &'a Desired) -> BTreeSet<&'a CheckName> {
        let mut undefined = BTreeSet::new();
        for pool in desired.pools.values() {
            for check in &pool.health {
                if !pool.checks.contains_key(check) && !self.checks.are_in_file(check) {
                    undefined.insert(check);
                }
            }
        }
        undefined
    }

    /// The generations that are activated, served and loaded.
    fn generations_in_use(&self) -> [Option<Digest>; 3] {
        [
            self.source.last_activated().map(|load| load.desired.digest),
            self.source.running_digest(),
            self.source.loaded().map(|(_, digest)| *digest),
        ]
    }

    /// Runs the checks that the generations in use declare for this node.
    fn run_declared_checks(&self) {
        let in_use = self.generations_in_use();
        let states: Vec<Arc<Desired>> = self
            .source
            .recently_loaded()
            .filter(|load| in_use.contains(&Some(load.desired.digest)))
            .filter_map(|load| self.generations.complete(&load.desired))
            .collect();
        self.checks.declare(&self.ports.me, states.iter().map(Arc::as_ref));
    }
}
