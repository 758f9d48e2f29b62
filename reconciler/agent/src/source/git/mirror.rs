//! The node's bare copy of the repository, as libgit2 opens it.
//!
//! In: its path, hashes of commits. Out: the repository, its ids and errors in the project's own
//! types. Not here: fetching (`transport`), files in a commit (`tree`).

use std::path::Path;
use std::{fs, io};

use git2::{ErrorCode, Oid, Repository};

use super::failure;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::revision::CommitHash;

pub(crate) fn open(path: &Path) -> Result<Repository, Problem> {
    Repository::open_bare(path).map_err(|error| unusable(path, &error.message()))
}

/// Opens the mirror, and creates it first if necessary.
pub(crate) fn create(path: &Path) -> Result<Repository, Problem> {
    if !path.exists() {
        create_atomically(path).map_err(|error| unusable(path, &error))?;
    }
    open(path)
}

/// Several lanes may start at once, and each would take a half-created mirror for a damaged one.
fn create_atomically(path: &Path) -> io::Result<()> {
    let parent = path.parent().unwrap_or(path);
    fs::create_dir_all(parent)?;
    let staging = tempfile::tempdir_in(parent)?;
    let staged = staging.path().join("new.git");
    Repository::init_bare(&staged).map_err(|error| io::Error::other(error.message()))?;
    match fs::rename(staged, path) {
        // Another lane was faster.
        Err(_) if path.exists() => Ok(()),
        result => result,
    }
}

pub(crate) fn unusable(path: &Path, error: &dyn std::fmt::Display) -> Problem {
    Problem::new(
        Code::StateUnusable,
        format!("the mirror {} cannot be opened: {error}", path.display()),
    )
}

pub(crate) fn oid(commit: CommitHash) -> Result<Oid, Problem> {
    Oid::from_bytes(&commit.0).map_err(problem)
}

pub(crate) fn hash(oid: Oid) -> CommitHash {
    let mut bytes = [0; 20];
    bytes.copy_from_slice(&oid.as_bytes()[..20]);
    CommitHash(bytes)
}

pub(crate) fn problem(error: git2::Error) -> Problem {
    // A full disk does not damage the mirror, and a new one would not fit either.
    let code = if failure::is_disk_full(error.message()) {
        Code::HelperFailed
    } else {
        Code::StateUnusable
    };
    Problem::new(code, format!("the mirror: {}", error.message()))
}

/// Whether `commit` is, or descends from, the commit whose hash starts with `ancestor`. The history
/// is complete, so a commit that is missing is no ancestor.
pub(crate) fn descends_from(
    repository: &Repository,
    commit: Oid,
    ancestor: &str,
) -> Result<bool, Problem> {
    let ancestor = match repository.find_commit_by_prefix(ancestor) {
        Ok(ancestor) => ancestor.id(),
        Err(error) if matches!(error.code(), ErrorCode::NotFound | ErrorCode::Ambiguous) => {
            return Ok(false);
        }
        Err(error) => return Err(problem(error)),
    };
    Ok(ancestor == commit || repository.graph_descendant_of(commit, ancestor).map_err(problem)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_lane_sees_half_a_mirror() {
        for _ in 0..50 {
            let state = tempfile::tempdir().unwrap();
            let path = state.path().join("mirror.git");
            std::thread::scope(|scope| {
                let lanes = [(); 2].map(|()| scope.spawn(|| drop(create(&path).unwrap())));
                while !path.exists() && !lanes.iter().all(|lane| lane.is_finished()) {
                    std::thread::yield_now();
                }
                open(&path).unwrap();
            });
            assert_eq!(fs::read_dir(state.path()).unwrap().count(), 1);
        }
    }
}
