//! The reconcile loop: the thread for everything that may take time, so that the event loop never
//! waits.
//!
//! Each part has private state and a file of its own. This file passes messages to the parts, and
//! lists their steps in order: `run` for each round, and `handle_report` for each report of the
//! engine.

mod founders;
mod generations;
mod lifelines;
mod meters;
mod orders;
mod own_record;
mod ports;
mod recorded_voters;
mod revisions;
mod roster;
mod saved_facts;
mod saved_revisions;
mod services;
mod source_log;
mod status;
mod status_branch;
mod switch_to_git;
mod ticket;

pub(crate) use ports::Ports;
pub(crate) use roster::RosterSetup;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use lifelines::KnownLifelines;
use meters::Meters;
use orders::Orders;
use own_record::OwnRecord;
use recorded_voters::RecordedVoters;
use revisions::Revisions;
use roster::RosterKeeper;
use services::Services;
use status::Status;
use status_branch::StatusBranch;
use ticket::Ticket;

use crate::auditor::Auditor;
use crate::disk::keyfile::KeyFile;
use crate::host::addresses::lifelines::Lifelines;
use crate::journal::history_writer::HistoryWriter;
use crate::kubernetes::link::Link;
use crate::kubernetes::protocol::Update;
use crate::programs::checks::Checks;
use crate::segment::multicast_log::MulticastLog;
use crate::shared::message::{Answer, ControlCommand, Message};
use crate::shared::state::Published;
use crate::source::git::Outcome;
use crate::source::origin;
use crate::source::watch::Watch;
use crate::system::clock;
use rendezvip_engine::event::Event;
use rendezvip_engine::report::Report;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_source::{Source, UNASKED};
use rendezvip_status::scribe::Scribe;
use rendezvip_types::failure::Failure;
use rendezvip_types::time::Instant;
use rendezvip_wire::key::KeyRing;

/// Maximum time between two rounds of the loop.
const MAX_IDLE: Duration = Duration::from_secs(5);

const DRAINING: &str =
    "draining: VIPs move to other nodes, and this node accepts none until `rendezvip resume`";

/// Everything that the daemon opens for the reconcile loop.
pub(crate) struct Setup {
    pub ports: Ports,
    pub inbox: Receiver<Message>,
    pub source: Source,
    pub watch: Option<Watch>,
    pub checks: Checks,
    pub lifelines: Lifelines,
    pub scribe: Scribe,
    pub writes_status: bool,
    pub history: HistoryWriter,
    pub kubernetes: Option<Link>,
    pub roster: RosterSetup,
    pub keys: KeyFile,
    pub config_path: PathBuf,
}

/// The reconcile loop and its parts.
pub(crate) struct ReconcileLoop {
    ports: Arc<Ports>,
    inbox: Receiver<Message>,
    revisions: Revisions,
    lifelines: KnownLifelines,
    recorded_voters: RecordedVoters,
    ticket: Ticket,
    services: Services,
    roster: RosterKeeper,
    status: Status,
    status_branch: StatusBranch,
    own_record: OwnRecord,
    history: HistoryWriter,
    /// The state of the journal after the last message.
    journal_changes: u64,
    meters: Meters,
    multicast_log: MulticastLog,
    auditor: Auditor,
    keys: KeyFile,
    /// The path of the node configuration.
    config_path: PathBuf,
}

impl ReconcileLoop {
    pub(crate) fn new(setup: Setup) -> Self {
        let ports = Arc::new(setup.ports);
        let failed_checks = setup.checks.failed();
        Self {
            inbox: setup.inbox,
            revisions: Revisions::new(ports.clone(), setup.source, setup.watch, setup.checks),
            lifelines: KnownLifelines::new(ports.clone(), setup.lifelines),
            recorded_voters: RecordedVoters::new(ports.clone()),
            ticket: Ticket::new(ports.clone()),
            services: Services::new(ports.clone(), setup.kubernetes),
            roster: RosterKeeper::new(ports.clone(), setup.roster),
            status: Status::default(),
            status_branch: StatusBranch::new(ports.clone(), setup.scribe, setup.writes_status),
            own_record: OwnRecord::new(ports.clone(), failed_checks),
            history: setup.history,
            journal_changes: 0,
            meters: Meters::new(ports.clone()),
            multicast_log: MulticastLog::default(),
            auditor: Auditor::new(ports.shared.audit.clone(), ports.inlet.clone()),
            keys: setup.keys,
            config_path: setup.config_path,
            ports,
        }
    }

