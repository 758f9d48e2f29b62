//! The messages between the daemon and its git child, as lines of JSON.
//!
//! In: a [`Request`] on the child's standard input. Out: [`Line`]s on its standard output, of which
//! the last is the answer. Not here: the two ends (`super`, [`super::child`]). Messages contain the
//! paths of secret files, never secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::packed_journal::PackedJournal;
use crate::host::addresses::lifelines::Way;
use rendezvip_manifest::agent_file::{Author, Remote, Verify};
use rendezvip_manifest::links::{Link, Refusal};
use rendezvip_source::problem::Problem;
use rendezvip_source::rollout::Proof;
use rendezvip_status::lone::LoneWrite;
use rendezvip_status::{Snapshot, WallTime};
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::revision::CommitHash;

/// The hidden command that starts the child process.
pub(crate) const COMMAND: &str = "__git";

/// A job with its repositories.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The bare mirror of the source.
    pub mirror: PathBuf,
    /// The file with the last known addresses of the ticket's server.
    pub server_file: PathBuf,
    /// The remedy if the mirror may be damaged.
    pub renewal: Renewal,
    /// Whether to read each loose object first, because this daemon has not used the mirror yet.
    pub is_unchecked: bool,
    /// The repository to read from or to push to.
    pub remote: Remote,
    /// The writers that count on the status branch. None if every commit counts.
    pub trust: Option<Trust>,
    /// The job itself.
    pub job: Job,
}

/// The keys that make a commit of the status branch count.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Trust {
    /// The node's own private ssh key.
    pub signing_key_file: Option<PathBuf>,
    /// Files with the public ssh keys of others.
    pub allowed_signers_files: Vec<PathBuf>,
    /// The keys of the node's cluster.
    pub gossip_key_file: PathBuf,
}

/// When a job fetches everything into a new mirror, which then replaces the old one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Renewal {
    /// Never: another lane does it, or the last attempt was too expensive to repeat it now.
    Never,
    /// If the job fails, unless the server is known to be the cause.
    AfterFailure,
    /// At once, because another job found damage.
    Now,
}

/// A job of the child.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Job {
    /// Fetch the branch, compare it, and read the tree.
    Pull(Box<Pull>),
    /// Check whether `descendant` is, or descends from, the commit whose hash starts with
    /// `ancestor`.
    Descends {
        /// A hash or its first digits.
        ancestor: String,
        /// A commit.
        descendant: CommitHash,
    },
    /// Check whether the history of `commit` ever declared other nodes than these.
    History {
        /// The newest commit of the history.
        commit: CommitHash,
        /// The folder of the manifests.
        path: String,
        /// The nodes that the commit declares.
        nodes: BTreeSet<NodeName>,
    },
    /// Fetch the newest commits of the status branch and read which voters it names.
    Voters(Voters),
    /// Read or replace the ticket of a pair.
    Ticket(Box<TicketJob>),
    /// Find the addresses through which the node reaches the repository.
    Way,
    /// Fetch this status branch with its history.
    FetchStatus(String),
    /// Fetch the status branch and read what other clusters say about a commit.
    Prove(Prove),
    /// Commit the status and push it.
    Commit(Box<Commit>),
    /// Write the status into a directory.
    Write {
        /// The directory. The files are written below `status/` in it.
        directory: PathBuf,
        /// The status.
        snapshot: Box<Snapshot>,
        /// The report of a node without a quorum.
        alone: Option<Box<LoneWrite>>,
        /// The history.
        history: PackedJournal,
    },
    /// Merge the packs of the mirror.
    Repack,
    /// Remove the commits that a shallow repository no longer needs.
    Prune,
    /// Ask whether the server has this branch or tag and lets this node read it. Fetches nothing.
    Ask(String),
    /// Ask whether the server lets this node push this branch. Pushes nothing.
    AskToPush(String),
}

/// See [`Job::Pull`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Pull {
    /// The branch or tag that the node follows: `refs/heads/…` or `refs/tags/…`.
    pub reference: String,
    /// The pinned commit.
    pub pin: Option<CommitHash>,
    /// Which commits must be signed, and by whom.
    pub verify: Verify,
    /// The folder of the manifests, without a leading or trailing `/`; empty for the whole
    /// repository.
    pub path: String,
    /// The known commit. Files are read only if the branch has moved.
    pub known: Option<CommitHash>,
    /// The running commit.
    pub activated: Option<CommitHash>,
    /// Rewritten histories that an operator accepted: hashes or their first digits.
    pub accepted: Vec<String>,
    /// The repository of the status branch, if it is another one.
    pub status: Option<Remote>,
}

/// See [`Job::Voters`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Voters {
    /// The status branch.
    pub branch: String,
    /// The folder of the manifests, which contains `status/`, or the clusters.
    pub path: String,
    /// The cluster.
    pub cluster: ClusterName,
}

