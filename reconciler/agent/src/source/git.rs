//! The port to git. It runs jobs in child processes and returns outcomes through a callback, so no
//! caller waits.
//!
//! In: jobs. Out: [`Outcome`]s, passed to the function given to [`GitPort::new`], from a thread of
//! the port. Not here: the work itself ([`child`]), when to fetch or to push (`source`,
//! `status::scribe`).
//!
//! ```text
//!  callers  ──submit──▶ lane `source` ──▶ child per job ──▶ git ──▶ server
//!      ▲                lane `status` ──▶ child per job ──▶ git ──▶ server
//!      │                lane `voters` ──▶ child per job ──▶ git ──▶ server
//!      │                lane `ticket` ──▶ child per job ──▶ git ──▶ server
//!      │                lane `history` ─▶ child per job
//!      └────deliver──────┴── one thread each, a few jobs wait, a child without progress is killed
//! ```
//!
//! The lanes are independent, so that a hanging server of one does not delay the others. Each lane
//! accepts a limited number of waiting jobs and refuses more.

#![expect(clippy::disallowed_methods, reason = "the shell reads clocks")]

mod activity;
mod authors;
pub mod child;
mod commit;
mod credentials;
mod failure;
mod followers;
mod front_page;
mod history;
mod home;
mod mirror;
mod neighbours;
pub mod overwritten;
pub mod packed_journal;
pub mod program;
mod progress;
pub mod protocol;
mod recorded;
mod rights;
mod server_address;
mod signature;
mod signers;
mod ticket;
pub(crate) mod transport;
pub mod tree;
mod verify;
mod way;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::Read as _;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::waitpid;
use nix::unistd::{AccessFlags, Pid, access};

use super::directory::Listing;
use super::own_cluster::OwnCluster;
use crate::host::addresses::lifelines::Way;
use crate::system::foreign_text;
use crate::system::thread::Joined;
use packed_journal::PackedJournal;
use protocol::{
    Answer, Commit, Content, History, Job, Line, Prove, Pull, Renewal, Request, TicketJob,
    TreeFile, Trust, Voters,
};
use rendezvip_engine::status_writer::Draft;
use rendezvip_lease::{Found, Request as TicketRequest};
use rendezvip_manifest::agent_file::{
    self, Author, GitSource, GitStatus, Remote, Source, StatusTarget,
};
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic;
use rendezvip_manifest::{Loaded, SourceFile};
use rendezvip_membership::ticket::News;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_source::rollout::Proof;
use rendezvip_source::served::Description;
use rendezvip_source::{Attempt, Lineage, Seen};
use rendezvip_status::scribe::Written;
use rendezvip_status::{Snapshot, WallTime};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::phrase::shorten;
use rendezvip_types::revision::{CommitHash, Revision};

/// Maximum duration of a job. A first fetch over a slow line may take long, as long as it makes
/// progress. Only a server that sends a few bytes now and then reaches this limit.
pub(crate) const LIMIT: Duration = Duration::from_secs(3600);

/// Maximum time in which a server answers [`reach`].
const REACH_LIMIT: Duration = Duration::from_secs(15);

/// Maximum time without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The directories in which a systemd service finds programs, for a daemon without `PATH`.
const PROGRAMS: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Maximum number of packs in the mirror. With more, they are merged. The same limit as in
/// `git gc`.
const PACKS: usize = 50;

/// Maximum number of loose objects in one of their 256 folders. The same limit as in `git gc`.
const LOOSE: usize = 27;

/// Time without a request for the ticket after which its repository may be pruned.
const TICKET_IDLE: Duration = Duration::from_secs(1);

/// Pause after a failed attempt to merge packs.
const REPACK_RETRY: Duration = Duration::from_secs(3600);

/// After everything was fetched into a new mirror in vain, the pause is this many times as long as
/// that took.
const RENEWAL_PAUSE: u32 = 10;

/// Number of further attempts to read the history of nodes, one per second.
const HISTORY_RETRIES: u32 = 5;

/// Maximum number of jobs that wait in a lane, besides the running one.
const WAITING: usize = 4;

/// Maximum length of a line from a child: all manifests, escaped.
const LONGEST_LINE: usize = 512 << 20;

/// Paths and limits of the port.
#[derive(Debug, Clone)]
pub struct GitConfig {
    /// The program that has the hidden command. By default the running binary, even if its file was
    /// replaced.
    pub program: PathBuf,
    /// The state directory, which contains the mirror and the home folders of the children.
    pub state_dir: PathBuf,
    /// The directory for the repository and the home folder of the ticket's lane.
    pub ticket_dir: PathBuf,
    /// The branch with the desired state. None if the source is a directory.
    pub source: Option<GitSource>,
    /// The branch or directory that receives the status.
    pub status: Option<StatusTarget>,
    /// The keys of the cluster, which seal status commits.
    pub gossip_key_file: PathBuf,
    /// The cluster of this node, if the source has several.
    pub own_cluster: OwnCluster,
    /// Maximum duration of a job.
    pub limit: Duration,
    /// Maximum time without progress.
    pub silence: Duration,
}

