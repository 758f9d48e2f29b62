//! Finds the reports of a cluster before and after a commit, in the history of the status branch.
//!
//! The report that counts is the one shortly after the commit. So a node that fails next week does
//! not turn the commit red.

use std::path::Path;
use std::time::Duration;

use git2::{Oid, Repository};

use crate::shared::arrival::Arrival;
use crate::shared::revision;
use crate::shared::status_branch::{Pools, StatusBranch, time};
use crate::shared::status_lag::Lag;
use rendezvip_manifest::desired::Desired;
use rendezvip_source::orders;
use rendezvip_status::history::{Event, Filter, Journal, Kind, Timeline};
use rendezvip_status::rollout::Undo;
use rendezvip_status::snapshot::{Snapshot, VipState};
use rendezvip_status::wall_time::WallTime;
use rendezvip_status::{AddressBook, message};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;

/// Maximum number of status commits that are searched.
const MAX_COMMITS: usize = 100_000;
/// Maximum number of status commits before the start of a commit that are searched for its soak, or
/// for the status at its review.
const MAX_EARLIER: usize = 16;
/// Maximum number of VIPs that are read from one event: as many as a cluster can declare.
const MAX_VIPS: usize = 65_536;
/// Maximum difference between the clocks of a forge and a node.
const CLOCK_ERROR: Duration = Duration::from_secs(86_400);
/// Maximum difference between the times that two nodes record for one change.
const SKEW: Duration = Duration::from_secs(5);
/// A VIP that still moves this long after the settle time is stuck.
const MOVE_LIMIT: Duration = Duration::from_secs(300);

/// The time that is `duration` after another one.
pub(super) fn after(time: WallTime, duration: Duration) -> WallTime {
    WallTime::from_millis(
        time.as_millis().saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
    )
}

/// The time that is `duration` before another one.
fn earlier(time: WallTime, duration: Duration) -> WallTime {
    WallTime::from_millis(time.as_millis().saturating_sub(duration.as_secs() * 1_000))
}

/// The commit that a report is about.
pub(super) struct Merged {
    repository: Repository,
    id: Oid,
    /// The time of the commit.
    pub at: WallTime,
    /// The earliest time at which the nodes could have fetched it, as far as anybody knows.
    pub pushed_at: WallTime,
}

/// A commit of the status branch.
pub(super) struct StatusCommit {
    id: Oid,
    at: WallTime,
    /// The cluster that wrote the commit, if its message says so.
    cluster: Option<String>,
}

/// One report of a cluster.
pub(super) struct Reported {
    /// The declared state that runs, if this version can load it.
    pub desired: Option<Desired>,
    /// The status.
    pub snapshot: Snapshot,
    /// The commit of the status branch.
    commit: Option<Oid>,
}

impl Reported {
    /// The time after which no later report replaces this one. Moving VIPs get extra time.
    fn final_at(&self, settled_at: WallTime) -> WallTime {
        let is_moving = self.snapshot.vips.iter().any(|vip| vip.state == VipState::Moving);
        if is_moving { after(settled_at, MOVE_LIMIT) } else { settled_at }
    }
}

fn serving_nodes(status: &Snapshot) -> Vec<&NodeName> {
    let serving = status.members.iter().filter(|member| member.takes_vips());
    serving.map(|member| &member.node).collect()
}

/// How far a cluster is with the commit.
pub(super) enum Course {
    /// The cluster's status cannot be read.
    Unknown(Failure),
    /// The cluster's latest report, in which an earlier commit runs.
    Behind(Box<Reported>),
    /// An operator undid the commit, and a later one has reverted it.
    Reverted(Box<Undo>),
    /// The cluster has run the commit.
    Loaded(Box<Run>),
}

