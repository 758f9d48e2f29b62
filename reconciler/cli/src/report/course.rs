//! Finds the reports of a cluster before and after a commit, in the history of the status branch.
//!
//! In: a merged commit, the branch. Out: a [`Course`]. Not here: what the reports mean (`site`),
//! reading one (`status_branch`).
//!
//! The report that counts is the one shortly after the commit. So a node that fails next week does
//! not turn the commit red.

use std::path::Path;
use std::time::Duration;

use git2::{Commit, Oid, Repository};

use crate::revision;
use crate::status_branch::{StatusBranch, time};
use rendezvip_core::failure::Failure;
use rendezvip_core::history::{Event, Filter, Kind, Timeline};
use rendezvip_core::manifest::desired::Desired;
use rendezvip_core::name::NodeName;
use rendezvip_core::revision::Revision;
use rendezvip_core::source::orders;
use rendezvip_core::status::rollout::Undo;
use rendezvip_core::status::snapshot::{Snapshot, VipState};
use rendezvip_core::status::wall_time::WallTime;
use rendezvip_core::status::{AddressBook, message};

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
pub fn after(time: WallTime, duration: Duration) -> WallTime {
    WallTime::from_millis(
        time.as_millis().saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
    )
}

/// The commit that a report is about.
pub struct Merged {
    repository: Repository,
    id: Oid,
    /// When it was committed.
    pub at: WallTime,
    /// The earliest time at which the nodes could have fetched it, as far as anybody knows.
    pub pushed_at: WallTime,
}

/// A commit of the status branch.
pub struct StatusCommit {
    id: Oid,
    at: WallTime,
    /// The cluster that wrote it, if its message says so.
    cluster: Option<String>,
}

/// One report of a cluster.
pub struct Reported {
    /// The declared state that runs, if this version can load it.
    pub desired: Option<Desired>,
    /// The status.
    pub snapshot: Snapshot,
}

impl Reported {
    fn serving_nodes(&self) -> Vec<&NodeName> {
        self.snapshot
            .members
            .iter()
            .filter(|member| member.takes_vips())
            .map(|member| &member.node)
            .collect()
    }
}

/// How far a cluster is with the commit.
pub enum Course {
    /// Its status cannot be read.
    Unknown(Failure),
    /// Its latest report, in which an earlier commit runs.
    Behind(Box<Reported>),
    /// An operator undid the commit, and a later one has reverted it.
    Reverted(Box<Undo>),
    /// It has run the commit.
    Loaded(Box<Run>),
}

/// The reports around the start of a commit.
pub struct Run {
    /// The last one without the commit. A new cluster has none.
    pub before: Option<Reported>,
    /// The last report with the manifests of `before` in which other nodes took VIPs. Reviewers may
    /// have seen its plan.
    pub with_other_nodes: Option<Reported>,
    /// The one that counts.
    pub after: Reported,
    /// The first revision with the commit that ran.
    pub revision: Option<Revision>,
    /// When that began.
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
}

impl Merged {
    /// The commit with this name in the clone of `dir`.
    pub fn find(dir: &Path, name: &str) -> Result<Self, Failure> {
        let repository = revision::repository(dir)?;
        let commit = repository.revparse_single(name).and_then(|object| object.peel_to_commit());
        let found = commit.map(|commit| (commit.id(), time(&commit)));
        let (id, at) = found.map_err(|error| revision::unknown(&repository, name, &error))?;
        Ok(Self { repository, id, at, pushed_at: at })
    }

    /// Its full hash.
    pub fn hash(&self) -> String {
        self.id.to_string()
    }

    /// The command that reverts the commit.
    pub fn revert_command(&self) -> String {
        let is_merge =
            self.repository.find_commit(self.id).is_ok_and(|commit| commit.parent_count() > 1);
        format!("git revert {}{}", if is_merge { "-m 1 " } else { "" }, &self.hash()[..12])
    }

    /// Whether the revision is this very commit.
    pub fn is(&self, revision: &Revision) -> bool {
        revision.commit().is_some_and(|commit| commit.0 == self.id.as_bytes())
    }

    /// Whether the revision is this commit or a descendant of it.
    pub fn is_in(&self, revision: &Revision) -> bool {
        let id = revision.commit().and_then(|commit| Oid::from_bytes(&commit.0).ok());
        id.is_some_and(|id| {
            id == self.id || self.repository.graph_descendant_of(id, self.id).unwrap_or(false)
        })
    }

    /// Whether the undo took this commit back.
    pub fn is_undone_by(&self, undo: &Undo) -> bool {
        self.is_in(&undo.from) && !self.is_in(&undo.to)
    }

