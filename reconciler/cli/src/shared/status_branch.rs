//! Reads the cluster's status from the status branch of a clone, without a connection to any node.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use git2::{Commit, ErrorCode, ObjectType, Oid, Repository, Tree, TreeWalkMode, TreeWalkResult};

use crate::shared::arrival::Arrival;
use crate::shared::forge::Forge;
use crate::shared::status_lag::{self, Lag, LagKind};
use crate::shared::{host_git, revision};
use rendezvip_agent::shared::state::OwnerChange;
use rendezvip_agent::source::directory::Listing;
use rendezvip_agent::source::git::tree::repository_of;
use rendezvip_agent::system::clock;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::{printable, quoted};
use rendezvip_manifest::sites;
use rendezvip_status::files::{self, Files};
use rendezvip_status::history::{self, Journal, Kind};
use rendezvip_status::lone;
use rendezvip_status::markdown::Markdown;
use rendezvip_status::message;
use rendezvip_status::snapshot::{Snapshot, VipStatus};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::vip::Vip;

/// Pause between two fetches into a clone. Forges limit requests, and nodes push a status at most
/// every few seconds.
pub(crate) const FETCH_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of commits that are searched for owner changes of a VIP.
const MAX_HISTORY: usize = 64;
/// Maximum number of owner changes that are reported.
const MAX_OWNER_CHANGES: usize = 8;

/// The remote for a status in a repository of its own. Without this remote, the status is at
/// origin.
const STATUS_REMOTE: &str = "rendezvip-status";

/// The reason for a comment that has no status. The status may be missing because it is in another
/// repository.
pub(crate) fn why_unread(failure: &Failure) -> String {
    format!(
        "{}; a status in another repository needs `git remote add {STATUS_REMOTE} URL`, or \
         `STATUS_URL` in the pipeline",
        failure.message
    )
}

/// The status branch of a clone.
pub(crate) struct StatusBranch {
    repository: Repository,
    dir: PathBuf,
    branch: String,
    /// The name of the cluster, if several report on the branch.
    cluster: Option<String>,
    /// The folder that contains `status/`, once it is found.
    folder: RefCell<Option<PathBuf>>,
    /// An earlier commit to read in place of the branch's newest one.
    pinned: Option<Oid>,
    latest: RefCell<Option<Box<Reading>>>,
}

/// The result of [`StatusBranch::read`] for one commit.
struct Reading {
    commit: Oid,
    desired: Option<Desired>,
    snapshot: Snapshot,
}

/// The pools whose status files are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pools {
    All,
    /// Enough for the revisions, the rollout and the nodes, in either layout.
    First,
}

impl StatusBranch {
    /// The branch in the clone that contains `dir`. `cluster` chooses one of several that report
    /// there.
    pub(crate) fn open(dir: &Path, branch: &str, cluster: Option<&str>) -> Result<Self, Failure> {
        let repository = repository_of(dir).map_err(|error| {
            let message =
                format!("cannot find a git repository at {}: {}", dir.display(), error.message());
            let help = "`--repo DIR` names a clone of the repository that the cluster follows";
            Failure::new("RV0610", message, host_git::format_remedy(&error).unwrap_or(help))
        })?;
        let dir = dir.to_owned();
        let branch = branch.to_owned();
        let cluster = cluster.map(str::to_owned);
        let (folder, latest) = Default::default();
        Ok(Self { repository, dir, branch, cluster, folder, pinned: None, latest })
    }

    /// The branch as it was at one of its commits, for one cluster.
    pub(crate) fn at(&self, commit: Option<Oid>, cluster: Option<&str>) -> Result<Self, Failure> {
        Ok(Self { pinned: commit, ..Self::open(&self.dir, &self.branch, cluster)? })
    }

    /// The newest commit, if the clone has the branch.
    pub(crate) fn tip(&self) -> Option<Oid> {
        self.head(&self.branch).ok().map(|commit| commit.id())
    }

    /// The directory that the user named.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the clone has the branch.
    pub(crate) fn exists(&self) -> bool {
        self.head(&self.branch).is_ok()
    }

    /// Whether the clone can fetch. Without an origin, only what it already contains can be read.
    pub(crate) fn has_origin(&self) -> bool {
        self.repository.find_remote(self.remote()).is_ok()
    }