/// The reports around the start of a commit.
pub(super) struct Run {
    /// The last report without the commit. A new cluster has none.
    pub before: Option<Reported>,
    /// The last report with the manifests of `before` in which other nodes took VIPs. Reviewers may
    /// have seen its plan.
    pub with_other_nodes: Option<Reported>,
    /// The report by which the commit is judged.
    pub after: Reported,
    /// The first revision with the commit that ran.
    pub revision: Option<Revision>,
    /// When the nodes activated `revision`.
    pub loaded_at: WallTime,
    /// The soak time, if the commit waited for one shortly before.
    pub soak_seconds: Option<u64>,
    /// From this time on, no later report can replace `after`.
    pub final_at: WallTime,
    /// If another change came into force before that time: the last report until then.
    pub successor: Option<Reported>,
    /// The commit changes nothing in this cluster.
    pub is_same: bool,
    /// The takeovers that the nodes recorded meanwhile.
    pub moves: Vec<Event>,
    /// The forge's page with the changes from `before` to `after`.
    pub diff_page: Option<String>,
    /// Later commits that the status branch lacks, so that it may lack effects of this one too.
    pub lag: Option<Lag>,
}

impl Merged {
    /// The commit with this name in the clone of `dir`.
    pub(super) fn find(dir: &Path, name: &str) -> Result<Self, Failure> {
        let repository = revision::repository(dir)?;
        let commit = repository.revparse_single(name).and_then(|object| object.peel_to_commit());
        let found = commit.map(|commit| (commit.id(), time(&commit)));
        let (id, at) = found.map_err(|error| revision::unknown(&repository, name, &error))?;
        Ok(Self { repository, id, at, pushed_at: at })
    }

    /// The commit's full hash.
    pub(super) fn hash(&self) -> String {
        self.id.to_string()
    }

    /// The command that reverts the commit.
    pub(super) fn revert_command(&self) -> String {
        let is_merge =
            self.repository.find_commit(self.id).is_ok_and(|commit| commit.parent_count() > 1);
        format!("git revert {}{}", if is_merge { "-m 1 " } else { "" }, &self.hash()[..12])
    }

    /// Whether the revision is this very commit.
    pub(super) fn is(&self, revision: &Revision) -> bool {
        revision.commit().is_some_and(|commit| commit.0 == self.id.as_bytes())
    }

    /// Whether the revision is this commit or a descendant of it.
    pub(super) fn is_in(&self, revision: &Revision) -> bool {
        let id = revision.commit().and_then(|commit| Oid::from_bytes(&commit.0).ok());
        id.is_some_and(|id| self.is_in_commit(id))
    }

    fn is_in_commit(&self, id: Oid) -> bool {
        id == self.id || self.repository.graph_descendant_of(id, self.id).unwrap_or(false)
    }

    /// When this clone pushed the commit to the branch of the `running` revision, if it did.
    pub(super) fn own_push(&self, running: Option<&Revision>) -> Option<WallTime> {
        let Revision::Git { branch, .. } = running? else { return None };
        Arrival::find(&self.repository, branch, |id| self.is_in_commit(id))?.pushed_at()
    }

    /// Whether the undo took this commit back.
    pub(super) fn is_undone_by(&self, undo: &Undo) -> bool {
        self.is_in(&undo.from) && !self.is_in(&undo.to)
    }

    /// The commits of the status branch, newest first, back to one that is older than this commit.
    pub(super) fn status_commits(&self, branch: &StatusBranch) -> Vec<StatusCommit> {
        let mut commits = Vec::new();
        let mut next = branch.tip();
        while let Some(id) = next
            && let Ok(commit) = self.repository.find_commit(id)
        {
            let at = time(&commit);
            let text = String::from_utf8_lossy(commit.message_bytes());
            let cluster = message::cluster_of(&text).map(|name| name.to_string());
            commits.push(StatusCommit { id, at, cluster });
            if commits.len() == MAX_COMMITS || after(at, CLOCK_ERROR) < self.at {
                break;
            }
            next = commit.parent_id(0).ok();
        }
        commits
    }