impl GitConfig {
    /// Reads the settings from a node configuration. `node` is the default author of status
    /// commits.
    pub(crate) fn new(file: &agent_file::AgentFile, node: &NodeName) -> Self {
        let source = match &file.source {
            Source::Directory(_) => None,
            Source::Git(git) => Some(git.clone()),
        };
        let mut status = file.status.clone();
        if let Some(StatusTarget::Git(GitStatus { author, .. })) = &mut status {
            let email = || format!("rendezvip@{node}");
            author.get_or_insert_with(|| Author { name: "rendezvip".to_owned(), email: email() });
        }
        Self {
            program: "/proc/self/exe".into(),
            state_dir: file.state_dir.clone(),
            ticket_dir: ticket_dir(&file.state_dir),
            source,
            status,
            gossip_key_file: file.gossip.key_file.clone(),
            own_cluster: OwnCluster::new(node.clone(), None),
            limit: LIMIT,
            silence: STALL_TIMEOUT,
        }
    }

    /// A node that signs the status, or lists the keys of others, believes only those on the status
    /// branch.
    fn trust(&self) -> Option<Trust> {
        let status = self
            .status_branch()
            .filter(|it| it.signing_key_file.is_some() || it.allowed_signers_file.is_some())?;
        let of_source =
            self.source.as_ref().and_then(|source| source.verify.allowed_signers_file.as_ref());
        Some(Trust {
            signing_key_file: status.signing_key_file.clone(),
            allowed_signers_files: status
                .allowed_signers_file
                .iter()
                .chain(of_source)
                .cloned()
                .collect(),
            gossip_key_file: self.gossip_key_file.clone(),
        })
    }

    /// The directory with the files of a lane.
    fn directory_of(&self, lane: &str) -> &Path {
        if lane == "ticket" { &self.ticket_dir } else { &self.state_dir }
    }

    const fn status_branch(&self) -> Option<&GitStatus> {
        match &self.status {
            Some(StatusTarget::Git(git)) => Some(git),
            _ => None,
        }
    }
}

/// A directory in memory if the daemon may write there, so that a claim needs no working disk.
/// Several daemons may share `/run`, but never a state directory.
fn ticket_dir(state_dir: &Path) -> PathBuf {
    let runtime = Path::new("/run/rendezvip");
    let existing = if runtime.exists() { runtime } else { Path::new("/run") };
    if access(existing, AccessFlags::W_OK).is_err() {
        return state_dir.to_owned();
    }
    runtime.join(format!("ticket-{}", Digest::of(state_dir.as_os_str().as_encoded_bytes()).short()))
}

/// The result of a job.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// Result of [`GitPort::pull`], with the number of the attempt, for `Source::observe`.
    Pulled(u64, Seen),
    /// Result of [`GitPort::write_status`], for `Scribe::done`. The problem goes to the log and
    /// into the node's note.
    StatusWritten(Written, Option<Problem>),
    /// Result of [`GitPort::descends`], with the id given there.
    Descends(u64, Result<bool, Problem>),
    /// Result of [`GitPort::read_voters`]: the file that names them, if there is one.
    Voters(Result<Option<String>, Problem>),
    /// Result of [`GitPort::ticket`] and of [`GitPort::find_way`].
    Ticket(News),
    /// Result of [`GitPort::history`].
    History(BTreeSet<NodeName>, Result<History, Problem>),
}

/// A job for a lane.
enum Task {
    Pull(Attempt),
    WriteStatus(Box<Draft>, PackedJournal, Option<WallTime>),
    ReadVoters(ClusterName),
    Ticket(ClusterName, Box<TicketRequest>),
    Way,
    FetchStatus,
    Descends(u64, String, CommitHash),
    History(CommitHash, BTreeSet<NodeName>),
}

/// The port. Dropping it kills the running jobs and ends its threads.
#[derive(Debug)]
pub struct GitPort {
    source: Lane,
    /// Reading the history of a large repository takes minutes, in which the source must be
    /// fetched.
    history: Lane,
    status: Lane,
    /// The first VIP may wait for the voters, which therefore wait for no other job and have a
    /// repository of their own.
    voters: Lane,
    /// VIPs may wait for the ticket of a pair, so the ticket has its own lane and repository too.
    ticket: Lane,
    /// Whether the status has a branch, which names the latest voters.
    pub has_status_branch: bool,
    /// Whether `source.git.commit` keeps the node at one commit.
    pub is_pinned: bool,
}

impl GitPort {
    /// Starts the lanes. Their threads call `deliver`, which should only pass the outcome on.
    pub fn new(
        config: GitConfig,
        deliver: impl Fn(Outcome) + Send + Sync + 'static,
    ) -> Result<Self, Problem> {
        // Only a pair needs the ticket's folder, so its first job creates it.
        for lane in ["source", "status", "voters", "way"] {
            let home = home(&config, lane);
            std::fs::create_dir_all(&home).map_err(|error| {
                Problem::new(
                    Code::StateUnusable,
                    format!("{} cannot be made: {error}", home.display()),
                )
            })?;
        }
        // Leftovers of an interrupted renewal.
        for leftover in
            ["mirror.new", "mirror.old", "voters.new", "voters.old", "ticket.new", "ticket.old"]
        {
            let _ = std::fs::remove_dir_all(config.state_dir.join(leftover));
        }
        let mirror = Mirror::new("mirror.git");
        let has_status_branch = matches!(config.status, Some(StatusTarget::Git(_)));
        let is_pinned = config.source.as_ref().is_some_and(|source| source.commit.is_some());
        let config = Arc::new(config);
        let deliver: Arc<dyn Fn(Outcome) + Send + Sync> = Arc::new(deliver);
        let lane = |name, mirror| Lane::start(name, config.clone(), mirror, deliver.clone());
        Ok(Self {
            source: lane("git-source", mirror.clone())?,
            history: lane("git-history", mirror.clone())?,
            status: lane("git-status", mirror)?,
            voters: lane("git-voters", Mirror::shallow("voters.git", "voters"))?,
            ticket: lane("git-ticket", Mirror::shallow("ticket.git", "ticket"))?,
            has_status_branch,
            is_pinned,
        })
    }