/// See [`Job::Ticket`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TicketJob {
    /// The branch with the ticket.
    pub branch: String,
    /// The request.
    pub request: rendezvip_lease::Request,
    /// The duration of the last trial push. A claim that takes longer is sent a second time.
    pub usual_push_time: Option<Duration>,
    /// The keys of the cluster, which seal tickets.
    pub gossip_key_file: PathBuf,
    /// The text in front of a ticket's message.
    pub message_prefix: String,
    /// The commit's author.
    pub author: Author,
    /// The key that signs the commit.
    pub signing_key_file: Option<PathBuf>,
}

/// See [`Job::Prove`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Prove {
    /// The status branch. None if this node's own file names none.
    pub branch: Option<String>,
    /// The commit that waits.
    pub commit: CommitHash,
    /// The running commit.
    pub runs: Option<CommitHash>,
    /// The clusters that run the commit first.
    pub after: Vec<ClusterName>,
}

/// See [`Job::Commit`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// The status branch.
    pub branch: String,
    /// The folder of the manifests. It contains `status/`, or the clusters if there are several.
    pub path: String,
    /// The reference of the mirror with the source, if that is a branch or a tag.
    pub source: Option<String>,
    /// The status. Its revision is the running one.
    pub snapshot: Snapshot,
    /// The report of a node without a quorum.
    pub alone: Option<LoneWrite>,
    /// The history.
    pub history: PackedJournal,
    /// The commit's date, which also counts for the rate limit. By default the host's time.
    pub time: Option<WallTime>,
    /// The interval of the rate limit.
    pub interval: Duration,
    /// The text in front of its message.
    pub message_prefix: String,
    /// The commit's author.
    pub author: Author,
    /// The key that signs the commit.
    pub signing_key_file: Option<PathBuf>,
}

/// A manifest on its way to the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TreeFile {
    /// The path, relative to the folder of the manifests.
    pub path: String,
    /// The content, or the reason why there is none.
    pub content: Content,
    /// The way to the content, if the file is a symbolic link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Link>,
}

/// The content of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    /// UTF-8.
    Text(String),
    /// Other bytes, as two hexadecimal digits each.
    Bytes(#[serde(with = "hex")] Vec<u8>),
    /// No manifest is allowed at this path.
    Refused(Refusal),
}

impl Content {
    /// Sorts bytes into text and others. JSON needs six characters for a control character, so text
    /// with those travels as bytes.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let has_control = bytes.iter().any(|byte| *byte < b' ' && !b"\t\n\r".contains(byte));
        match std::str::from_utf8(bytes) {
            Ok(text) if !has_control => Self::Text(text.to_owned()),
            _ => Self::Bytes(bytes.to_vec()),
        }
    }
}

/// The nodes that a history declares, compared with today's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum History {
    /// Every revision with nodes declares the same ones.
    Same,
    /// An earlier revision declares other nodes, but every earlier set needs some of today's for a
    /// majority.
    Other(CommitHash),
    /// An earlier revision declares nodes of which a majority is not declared today.
    Replaced(CommitHash),
    /// A part of the history is unreadable, with the reason.
    Doubt(String),
}

/// The result of a job.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The branch has not moved.
    Unchanged,
    /// The branch has moved.
    Pulled {
        /// The new commit.
        commit: CommitHash,
        /// The first line of the commit's message.
        #[serde(default)]
        subject: String,
        /// The name of the commit's author.
        #[serde(default)]
        author: String,
        /// Whether the commit descends from the activated commit, and from an accepted one.
        lineage: (bool, bool),
        /// The commit's manifests, or the reason why they cannot be read.
        files: Result<Vec<TreeFile>, Problem>,
        /// The addresses through which the node reaches its repositories.
        way: Way,
    },
    /// The branch is at this commit, from which the running one descends.
    Older(CommitHash),
    /// The answer to [`Job::Descends`].
    Descends(bool),
    /// The answer to [`Job::History`].
    History(History),
    /// The file of the status branch that names the voters, if there is one.
    Voters(Option<String>),
    /// The answer to [`Job::Ticket`].
    Ticket(rendezvip_lease::Found),
    /// The answer to [`Job::Way`].
    Way(Way),
    /// The answer to [`Job::Prove`].
    Proofs(BTreeMap<ClusterName, Proof>),
    /// The status was pushed as this commit.
    Committed(CommitHash),
    /// The status was written into the directory.
    Wrote,
    /// The branch or directory already has this status.
    Same,
    /// The mirror has the status branch.
    Fetched,
    /// The packs of the mirror are merged.
    Repacked,
    /// The server permits the fetch or the push.
    Permitted,
    /// The branch had too many commits lately. Contains the time until the next one is allowed.
    Paced(Duration),
    /// Other nodes were faster in every attempt.
    Lost,
    /// The job failed.
    Failed(Problem),
}

/// A line from the child.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Line {
    /// The job makes progress.
    Progress,
    /// The job starts again in a new mirror.
    Renewing,
    /// From here on, the job reads the mirror (true) or waits for the server (false).
    IsLocal(bool),
    /// The newest commit of the status branch does not count.
    Untrusted(CommitHash),
    /// The answer, which is the last line.
    Done(Answer),
}
