//! Decides from the engine's reports when this node writes the status, and in which role: as the
//! scribe of a quorum, as a node without one, or as a node that stops.

mod isolation;
mod last;

use std::collections::BTreeSet;
use std::time::Duration;

use super::report::Report;
use rendezvip_status::lone::{LoneWrite, Observation};
use rendezvip_status::scribe::{Scribe, Written};
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_status::stops;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::Reason;
use rendezvip_types::time::Instant;

/// A node without a quorum writes once it has heard the same peers for this time. That is long
/// enough for a peer's daemon to restart, and for a quorum elsewhere to report this node as absent.
const LONE_WAIT: Duration = Duration::from_secs(5);

/// Replaces [`LONE_WAIT`] while the node tries to win the tie of a pair. VIPs depend on that push,
/// so no status competes with it until it has clearly failed.
const CLAIM_WAIT: Duration = Duration::from_secs(30);

/// Replaces [`LONE_WAIT`] on a node without a link, so that a peer which knows more reports first.
const NO_LINK_WAIT: Duration = Duration::from_secs(10);

/// A status for the branch.
#[derive(Debug, Clone)]
pub struct Draft {
    /// The node's status.
    pub snapshot: Snapshot,
    /// The report of a node without a quorum.
    pub alone: Option<LoneWrite>,
}

impl From<Snapshot> for Draft {
    fn from(snapshot: Snapshot) -> Self {
        Self { snapshot, alone: None }
    }
}

/// A time without a quorum in which the node hears the same peers.
#[derive(Debug)]
struct Isolation {
    heard: BTreeSet<NodeName>,
    lacks_link: bool,
    /// The start of the wait before a write.
    waits_since: Instant,
    /// The latest report that the node has committed in this time.
    committed: Option<Observation>,
    /// Whether the latest attempt had to wait, for the rate limit or for a slow server.
    was_deferred: bool,
}

/// One node's part in writing the status.
#[derive(Debug)]
pub struct StatusWriter {
    scribe: Scribe,
    isolation: Option<Isolation>,
    /// The report that is being written.
    writing_alone: Option<Observation>,
    /// The branch may have a report of this node. The scribe may have missed a late one, so the
    /// node removes it itself when the quorum is back.
    has_report: bool,
}

impl StatusWriter {
    /// A writer that has not written yet.
    pub const fn new(scribe: Scribe) -> Self {
        Self { scribe, isolation: None, writing_alone: None, has_report: false }
    }

    /// Handles a report and its snapshot. `is_elected` says that the node is a quorum's scribe.
    pub fn observe(
        &mut self,
        now: Instant,
        report: &Report,
        snapshot: &Snapshot,
        is_elected: bool,
    ) {
        let writes = if isolation::is_isolated(report) {
            self.note_isolation(now, report);
            self.has_waited(now, report) && isolation::speaks_for_side(report)
        } else {
            if self.isolation.take().is_some() {
                self.scribe.forget_failures();
            }
            is_elected || (report.established && self.has_report)
        };
        self.scribe.observe(now, snapshot, writes);
    }

    fn note_isolation(&mut self, now: Instant, report: &Report) {
        let heard = &report.attendance.running;
        if self.isolation.as_ref().is_none_or(|known| known.heard != *heard) {
            self.isolation = Some(Isolation {
                heard: heard.clone(),
                lacks_link: report.lacks_link,
                waits_since: now,
                committed: None,
                was_deferred: false,
            });
        }
        // A link that returns usually brings the peers back a moment later.
        if let Some(isolation) = &mut self.isolation
            && std::mem::replace(&mut isolation.lacks_link, report.lacks_link)
            && !report.lacks_link
        {
            isolation.waits_since = now;
        }
    }

    fn has_waited(&self, now: Instant, report: &Report) -> bool {
        let may_win = report.wants_ticket && report.ticket_claimant.is_none();
        let wait = if may_win {
            CLAIM_WAIT
        } else if report.lacks_link {
            NO_LINK_WAIT
        } else {
            LONE_WAIT
        };
        self.isolation.as_ref().is_some_and(|isolation| now >= isolation.waits_since + wait)
    }

    /// The time of the next call of [`Self::poll`].
    pub fn next_deadline(&self) -> Instant {
        self.scribe.next_deadline()
    }

    /// Whether to write now. The caller then writes a [`Self::draft`], and calls [`Self::done`].
    pub fn poll(&mut self, now: Instant) -> bool {
        self.scribe.poll(now)
    }

    /// The status to write, from the report and the snapshot that were observed last.
    pub fn draft(&mut self, report: &Report, mut snapshot: Snapshot) -> Draft {
        omit_failed_pushes(&mut snapshot);
        let Some(isolation) = &self.isolation else { return snapshot.into() };
        let snapshot = isolation::status(report, snapshot);
        let mut alone = lone_write(report, &snapshot);
        alone.is_repeat = isolation.committed.as_ref() == Some(&alone.sees);
        alone.may_be_late = isolation.was_deferred;
        self.writing_alone = Some(alone.sees.clone());
        Draft { snapshot, alone: Some(alone) }
    }

    /// Whether the running write began without a quorum.
    pub const fn is_writing_alone(&self) -> bool {
        self.writing_alone.is_some()
    }

    /// Handles the result of a write.
    pub fn done(&mut self, now: Instant, written: Written) {
        self.scribe.done(now, written.clone());
        let is_deferred = matches!(written, Written::Paced(_));
        let Some(sees) = self.writing_alone.take() else {
            self.has_report &= is_deferred;
            return;
        };
        self.has_report |= written == Written::Committed;
        let Some(isolation) = &mut self.isolation else { return self.scribe.forget_failures() };
        isolation.was_deferred = is_deferred;
        match written {
            Written::Committed => isolation.committed = Some(sees),
            Written::Failed => isolation.waits_since = now,
            Written::Unchanged | Written::Paced(_) => {}
        }
    }

    /// The status that this node leaves when it stops, unless other nodes report the stop.
    /// `had_quorum` says that the view was established when the stop began.
    pub fn last(&self, report: &Report, had_quorum: bool, mut snapshot: Snapshot) -> Option<Draft> {
        omit_failed_pushes(&mut snapshot);
        if !had_quorum {
            snapshot = isolation::status(report, snapshot);
        }
        if let Some(last) = last::status(report, had_quorum, snapshot.clone()) {
            return Some(last.into());
        }
        if had_quorum || !(self.has_report || self.is_writing_alone()) {
            return None;
        }
        // The node's report would keep saying that it runs.
        for me in snapshot.members.iter_mut().filter(|member| member.node == report.node) {
            me.state = MemberState::Left;
        }
        stops::apply(&mut snapshot, |_| true);
        Some(Draft { alone: Some(lone_write(report, &snapshot)), snapshot })
    }
}

/// The branch never reports on itself. Such a note could arrive only once it is out of date, and
/// its end would take another commit.
fn omit_failed_pushes(snapshot: &mut Snapshot) {
    for member in &mut snapshot.members {
        member.remove_notes(&Reason::StatusNotWritten);
    }
}

fn lone_write(report: &Report, snapshot: &Snapshot) -> LoneWrite {
    LoneWrite {
        sees: Observation::of(snapshot, isolation::awaits_winner(report)),
        others_may_decide: isolation::others_may_decide(report),
        is_repeat: false,
        may_be_late: true,
    }
}