    /// Fetches the source. Returns false if too many jobs wait; there is no outcome then.
    pub fn pull(&self, attempt: Attempt) -> bool {
        self.source.submit(Task::Pull(attempt))
    }

    /// The addresses through which the latest new commit came, once for each such commit.
    pub(crate) fn take_way(&self) -> Option<Way> {
        self.source.at_work.way.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// The latest new commit, once for each such commit.
    pub(crate) fn take_description(&self) -> Option<Description> {
        self.source.at_work.description.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Writes the status. Returns false if a write is under way.
    pub fn write_status(&self, snapshot: Snapshot) -> bool {
        self.write_status_with(snapshot.into(), PackedJournal::default())
    }

    /// Writes the status together with the history.
    pub fn write_status_with(&self, draft: Draft, history: PackedJournal) -> bool {
        self.status.submit(Task::WriteStatus(Box::new(draft), history, None))
    }

    /// Like [`Self::write_status_with`], for a caller with a clock of its own.
    pub fn write_status_at(&self, time: WallTime, draft: Draft, history: PackedJournal) -> bool {
        self.status.submit(Task::WriteStatus(Box::new(draft), history, Some(time)))
    }

    /// Reads which voters the status branch names for a cluster. Returns false if the status has no
    /// branch, or if too many jobs wait.
    pub fn read_voters(&self, cluster: &ClusterName) -> bool {
        self.has_status_branch && self.voters.submit(Task::ReadVoters(cluster.clone()))
    }

    /// Asks about the ticket of a cluster, and ends the request before. Returns false if too many
    /// jobs wait.
    pub fn ticket(&self, cluster: ClusterName, request: Box<TicketRequest>) -> bool {
        self.ticket.at_work.kill();
        self.ticket.submit(Task::Ticket(cluster, request))
    }

    /// Finds the addresses through which the node reaches its ticket. Returns false if too many
    /// jobs wait.
    pub fn find_way(&self) -> bool {
        self.history.submit(Task::Way)
    }

    /// Fetches the status branch with its history, so that this node can write it at once when the
    /// scribe dies. There is no outcome.
    pub(crate) fn fetch_status(&self) -> bool {
        self.has_status_branch && self.status.submit(Task::FetchStatus)
    }

    /// Asks whether `descendant` descends from the commit whose hash starts with `ancestor`. The
    /// outcome contains `id`.
    pub fn descends(&self, id: u64, ancestor: String, descendant: CommitHash) -> bool {
        self.source.submit(Task::Descends(id, ancestor, descendant))
    }

    /// Asks whether the history of `commit` ever declared other nodes than these.
    pub fn history(&self, commit: CommitHash, nodes: BTreeSet<NodeName>) -> bool {
        self.history.submit(Task::History(commit, nodes))
    }
}

/// Asks the servers of source and status whether this node may fetch and push, and changes nothing
/// there. Returns an answer for each URL. `scratch` is an empty folder.
pub(crate) fn reach(
    file: &agent_file::AgentFile,
    me: &NodeName,
    scratch: &Path,
) -> Vec<(String, Result<(), Problem>)> {
    let config =
        GitConfig { state_dir: scratch.to_owned(), limit: REACH_LIMIT, ..GitConfig::new(file, me) };
    let source =
        config.source.as_ref().map(|source| (source.remote.clone(), Job::Ask(source.reference())));
    let status = config.status.as_ref().and_then(|status| match status {
        StatusTarget::Git(git) => Some((git.remote.clone(), Job::AskToPush(git.branch.clone()))),
        StatusTarget::Directory(_) => None,
    });
    let _ = rights::withhold();
    let worker = Worker::new(Arc::new(config), Mirror::new("mirror.git"));
    let mut answers = Vec::new();
    for (remote, job) in source.into_iter().chain(status) {
        let answer = match std::fs::create_dir_all(home(&worker.config, "source")) {
            Ok(()) => match worker.ask("source", &remote, job) {
                Answer::Permitted => Ok(()),
                other => Err(unexpected(other)),
            },
            Err(error) => Err(helper(&error)),
        };
        answers.push((remote.git_url().to_string(), answer));
    }
    answers
}

/// The `HOME` of a child: one folder for each lane.
fn home(config: &GitConfig, name: &str) -> PathBuf {
    config.directory_of(name).join("home").join(name)
}

/// The running child, shared so that dropping the port can kill it.
#[derive(Debug, Default)]
struct AtWork {
    stop: AtomicBool,
    child: Mutex<Option<Child>>,
    /// See [`GitPort::take_way`].
    way: Mutex<Option<Way>>,
    /// See [`GitPort::take_description`].
    description: Mutex<Option<Description>>,
}

impl AtWork {
    /// Kills the child and all processes that it started. A child that has just started may not
    /// have its own group yet.
    fn kill(&self) {
        if let Some(child) = self.child.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            let _ = killpg(group(child), Signal::SIGKILL);
            let _ = child.kill();
        }
    }

    /// Waits for the end of a killed child. In a container without an init process, this process
    /// inherits the children of the child.
    fn reap(&self) {
        if let Some(mut child) = self.child.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let _ = child.wait();
            let others = Pid::from_raw(-group(&child).as_raw());
            while waitpid(others, None).is_ok_and(|status| status.pid().is_some()) {}
        }
    }
}

