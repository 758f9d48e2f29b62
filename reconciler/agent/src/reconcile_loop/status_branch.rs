//! Writes the status to git, while this node is the scribe or has no quorum, and when it stops.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use super::ports::Ports;
use super::status::Status;
use crate::kubernetes::watchers;
use crate::shared::message::Message;
use crate::source::git::packed_journal::PackedJournal;
use crate::source::git::{GitPort, Outcome};
use crate::system::clock;
use rendezvip_engine::report::Report;
use rendezvip_engine::status_writer::{Draft, StatusWriter};
use rendezvip_source::problem::Problem;
use rendezvip_status::scribe::{Scribe, Written, elect};
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;

/// After a failed push, this node does not write the status for this time, so that another one can.
const PUSH_PAUSE: Duration = Duration::from_secs(60);
/// A failed push stays in the status for this time. If no node can push, each one tries again
/// earlier.
const PUSH_PROBLEM_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum time that a stop waits for the push of the last status. It prolongs the outage of a
/// restart.
const LAST_PUSH: Duration = Duration::from_secs(3);

pub(super) struct StatusBranch {
    ports: Arc<Ports>,
    writer: StatusWriter,
    /// Whether the node configuration allows this node to write the status.
    writes_status: bool,
    /// Whether git was told to fetch the history of the status branch.
    has_asked_for_status: bool,
    push_pause_until: Instant,
    /// Whether the latest write without a quorum has failed. The cause is usually the fault that
    /// ended the quorum, so neither a pause nor a note outlasts that fault.
    has_failed_alone: bool,
    /// Whether a job of the scribe runs.
    is_writing: bool,
    /// Why the status could not be written, and until when the status says so.
    push_problem: Option<(Problem, Instant)>,
}

impl StatusBranch {
    pub(crate) fn new(ports: Arc<Ports>, scribe: Scribe, writes_status: bool) -> Self {
        Self {
            ports,
            writer: StatusWriter::new(scribe),
            writes_status,
            has_asked_for_status: false,
            push_pause_until: Instant::ZERO,
            has_failed_alone: false,
            is_writing: false,
            push_problem: None,
        }
    }

    /// Lets a node write the status that had no destination for it at its start.
    pub(crate) const fn start_writing(&mut self) {
        self.writes_status = true;
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.writer.next_deadline()
    }

    pub(crate) fn can_push(&self, now: Instant) -> bool {
        self.writes_status && now >= self.push_pause_until && !self.has_failed_alone
    }

    /// The note about a push that failed lately.
    pub(crate) fn note(&self, now: Instant) -> Option<Note> {
        let (problem, _) = self.push_problem.as_ref().filter(|(_, until)| now < *until)?;
        Some(Note::new(Reason::StatusNotWritten, format!("status not written: {problem}")))
    }

    /// Decides whether this node is the scribe, and whether the status needs a commit.
    pub(crate) fn observe(&mut self, now: Instant, report: &Report, snapshot: &Snapshot) {
        // The branch may be large, so this waits until the cluster runs.
        if report.established && !self.has_asked_for_status {
            self.has_asked_for_status = self.ports.git.get().is_some_and(GitPort::fetch_status);
        }
        let elected = elect_scribe(report, snapshot);
        // This node does not try again while another one writes the status without a problem.
        if let Some(scribe) = elected
            && *scribe != self.ports.me
            && now >= self.push_pause_until
            && report.note_of(scribe, &Reason::StatusNotWritten).is_none()
        {
            self.push_problem = None;
        }
        if report.established {
            self.has_failed_alone = false;
        }
        if self.writes_status {
            self.writer.observe(now, report, snapshot, elected == Some(&self.ports.me));
        }
    }

    /// Whether a commit is due. The caller must then call [`Self::write`].
    pub(crate) fn poll(&mut self, now: Instant) -> bool {
        self.writer.poll(now)
    }

    /// Starts a commit of the published status.
    pub(crate) fn write(&mut self, now: Instant, status: &Status, history: PackedJournal) {
        self.is_writing = false;
        if let Some(published) = self.ports.shared.published()
            && let Some(git) = self.ports.git.get()
        {
            let snapshot = status.for_branch(&published.snapshot);
            let draft = self.writer.draft(&published.report, snapshot);
            self.is_writing = git.write_status_with(draft, history);
        }
        if !self.is_writing {
            self.writer.done(now, Written::Failed);
        }
    }

    pub(crate) fn written(&mut self, now: Instant, written: Written, problem: Option<Problem>) {
        self.is_writing = false;
        if self.writer.is_writing_alone() {
            if !self.has_failed_alone
                && let Some(problem) = &problem
            {
                tracing::warn!(%problem, "cannot report the missing quorum to git; retrying");
            }
            self.has_failed_alone = written == Written::Failed;
            return self.writer.done(now, written);
        }
        if let Some(problem) = &problem {
            tracing::warn!(%problem, "cannot write the status to git; another node tries, and VIPs are not affected");
        }
        self.push_problem = problem.map(|problem| (problem, now + PUSH_PROBLEM_LIFETIME));
        if written == Written::Failed {
            self.push_pause_until = now + PUSH_PAUSE;
        }
        self.writer.done(now, written);
    }

    /// See [`StatusWriter::last`].
    pub(crate) fn last_status(
        &self,
        report: &Report,
        had_quorum: bool,
        status: Snapshot,
    ) -> Option<Draft> {
        self.writer.last(report, had_quorum, status)
    }

    /// Commits the status of a node that stops, and waits for the result in `inbox`.
    pub(crate) fn write_last(
        &self,
        now: Instant,
        last: Draft,
        history: PackedJournal,
        inbox: &Receiver<Message>,
    ) {
        let Some(git) = self.ports.git.get() else { return };
        if !self.can_push(now) || !git.write_status_with(last, history) {
            return;
        }
        // An earlier status may still be on its way.
        let mut jobs = 1 + usize::from(self.is_writing);
        while let Ok(message) = inbox.recv_timeout((now + LAST_PUSH).since(clock::now())) {
            let Message::Git(Outcome::StatusWritten(_, problem)) = message else { continue };
            jobs -= 1;
            if jobs == 0 {
                if let Some(problem) = problem {
                    tracing::warn!(%problem, "cannot write this stop to the status branch");
                }
                return;
            }
        }
        tracing::warn!(
            "git did not take the last status in time; the status branch may not show this stop"
        );
    }
}

fn elect_scribe<'a>(report: &'a Report, snapshot: &Snapshot) -> Option<&'a NodeName> {
    let can_write = report.nodes.iter().filter(|(_, peer)| {
        peer.state == MemberState::Alive
            && peer.record.as_ref().is_some_and(|record| record.can_push)
    });
    let candidates = watchers::prefer_in_sync(report, can_write.map(|(name, _)| name));
    elect(snapshot.cluster.as_ref()?, report.established, candidates)
}
