//! Connects a simulated node's engine to git. The parts are the daemon's own, but one thread calls
//! them, and the simulated time stops while git works.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use crate::repository::{Repository, STATUS};
use crate::{LabError, Step};
use rendezvip_agent::journal::status_history::StatusHistory;
use rendezvip_agent::source::git::packed_journal::PackedJournal;
use rendezvip_agent::source::git::{GitConfig, GitPort, Outcome};
use rendezvip_agent::source::own_cluster::OwnCluster;
use rendezvip_engine::event::{AgentReport, Event};
use rendezvip_engine::history::observer::{Moment, Observer};
use rendezvip_engine::history::takeover_clock::Takeover;
use rendezvip_engine::readiness::{Readiness, Surroundings};
use rendezvip_engine::report::Report;
use rendezvip_engine::status_writer::StatusWriter;
use rendezvip_lease::Forming;
use rendezvip_manifest::agent_file::{Author, GitSource, GitStatus, Remote, StatusTarget};
use rendezvip_placement::generation::Generation;
use rendezvip_source::{Config, Seen, Source};
use rendezvip_status::history::Journal;
use rendezvip_status::scribe::{Scribe, elect};
use rendezvip_status::{Snapshot, WallTime};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::shorten;
use rendezvip_types::time::Instant;

/// The real time that a job of git may take. A busy machine must not fail the lab.
const GIT_LIMIT: Duration = Duration::from_secs(120);

/// The slow work of one daemon, from its start to its end.
pub(crate) struct Agent {
    git: GitPort,
    outcomes: Receiver<Outcome>,
    source: Source,
    /// The record as last sent to the engine.
    record: AgentReport,
    status: StatusHistory,
    observer: Observer,
    writer: StatusWriter,
    latest_status: Option<Snapshot>,
}

impl Agent {
    /// Starts an agent that follows the repository, with its mirror in `disk`.
    pub(crate) fn start(
        now: Instant,
        name: &NodeName,
        repository: &Repository,
        disk: &Path,
    ) -> Result<Self, LabError> {
        let remote =
            Remote { url: repository.bare().to_string_lossy().into_owned(), ..Remote::default() };
        let status = GitStatus {
            remote: remote.clone(),
            branch: STATUS.to_owned(),
            author: Some(Author {
                name: "rendezvip".to_owned(),
                email: format!("rendezvip@{name}"),
            }),
            message_prefix: None,
            commit_interval: crate::COMMIT_INTERVAL,
            signing_key_file: None,
            allowed_signers_file: None,
        };
        let config = GitConfig {
            program: "/proc/self/exe".into(),
            state_dir: disk.to_owned(),
            ticket_dir: disk.to_owned(),
            source: Some(GitSource {
                remote,
                path: repository.directory().to_owned(),
                ..GitSource::default()
            }),
            status: Some(StatusTarget::Git(status)),
            // Only a signed status needs the key.
            gossip_key_file: disk.join("gossip.key"),
            own_cluster: OwnCluster::new(name.clone(), None),
            limit: GIT_LIMIT,
            silence: GIT_LIMIT,
        };
        let (sender, outcomes) = mpsc::channel();
        let git = GitPort::new(config, move |outcome| _ = sender.send(outcome))
            .map_err(failure)
            .step(|| format!("start {name}"))?;
        Ok(Self {
            git,
            outcomes,
            source: Source::new(Config::git(GitSource::default().poll), 0, None, now),
            record: AgentReport::default(),
            status: StatusHistory::default(),
            observer: Observer::new(name.clone()),
            writer: StatusWriter::new(Scribe::new(0)),
            latest_status: None,
        })
    }

    /// Makes a fetch due, as a webhook does.
    pub(crate) fn notify(&mut self, now: Instant) {
        self.source.reconcile(now);
    }

    /// The reason why the node refuses the newest commit, if it does.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.source.problem().map(ToString::to_string)
    }

    /// The status at the node's latest step.
    pub(crate) fn latest_status(&self) -> Option<Snapshot> {
        self.latest_status.clone()
    }

    /// Fetches if that is due, and returns the news for the engine.
    pub(crate) fn follow_git(&mut self, now: Instant) -> Result<Vec<Event>, LabError> {
        let mut events = Vec::new();
        if let Some(attempt) = self.source.poll(now)
            && self.git.pull(attempt)
            && let Ok(Outcome::Pulled(id, seen)) = self.outcomes.recv()
        {
            if let Seen::Failed(problem) = seen {
                return Err(failure(problem)).step(|| "fetch its repository".to_owned());
            }
            if let Some(load) = self.source.observe(now, id, seen) {
                let generation = Generation::new(load.desired, load.revision.to_string());
                events.push(Event::MayForm(generation.names(), Forming::All));
                events.push(Event::Loaded(Arc::new(generation)));
            }
        }
        let refusal = self.refusal().map(|text| Note::new(Reason::Stalled, shorten(text)));
        let record = AgentReport {
            build: env!("CARGO_PKG_VERSION").to_owned(),
            revision: self.source.reported().map(ToString::to_string).unwrap_or_default(),
            attempted: self.source.attempted().map(ToString::to_string).unwrap_or_default(),
            notes: Vec::from_iter(refusal),
            can_push: true,
            ..AgentReport::default()
        };
        if record != self.record {
            self.record = record.clone();
            events.push(Event::AgentReport(Box::new(record)));
        }
        Ok(events)
    }

    /// Adds the news of a report to the history, and commits the status if that is due.
    pub(crate) fn publish(
        &mut self,
        now: Instant,
        wall: WallTime,
        report: &Arc<Report>,
        takeovers: &[Takeover],
        journal: &mut Journal,
    ) -> Result<(), LabError> {
        self.source.follow_activity(wall, report.activity(), || None);
        let snapshot = self.snapshot(wall, report);
        self.latest_status = Some(snapshot.clone());
        let moment = Moment {
            now,
            wall_ms: wall.as_millis(),
            report,
            snapshot: &snapshot,
            problem: self.source.problem(),
            author: "",
            has_history: true,
        };
        for record in self.observer.observe(moment, takeovers, journal) {
            journal.append(record);
        }

        let alive = report.nodes.keys().filter(|name| snapshot.is_alive(name));
        let scribe =
            snapshot.cluster.as_ref().and_then(|name| elect(name, report.established, alive));
        self.writer.observe(now, report, &snapshot, scribe == Some(&report.node));
        if !self.writer.poll(now) {
            return Ok(());
        }
        let draft = self.writer.draft(report, snapshot);
        if self.git.write_status_at(wall, draft, PackedJournal::of(journal))
            && let Ok(Outcome::StatusWritten(written, problem)) = self.outcomes.recv()
        {
            if let Some(problem) = problem {
                return Err(failure(problem)).step(|| "push the status".to_owned());
            }
            self.writer.done(now, written);
        }
        Ok(())
    }

    fn snapshot(&mut self, wall: WallTime, report: &Arc<Report>) -> Snapshot {
        let surroundings = Surroundings { source: Some(&self.source), ..Surroundings::default() };
        let Readiness { conditions, findings } = Readiness::of(report, surroundings, wall);
        let mut snapshot = self.status.add(wall, report, conditions);
        snapshot.findings = findings;
        snapshot.attempted = self.source.attempted().cloned();
        // A revert has the manifests of an earlier commit, whose label the engine keeps.
        snapshot.revision = self.source.running().cloned();
        snapshot
    }
}

fn failure(problem: impl ToString) -> io::Error {
    io::Error::other(problem.to_string())
}