/// The child leads its own process group.
fn group(child: &Child) -> Pid {
    Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX))
}

/// A thread and its waiting jobs.
#[derive(Debug)]
struct Lane {
    jobs: SyncSender<Task>,
    at_work: Arc<AtWork>,
    _thread: Joined,
}

impl Lane {
    fn start(
        name: &str,
        config: Arc<GitConfig>,
        mirror: Arc<Mirror>,
        deliver: Arc<dyn Fn(Outcome) + Send + Sync>,
    ) -> Result<Self, Problem> {
        let (jobs, waiting) = sync_channel(WAITING);
        let worker = Worker::new(config, mirror);
        let at_work = Arc::clone(&worker.at_work);
        let thread =
            Joined::start(name, move || worker.run(&waiting, &*deliver)).map_err(|error| {
                Problem::new(Code::HelperFailed, format!("no thread could be started: {error}"))
            })?;
        Ok(Self { jobs, at_work, _thread: thread })
    }

    fn submit(&self, task: Task) -> bool {
        self.jobs.try_send(task).is_ok()
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        self.at_work.stop.store(true, Ordering::SeqCst);
        self.at_work.kill();
    }
}

/// The state of the mirror, shared by the lanes.
#[derive(Default)]
struct Mirror {
    /// The mirror's name in the state directory.
    name: &'static str,
    /// For a repository that keeps only the newest commits: the one lane that uses it.
    shallow_lane: Option<&'static str>,
    /// Only one lane merges packs, and only while the others are idle, because libgit2 may have a
    /// pack open.
    in_use: RwLock<()>,
    /// A lane found damage that the lane of the source has to repair.
    is_damaged: AtomicBool,
}

impl Mirror {
    fn new(name: &'static str) -> Arc<Self> {
        Arc::new(Self { name, ..Self::default() })
    }

    fn shallow(name: &'static str, lane: &'static str) -> Arc<Self> {
        Arc::new(Self { name, shallow_lane: Some(lane), ..Self::default() })
    }
}

struct Worker {
    config: Arc<GitConfig>,
    mirror: Arc<Mirror>,
    at_work: Arc<AtWork>,
    renewed: Cell<Renewed>,
    /// Whether a job of this lane has succeeded in the mirror.
    is_checked: Cell<bool>,
    /// The duration of the last successful push of a free ticket.
    push_time: Cell<Option<Duration>>,
    own_cluster: RefCell<OwnCluster>,
}

/// The last time that everything was fetched into a new mirror.
#[derive(Debug, Clone, Copy)]
struct Renewed {
    has_helped: bool,
    /// The end of the pause after the renewal.
    pause_until: Instant,
}

impl Worker {
    fn new(config: Arc<GitConfig>, mirror: Arc<Mirror>) -> Self {
        let renewed = Cell::new(Renewed { has_helped: true, pause_until: Instant::now() });
        let own_cluster = RefCell::new(config.own_cluster.clone());
        Self {
            config,
            mirror,
            at_work: Arc::default(),
            renewed,
            is_checked: Cell::new(false),
            push_time: Cell::new(None),
            own_cluster,
        }
    }

    fn run(&self, waiting: &Receiver<Task>, deliver: &dyn Fn(Outcome)) {
        if let Err(error) = rights::withhold() {
            tracing::warn!(%error, "git runs with the capabilities of the daemon: the kernel refuses to withhold them");
        }
        let mut repack_after = Instant::now();
        let mut next = None;
        while let Some(task) = next.take().or_else(|| waiting.recv().ok()) {
            if self.at_work.stop.load(Ordering::SeqCst) {
                return;
            }
            let is_ticket = matches!(task, Task::Ticket(..));
            let outcome = self.carry_out(task);
            self.remove_partial_packs();
            if self.at_work.stop.load(Ordering::SeqCst) {
                return;
            }
            if let Some(outcome) = outcome {
                deliver(outcome);
            }
            if is_ticket {
                // A claim often follows a read, and must not wait for the pruning.
                next = waiting.recv_timeout(TICKET_IDLE).ok();
            }
            if next.is_none()
                && Instant::now() >= repack_after
                && !self.at_work.stop.load(Ordering::SeqCst)
                && let Err(problem) = self.repack()
            {
                tracing::warn!(
                    %problem,
                    "cannot compact the local copy of the repository; retrying in an hour"
                );
                repack_after = Instant::now() + REPACK_RETRY;
            }
        }
    }

