//! Finds the skipped files of a commit that held manifests before, such as a pool that a failed
//! export has replaced with an error message.
//!
//! The search follows each file back along the first parents, until a commit lacks it. So the
//! result does not depend on the commits that a node has seen, and `validate` gets the same one.

use std::collections::BTreeMap;

use git2::{Commit, ObjectType, Oid, Repository, Tree};

use super::tree::{follow, is_link};
use rendezvip_manifest::links::Refusal;
use rendezvip_manifest::tree::MAX_FILE_BYTES;
use rendezvip_manifest::{foreign, include};

/// Maximum number of commits that are searched, because each new commit waits for the search.
const MAX_COMMITS: usize = 1_000;

/// The result of a search.
#[derive(Debug, Default)]
pub struct Found {
    /// The overwritten files, by path.
    pub refusals: BTreeMap<String, Refusal>,
    /// The first error. The search continues after one, because a partial clone lacks objects.
    pub error: Option<git2::Error>,
}

/// Searches `newest` and its history for manifests at the `skipped` paths, which are relative to
/// the directory `place`. The `running` commit counts even if the search does not reach it.
pub fn find(
    repository: &Repository,
    newest: &Commit<'_>,
    running: Option<&Commit<'_>>,
    place: &str,
    skipped: &[String],
    mut report_progress: impl FnMut(),
) -> Found {
    let mut found = Found::default();
    if skipped.is_empty() {
        return found;
    }
    let mut top = Directory::with_files(place, skipped);
    let mut unreached = running;
    let mut commit = newest.clone();
    for _ in 0..MAX_COMMITS {
        report_progress();
        search(repository, &commit, &mut top, &mut found);
        unreached = unreached.filter(|running| running.id() != commit.id());
        if commit.parent_count() == 0 || (top.is_empty() && unreached.is_none()) {
            break;
        }
        match commit.parent(0) {
            Ok(parent) => commit = parent,
            Err(error) => {
                found.error.get_or_insert(error);
                break;
            }
        }
    }
    if let Some(running) = unreached {
        search(repository, running, &mut Directory::with_files(place, skipped), &mut found);
    }
    found
}

fn search(
    repository: &Repository,
    commit: &Commit<'_>,
    top: &mut Directory<'_>,
    found: &mut Found,
) {
    match commit.tree() {
        Ok(root) => {
            Search { repository, commit: commit.id(), root: &root, found }.visit(top, root.id());
        }
        Err(error) => _ = found.error.get_or_insert(error),
    }
}

/// The files in and below a directory whose search has not ended.
#[derive(Default)]
struct Directory<'a> {
    /// The tree that was searched last. Most commits share it with their parents. `None` if it has
    /// symbolic links, whose targets can change without it.
    searched: Option<Oid>,
    files: BTreeMap<String, File<'a>>,
    directories: BTreeMap<String, Self>,
}

struct File<'a> {
    /// The path as the caller knows it.
    path: &'a str,
    path_in_repository: String,
    /// The content that was searched last.
    searched: Option<Oid>,
}

impl<'a> Directory<'a> {
    fn with_files(place: &str, paths: &'a [String]) -> Self {
        let mut top = Self::default();
        for path in paths {
            let Some(path_in_repository) = include::target(place, path) else { continue };
            let mut parts = path_in_repository.split('/').map(str::to_owned);
            let Some(name) = parts.next_back() else { continue };
            let mut directory = &mut top;
            for part in parts {
                directory = directory.directories.entry(part).or_default();
            }
            directory.files.insert(name, File { path, path_in_repository, searched: None });
        }
        top
    }

    fn is_empty(&self) -> bool {
        self.files.is_empty() && self.directories.is_empty()
    }
}

/// The search in one commit.
struct Search<'a> {
    repository: &'a Repository,
    commit: Oid,
    root: &'a Tree<'a>,
    found: &'a mut Found,
}

impl Search<'_> {
    /// Removes the files from `directory` that the tree lacks, or that hold manifests there.
    fn visit(&mut self, directory: &mut Directory<'_>, id: Oid) {
        if directory.searched == Some(id) {
            return;
        }
        let repository = self.repository;
        let Some(tree) = self.note_error(repository.find_tree(id)) else { return };
        let mut has_links = false;
        directory.files.retain(|name, file| {
            let entry = tree.get_name(name).filter(|it| it.kind() == Some(ObjectType::Blob));
            let Some(entry) = entry else { return false };
            let mut blob = Some(entry.id());
            if is_link(&entry) {
                has_links = true;
                let target = follow(repository, self.root, &file.path_in_repository, entry.id());
                blob = target.ok().flatten().map(|(blob, _)| blob);
            }
            let Some(blob) = blob.filter(|blob| file.searched != Some(*blob)) else { return true };
            file.searched = Some(blob);
            if self.note_error(has_manifest(repository, blob)) != Some(true) {
                return true;
            }
            let refusal = Refusal::Overwritten(Some(self.commit.to_string()[..12].to_owned()));
            self.found.refusals.entry(file.path.to_owned()).or_insert(refusal);
            false
        });
        directory.directories.retain(|name, below| {
            let entry = tree.get_name(name).filter(|it| it.kind() == Some(ObjectType::Tree));
            let Some(entry) = entry else { return false };
            self.visit(below, entry.id());
            has_links |= below.searched.is_none();
            !below.is_empty()
        });
        directory.searched = (!has_links).then_some(id);
    }

    fn note_error<T>(&mut self, result: Result<T, git2::Error>) -> Option<T> {
        result.map_err(|error| _ = self.found.error.get_or_insert(error)).ok()
    }
}

fn has_manifest(repository: &Repository, blob: Oid) -> Result<bool, git2::Error> {
    let odb = repository.odb()?;
    let (length, _) = odb.read_header(blob)?;
    Ok(length <= MAX_FILE_BYTES && foreign::has_manifest(odb.read(blob)?.data()))
}
