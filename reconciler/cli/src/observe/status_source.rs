//! Where a command reads the cluster's status: from the running node, or from the status branch of
//! a clone.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::observe::branch_explanation;
use crate::shared::host_git::FETCH_LIMIT;
use crate::shared::node_client::{NodeArgs, NodeClient, node_file};
use crate::shared::revision;
use crate::shared::status_branch::{Pools, StatusBranch};
use crate::shared::status_lag::Lag;
use rendezvip_agent::shared::state::VipExplanation;
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_agent::system::clock;
use rendezvip_manifest::agent_file::{DEFAULT_PATH, STATUS_BRANCH};
use rendezvip_placement::spread::Client;
use rendezvip_status::AddressBook;
use rendezvip_status::history::tenure::{Tenure, Tenures};
use rendezvip_status::history::{Filter, Timeline};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::failure::Failure;
use rendezvip_types::vip::Vip;

/// Selects the source.
#[derive(Debug, Args)]
pub(super) struct StatusSourceArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Read the status branch in this clone instead of asking the node. Add --fetch to update it.
    /// On a host that is not set up as a node, the default is the clone that contains the working
    /// directory
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    repo: Option<PathBuf>,
    /// The name of the status branch [default: rendezvip/status]
    #[arg(long, value_name = "BRANCH", conflicts_with = "config")]
    status_branch: Option<String>,
    /// Choose a cluster by name, if several report on the branch. `--repo DIR` with the cluster's
    /// directory does the same
    #[arg(long, value_name = "NAME", conflicts_with = "config")]
    cluster: Option<String>,
    /// Fetch the status branch first, from the remote `rendezvip-status` or else from origin.
    /// `wait` always does so
    #[arg(long, conflicts_with = "config")]
    fetch: bool,
}

/// A source of status.
pub(super) enum StatusSource {
    /// The running node.
    Node(NodeClient),
    /// The status branch of a clone.
    Branch(StatusBranch),
}

impl StatusSourceArgs {
    /// Opens the source.
    pub(super) fn open(&self) -> Result<StatusSource, CannotRun> {
        let dir = self.repo.as_deref().unwrap_or(Path::new("."));
        let name = self.status_branch.as_deref();
        let open =
            || StatusBranch::open(dir, name.unwrap_or(STATUS_BRANCH), self.cluster.as_deref());
        let wants_branch =
            self.repo.is_some() || name.is_some() || self.cluster.is_some() || self.fetch;
        let is_no_node = self.node.config == Path::new(DEFAULT_PATH) && !is_node(&self.node.config);
        let has_branch =
            || open().is_ok_and(|branch| branch.exists()) || revision::has_unreadable_format(dir);
        let reads_branch = wants_branch || (is_no_node && has_branch());
        if !reads_branch {
            return self.node.client().map(StatusSource::Node);
        }
        let source = StatusSource::Branch(open()?);
        self.update(&source)?;
        Ok(source)
    }

    /// Whether the source is a copy of the status that this command has not updated.
    pub(super) fn may_be_stale(&self, source: &StatusSource) -> bool {
        !self.fetch && matches!(source, StatusSource::Branch(branch) if branch.has_origin())
    }

    /// Fetches the branch again, with `--fetch`.
    pub(super) fn update(&self, source: &StatusSource) -> Result<(), Failure> {
        match source {
            StatusSource::Branch(branch) if self.fetch => branch.fetch(FETCH_LIMIT),
            _ => Ok(()),
        }
    }
}

/// Whether this user can ask a node with this configuration. The package also installs one on a
/// workstation, but no key.
fn is_node(config: &Path) -> bool {
    match node_file(config) {
        Ok(file) => !matches!(file.gossip.key_file.try_exists(), Ok(false)),
        // The operator of a node must see the errors in its file.
        Err(error) => matches!(error, CannotRun::File(_)),
    }
}

impl StatusSource {
    /// The status, parsed and as JSON.
    pub(super) fn status(&self) -> Result<(Snapshot, String), Failure> {
        match self {
            Self::Node(node) => node.status(),
            Self::Branch(branch) => {
                let (_, snapshot) = branch.read()?;
                let json = snapshot.to_json();
                Ok((snapshot, json))
            }
        }
    }

    /// Fails if the source is a node that is idle beside a roster.
    pub(super) fn check_seat(&self) -> Result<(), Failure> {
        match self {
            Self::Node(node) => node.check_seat(),
            Self::Branch(_) => Ok(()),
        }
    }