    /// The course of the commit in one cluster. One that `is_alone` in the repository may have had
    /// another name.
    pub(super) fn course(
        &self,
        branch: &StatusBranch,
        commits: &[StatusCommit],
        cluster: &str,
        is_alone: bool,
        settle: Duration,
    ) -> Course {
        let reports = Reports { branch, commits, cluster, is_alone };
        let (newest, latest) = match reports.open(0) {
            Ok(opened) => opened,
            Err(failure) => return Course::Unknown(failure),
        };
        if !self.runs_in(&latest.snapshot) {
            return Course::Behind(Box::new(latest));
        }
        // Earlier days cannot mention the commit, and a full history has megabytes.
        let oldest = commits.last().map_or(self.at, |commit| commit.at.min(self.at));
        let journal = newest.journal_since(earlier(oldest, CLOCK_ERROR)).unwrap_or_default();
        if let Some(undo) = orders::reverted(&journal).find(|undo| self.is_undone_by(undo)) {
            return Course::Reverted(Box::new(undo));
        }
        let lag = newest.lag(&latest.snapshot);
        Course::Loaded(Box::new(Run { lag, ..self.run(&reports, latest, &journal, settle) }))
    }

    /// Collects the reports around the start of the commit, which runs in the `latest` report.
    fn run(
        &self,
        reports: &Reports<'_>,
        latest: Reported,
        journal: &Journal,
        settle: Duration,
    ) -> Run {
        // Each revision descends from the one before, so the reports with the commit or with its
        // undo are the newest ones.
        let positions: Vec<usize> = (0..reports.commits.len()).collect();
        let last_without = positions
            .partition_point(|at| reports.outline(*at).is_some_and(|it| self.has_run_in(&it)));
        let first_with = (0..last_without)
            .rfind(|at| reports.outline(*at).is_some_and(|it| self.runs_in(&it)))
            .unwrap_or(0);
        let before = reports.read(last_without);
        let first =
            if first_with == 0 { latest } else { reports.read(first_with).unwrap_or(latest) };

        let revision = first.snapshot.revision.clone();
        let loaded_at = activation_time(&first.snapshot, journal);
        let settled_at = after(first.snapshot.at, settle);
        let is_same =
            before.as_ref().is_some_and(|it| it.desired.is_some() && it.desired == first.desired);
        let (judged, successor) =
            if is_same { (first, None) } else { reports.settled(first, first_with, settled_at) };
        let base = before.as_ref().and_then(|it| it.commit);
        Run {
            diff_page: judged.commit.and_then(|last| reports.branch.diff_page(base, last)),
            with_other_nodes: before
                .as_ref()
                .and_then(|it| reports.with_other_nodes(it, last_without)),
            soak_seconds: self.soak_seconds(reports, last_without),
            final_at: if is_same { WallTime::default() } else { judged.final_at(settled_at) },
            moves: moves_between(journal, loaded_at, settled_at.max(judged.snapshot.at)),
            before,
            after: judged,
            revision,
            loaded_at,
            successor,
            is_same,
            lag: None,
        }
    }

    fn runs_in(&self, report: &Snapshot) -> bool {
        report.revision.as_ref().is_some_and(|revision| self.is_in(revision))
    }

    /// Whether the commit runs in this report, or ran until an operator undid it.
    fn has_run_in(&self, report: &Snapshot) -> bool {
        self.runs_in(report) || report.undo().is_some_and(|undo| self.is_undone_by(undo))
    }

    /// The soak time for which the commit waited. The last report without the commit may already
    /// show the end of the wait, so older reports count too.
    fn soak_seconds(&self, reports: &Reports<'_>, last_without: usize) -> Option<u64> {
        for at in (last_without..reports.commits.len()).take(MAX_EARLIER) {
            if reports.commits[at].at < self.at {
                break;
            }
            if let Some(report) = reports.outline(at)
                && let Some(rollout) = &report.rollout
                && let Some(waiting) = &rollout.waiting
                && waiting.held.is_none()
                && self.is(&waiting.revision)
            {
                return Some(rollout.soak_seconds);
            }
        }
        None
    }
}