    /// The remote that has the status branch.
    fn remote(&self) -> &'static str {
        if self.repository.find_remote(STATUS_REMOTE).is_ok() { STATUS_REMOTE } else { "origin" }
    }

    /// A paragraph that links to the status at the forge. It is empty if the web address is
    /// unknown.
    pub(crate) fn link(&self) -> Markdown {
        match self.web_page() {
            Some(url) => Markdown::new("\n{}\n", &[&Markdown::link("Current status", &url)]),
            None => Markdown::default(),
        }
    }

    /// The forge's page with the changes between two commits of the branch, if it is known.
    pub(crate) fn diff_page(&self, base: Option<Oid>, last: Oid) -> Option<String> {
        Forge::of(&self.repository)?.diff_page(&self.repository, self.remote(), base, last)
    }

    fn web_page(&self) -> Option<String> {
        let forge = Forge::of(&self.repository)?;
        let tree = self.head(&self.branch).ok()?.tree().ok()?;
        // Several clusters have an overview at the top.
        let mut path = self.folder(&tree).unwrap_or_default().join("status");
        // GitLab does not render a README that is a symbolic link.
        if matches!(forge, Forge::Gitlab) && tree.get_path(&path.join(files::SUMMARY)).is_ok() {
            path.push(files::SUMMARY);
        }
        forge.page(&self.repository, self.remote(), &format!("{}/{}", self.branch, path.display()))
    }

    /// Fetches the branch with the `git` command, which uses this user's credentials. A server may
    /// never answer, so it gets `limit`.
    pub(crate) fn fetch(&self, limit: Duration) -> Result<(), Failure> {
        let remote = self.remote();
        let refspec = format!("+refs/heads/{0}:refs/remotes/{remote}/{0}", self.branch);
        let mut git = Command::new("git");
        git.arg("-C").arg(&self.dir).args(["fetch", "--quiet", "--no-tags", remote, &refspec]);
        let why = match host_git::run_within(&mut git, limit) {
            Ok(None) => return Ok(()),
            Ok(Some(why)) => why,
            Err(error) => error.to_string(),
        };
        let message = format!(
            "the branch {} cannot be fetched into {}: {}",
            self.branch,
            self.dir.display(),
            printable(&why)
        );
        let help =
            format!("does `git -C {} fetch {remote} {}` work?", self.dir.display(), self.branch);
        Err(Failure::new("RV0614", message, help))
    }

    /// The declared state at the revision that runs, and the status.
    pub(crate) fn running(&self) -> Result<(Desired, Snapshot), Failure> {
        match self.read()? {
            (Some(desired), snapshot) => Ok((desired, snapshot)),
            (None, _) => Err(self.unreadable("its manifests are not valid for this version")),
        }
    }

    /// The status, and the declared state if this version can load the branch's manifests.
    pub(crate) fn read(&self) -> Result<(Option<Desired>, Snapshot), Failure> {
        let head = self.head(&self.branch)?;
        if let Some(Reading { commit, desired, snapshot }) = self.latest.borrow().as_deref()
            && *commit == head.id()
        {
            return Ok((desired.clone(), snapshot.clone()));
        }
        let tree = head.tree().map_err(|error| self.git_error(&error))?;
        let mut snapshot = self.snapshot(&head, Pools::All)?;
        let mut listing = self.manifests(tree)?;
        // Another cluster may have brought a newer version of the shared files to the branch. A
        // node without a quorum may run a newer commit, and leave the branch's manifests alone.
        let has_shared_files = listing.files.iter().any(|file| file.path.starts_with("../"));
        if has_shared_files || lone::caveat(&snapshot).is_some() {
            listing = self.manifests_of(snapshot.revision.as_ref()).unwrap_or(listing);
        }
        let desired = listing.load().desired.map(|desired| {
            let defaults = crate::release_0_7::defaults(&snapshot, &desired);
            desired.read_with(defaults)
        });
        snapshot.cluster = desired.as_ref().map(|desired| desired.cluster.name.clone());
        let reading =
            Reading { commit: head.id(), desired: desired.clone(), snapshot: snapshot.clone() };
        self.latest.replace(Some(Box::new(reading)));
        Ok((desired, snapshot))
    }

    /// The status without the manifests, and so without the cluster's name.
    pub(crate) fn reported(&self, pools: Pools) -> Result<Snapshot, Failure> {
        self.snapshot(&self.head(&self.branch)?, pools)
    }

    /// The commits that the status lacks. Unless overdue, they count only if they change the
    /// manifests.
    pub(crate) fn lag(&self, snapshot: &Snapshot) -> Option<Lag> {
        let reported = snapshot.attempted.as_ref().or(snapshot.revision.as_ref())?;
        let Revision::Git { branch, commit } = reported else { return None };
        let head = self.head(branch).ok()?;
        let reported = Oid::from_bytes(&commit.0).ok()?;
        let is_newer = |id| self.repository.graph_descendant_of(id, reported).unwrap_or(false);
        if !is_newer(head.id()) {
            return None;
        }
        let declared = self.manifests(head.tree().ok()?).ok()?.load().desired;
        let differs = declared.is_none_or(|declared| !snapshot.runs(&declared));
        let id = CommitHash(head.id().as_bytes().try_into().ok()?);
        let arrival = Arrival::find(&self.repository, branch, is_newer);
        let date = self.first_time_after(reported, head.id()).unwrap_or(time(&head));
        let since = arrival.and_then(Arrival::pushed_at).unwrap_or(date);
        let kind = if snapshot.pinned {
            LagKind::Pinned
        } else if status_lag::is_overdue(since.max(snapshot.at), clock::wall()) {
            LagKind::Overdue
        } else {
            LagKind::Recent
        };
        let lag = Lag { head: Revision::git(branch, id), seen_at: arrival.map(|it| it.at), kind };
        (differs || lag.is_overdue()).then_some(lag)
    }

    /// When the branch with this `head` got its first commit after `base`. Commits that a merge
    /// brought in are older than that.
    fn first_time_after(&self, base: Oid, head: Oid) -> Option<WallTime> {
        let mut commits = self.repository.revwalk().ok()?;
        commits.push(head).ok()?;
        commits.hide(base).ok()?;
        commits.simplify_first_parent().ok()?;
        commits.map_while(|id| Some(time(&self.repository.find_commit(id.ok()?).ok()?))).min()
    }

    /// The history of the cluster.
    pub(crate) fn journal(&self) -> Result<Journal, Failure> {
        self.journal_since(WallTime::default())
    }

    /// The history from the day of `start` on.
    pub(crate) fn journal_since(&self, start: WallTime) -> Result<Journal, Failure> {
        let tree = self.head(&self.branch)?.tree().map_err(|error| self.git_error(&error))?;
        let first = history::files::path(start);
        let is_wanted = |path: &str| path.starts_with(history::files::FOLDER) && *path >= *first;
        Ok(history::files::parse(self.files(&tree, is_wanted)?.values()))
    }

    /// Whether the latest order of an operator is to hold new commits.
    pub(crate) fn is_held(&self) -> Result<bool, Failure> {
        let tree = self.head(&self.branch)?.tree().map_err(|error| self.git_error(&error))?;
        let files = self.files(&tree, |path| path.starts_with(history::files::FOLDER))?;
        // The history has megabytes, and few orders.
        let kinds = [Kind::Held, Kind::Passed].map(|kind| format!("\"kind\":\"{kind}\""));
        let lines = files.values().flat_map(|text| text.lines());
        let orders: Vec<String> = lines
            .filter(|line| kinds.iter().any(|it| line.contains(it)))
            .map(str::to_owned)
            .collect();
        Ok(history::files::parse(&orders)
            .newest()
            .next()
            .is_some_and(|order| order.kind == Kind::Held))
    }

    /// Whether the cluster runs this revision or a descendant of it.
    pub(crate) fn runs(&self, revision: &str) -> Result<bool, Failure> {
        let Some(running) = self.reported(Pools::First)?.revision else { return Ok(false) };
        if running.matches(revision) {
            return Ok(true);
        }
        let (Some(commit), Some(prefix)) = (running.commit(), running.prefix(revision)) else {
            return Ok(false);
        };
        let Ok(ancestor) = self.repository.find_commit_by_prefix(&prefix) else { return Ok(false) };
        let commit = Oid::from_bytes(&commit.0).map_err(|error| self.git_error(&error))?;
        Ok(self.repository.graph_descendant_of(commit, ancestor.id()).unwrap_or(false))
    }

    /// The running revision, if it has all changes of the commit `revision` without that commit
    /// itself: a forge squashed or rebased them, so no later revision will descend from it either.
    pub(crate) fn replaced(&self, revision: &str) -> Option<Revision> {
        let running = self.reported(Pools::First).ok()?.revision?;
        let wanted = self.repository.find_commit_by_prefix(&running.prefix(revision)?).ok()?;
        let runs = self.repository.find_commit(Oid::from_bytes(&running.commit()?.0).ok()?).ok()?;
        let has = |commit, ancestor| {
            commit == ancestor
                || self.repository.graph_descendant_of(commit, ancestor).unwrap_or(true)
        };
        // The branch may have been rewritten, and then its nodes wait until a person accepts that.
        let Revision::Git { branch, .. } = &running else { return None };
        let followed =
            self.repository.find_reference(&format!("refs/remotes/origin/{branch}")).ok();
        let followed = followed.and_then(|reference| reference.target());
        let is_merged = followed.is_some_and(|followed| has(followed, wanted.id()));
        if is_merged || has(runs.id(), wanted.id()) || has(wanted.id(), runs.id()) {
            return None;
        }
        let mut merged = self.repository.merge_commits(&runs, &wanted, None).ok()?;
        let is_in = !merged.has_conflicts()
            && merged.write_tree_to(&self.repository).ok()? == runs.tree_id();
        is_in.then_some(running)
    }

    fn unreadable(&self, reason: &str) -> Failure {
        let message = format!(
            "the branch {} of {} cannot be read: {reason}",
            self.branch,
            self.dir.display()
        );
        let dir = self.dir.display();
        let branch = &self.branch;
        let remote = self.remote();
        let help = format!(
            "`git -C {dir} fetch {remote} {branch}:refs/remotes/{remote}/{branch}` fetches it"
        );
        Failure::new("RV0610", message, help)
    }

    fn git_error(&self, error: &git2::Error) -> Failure {
        let failure = self.unreadable(error.message());
        if error.code() == ErrorCode::NotFound {
            return Failure { help: host_git::remedy(&self.repository).to_owned(), ..failure };
        }
        failure
    }

    /// The newest commit of a branch. The remote branch counts first: a local one of that name may
    /// be older.
    fn head(&self, branch: &str) -> Result<Commit<'_>, Failure> {
        let remote = if branch == self.branch { self.remote() } else { "origin" };
        let names = [format!("refs/remotes/{remote}/{branch}"), format!("refs/heads/{branch}")];
        let found = names.iter().find_map(|name| self.repository.find_reference(name).ok());
        let reference = found.ok_or_else(|| self.unreadable("there is no such branch"))?;
        let commit = match self.pinned {
            Some(id) if branch == self.branch => self.repository.find_commit(id),
            _ => reference.peel_to_commit(),
        };
        let commit = commit.map_err(|error| self.git_error(&error))?;
        // The manifests are beside `status/`, or above it if the tree has another folder of that
        // name.
        host_git::complete(&self.repository, &format!("{}:", commit.id()));
        Ok(commit)
    }

    fn manifests(&self, tree: Tree<'_>) -> Result<Listing, Failure> {
        let folder = self.folder(&tree)?;
        self.manifests_in(&tree, &folder).map_err(|error| self.git_error(&error))
    }

    /// The manifests of the cluster in a commit, if the clone has it.
    fn manifests_of(&self, revision: Option<&Revision>) -> Option<Listing> {
        let commit = Oid::from_bytes(&revision?.commit()?.0).ok()?;
        let tree = self.repository.find_commit(commit).ok()?.tree().ok()?;
        let folder = self.folder(&tree).ok()?;
        self.manifests_in(&tree, &folder).ok().filter(|listing| !listing.files.is_empty())
    }

    fn manifests_in(&self, tree: &Tree<'_>, folder: &Path) -> Result<Listing, git2::Error> {
        revision::files(&self.repository, tree, &folder.to_string_lossy())
    }

    /// The folder that contains `status/`: that of the cluster by name, else that of `--repo DIR`,
    /// else the top, else the only one in the tree.
    fn folder(&self, tree: &Tree<'_>) -> Result<PathBuf, Failure> {
        if let Some(folder) = self.folder.borrow().as_ref() {
            return Ok(folder.clone());
        }
        let has_status = |folder: &Path| {
            let status = folder.join("status");
            ["SUMMARY.md", "pools", "nodes"]
                .iter()
                .any(|name| tree.get_path(&status.join(name)).is_ok())
        };
        let mut candidates = Vec::new();
        if self.cluster.is_none() {
            candidates.extend(revision::place(&self.repository, &self.dir).ok());
            candidates.push(PathBuf::new());
        }
        let folder = match candidates.into_iter().find(|folder| has_status(folder)) {
            Some(folder) => folder,
            None => self.reporting(tree, has_status)?,
        };
        *self.folder.borrow_mut() = Some(folder.clone());
        Ok(folder)
    }

    /// The folder of the cluster by name, or that of the only one that reports on the branch.
    fn reporting(
        &self,
        tree: &Tree<'_>,
        has_status: impl Fn(&Path) -> bool,
    ) -> Result<PathBuf, Failure> {
        let mut folders = Vec::new();
        let walked = tree.walk(TreeWalkMode::PreOrder, |parent, entry| {
            let is_status = entry.kind() == Some(ObjectType::Tree) && entry.name() == Ok("status");
            if is_status && has_status(Path::new(parent)) {
                folders.push(PathBuf::from(parent.trim_end_matches('/')));
            }
            TreeWalkResult::Ok
        });
        walked.map_err(|error| self.git_error(&error))?;
        if folders.is_empty() {
            return Err(self.unreadable("it has no directory `status`"));
        }
        if let ([only], None) = (&folders[..], &self.cluster) {
            return Ok(only.clone());
        }
        let name = |folder: &PathBuf| {
            sites::find(&self.manifests_in(tree, folder).ok()?.files).pop().map(|it| it.name)
        };
        let named: Vec<(String, PathBuf)> =
            folders.iter().filter_map(|folder| Some((name(folder)?, folder.clone()))).collect();
        let is_meant = |(name, _): &&(String, PathBuf)| {
            self.cluster.as_ref().is_none_or(|cluster| cluster == name)
        };
        let mut meant = named.iter().filter(is_meant);
        if let (Some((_, folder)), None) = (meant.next(), meant.next()) {
            return Ok(folder.clone());
        }
        let names: Vec<&str> = named.iter().map(|(name, _)| name.as_str()).take(20).collect();
        let message = match &self.cluster {
            Some(cluster) => format!(
                "no cluster named {} reports on the branch {}",
                quoted(cluster),
                self.branch
            ),
            None => format!("several clusters report on the branch {}", self.branch),
        };
        let help = format!("add `--cluster NAME`: {}", printable(&names.join(", ")));
        Err(Failure::new("RV0646", message, help))
    }

    fn files(
        &self,
        tree: &Tree<'_>,
        mut wanted: impl FnMut(&str) -> bool,
    ) -> Result<Files, Failure> {
        let folder = self.folder(tree)?.join("status");
        let entry = tree.get_path(&folder).map_err(|error| self.git_error(&error))?;
        let status = entry.to_object(&self.repository).and_then(|it| it.peel_to_tree());
        let status = status.map_err(|error| self.git_error(&error))?;
        let mut files = Files::new();
        let walked = status.walk(TreeWalkMode::PreOrder, |parent, entry| {
            let path = format!("{parent}{}", entry.name().unwrap_or_default());
            if entry.kind() == Some(ObjectType::Blob)
                && wanted(&path)
                && let Ok(blob) = self.repository.find_blob(entry.id())
                && let Ok(text) = std::str::from_utf8(blob.content())
            {
                files.insert(path, text.to_owned());
            }
            TreeWalkResult::Ok
        });
        walked.map_err(|error| self.git_error(&error))?;
        Ok(files)
    }

    /// The status in the files of a commit.
    fn snapshot(&self, commit: &Commit<'_>, pools: Pools) -> Result<Snapshot, Failure> {
        let tree = commit.tree().map_err(|error| self.git_error(&error))?;
        let mut has_pool = false;
        let files = self.files(&tree, |path| {
            path.ends_with(".yaml")
                && (pools == Pools::All
                    || !path.starts_with("pools/")
                    || !std::mem::replace(&mut has_pool, true))
        })?;
        // A squashed branch has no commit message of a node any more: its author counts as the
        // reporter.
        let author = || {
            NodeName::new(&String::from_utf8_lossy(commit.author().name_bytes()).to_lowercase())
                .ok()
        };
        let node = scribe(commit)
            .or_else(author)
            .ok_or_else(|| self.unreadable("no commit of a node is in it"))?;
        let mut snapshot = files::parse(&files, node, time(commit))
            .map_err(|path| self.unreadable(&format!("{path} is not a valid status file")))?;
        // Only the files of pools tell which revision runs: those of nodes have the one that each
        // has loaded.
        if snapshot.vips.is_empty() {
            let text = String::from_utf8_lossy(commit.message_bytes()).into_owned();
            snapshot.revision = message::revision_of(&text).or(snapshot.revision);
        }
        lone::apply(&files, &mut snapshot);
        Ok(snapshot)
    }

    /// The status of a VIP in a commit. `file` is the status file of the VIP's pool, and is updated
    /// if the pool had another name in that commit.
    fn status_in(&self, commit: &Commit<'_>, vip: Vip, file: &mut String) -> Option<VipStatus> {
        let tree = commit.tree().ok()?;
        if let Some(status) = self.find_status(&tree, vip, file) {
            return Some(status);
        }
        let status = self.find_status(&tree, vip, "pools/")?;
        *file = format!("pools/{}.yaml", status.pool);
        Some(status)
    }

    /// Looks for a VIP in the status files whose paths start with `prefix`.
    fn find_status(&self, tree: &Tree<'_>, vip: Vip, prefix: &str) -> Option<VipStatus> {
        let files = self.files(tree, |path| path.starts_with(prefix)).ok()?;
        let snapshot =
            files::parse(&files, NodeName::new("unknown").ok()?, WallTime::default()).ok()?;
        snapshot.vips.iter().find(|status| status.vip == vip).cloned()
    }

    /// The latest owner changes of a VIP, oldest first. `file` is the status file of its pool.
    pub(crate) fn owner_changes(
        &self,
        vip: Vip,
        mut file: String,
    ) -> Result<Vec<OwnerChange>, Failure> {
        let recorded = OwnerChange::latest(&self.journal()?, vip);
        if !recorded.is_empty() {
            return Ok(recorded);
        }
        // Early releases wrote no history beside the status, so compare the commits.
        let mut commit = self.head(&self.branch)?;
        let mut changes = Vec::new();
        for _ in 0..MAX_HISTORY {
            let Ok(parent) = commit.parent(0) else { break };
            let after = self.status_in(&commit, vip, &mut file);
            // The parent of the first report has no status files.
            let before = self.status_in(&parent, vip, &mut file).and_then(|status| status.actual);
            if let Some(VipStatus { actual: after, .. }) = after
                && after != before
            {
                let cause = commit.summary().ok().flatten().unwrap_or_default().to_owned();
                changes.push(OwnerChange { at: time(&commit), from: before, to: after, cause });
            }
            if changes.len() >= MAX_OWNER_CHANGES || scribe(&parent).is_none() {
                break;
            }
            commit = parent;
        }
        changes.reverse();
        Ok(changes)
    }
}

/// The time of a commit.
pub(crate) fn time(commit: &Commit<'_>) -> WallTime {
    WallTime::from_millis(u64::try_from(commit.time().seconds()).unwrap_or(0).saturating_mul(1000))
}

/// The node that wrote the newest status commit at or before this one; people may have committed on
/// top.
fn scribe(commit: &Commit<'_>) -> Option<NodeName> {
    let mut line = std::iter::successors(Some(commit.clone()), |commit| commit.parent(0).ok())
        .take(MAX_HISTORY);
    line.find_map(|commit| message::scribe_of(&String::from_utf8_lossy(commit.message_bytes())))
}
