//! Reads the recorded voters from the status branch, without fetching its history.
//!
//! In: a cluster. Out: the text of its file with the voters. Not here: the format
//! (`status::voters`), what a node makes of them (`lease`).
//!
//! A node with an empty disk serves nothing until it has this answer, and the branch grows for
//! years. So the job has a shallow repository of its own: the mirror must stay complete.

use git2::{Oid, Repository};

use super::authors::{Authors, Latest};
use super::commit;
use super::mirror::problem;
use super::neighbours::Reports;
use super::protocol::{Answer, Voters};
use super::transport::{self, Failed};
use super::tree::tree_at;
use rendezvip_manifest::agent_file::Remote;
use rendezvip_status::voters;

/// The numbers of commits to fetch, until one of them counts. For git, the last one means all.
const DEPTHS: [u32; 4] = [1, 100, 10_000, i32::MAX.unsigned_abs()];

/// Fetches the newest commits of the status branch, and reads the voters in the latest one that
/// counts.
pub(crate) fn voters(
    repository: &Repository,
    remote: &Remote,
    authors: &Authors<'_>,
    job: &Voters,
) -> Result<Answer, Failed> {
    let wanted = format!("refs/heads/{}", job.branch);
    let reference = commit::mirrored(&job.branch);
    let mut file = None;
    for depth in DEPTHS {
        let Some(tip) = transport::fetch_newest(repository, remote, &wanted, &reference, depth)?
        else {
            break;
        };
        if depth == DEPTHS[0] {
            authors.report_untrusted(tip)?;
        }
        match authors.latest(tip, Some(&job.cluster))? {
            Latest::At(commit) => file = read(repository, commit, job).map_err(problem)?,
            Latest::Nowhere => {}
            // A new cluster has no commit to find, however long the branch of its neighbours is.
            Latest::NotFetched => {
                let may_be_hidden = !authors.trusts(tip)? && depth < DEPTHS[2];
                if may_be_hidden || read(repository, tip, job).map_err(problem)?.is_some() {
                    continue;
                }
            }
        }
        break;
    }
    Ok(Answer::Voters(file))
}

fn read(repository: &Repository, commit: Oid, job: &Voters) -> Result<Option<String>, git2::Error> {
    let folders = Reports::find(repository, commit, None)?.of(&job.path, &job.cluster);
    let Some(folder) = tree_at(repository, commit, &commit::report_folder(&folders, &job.path))?
    else {
        return Ok(None);
    };
    let file = folder.get_name(voters::FILE).and_then(|file| repository.find_blob(file.id()).ok());
    Ok(file.and_then(|file| String::from_utf8(file.content().to_vec()).ok()))
}
