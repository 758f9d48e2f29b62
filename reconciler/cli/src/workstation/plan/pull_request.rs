//! The commits that a pull request's plan compares: the result of its merge, and the target branch.
//!
//! In: the head of the pull request, its target. Out: revisions for `plan`. Not here: reading them
//! (`revision`).
//!
//! The head itself lacks whatever the target gained since the branch began, which would look like a
//! revert.

use std::path::Path;

use git2::{Commit, Oid, Repository, Signature, Time};

use crate::shared::revision;
use rendezvip_status::markdown::Markdown;
use rendezvip_types::failure::Failure;

/// A pull request.
#[derive(Debug, Clone)]
pub(super) struct PullRequest {
    /// The short hash of its newest commit.
    head: String,
    /// The commit whose manifests the nodes would get.
    pub merged: String,
    /// The commit to compare it with.
    pub base: String,
    /// The merge has conflicts. `merged` is the head then, and `base` the commit at which it
    /// branched off.
    has_conflicts: bool,
}

impl PullRequest {
    /// Merges `head` into `target`. No reference and no file of the work tree changes.
    pub(super) fn merge(dir: &Path, head: &str, target: &str) -> Result<Self, Failure> {
        let repository = revision::repository(dir)?;
        let commit = |name: &str| {
            let found = repository.revparse_single(name).and_then(|object| object.peel_to_commit());
            found.map_err(|error| revision::unknown(&repository, name, &error))
        };
        let (head, into) = (commit(head)?, commit(target)?);
        let failed = |error| revision::unknown(&repository, target, &error);
        let fork = repository.merge_base(into.id(), head.id()).map_err(failed)?;
        let merged = if fork == into.id() {
            Some(head.id())
        } else {
            merge(&repository, &into, &head).map_err(failed)?
        };
        // GitHub checks out a merge commit of its own, which the pull request does not show.
        let shown = match head.parent_id(1) {
            Ok(second_parent) if head.parent_id(0) == Ok(into.id()) => second_parent,
            _ => head.id(),
        };
        Ok(Self {
            head: shown.to_string()[..12].to_owned(),
            merged: merged.unwrap_or(head.id()).to_string(),
            base: merged.map_or(fork, |_| into.id()).to_string(),
            has_conflicts: merged.is_none(),
        })
    }

    /// The last line of a comment, which names the commit.
    pub(super) fn footer(&self, target: &str) -> Markdown {
        let parts = [Markdown::code(&self.head), Markdown::code(target)];
        let template = match self.has_conflicts {
            true => {
                "\nFor commit {} alone: **it conflicts with {}**, whose later changes are missing here.\n"
            }
            false => "\nFor commit {}, as if merged into {}.\n",
        };
        Markdown::new(template, &[&parts[0], &parts[1]])
    }
}

/// The merge commit, or None if there are conflicts.
fn merge(
    repository: &Repository,
    into: &Commit<'_>,
    head: &Commit<'_>,
) -> Result<Option<Oid>, git2::Error> {
    let mut index = repository.merge_commits(into, head, None)?;
    if index.has_conflicts() {
        return Ok(None);
    }
    let tree = repository.find_tree(index.write_tree_to(repository)?)?;
    // The same merge gives the same object, so repeated plans do not fill the repository.
    let author = Signature::new(
        "rendezvip",
        "plan@rendezvip.invalid",
        &Time::new(head.time().seconds(), 0),
    )?;
    repository.commit(None, &author, &author, "Merge for a plan", &tree, &[into, head]).map(Some)
}
