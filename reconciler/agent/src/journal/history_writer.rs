//! Maintains the history of this node: records its observations, exchanges records with peers, and
//! saves them.
//!
//! In: reports, takeovers, commands, messages of peers. Out: the shared journal, messages for
//! heartbeats, a file. Not here: what counts as an event (`observer`), which records a peer lacks
//! (`history::exchange`).
//!
//! It runs in the reconcile loop, so nothing here delays a heartbeat or a lease.

use std::sync::Arc;
use std::time::Duration;

use super::incident_hook::{IncidentHook, Turn};
use super::status_log::{self, StatusLog};
use crate::disk::state::State;
use crate::disk::state_writer::StateWriter;
use crate::programs::hooks::HookRun;
use crate::shared::inlet::Inlet;
use crate::shared::state::SharedState;
use crate::source::git::packed_journal::PackedJournal;
use crate::system::clock;
use rendezvip_engine::history::observer::{self, Moment, Observer};
use rendezvip_engine::history::takeover_clock::Takeover;
use rendezvip_engine::report::Report;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_membership::timing::Timing;
use rendezvip_source::Source;
use rendezvip_source::orders::{self, Orders};
use rendezvip_source::rollout::Order;
use rendezvip_status::history::exchange::Exchange;
use rendezvip_status::history::record::End;
use rendezvip_status::history::soak::SoakWatch;
use rendezvip_status::history::{Kind, Record};
use rendezvip_status::rollout::{Soak, Undo};
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::duration::roughly;
use rendezvip_types::name::{CheckName, NodeName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

/// Minimum time between two writes to disk. After a crash, the peers still have the lost records.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// Period after which other peers answer a digest, so that a missing record is not requested from
/// the same three peers again.
const ROTATION: Duration = Duration::from_secs(2);
/// How often the node notes on disk that it is alive.
const ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// Once there is a majority, other nodes report the end of this node's last incarnation within this
/// time, if they saw it.
const REPORT_TIME: Duration = Duration::from_secs(15);

/// How long the first records wait until this node has compared its clock with that of a peer.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// The history of this node.
pub(crate) struct HistoryWriter {
    me: NodeName,
    shared: SharedState,
    inlet: Inlet,
    observer: Observer,
    /// The takeovers since the last report. The next one says why they happened.
    takeovers: Vec<Takeover>,
    log: StatusLog,
    exchange: Exchange,
    hook: IncidentHook,
    /// Live nodes, by name.
    live: Vec<NodeName>,
    /// The interval of the heartbeats, which carry the records.
    heartbeat: Duration,
    /// The state of the journal on disk.
    saved: u64,
    save_at: Instant,
    alive_at: Instant,
    /// The last incarnation of this node if it was not stopped in order, and when it was last
    /// alive.
    interrupted: Option<(String, WallTime)>,
    /// Declared nodes that this one does not hear.
    missing: Vec<NodeName>,
    /// When this node first looked for its peers.
    began: Option<Instant>,
    /// When this node first had a majority.
    established_at: Option<Instant>,
    /// The first records, by this node's own clock. `None` once it knows the time of the cluster.
    early: Option<Vec<Record>>,
    soak: SoakWatch,
    /// The state of the journal in which the last order was looked for.
    ordered: Option<u64>,
}

impl HistoryWriter {
    /// The history that `shared` contains. `last_alive`: when the previous daemon was last alive.
    pub(crate) fn new(
        me: &NodeName,
        shared: SharedState,
        inlet: Inlet,
        hook: IncidentHook,
        last_alive: Option<WallTime>,
    ) -> Self {
        let saved = shared.journal().changes();
        let interrupted = observer::interrupted_incarnation(me, &shared.journal()).zip(last_alive);
        let reboot = observer::reboot(me, last_alive, clock::wall(), clock::now());
        Self {
            me: me.clone(),
            saved,
            hook: hook.naming_vips_by(shared.clone()),
            shared,
            inlet,
            observer: Observer::new(me.clone()),
            takeovers: Vec::new(),
            log: StatusLog::default(),
            exchange: Exchange::default(),
            live: Vec::new(),
            heartbeat: Timing::default().heartbeat,
            save_at: Instant::ZERO,
            alive_at: Instant::ZERO,
            interrupted,
            missing: Vec::new(),
            began: None,
            established_at: None,
            early: Some(Vec::from_iter(reboot)),
            soak: SoakWatch::default(),
            ordered: None,
        }
    }

    fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        if let Some(early) = &mut self.early {
            return early.extend(records);
        }
        let mut journal = self.shared.journal();
        for record in records {
            journal.append(record);
        }
    }

    /// Writes the first records by the time of the cluster.
    fn append_early(&mut self) {
        let early = self.early.take().unwrap_or_default();
        let early: Vec<Record> =
            early.into_iter().map(|it| Record { at: self.common(it.at), ..it }).collect();
        self.append(early);
    }

    /// Takes a report of the engine with the status that follows from it.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        report: &Arc<Report>,
        snapshot: &Snapshot,
        source: &Source,
    ) {
        let takeovers = std::mem::take(&mut self.takeovers);
        self.log.update(now, report, snapshot);
        status_log::log_takeovers_without_quorum(report, &takeovers);
        let live = report.nodes.iter().filter(|(_, known)| known.state == MemberState::Alive);
        self.live = live.map(|(name, _)| name.clone()).collect();
        if let Some(generation) = &report.generation {
            self.heartbeat = generation.desired.cluster.failover.heartbeat;
        }
        self.missing.clone_from(&report.missing);
        let has_history = self.has_history(now);
        let wall_ms =
            self.common(WallTime::from_millis(clock::realtime_ns(now) / 1_000_000)).as_millis();
        let author = snapshot.revision.as_ref().map_or("", |it| source.author_of(it));
        let author = &*printable(author);
        let problem = source.problem();
        let moment = Moment { now, wall_ms, report, snapshot, problem, author, has_history };
        let records = self.observer.observe(moment, &takeovers, &self.shared.journal());
        self.append(records);
        if report.established {
            self.established_at.get_or_insert(now);
        }
    }

    /// The time of the cluster at which this node's clock shows `wall`.
    pub(crate) fn common(&self, wall: WallTime) -> WallTime {
        self.exchange.clocks().common(wall)
    }

    /// The note of a node whose clock differs from those of the others.
    pub(crate) fn note_of_clock(&self, node: &NodeName) -> Option<Note> {
        let (_, ahead) = self.exchange.clocks().wrong(&self.me).find(|(name, _)| *name == node)?;
        let direction = if ahead > 0 { "ahead of" } else { "behind" };
        let message = format!(
            "RV0351: its clock is {} {direction} the others",
            roughly(ahead.unsigned_abs())
        );
        Some(Note::new(Reason::ClockDiffers, message))
    }

    fn has_history(&mut self, now: Instant) -> bool {
        self.exchange.has_history(now, *self.began.get_or_insert(now))
    }

    /// If all nodes lose their power, nobody sees the others die. If only a daemon crashes, its
    /// peers may think that it was stopped.
    fn explain_last_end(&mut self) {
        let Some((incarnation, last_alive)) = self.interrupted.take() else { return };
        let ends = observer::unseen_ends(
            &self.me,
            incarnation,
            last_alive,
            &self.missing,
            &self.shared.journal(),
        );
        self.append(ends);
    }

    /// This node took VIPs.
    pub(crate) fn took(&mut self, takeovers: Vec<Takeover>) {
        self.takeovers.extend(takeovers);
    }

    /// Records the run of a hook as an incident, if it failed.
    pub(crate) fn hook_ran(&mut self, run: &HookRun) {
        if !run.succeeded {
            let record = Record::new(self.common(clock::wall()), Kind::HookFailed, Some(&self.me));
            self.append([record.because(&run.hook.to_string())]);
        }
    }

    /// An operator drained this node, or ended that.
    pub(crate) fn drained(&mut self, drained: bool, reason: &str, user: &str) {
        let at = self.common(clock::wall());
        let record = self.observer.host().drained(at, drained);
        self.append(record.map(|record| record.because(reason).by(user)));
    }

    /// An operator formed the cluster again from these nodes.
    pub(crate) fn formed(&mut self, nodes: &[NodeName], reason: &str, user: &str) {
        const NAMED: usize = 5;
        let record = Record::new(self.common(clock::wall()), Kind::Formed, Some(&self.me));
        let record = Record { revision: some(nodes, NAMED), ..record };
        self.append([record.because(reason).by(user)]);
    }

    /// This node has other gossip keys. `ids` describes them, and has no secret.
    pub(crate) fn keys_changed(&mut self, ids: &str, user: &str) {
        let record = Record::new(self.common(clock::wall()), Kind::KeysChanged, Some(&self.me));
        self.append([record.because(ids).by(user)]);
    }

    /// Records an operator's order. All nodes obey, as the journal reaches each of them.
    pub(crate) fn order(&mut self, order: &Order, reason: &str, user: &str) {
        // The order counts at once, also right after the start.
        self.append_early();
        self.append([orders::record(order, reason, &self.me, self.next_order_time()).by(user)]);
    }

    /// Records that the commit `revert` ends an undo.
    pub(crate) fn end_undo(&mut self, undo: &Undo, revert: &Revision) {
        self.append_early();
        self.append([orders::record_revert(undo, revert, self.next_order_time())]);
    }

    /// Records that an undo ends without a revert, and that the cluster stays at `running`.
    pub(crate) fn lapse_undo(&mut self, undo: &Undo, running: &Revision, why: &str) {
        self.append_early();
        self.append([orders::record_lapse(undo, running, why, self.next_order_time())]);
    }

    /// The time of an order that is given now.
    pub(crate) fn next_order_time(&self) -> WallTime {
        Orders::of(&self.shared.journal()).next_time(self.common(clock::wall()))
    }

    /// The latest order of an operator on any node, if the journal has changed since the last call.
    pub(crate) fn latest_order(&mut self) -> Option<Option<Order>> {
        let journal = self.shared.journal();
        if self.ordered.replace(journal.changes()) == Some(journal.changes()) {
            return None;
        }
        let orders = Orders::of(&journal);
        drop(journal);
        // An order may have ended while this node was off.
        if self.established_at.is_some() && self.has_history(clock::now()) {
            self.append(orders.renewals(self.common(clock::wall())));
        }
        Some(orders.current())
    }

    /// Makes [`Self::latest_order`] return the order once more, for a new source.
    pub(crate) const fn repeat_order(&mut self) {
        self.ordered = None;
    }

    /// The generation that the history shows as activated last, if it is among `generations`.
    pub(crate) fn last_activated(
        &self,
        mut generations: impl Iterator<Item = Digest>,
    ) -> Option<Digest> {
        let journal = self.shared.journal();
        let last = journal.decisions().find(|record| record.kind == Kind::Activated)?;
        generations.find(|digest| digest.short() == last.cause)
    }

    /// How the running revision fares.
    pub(crate) fn soak(
        &mut self,
        now: Instant,
        snapshot: &Snapshot,
        patience: Duration,
    ) -> Option<Soak> {
        self.soak.patience = patience;
        let wall = self.common(clock::wall());
        self.soak.observe(now, wall, snapshot, &self.shared.journal())
    }

    /// A check of this node has a new result. It passed for the last time at `last_pass`.
    pub(crate) fn checked(
        &mut self,
        now: Instant,
        check: &CheckName,
        label: &str,
        passes: bool,
        last_pass: Option<Instant>,
    ) {
        let failing_for = last_pass.map(|at| now.since(at));
        let at = self.common(clock::wall());
        let record = self.observer.host().checked(at, check, passes, failing_for);
        self.append(record.map(|record| record.because(label)));
    }

    /// Takes a message of a peer.
    pub(crate) fn receive(&mut self, now: Instant, from: &NodeName, bytes: &[u8]) {
        let others: Vec<&NodeName> = self.live.iter().filter(|name| *name != from).collect();
        let place = others.iter().position(|name| **name == self.me).unwrap_or_default();
        let turn = usize::try_from(now.as_micros() / rendezvip_types::time::micros(ROTATION))
            .unwrap_or_default();
        let rank = (place + turn) % others.len().max(1);
        let mails = self.exchange.receive(
            (now, clock::wall()),
            from,
            rank,
            bytes,
            &mut self.shared.journal(),
        );
        self.inlet.send_mail(mails);
        // From now on, records have the time of the cluster.
        if self.early.is_some() && !self.exchange.clocks().is_empty() {
            self.append_early();
        }
    }

    /// Sends, saves and tells what is due.
    pub(crate) fn poll(&mut self, now: Instant, state_writer: &StateWriter) {
        let has_history = self.has_history(now);
        if self.early.is_some() && self.began.is_some_and(|began| now >= began + CLOCK_TIMEOUT) {
            self.append_early();
        }
        if has_history && self.established_at.is_some_and(|at| now >= at + REPORT_TIME) {
            self.explain_last_end();
        }
        let mut journal = self.shared.journal();
        self.hook.poll(
            now,
            self.exchange.clocks().common(clock::wall()),
            Turn::new(&self.me, &self.live, self.heartbeat),
            has_history,
            &self.me,
            &mut journal,
        );
        self.inlet.send_mail(self.exchange.poll(now, clock::wall(), &journal));
        drop(journal);
        if now >= self.save_at {
            self.save(now, state_writer);
        }
        if now >= self.alive_at {
            self.alive_at = now + ALIVE_INTERVAL;
            let consequence =
                "after a power failure of all nodes, the history does not tell when it happened";
            state_writer.save(consequence, State::note_alive);
        }
    }

    /// Saves the latest changes before the daemon ends. Other nodes send notifications from now on.
    pub(crate) fn finish(&mut self, state_writer: &StateWriter) {
        self.append_early();
        let incarnation = observer::interrupted_incarnation(&self.me, &self.shared.journal());
        // This daemon may have stopped before it could join, and before it knew how the last one
        // ended.
        let is_its_own = |incarnation: &String| {
            let is_earlier =
                self.interrupted.as_ref().is_some_and(|(earlier, _)| earlier == incarnation);
            !is_earlier && !self.shared.journal().has(&Kind::Died, incarnation)
        };
        let incarnation = incarnation.filter(is_its_own);
        self.append(incarnation.map(|incarnation| {
            observer::end(
                &self.me,
                incarnation,
                self.common(clock::wall()),
                Kind::Left,
                End::Stopped.as_str(),
            )
        }));
        self.save(clock::now(), state_writer);
    }

    /// Saves the journal if it has changed.
    pub(crate) fn save(&mut self, now: Instant, state_writer: &StateWriter) {
        let journal = self.shared.journal();
        if journal.changes() == self.saved {
            return;
        }
        self.saved = journal.changes();
        self.save_at = now + SAVE_INTERVAL;
        let bytes = journal.to_bytes();
        let consequence = "after a restart, this node gets the history from its peers";
        state_writer.save(consequence, move |state| state.save_history(&bytes));
    }

    /// The history for the status branch.
    pub(crate) fn packed(&self) -> PackedJournal {
        PackedJournal::of(&self.shared.journal())
    }
}