    /// Runs until [`Message::Stop`].
    pub(crate) fn run(mut self) {
        // The event loop needs these two before its first generation.
        self.recorded_voters.start();
        self.lifelines.start();
        self.roster.start(&mut self.revisions);
        if let Ok(ring) = self.keys.read() {
            self.record_keys(&ring, "");
        }
        self.orders().obey_latest();
        self.update_record();
        loop {
            let now = clock::now();
            let due = self
                .revisions
                .source()
                .next_deadline()
                .min(self.status_branch.next_deadline())
                .min(self.roster.next_deadline());
            match self.inbox.recv_timeout(due.since(now).min(MAX_IDLE)) {
                Err(RecvTimeoutError::Disconnected) => {
                    return self.history.finish(&self.ports.state_writer);
                }
                Ok(Message::Stop(report, had_quorum)) => {
                    self.history.finish(&self.ports.state_writer);
                    return self.write_last_status(Arc::new(*report), had_quorum);
                }
                Ok(message) => {
                    self.handle(message);
                    self.orders().end_reverted_undo();
                    self.update_record();
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            self.start_git_jobs();
            self.roster.poll(clock::now());
            self.history.poll(clock::now(), &self.ports.state_writer);
            self.meters.count_connections();
            self.follow_journal();
        }
    }

    fn handle_report(&mut self, now: Instant, report: Arc<Report>) {
        self.recorded_voters.observe(now, &report);
        self.multicast_log.observe(now, &report);
        self.meters.measure_traffic(now, &report);

        // An order refers to the running revision, and decides which revisions of peers count.
        self.revisions.note_running(&report, &self.history);
        self.orders().obey_latest();
        self.revisions.follow_peers(now, &report);
        self.revisions.compare_with_peers(now, &report);
        self.orders().end_outdated_undo(&report);
        self.revisions.check_new_addresses(now, &report);
        self.roster.observe(now, &report, &mut self.revisions, &self.services, &mut self.history);
        self.recorded_voters.follow_roster(&report, self.roster.recorded_voters());
        self.services.observe(now, &report, self.roster.verdict().for_services());
        self.own_record.observe(&report);

        // The revisions are now final, and the status follows from them.
        let source = self.revisions.source();
        let mut snapshot = self.status.snapshot(
            now,
            &report,
            source,
            &self.services,
            self.roster.verdict(),
            &self.history,
        );
        snapshot.pinned = self.ports.git.get().is_some_and(|git| git.is_pinned);
        self.lifelines.forget_served(&snapshot);
        self.status_branch.observe(now, &report, &snapshot);
        self.history.observe(now, &report, &snapshot, source);
        // A soak ends if a VIP makes `Ready` false.
        self.status.add_vip_conditions(&mut snapshot);
        self.status.set_soak(self.history.soak(now, &snapshot, report.patience()));
        self.revisions.accept_history_of_peers(&report);
        let needs_no_quorum = self.services.needs_no_quorum(&report);
        self.ports.shared.publish(Published {
            snapshot: Arc::new(snapshot),
            report,
            needs_no_quorum,
        });
    }

    fn handle(&mut self, message: Message) {
        let now = clock::now();
        let writer = &self.ports.state_writer;
        match message {
            Message::Report(report) => self.handle_report(now, Arc::from(report)),
            Message::Skewed(skewed) => self.status.set_skewed(skewed),
            Message::SharedNames(shared) => self.status.set_shared_names(shared),
            Message::HostNotes(notes) => self.own_record.set_host_notes(notes),
            Message::HookRan(run) => {
                self.history.hook_ran(&run);
                self.own_record.hook_ran(&run);
            }
            Message::Audit(wanted) => self.auditor.audit(*wanted),
            Message::Settings(changed) => saved_facts::settings(writer, changed),
            Message::Damped(damped) => saved_facts::damped(writer, damped),
            Message::Strains(strains) => saved_facts::strains(writer, strains),
            Message::Forwarding(findings) => saved_facts::forwarding(writer, findings),
            Message::Owners(owners) => saved_facts::owners(writer, owners),
            Message::TicketSeen(serial) => saved_facts::ticket_seen(writer, serial),
            Message::Ticket(cluster, request) => self.ticket.request(now, cluster, request),
            Message::PeerIsAhead => self.revisions.fetch_now(now),
            Message::Git(outcome) => self.handle_git_outcome(now, outcome),
            Message::Directory(seen) => {
                // A last read may arrive after the switch to git.
                if self.revisions.reads_directory() {
                    self.revisions.receive(now, UNASKED, seen);
                }
            }
            Message::Runs(revision, newest, reply) => {
                let _ = reply.send(self.revisions.includes(now, &revision, newest));
            }
            Message::Command(command, user, reply) => {
                let _ = reply.send(self.execute(command, &user));
            }
            Message::Kubernetes(Update::Roster(news)) => self.roster.receive(news),
            Message::Kubernetes(update) => {
                if let Some(services) = self.services.handle(update) {
                    self.status.set_services(services);
                    self.ports.inlet.want_report();
                }
            }
            Message::Took(takeovers) => self.history.took(takeovers),
            Message::Checked(check, passes, last_pass) => {
                let label =
                    self.own_record.check_label(&check).unwrap_or_else(|| check.to_string());
                self.history.checked(now, &check, &label, passes, last_pass)
            }
            Message::Mail(from, bytes) => {
                if !self.ports.shared.peer_reports().receive(now, &from, &bytes) {
                    self.history.receive(now, &from, &bytes);
                }
            }
            Message::Stop(..) => {}
        }
    }

    fn handle_git_outcome(&mut self, now: Instant, outcome: Outcome) {
        match outcome {
            Outcome::Pulled(id, seen) => {
                // The commit may declare an address through which it came.
                self.lifelines.learn(|address| self.revisions.was_vip(address));
                self.revisions.receive(now, id, seen);
            }
            Outcome::Ticket(news) => self.ticket.tell_engine(news),
            Outcome::StatusWritten(written, problem) => {
                self.status_branch.written(now, written, problem)
            }
            Outcome::History(names, history) => self.revisions.founders().receive(names, history),
            Outcome::Voters(file) => {
                self.recorded_voters.receive(file, self.revisions.cluster_name())
            }
            Outcome::Descends(id, descends) => {
                self.revisions.receive_ancestry(now, id, descends.ok())
            }
        }
    }

    fn execute(&mut self, command: ControlCommand, user: &str) -> Answer {
        let now = clock::now();
        match command {
            ControlCommand::Drain { reason } => {
                let reason = &*printable(&reason);
                tracing::info!(user, reason, "drain requested; VIPs move to other nodes");
                self.ports.inlet.put(Event::Drain);
                self.history.drained(true, reason, user);
                Ok(DRAINING.to_owned())
            }
            ControlCommand::Resume { reason } => {
                let reason = &*printable(&reason);
                tracing::info!(user, reason, "drain ended by an operator");
                self.ports.inlet.put(Event::Resume);
                self.history.drained(false, reason, user);
                Ok("resumed: this node accepts VIPs again".to_owned())
            }
            ControlCommand::Reconcile { accept_history: None } => {
                self.revisions.read_now(now);
                self.ticket.try_again(now);
                Ok("fetching the source now".to_owned())
            }
            ControlCommand::Reconcile { accept_history: Some(revision) } => {
                self.revisions.accept_history(now, &revision)
            }
            ControlCommand::Rollout { hold: true, reason } => {
                Ok(self.orders_of(user).hold(&printable(&reason)))
            }
            ControlCommand::Rollout { hold: false, reason } => {
                self.orders_of(user).pass(&printable(&reason))
            }
            ControlCommand::ListServed => to_json(Ok(self.revisions.source().served_revisions())),
            ControlCommand::ShowRunning => {
                let running = self.revisions.running().ok_or("it serves none yet")?;
                to_json(Ok((&running.desired, self.revisions.source().is_held())))
            }
            ControlCommand::PreviewUndo => to_json(self.orders().preview_undo(None)),
            ControlCommand::PreviewUndoTo { to } => {
                to_json(self.orders().preview_undo(Some(&printable(&to))))
            }
            ControlCommand::Undo { from, reason } => self
                .orders_of(user)
                .undo(from, None, &printable(&reason))
                .map_err(|it| it.to_string()),
            ControlCommand::UndoTo { from, to, reason } => {
                let answer =
                    self.orders_of(user).undo(from, Some(&printable(&to)), &printable(&reason));
                answer.map_err(|failure| failure.to_string())
            }
            ControlCommand::CheckForwarding { forget, source } => {
                self.ports.inlet.check_forwarding(forget, source);
                Ok("checking the forwarding now".to_owned())
            }
            ControlCommand::Reload => {
                let ring = self.keys.read().map_err(|error| error.to_string())?;
                let answer = ring.to_string();
                tracing::info!(keys = answer, "gossip keys reloaded");
                self.record_keys(&ring, user);
                self.roster.set_keys(ring.clone());
                self.ports.inlet.change_keys(ring.clone());
                let writer = &self.ports.state_writer;
                writer.save(origin::UNSAVED, move |state| origin::change_keys(state, &ring));
                Ok(answer + &self.reload_source(now))
            }
            ControlCommand::Form { nodes, reason } => {
                self.history.formed(&nodes, &printable(&reason), user);
                if self.revisions.awaits_roster() {
                    return Ok(self.roster.allow_founding(now));
                }
                Ok(self.revisions.founders().form(nodes))
            }
        }
    }

    fn record_keys(&mut self, ring: &KeyRing, user: &str) {
        if self.keys.note_change(ring) {
            self.history.keys_changed(&ring.to_string(), user);
        }
    }

    /// Returns an addition to the answer of a reload. The keys count whatever happens here.
    fn reload_source(&mut self, now: Instant) -> String {
        match switch_to_git::if_configured(now, &self.config_path, &self.ports, &mut self.revisions)
        {
            Ok(false) => String::new(),
            Ok(true) => {
                self.status_branch.start_writing();
                self.history.repeat_order();
                self.orders().obey_latest();
                "; the node follows git now".to_owned()
            }
            Err(reason) => {
                tracing::warn!(reason, "the directory remains the source after the reload");
                format!("; the directory remains the source: {reason}")
            }
        }
    }

    fn orders(&mut self) -> Orders<'_> {
        self.orders_of("")
    }

    fn orders_of<'a>(&'a mut self, user: &'a str) -> Orders<'a> {
        let Self { ports, revisions, history, .. } = self;
        Orders { ports, revisions, history, user }
    }

    fn update_record(&mut self) {
        let source = self.revisions.source();
        self.own_record.update(
            source,
            &self.services,
            self.roster.verdict(),
            &self.auditor,
            &self.status_branch,
        );
    }

    /// Starts a fetch or a status commit if one is due.
    fn start_git_jobs(&mut self) {
        let now = clock::now();
        self.recorded_voters.poll(now, self.revisions.cluster_name());
        if self.revisions.poll(now) {
            self.update_record();
        }
        if self.status_branch.poll(now) {
            self.status_branch.write(now, &self.status, self.history.packed());
        }
    }

    /// Renews the status after a new record. The record may be an operator's order, which must not
    /// wait for the next periodic report.
    fn follow_journal(&mut self) {
        let changes = self.ports.shared.journal().changes();
        if std::mem::replace(&mut self.journal_changes, changes) != changes {
            self.ports.inlet.want_report();
        }
    }

    /// The node whose stop ends the quorum reports that, and so does each later one: the remaining
    /// nodes may be about to stop too.
    fn write_last_status(&mut self, report: Arc<Report>, had_quorum: bool) {
        let now = clock::now();
        let mut snapshot = self.status.snapshot(
            now,
            &report,
            self.revisions.source(),
            &self.services,
            self.roster.verdict(),
            &self.history,
        );
        snapshot.soak = self.status.soak();
        if let Some(last) = self.status_branch.last_status(&report, had_quorum, snapshot) {
            self.status_branch.write_last(now, last, self.history.packed(), &self.inbox);
        }
    }
}

fn to_json(result: Result<impl serde::Serialize, Failure>) -> Answer {
    let value = result.map_err(|failure| failure.to_string())?;
    serde_json::to_string(&value).map_err(|error| error.to_string())
}
