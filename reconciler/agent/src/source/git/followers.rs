//! Clusters that run a commit one at a time, as the status branch shows them.
//!
//! In: a commit that waits, the status branch. Out: what the clusters say about it that run it
//! first, and how long those that wait for this one want to see a commit run. Not here: whether the
//! commit may run (`source::rollout`), the files (`status::rollout`).
//!
//! A cluster names the commit that it runs. Another commit proves the same if it has the same
//! manifests for that cluster. So no digests of different builds are compared.

use std::collections::BTreeMap;

use git2::{ErrorCode, Oid, Repository, Tree};

use super::authors::Authors;
use super::mirror::{oid, problem};
use super::neighbours::Reports;
use super::protocol::Prove;
use super::{transport, tree};
use rendezvip_manifest::agent_file::Remote;
use rendezvip_manifest::listing::STATUS_FOLDER;
use rendezvip_source::problem::Problem;
use rendezvip_source::rollout::Proof;
use rendezvip_status::rollout;
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::CommitHash;

/// The reason why the newest report of a cluster does not count.
const UNTRUSTED: &str = "no trusted key signed its newest report; give it a `signingKeyFile`, and list that key in `status.git.allowedSignersFile`";

/// The manifests of a cluster: the content of each by path.
type Manifests = BTreeMap<String, Option<Oid>>;

/// Fetches the status branch, and reads what the clusters say that go first.
pub(crate) fn prove(
    repository: &Repository,
    remote: &Remote,
    authors: &Authors<'_>,
    job: &Prove,
) -> Result<BTreeMap<ClusterName, Proof>, Problem> {
    let tip = match &job.branch {
        Some(branch) => {
            // The lane of the status has a reference of its own, and git locks each.
            let reference = format!("refs/rendezvip/neighbours/{branch}");
            let fetched =
                transport::fetch(repository, remote, &format!("refs/heads/{branch}"), &reference);
            fetched.map_err(|failed| failed.problem.to_string())
        }
        None => Err("the node configuration names no branch in `status.git`".to_owned()),
    };
    let proofs = job
        .after
        .iter()
        .map(|cluster| Ok((cluster.clone(), proof(repository, authors, &tip, job, cluster)?)));
    proofs.collect::<Result<_, git2::Error>>().map_err(problem)
}

fn proof(
    repository: &Repository,
    authors: &Authors<'_>,
    tip: &Result<Option<Oid>, String>,
    job: &Prove,
    cluster: &ClusterName,
) -> Result<Proof, git2::Error> {
    let wanted = manifests(repository, job.commit, cluster)?;
    let is_same = |other: Option<CommitHash>| -> Result<bool, git2::Error> {
        let Some(other) = other else { return Ok(false) };
        Ok(other == job.commit
            || wanted.is_some() && manifests(repository, other, cluster)? == wanted)
    };
    if is_same(job.runs)? {
        return Ok(Proof::Unchanged);
    }
    let tip = match tip {
        Ok(Some(tip)) => *tip,
        Ok(None) => return Ok(Proof::Unknown),
        Err(why) => return Ok(Proof::Unreadable(why.clone())),
    };
    // The report of the cluster in a commit: none, or one that may lack the file.
    // `None` if the cluster has no report, `Some(None)` if its report proves no commit.
    let report = |commit: Oid| -> Result<_, git2::Error> {
        let reports = Reports::find(repository, commit, job.runs.and_then(|runs| oid(runs).ok()))?;
        let folder = reports.of("", cluster).into_iter().next();
        Ok(folder.map(|folder| {
            file(repository, &reports.root, &folder).as_deref().and_then(rollout::proven)
        }))
    };
    let trusted = match authors.latest(tip, Some(cluster)) {
        Ok(latest) => match latest.commit() {
            Some(commit) => report(commit)?,
            None => None,
        },
        Err(problem) => return Ok(Proof::Unreadable(problem.to_string())),
    };
    let is_edited = trusted != report(tip)?;
    Ok(match trusted {
        Some(Some(proven)) if is_same(proven.revision.commit())? => Proof::Runs(proven),
        _ if is_edited => Proof::Unreadable(UNTRUSTED.to_owned()),
        Some(Some(proven)) => Proof::Differs(proven.revision),
        Some(None) => Proof::Silent,
        None => Proof::Unknown,
    })
}

/// The soak times in seconds for which other clusters wait for this one.
pub(crate) fn asks(
    repository: &Repository,
    reports: &Reports<'_>,
    cluster: &ClusterName,
) -> Vec<u64> {
    let files = reports.folders.iter().filter_map(|folder| file(repository, &reports.root, folder));
    files.filter_map(|text| rollout::asks(&text, cluster)).collect()
}

/// The report of a folder's cluster about commits that wait.
fn file(repository: &Repository, root: &Tree<'_>, folder: &str) -> Option<String> {
    let path = format!("{folder}/{STATUS_FOLDER}/{}", rollout::FILE);
    let blob = repository
        .find_blob(root.get_path(path.trim_start_matches('/').as_ref()).ok()?.id())
        .ok()?;
    String::from_utf8(blob.content().to_vec()).ok()
}

/// The manifests that a commit gives a cluster. None if the mirror lacks the commit, as that of
/// another branch.
fn manifests(
    repository: &Repository,
    commit: CommitHash,
    cluster: &ClusterName,
) -> Result<Option<Manifests>, git2::Error> {
    let commit = oid(commit).map_err(|problem| git2::Error::from_str(&problem.message))?;
    match repository.find_commit(commit) {
        Ok(commit) => tree::of_cluster(repository, &commit.tree()?, cluster),
        Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