    /// The commits of the status branch, newest first, back to one that is older than this commit.
    pub fn status_commits(&self, branch: &StatusBranch) -> Vec<StatusCommit> {
        let tip = branch.tip().and_then(|tip| self.repository.find_commit(tip).ok());
        let earlier = |commit: &Commit<'_>| {
            commit.parent_id(0).ok().filter(|_| after(time(commit), CLOCK_ERROR) >= self.at)
        };
        let line =
            std::iter::successors(tip, |commit| self.repository.find_commit(earlier(commit)?).ok());
        let brief = |commit: Commit<'_>| StatusCommit {
            id: commit.id(),
            at: time(&commit),
            cluster: message::cluster_of(&String::from_utf8_lossy(commit.message_bytes()))
                .map(|it| it.to_string()),
        };
        line.take(MAX_COMMITS).map(brief).collect()
    }

    /// The course of the commit in one cluster. One that `is_alone` in the repository may have had
    /// another name.
    pub fn course(
        &self,
        branch: &StatusBranch,
        commits: &[StatusCommit],
        cluster: &str,
        is_alone: bool,
        settle: Duration,
    ) -> Course {
        let open = |at: usize| {
            let read = |name: Option<&str>| {
                let branch = branch.at(commits.get(at).map(|commit| commit.id), name)?;
                let (desired, snapshot) = branch.read()?;
                Ok((branch, Reported { desired, snapshot }))
            };
            if is_alone {
                read(None).or_else(|first| read(Some(cluster)).map_err(|_| first))
            } else {
                read(Some(cluster))
            }
        };
        let read =
            |at: usize| commits.get(at).and_then(|_| open(at).ok()).map(|(_, report)| report);
        let runs =
            |report: &Reported| report.snapshot.revision.as_ref().is_some_and(|it| self.is_in(it));
        let (newest, latest) = match open(0) {
            Ok((newest, latest)) if runs(&latest) => (newest, latest),
            Ok((_, latest)) => return Course::Behind(Box::new(latest)),
            Err(failure) => return Course::Unknown(failure),
        };
        let journal = newest.journal().unwrap_or_default();
        if let Some(undo) = orders::reverted(&journal).find(|undo| self.is_undone_by(undo)) {
            return Course::Reverted(Box::new(undo));
        }
        // Each revision descends from the one before, so the reports with the commit or with its
        // undo are the newest ones.
        let has_run = |report: Reported| {
            runs(&report) || report.snapshot.undo().is_some_and(|undo| self.is_undone_by(undo))
        };
        let places: Vec<usize> = (0..commits.len()).collect();
        let count = places.partition_point(|at| read(*at).is_some_and(has_run));
        let first = (0..count).rfind(|at| read(*at).is_some_and(|it| runs(&it))).unwrap_or(0);
        let (before, mut judged) = (read(count), read(first).unwrap_or(latest));
        let (revision, reported_at) = (judged.snapshot.revision.clone(), judged.snapshot.at);

        let soaks = |report: Reported| {
            let rollout = report.snapshot.rollout?;
            let waiting = rollout.waiting?;
            (waiting.held.is_none() && self.is(&waiting.revision)).then_some(rollout.soak_seconds)
        };
        // The last report before the commit may already show the end of the wait.
        let earlier =
            (count..commits.len()).take_while(|at| commits[*at].at >= self.at).take(MAX_EARLIER);
        let soak_seconds = earlier.filter_map(read).find_map(soaks);

        let is_same =
            before.as_ref().is_some_and(|it| it.desired.is_some() && it.desired == judged.desired);
        let with_other_nodes = before.as_ref().and_then(|before| {
            let reports = (count + 1..commits.len()).take(MAX_EARLIER).filter_map(read);
            reports
                .take_while(|report| report.desired == before.desired)
                .find(|report| report.serving_nodes() != before.serving_nodes())
        });
        let settled_at = after(reported_at, settle);
        let end = |report: &Reported| {
            let is_moving = report.snapshot.vips.iter().any(|vip| vip.state == VipState::Moving);
            if is_moving { after(settled_at, MOVE_LIMIT) } else { settled_at }
        };
        let mut successor = None;
        let is_own = |at: &usize| {
            is_alone || commits[*at].cluster.as_ref().is_none_or(|name| name == cluster)
        };
        for at in (0..first).rev().filter(is_own) {
            if is_same || commits[at].at > end(&judged) {
                break;
            }
            match read(at) {
                Some(next)
                    if successor.is_none() && next.snapshot.digest == judged.snapshot.digest =>
                {
                    judged = next
                }
                next => successor = next.or(successor),
            }
        }
        let final_at = if is_same { WallTime::default() } else { end(&judged) };

        let label = revision.as_ref().map(ToString::to_string).unwrap_or_default();
        let activated =
            journal.newest().filter(|it| it.kind == Kind::Activated && it.revision == label);
        let loaded_at = activated.map(|record| record.at).fold(reported_at, WallTime::min);
        let until = after(settled_at.max(judged.snapshot.at), SKEW);
        let filter = Filter { kind: Some(Kind::Moved), until: Some(until), ..Filter::default() };
        let since =
            WallTime::from_millis(loaded_at.as_millis().saturating_sub(SKEW.as_secs() * 1_000));
        let filter = Filter { since: Some(since), vips: Some(MAX_VIPS), ..filter };
        let moves = Timeline::new(&journal, &filter, until, None, &AddressBook::default()).events;
        Course::Loaded(Box::new(Run {
            before,
            with_other_nodes,
            after: judged,
            revision,
            loaded_at,
            soak_seconds,
            final_at,
            successor,
            is_same,
            moves,
        }))
    }
}