/// The reports of one cluster on the status branch. Position 0 is the newest.
struct Reports<'a> {
    branch: &'a StatusBranch,
    commits: &'a [StatusCommit],
    cluster: &'a str,
    /// Whether the repository has no other cluster. Reports under an earlier name then count too.
    is_alone: bool,
}

impl Reports<'_> {
    fn read(&self, at: usize) -> Option<Reported> {
        if at >= self.commits.len() {
            return None;
        }
        self.open(at).ok().map(|(_, report)| report)
    }

    /// The revisions, the rollout and the nodes at a position. That is quick, even with many pools.
    fn outline(&self, at: usize) -> Option<Snapshot> {
        if at >= self.commits.len() {
            return None;
        }
        self.with_branch(at, |branch| branch.reported(Pools::First)).ok()
    }

    /// The branch as it was at a position, and the cluster's report in it.
    fn open(&self, at: usize) -> Result<(StatusBranch, Reported), Failure> {
        self.with_branch(at, |branch| {
            let (desired, snapshot) = branch.read()?;
            let commit = branch.tip();
            Ok((branch, Reported { desired, snapshot, commit }))
        })
    }

    fn with_branch<T>(
        &self,
        at: usize,
        read: impl Fn(StatusBranch) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let commit = self.commits.get(at).map(|commit| commit.id);
        let read_as = |name| read(self.branch.at(commit, name)?);
        if !self.is_alone {
            return read_as(Some(self.cluster));
        }
        read_as(None).or_else(|failure| read_as(Some(self.cluster)).or(Err(failure)))
    }

    /// Finds [`Run::with_other_nodes`] among the reports older than `before`, at `position`.
    fn with_other_nodes(&self, before: &Reported, position: usize) -> Option<Reported> {
        let (at, _) = (position + 1..self.commits.len())
            .take(MAX_EARLIER)
            .filter_map(|at| Some((at, self.outline(at)?)))
            .take_while(|(_, report)| report.digest == before.snapshot.digest)
            .find(|(_, report)| serving_nodes(report) != serving_nodes(&before.snapshot))?;
        self.read(at).filter(|report| report.desired == before.desired)
    }

    /// Follows the reports after `first`, at `position`, until the result is final. Returns
    /// [`Run::after`] and [`Run::successor`].
    fn settled(
        &self,
        first: Reported,
        position: usize,
        settled_at: WallTime,
    ) -> (Reported, Option<Reported>) {
        let mut judged = first;
        // The position of a report that replaces `judged`. It is read only if none replaces it.
        let mut unread = None;
        let mut successor = None;
        let read = |at: Option<usize>| self.read(at?);
        for at in (0..position).rev() {
            let commit = &self.commits[at];
            if !self.is_alone && commit.cluster.as_ref().is_some_and(|name| name != self.cluster) {
                continue;
            }
            if commit.at > settled_at {
                judged = read(unread.take()).unwrap_or(judged);
                if commit.at > judged.final_at(settled_at) {
                    break;
                }
            }
            let Some(next) = self.outline(at) else { continue };
            if successor.is_none() && next.digest == judged.snapshot.digest {
                unread = Some(at);
            } else {
                successor = Some(at);
            }
        }
        (read(unread).unwrap_or(judged), read(successor))
    }
}

/// When the first node activated the revision of a status.
fn activation_time(status: &Snapshot, journal: &Journal) -> WallTime {
    let label = status.revision.as_ref().map(ToString::to_string).unwrap_or_default();
    let records =
        journal.decisions().filter(|it| it.kind == Kind::Activated && it.revision == label);
    records.map(|record| record.at).fold(status.at, WallTime::min)
}

/// The takeovers between two times, with a margin for the nodes' clocks.
fn moves_between(journal: &Journal, start: WallTime, end: WallTime) -> Vec<Event> {
    let since = earlier(start, SKEW);
    let until = after(end, SKEW);
    let filter = Filter {
        kind: Some(Kind::Moved),
        since: Some(since),
        until: Some(until),
        vips: Some(MAX_VIPS),
        ..Filter::default()
    };
    Timeline::new(journal, &filter, until, None, &AddressBook::default()).events
}
