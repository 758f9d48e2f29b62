//! Defines a request to the agent to fetch, and its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::problem::Problem;
use super::rollout::Proof;
use rendezvip_manifest::desired::Desired;
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::{CommitHash, Revision};

/// The number of an observation that no attempt asked for.
pub const UNASKED: u64 = 0;

/// A request to the agent: fetch, and read the tree unless the commit is known.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attempt {
    /// The number under which the agent reports the result.
    pub id: u64,
    /// The tree of this commit need not be read again.
    pub known: Option<CommitHash>,
    /// The commit from which the fetched one must descend.
    pub activated: Option<CommitHash>,
    /// Histories that an operator accepted: hashes, or their first digits; see
    /// [`IN_FORCE`](super::IN_FORCE).
    pub accepted: Vec<String>,
    /// Read this commit of the branch instead of the newest one: the peers have loaded it.
    pub at: Option<CommitHash>,
    /// If the branch is still at `known`, ask these clusters whether they have proved it.
    pub after: Vec<ClusterName>,
}

/// The result of an attempt.
#[derive(Debug, Clone)]
pub enum Seen {
    /// The branch is still at [`Attempt::known`].
    Unchanged,
    /// A revision.
    Revision {
        /// The revision's label.
        revision: Revision,
        /// Whether the revision descends from the running one.
        lineage: Lineage,
        /// The desired state, or the reason why it is not valid.
        parsed: Result<Arc<Desired>, Problem>,
    },
    /// The branch is still at [`Attempt::known`], and these clusters say this about it.
    Proofs(BTreeMap<ClusterName, Proof>),
    /// The branch is at this revision, from which the running one descends.
    Older(Revision),
    /// The attempt failed.
    Failed(Problem),
}

/// Does a revision descend from those in an [`Attempt`]? A revision descends from itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lineage {
    /// The revision descends from the last activated one, or none was activated yet.
    pub activated: bool,
    /// The revision descends from one that an operator accepted.
    pub accepted: bool,
}

impl Lineage {
    /// For a directory, which has no history.
    pub const NONE: Self = Self { activated: true, accepted: false };
}
