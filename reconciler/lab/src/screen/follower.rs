//! Follows the user's directory, and commits each change to the lab's own repository.

use std::collections::BTreeSet;
use std::path::Path;

use git2::Oid;

use crate::rehearsal::manifests::{FIRST_COMMIT, Input, Manifests, SUPPLIED_FILES, check_limits};
use crate::repository::Repository;
use crate::{LabError, wall_time};
use rendezvip_manifest::SourceFile;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::Diagnostic;
use rendezvip_types::phrase::some;

/// A change of the manifests.
pub(crate) enum Change {
    /// The lab commits it. The nodes must refuse it if there is no desired state.
    Commit { subject: String, desired: Result<Box<Desired>, String> },
    /// The user has made a commit with this subject, of files that the lab already has.
    AlreadySaved(String),
    /// The lab cannot run it, for this reason.
    Skipped(String),
}

/// The user's manifests, and their copy.
pub(crate) struct Follower<'a> {
    input: &'a Input,
    pub repository: Repository,
    /// The manifests of the latest change.
    pub manifests: Manifests,
    /// The files at the last look. An editor may need more than one step to save a file.
    seen: Vec<SourceFile>,
    /// The newest commit of the user's clone at the last look.
    head: Option<Oid>,
    has_extra_pool: bool,
}

impl<'a> Follower<'a> {
    /// Creates the lab's repository below `root`, with the manifests as they are now.
    pub(crate) fn new(input: &'a Input, root: &Path) -> Result<Self, LabError> {
        let manifests = input.read_again()?;
        let follower = Self {
            input,
            repository: input.repository(root, &manifests)?,
            seen: manifests.listing.files.clone(),
            manifests,
            head: input.head().map(|(id, _)| id),
            has_extra_pool: false,
        };
        follower.commit(FIRST_COMMIT)?;
        Ok(follower)
    }

    /// Returns the user's change, once two looks in a row have found the same files.
    pub(crate) fn look(&mut self) -> Option<Change> {
        let manifests = match self.read() {
            Ok(manifests) => manifests,
            Err(reason) => {
                let is_new = !std::mem::take(&mut self.seen).is_empty();
                return is_new.then_some(Change::Skipped(reason));
            }
        };
        let files = &manifests.listing.files;
        if *files != self.seen {
            self.seen.clone_from(files);
            return None;
        }
        let new_subject = self.new_subject();
        if manifests.listing == self.manifests.listing {
            return new_subject.map(Change::AlreadySaved);
        }
        let subject = new_subject.unwrap_or_else(|| {
            let mut saved = differing(files, &self.manifests.listing.files);
            saved.retain(|path| !SUPPLIED_FILES.contains(path));
            format!("Save {}", some(saved, 3))
        });
        Some(self.adopt(manifests, subject))
    }

    /// The subject of the user's newest commit, if that is new since the last call.
    fn new_subject(&mut self) -> Option<String> {
        let (id, subject) = self.input.head()?;
        let former = self.head.replace(id);
        (former != Some(id)).then_some(subject)
    }

    /// Adds the lab's extra pool, or removes it.
    pub(crate) fn toggle_extra_pool(&mut self) -> Change {
        self.has_extra_pool = !self.has_extra_pool;
        let verb = if self.has_extra_pool { "Add" } else { "Remove" };
        let (name, _) = self.input.extra_pool();
        match self.read() {
            Ok(manifests) => self.adopt(manifests, format!("{verb} pool {name}")),
            Err(reason) => Change::Skipped(reason),
        }
    }

    /// Commits and pushes the manifests of the latest change.
    pub(crate) fn commit(&self, subject: &str) -> Result<(), LabError> {
        self.repository.replace_at(wall_time(), subject, &self.manifests.listing.files).map(drop)
    }

    fn read(&self) -> Result<Manifests, String> {
        let mut manifests = self.input.read().map_err(|failure| failure.message)?;
        if self.has_extra_pool {
            manifests.listing.files.push(self.input.extra_pool().1);
        }
        Ok(manifests)
    }

    fn adopt(&mut self, manifests: Manifests, subject: String) -> Change {
        self.manifests = manifests;
        // The copy would lack such a file, and the nodes would stop its VIPs.
        if let Some(unreadable) = first_error(&self.manifests.listing.diagnostics) {
            return Change::Skipped(unreadable);
        }
        let loaded = self.manifests.load();
        let Some(desired) = loaded.desired else {
            let desired = Err(first_error(&loaded.diagnostics).unwrap_or_default());
            return Change::Commit { subject, desired };
        };
        match check_limits(&desired) {
            Ok(()) => Change::Commit { subject, desired: Ok(Box::new(desired)) },
            Err(failure) => Change::Skipped(failure.message),
        }
    }
}

fn first_error(diagnostics: &[Diagnostic]) -> Option<String> {
    diagnostics.iter().find(|diagnostic| diagnostic.is_error()).map(ToString::to_string)
}

/// The paths of the files that are new, changed or gone.
fn differing<'f>(new: &'f [SourceFile], old: &'f [SourceFile]) -> BTreeSet<&'f str> {
    let [new, old] = [new, old].map(|files| {
        files.iter().map(|file| (file.path.as_str(), &file.text)).collect::<BTreeSet<_>>()
    });
    new.symmetric_difference(&old).map(|(path, _)| *path).collect()
}