    /// Removes what a broken transfer left. While the other lane is at work, it may be its pack.
    fn remove_partial_packs(&self) {
        let partial = transport::partial_packs(&self.mirror_path());
        if !partial.is_empty()
            && let Ok(_alone) = self.mirror.in_use.try_write()
        {
            for path in partial {
                let _ = std::fs::remove_file(path);
            }
        }
    }

    /// Merges the packs of the mirror if there are too many, or prunes a shallow repository. If the
    /// other lane is busy, this happens after its next job.
    fn repack(&self) -> Result<(), Problem> {
        let mirror = self.mirror_path();
        let has_old_commits =
            self.mirror.shallow_lane.is_some() && transport::has_old_commits(&mirror);
        if !has_old_commits && !is_cluttered(&mirror) {
            return Ok(());
        }
        let Ok(_alone) = self.mirror.in_use.try_write() else { return Ok(()) };
        let (lane, job) = match self.mirror.shallow_lane {
            Some(lane) => (lane, Job::Prune),
            None => ("source", Job::Repack),
        };
        match self.ask_alone(lane, &Remote::default(), job) {
            Answer::Repacked => Ok(()),
            _ if self.at_work.stop.load(Ordering::SeqCst) => Ok(()),
            other => Err(unexpected(other)),
        }
    }

    fn mirror_path(&self) -> PathBuf {
        self.config
            .directory_of(self.mirror.shallow_lane.unwrap_or("source"))
            .join(self.mirror.name)
    }

    fn carry_out(&self, task: Task) -> Option<Outcome> {
        Some(match task {
            Task::Pull(attempt) => {
                Outcome::Pulled(attempt.id, self.pull(attempt).unwrap_or_else(Seen::Failed))
            }
            Task::Descends(id, ancestor, descendant) => {
                Outcome::Descends(id, self.descends(ancestor, descendant))
            }
            Task::History(commit, nodes) => {
                let history = self.history(commit, &nodes);
                Outcome::History(nodes, history)
            }
            Task::WriteStatus(draft, history, time) => self.write_status(*draft, history, time),
            Task::ReadVoters(cluster) => {
                Outcome::Voters(self.read_voters(self.config.status_branch()?, cluster))
            }
            Task::Ticket(cluster, request) => {
                let found = self
                    .ask_ticket(&cluster, &request)
                    .map_err(|problem| shorten(problem.to_string()));
                Outcome::Ticket(News::Answer(*request, found))
            }
            Task::Way => match self.ask("way", &self.config.status_branch()?.remote, Job::Way) {
                Answer::Way(way) => Outcome::Ticket(News::Way(way.addresses.into_keys().collect())),
                _ => return None,
            },
            Task::FetchStatus => {
                // After a failure, the first write fetches again and reports the problem.
                let git = self.config.status_branch()?;
                self.ask("status", &git.remote, Job::FetchStatus(git.branch.clone()));
                return None;
            }
        })
    }

    fn source(&self) -> Result<&GitSource, Problem> {
        let source = self.config.source.as_ref();
        source.ok_or_else(|| Problem::new(Code::Unsupported, "the source is no git repository"))
    }

    /// The directory of the manifests in the repository.
    fn manifests_path(&self) -> String {
        self.source().map(|source| source.path.clone()).unwrap_or_default()
    }

    fn pull(&self, attempt: Attempt) -> Result<Seen, Problem> {
        let source = self.source()?;
        let Attempt { known, activated, accepted, at, after, .. } = attempt;
        let configured_pin = source.commit.as_ref().and_then(|commit| commit.parse().ok());
        let status_remote = self.config.status_branch().map(|git| git.remote.clone());
        let pull = Pull {
            reference: source.reference(),
            pin: at.or(configured_pin),
            verify: source.verify.clone(),
            path: source.path.clone(),
            known,
            activated,
            accepted,
            status: status_remote.filter(|remote| *remote != source.remote),
        };
        let answer = self.ask("source", &source.remote, Job::Pull(Box::new(pull)));
        if let Answer::Pulled { commit, subject, author, way, .. } = &answer {
            *self.at_work.description.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(Description {
                    commit: *commit,
                    subject: subject.clone(),
                    author: author.clone(),
                });
            *self.at_work.way.lock().unwrap_or_else(PoisonError::into_inner) = Some(way.clone());
        }
        if matches!(answer, Answer::Unchanged)
            && !after.is_empty()
            && let Some(commit) = known
        {
            return Ok(self.prove(Prove { branch: None, commit, runs: activated, after }));
        }
        Ok(seen(answer, source.label(), &mut self.own_cluster.borrow_mut()))
    }

    fn descends(&self, ancestor: String, descendant: CommitHash) -> Result<bool, Problem> {
        match self.ask("source", &self.source()?.remote, Job::Descends { ancestor, descendant }) {
            Answer::Descends(descends) => Ok(descends),
            other => Err(unexpected(other)),
        }
    }