    /// Commits in the clone that no node has reported.
    pub(super) fn lag(&self, snapshot: &Snapshot) -> Option<Lag> {
        match self {
            Self::Node(_) => None,
            Self::Branch(branch) => branch.lag(snapshot),
        }
    }

    /// The time from which ages are counted: the node's clock for its own status, this host's clock
    /// for a branch, which may be old.
    pub(super) fn now(&self, reported_at: WallTime) -> WallTime {
        match self {
            Self::Node(_) => reported_at,
            Self::Branch(_) => clock::wall(),
        }
    }

    /// The age of a branch's status, as a line for people: a branch without new commits does not
    /// show that the cluster still runs.
    pub(super) fn age(&self, snapshot: &Snapshot) -> Option<String> {
        match self {
            Self::Node(_) => None,
            Self::Branch(_) => Some(format!(
                "the last report is {} old; nodes report only changes, so this does not show that they still run\n",
                self.now(snapshot.at).age_of(snapshot.at)
            )),
        }
    }

    /// Why a VIP is on its node, and who serves a client, parsed and as JSON.
    pub(super) fn explain(
        &self,
        vip: Vip,
        client: Option<Client>,
    ) -> Result<(VipExplanation, String), Failure> {
        match self {
            Self::Node(node) => node.explain(vip, client),
            Self::Branch(branch) => {
                let explanation = branch_explanation::explain(branch, vip, client)?;
                let json = serde_json::to_string(&explanation).unwrap_or_default();
                Ok((explanation, json))
            }
        }
    }

    /// The state of a VIP at a past time.
    pub(super) fn tenure(&self, vip: Vip, at: WallTime) -> Result<Tenure, Failure> {
        match self {
            Self::Node(node) => node.tenure(vip, at),
            Self::Branch(branch) => {
                Ok(Tenures::new(&branch.journal()?, &branch.read()?.1).at(vip, at))
            }
        }
    }

    /// The failure for JSON that this build does not understand.
    pub(super) fn unexpected(&self, error: &serde_json::Error) -> Failure {
        match self {
            Self::Node(node) => node.unexpected(&error.to_string()),
            Self::Branch(_) => {
                Failure::new("RV0607", format!("unexpected text: {error}"), "please report it")
            }
        }
    }

    /// The events that pass these filters, as JSON.
    pub(super) fn history(&self, conditions: &[(&str, String)]) -> Result<String, Failure> {
        match self {
            Self::Node(node) => node.history(conditions),
            Self::Branch(branch) => {
                let now = clock::wall();
                let mut filter = Filter::default();
                for (name, value) in conditions {
                    filter.set(now, name, value).expect("the arguments were checked");
                }
                let snapshot = branch.reported(Pools::All)?;
                if let Some(pool) = &filter.pool {
                    let vips = snapshot.vips.iter().filter(|vip| vip.pool == *pool);
                    filter.vips_of_pool = vips.map(|vip| vip.vip).collect();
                }
                Ok(Timeline::new(
                    &branch.journal()?,
                    &filter,
                    now,
                    None,
                    &AddressBook::of(&snapshot),
                )
                .to_json())
            }
        }
    }

    /// The directory in the clone, or else the working directory.
    pub(super) fn dir(&self) -> &Path {
        match self {
            Self::Node(_) => Path::new("."),
            Self::Branch(branch) => branch.dir(),
        }
    }

    /// The hash of the commit with this name, such as `HEAD`, in the clone or else in the working
    /// directory.
    pub(super) fn commit_named(&self, name: &str) -> Result<String, Failure> {
        let repository = revision::repository(self.dir())?;
        let commit = repository.revparse_single(name).and_then(|object| object.peel_to_commit());
        Ok(commit.map_err(|error| revision::unknown(&repository, name, &error))?.id().to_string())
    }

    /// Whether the cluster runs this revision or a descendant of it. `None` while the source cannot
    /// tell yet.
    pub(super) fn runs(&self, revision: &str) -> Result<Option<bool>, Failure> {
        match self {
            Self::Node(node) => node.runs(revision),
            Self::Branch(branch) => branch.runs(revision).map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_without_key_is_no_node() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("node.yaml");
        let key = directory.path().join("gossip.key");
        assert!(!is_node(&config));
        let packaged = include_str!("../../../../packaging/node.yaml");
        std::fs::write(&config, format!("{packaged}gossip: {{keyFile: {}}}\n", key.display()))
            .unwrap();
        assert!(!is_node(&config));
        std::fs::write(key, "").unwrap();
        assert!(is_node(&config));
    }
}