    /// Reads the history of the nodes. An error would hide an earlier cluster, and another lane may
    /// only be replacing a damaged mirror, so a failed job runs again.
    fn history(&self, commit: CommitHash, nodes: &BTreeSet<NodeName>) -> Result<History, Problem> {
        let source = self.source()?;
        let job = Job::History { commit, path: source.path.clone(), nodes: nodes.clone() };
        let mut retries = 0;
        loop {
            let problem = match self.ask("source", &source.remote, job.clone()) {
                Answer::History(history) => return Ok(history),
                other => unexpected(other),
            };
            let is_stopping = self.at_work.stop.load(Ordering::SeqCst);
            if retries == HISTORY_RETRIES || problem.code == Code::TimedOut || is_stopping {
                return Err(problem);
            }
            retries += 1;
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn read_voters(
        &self,
        git: &GitStatus,
        cluster: ClusterName,
    ) -> Result<Option<String>, Problem> {
        let job = Voters { branch: git.branch.clone(), path: self.manifests_path(), cluster };
        match self.ask("voters", &git.remote, Job::Voters(job)) {
            Answer::Voters(text) => Ok(text),
            other => Err(unexpected(other)),
        }
    }

    fn ask_ticket(&self, cluster: &ClusterName, request: &TicketRequest) -> Result<Found, Problem> {
        let Some(git) = self.config.status_branch() else {
            let message = "the node configuration has no `status.git` for the ticket";
            return Err(Problem::new(Code::Unsupported, message));
        };
        let job = TicketJob {
            branch: ticket::branch(&git.branch, cluster),
            request: request.clone(),
            gossip_key_file: self.config.gossip_key_file.clone(),
            message_prefix: git.message_prefix.clone().unwrap_or_default(),
            author: git.author.clone().unwrap_or_default(),
            signing_key_file: git.signing_key_file.clone(),
            usual_push_time: self.push_time.get(),
        };
        let start = Instant::now();
        match self.ask("ticket", &git.remote, Job::Ticket(Box::new(job))) {
            Answer::Ticket(found) => {
                if let (TicketRequest::Write(pushed, _), Found::Ticket(_, latest)) =
                    (request, &found)
                    && pushed == latest
                    && pushed.claimant().is_none()
                {
                    self.push_time.set(Some(start.elapsed()));
                }
                Ok(found)
            }
            other => Err(unexpected(other)),
        }
    }

    /// Asks what other clusters say about a commit that waits for them.
    fn prove(&self, job: Prove) -> Seen {
        let after = job.after.clone();
        let (remote, branch) = match &self.config.status {
            Some(StatusTarget::Git(git)) => (git.remote.clone(), Some(git.branch.clone())),
            _ => (Remote::default(), None),
        };
        match self.ask("status", &remote, Job::Prove(Prove { branch, ..job })) {
            Answer::Proofs(proofs) => Seen::Proofs(proofs),
            other => {
                let why = unexpected(other).to_string();
                Seen::Proofs(
                    after
                        .into_iter()
                        .map(|cluster| (cluster, Proof::Unreadable(why.clone())))
                        .collect(),
                )
            }
        }
    }

    fn write_status(
        &self,
        draft: Draft,
        history: PackedJournal,
        time: Option<WallTime>,
    ) -> Outcome {
        let Draft { snapshot, alone } = draft;
        let answer = match &self.config.status {
            None => return Outcome::StatusWritten(Written::Unchanged, None),
            Some(StatusTarget::Directory(directory)) => {
                let job = Job::Write {
                    directory: directory.clone(),
                    snapshot: Box::new(snapshot),
                    alone: alone.map(Box::new),
                    history,
                };
                self.ask("status", &Remote::default(), job)
            }
            Some(StatusTarget::Git(GitStatus {
                remote,
                branch,
                author,
                message_prefix,
                commit_interval,
                signing_key_file,
                ..
            })) => {
                let job = Commit {
                    branch: branch.clone(),
                    source: self.config.source.as_ref().map(|source| mirrored(&source.reference())),
                    path: self.manifests_path(),
                    snapshot,
                    alone,
                    history,
                    time,
                    interval: *commit_interval,
                    message_prefix: message_prefix.clone().unwrap_or_default(),
                    author: author.clone().unwrap_or_default(),
                    signing_key_file: signing_key_file.clone(),
                };
                self.ask("status", remote, Job::Commit(Box::new(job)))
            }
        };
        match answer {
            Answer::Committed(_) | Answer::Wrote => {
                Outcome::StatusWritten(Written::Committed, None)
            }
            Answer::Same => Outcome::StatusWritten(Written::Unchanged, None),
            Answer::Paced(wait) => Outcome::StatusWritten(Written::Paced(wait), None),
            Answer::Lost => {
                let problem = Problem::new(
                    Code::PushFailed,
                    "other nodes pushed to the status branch first, in every try",
                );
                Outcome::StatusWritten(Written::Failed, Some(problem))
            }
            other => Outcome::StatusWritten(Written::Failed, Some(unexpected(other))),
        }
    }

    /// Runs a job in a child. There is an answer within the time limit, whatever happens.
    fn ask(&self, home_of: &str, remote: &Remote, job: Job) -> Answer {
        let _shared = self.mirror.in_use.read().unwrap_or_else(PoisonError::into_inner);
        self.ask_alone(home_of, remote, job)
    }

    fn ask_alone(&self, home_of: &str, remote: &Remote, job: Job) -> Answer {
        let end = Instant::now() + self.config.limit;
        let renewal = self.renewal(&job);
        // A job that only reads the mirror is local from the beginning.
        let mut is_local = !matches!(
            job,
            Job::Pull(_)
                | Job::Voters(_)
                | Job::Ticket(_)
                | Job::FetchStatus(_)
                | Job::Prove(_)
                | Job::Commit(_)
                | Job::Write { .. }
        );
        let is_unchecked = !self.is_checked.get();
        let mirror = self.mirror_path();
        let trust = self.config.trust();
        let server_file = self.config.state_dir.join("server");
        let request = Request {
            mirror,
            server_file,
            renewal,
            is_unchecked,
            remote: remote.clone(),
            trust,
            job,
        };
        let mut renewing = None;
        let result = self.start(home_of).and_then(|(input, output)| {
            let mut line = serde_json::to_vec(&request).map_err(|error| helper(&error))?;
            line.push(b'\n');
            let mut note = |line| match line {
                Line::Renewing => {
                    renewing = Some(Instant::now());
                    is_local = false;
                }
                Line::IsLocal(now) => is_local = now,
                Line::Untrusted(commit) => tracing::warn!(
                    %commit,
                    "no trusted node wrote the newest commit of the status branch, and this node ignores it; if another cluster \
                     wrote it, list its key in `status.git.allowedSignersFile`"
                ),
                Line::Progress | Line::Done(_) => {}
            };
            self.converse(remote, &input, output, &line, end, &mut note)
        });
        self.at_work.kill();
        self.at_work.reap();
        let answer = match result {
            Ok(answer) => answer,
            Err(problem) if is_local && problem.code == Code::TimedOut => {
                let message = "the mirror cannot be read in time";
                Answer::Failed(Problem::new(Code::StateUnusable, message))
            }
            Err(problem) => Answer::Failed(problem),
        };
        self.is_checked.set(!matches!(answer, Answer::Failed(_)));
        if let Some(start) = renewing {
            let has_helped = !matches!(answer, Answer::Failed(_));
            self.renewed.set(Renewed {
                has_helped,
                pause_until: Instant::now() + start.elapsed() * RENEWAL_PAUSE,
            });
            if has_helped {
                tracing::warn!(
                    "the local copy of the repository was damaged; the node fetched it again"
                );
            }
        } else if matches!(&answer, Answer::Failed(problem) if problem.code == Code::StateUnusable)
        {
            self.mirror.is_damaged.store(true, Ordering::SeqCst);
        }
        answer
    }

    /// The lane of the source replaces a damaged mirror. Without a repository as the source, the
    /// lane of the status does. The lanes of the voters and of the ticket replace their own
    /// repositories.
    fn renewal(&self, job: &Job) -> Renewal {
        let is_responsible = match job {
            Job::Pull(_) | Job::Voters(_) | Job::Ticket(_) => true,
            Job::Commit(_) => self.config.source.is_none(),
            _ => false,
        };
        let Renewed { has_helped, pause_until } = self.renewed.get();
        let is_pause = Instant::now() < pause_until;
        if !is_responsible || is_pause && !has_helped {
            Renewal::Never
        } else if !is_pause && self.mirror.is_damaged.swap(false, Ordering::SeqCst) {
            Renewal::Now
        } else {
            Renewal::AfterFailure
        }
    }

    fn start(&self, home_of: &str) -> Result<(OwnedFd, OwnedFd), Problem> {
        let mut command = Command::new(&self.config.program);
        command
            .arg(protocol::COMMAND)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        // The child changes its directory itself. With `current_dir`, a static build forks, which
        // copies the daemon's page tables.
        command.env_clear().env("HOME", home(&self.config, home_of));
        command.env("PATH", std::env::var_os("PATH").unwrap_or_else(|| PROGRAMS.into()));
        for name in foreign_text::PROXY_VARIABLES {
            if let Ok(proxy) = std::env::var(name) {
                command.env(name, foreign_text::with_encoded_credentials(&proxy));
            }
        }
        for name in ["no_proxy", "NO_PROXY"] {
            command.envs(std::env::var_os(name).map(|value| (name, value)));
        }
        let mut held = self.at_work.child.lock().unwrap_or_else(PoisonError::into_inner);
        // Checked under the lock, because dropping the port sets the flag before it kills the
        // child.
        if self.at_work.stop.load(Ordering::SeqCst) {
            return Err(Problem::new(Code::HelperFailed, "the daemon ends"));
        }
        let mut child = command.spawn().map_err(|error| helper(&error))?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        *held = Some(child);
        let (input, output) = pipes.ok_or_else(|| helper(&"no pipes"))?;
        for pipe in [input.as_fd(), output.as_fd()] {
            fcntl(pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map_err(|error| helper(&error))?;
        }
        Ok((input.into(), output.into()))
    }

    /// Writes the request and reads until the answer. `input` stays open meanwhile, because closing
    /// it ends the child.
    fn converse(
        &self,
        remote: &Remote,
        input: &OwnedFd,
        output: OwnedFd,
        request: &[u8],
        end: Instant,
        note: &mut dyn FnMut(Line),
    ) -> Result<Answer, Problem> {
        let late = |heard: Instant, now: Instant| {
            let seconds = if now >= end { self.config.limit } else { now - heard }.as_secs();
            let what = if now >= end { "was not done" } else { "did not answer" };
            Problem::new(Code::TimedOut, format!("{} {what} within {seconds} s", remote.git_url()))
        };
        let mut written = 0;
        let mut reader = std::fs::File::from(output);
        let mut line = Vec::new();
        let mut chunk = vec![0; 64 << 10];
        let mut heard = Instant::now();
        loop {
            let now = Instant::now();
            let until = end.min(heard + self.config.silence);
            if now >= until {
                return Err(late(heard, now));
            }
            let mut waits = vec![PollFd::new(reader.as_fd(), PollFlags::POLLIN)];
            if written < request.len() {
                waits.push(PollFd::new(input.as_fd(), PollFlags::POLLOUT));
            }
            let wait = PollTimeout::try_from(until - now + Duration::from_millis(1))
                .unwrap_or(PollTimeout::MAX);
            match poll(&mut waits, wait) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(helper(&error)),
            }
            if written < request.len() {
                match nix::unistd::write(input, &request[written..]) {
                    Ok(count) => written += count,
                    Err(Errno::EAGAIN | Errno::EINTR) => {}
                    Err(error) => return Err(helper(&error)),
                }
            }
            let count = match reader.read(&mut chunk) {
                Ok(0) => return Err(helper(&"it ended without an answer")),
                Ok(count) => count,
                Err(error)
                    if matches!(
                        error.kind(),
                        std::io::ErrorKind::WouldBlock | std::io::ErrorKind::Interrupted
                    ) =>
                {
                    continue;
                }
                Err(error) => return Err(helper(&error)),
            };
            heard = Instant::now();
            for byte in &chunk[..count] {
                if *byte != b'\n' {
                    line.push(*byte);
                    continue;
                }
                match serde_json::from_slice(&line).map_err(|error| helper(&error))? {
                    Line::Done(answer) => return Ok(answer),
                    other => {
                        note(other);
                        line.clear();
                    }
                }
            }
            if line.len() > LONGEST_LINE {
                return Err(helper(&"its answer is too long"));
            }
        }
    }
}

/// The reference of the mirror for one of the source: `refs/heads/main` or `refs/tags/v1`.
fn mirrored(reference: &str) -> String {
    let name = reference.strip_prefix("refs/").unwrap_or(reference);
    format!("refs/rendezvip/source/{}", name.strip_prefix("heads/").unwrap_or(name))
}

/// Whether the mirror has so many packs or loose objects that reads become slow.
fn is_cluttered(mirror: &Path) -> bool {
    let files = |folder: &str, ending: &str| {
        let entries =
            std::fs::read_dir(mirror.join("objects").join(folder)).into_iter().flatten().flatten();
        entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(ending)).count()
    };
    // Hashes are distributed evenly, so one folder is enough for an estimate.
    files("pack", ".pack") > PACKS || files("17", "") > LOOSE
}

fn helper(error: &dyn std::fmt::Display) -> Problem {
    Problem::new(Code::HelperFailed, format!("the git helper: {error}"))
}

fn unexpected(answer: Answer) -> Problem {
    match answer {
        Answer::Failed(problem) => problem,
        _ => helper(&"it answered another question"),
    }
}

fn seen(answer: Answer, branch: &str, own_cluster: &mut OwnCluster) -> Seen {
    match answer {
        Answer::Unchanged => Seen::Unchanged,
        Answer::Pulled { commit, lineage: (activated, accepted), files, .. } => Seen::Revision {
            revision: Revision::git(branch, commit),
            lineage: Lineage { activated, accepted },
            parsed: files.and_then(|files| own_cluster.load(files.into_iter().collect())),
        },
        Answer::Older(commit) => Seen::Older(Revision::git(branch, commit)),
        other => Seen::Failed(unexpected(other)),
    }
}

impl FromIterator<TreeFile> for Listing {
    fn from_iter<I: IntoIterator<Item = TreeFile>>(files: I) -> Self {
        let mut listing = Self::default();
        for TreeFile { path, content, link } in files {
            listing.links.extend(link);
            match content {
                Content::Text(text) => {
                    listing.files.push(SourceFile { path, text: text.into_bytes() })
                }
                Content::Bytes(text) => listing.files.push(SourceFile { path, text }),
                Content::Refused(refusal) => listing.diagnostics.push(refusal.at(&path)),
            }
        }
        listing
    }
}

/// The desired state in the files, or the first problem as text:
/// `file:line:col: error[RVnnnn]: …`.
pub(crate) fn judge(loaded: Loaded) -> Result<Arc<Desired>, Problem> {
    for warning in loaded.diagnostics.iter().filter(|it| it.code == diagnostic::Code::PassedOver) {
        tracing::warn!(%warning, "a file that looks like a manifest has no effect");
    }
    let errors: Vec<_> =
        loaded.diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).collect();
    match loaded.desired {
        Some(desired) if errors.is_empty() => Ok(Arc::new(desired)),
        _ => {
            // One mistake, such as a stray copy of a file, often causes all the other errors.
            let mut message = errors.first().map(ToString::to_string).unwrap_or_default();
            if errors.len() > 1 {
                message += &format!(
                    "; and {} more: `rendezvip validate` shows them all",
                    errors.len() - 1
                );
            }
            Err(Problem::new(Code::InvalidManifests, message))
        }
    }
}
