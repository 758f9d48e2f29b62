//! Remembers which files of a directory have held manifests, so that an overwritten one is refused
//! instead of skipped. In git, the history tells that (`git::overwritten`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::directory::Listing;
use rendezvip_manifest::foreign;
use rendezvip_manifest::links::Refusal;

/// The paths of the files that have held manifests, and were not deleted since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestPaths(BTreeSet<String>);

impl ManifestPaths {
    /// Adds the files that hold manifests now.
    pub fn add(&mut self, listing: &Listing) {
        for file in &listing.files {
            if !self.0.contains(&file.path) && foreign::has_manifest(&file.text) {
                self.0.insert(file.path.clone());
            }
        }
    }

    /// Adds an error for each file that has lost its manifests, unless it has one already.
    pub fn refuse_overwritten(&self, listing: &mut Listing) {
        let has_error = |path: &str| {
            listing.diagnostics.iter().any(|it| it.is_error() && &*it.place.file == path)
        };
        let overwritten =
            listing.skipped().filter(|path| self.0.contains(*path) && !has_error(path));
        let errors: Vec<_> = overwritten.map(|path| Refusal::Overwritten(None).at(path)).collect();
        listing.diagnostics.extend(errors);
    }

    /// Forgets the files that are missing from a listing.
    pub fn forget_deleted(&mut self, listing: &Listing) {
        let present: BTreeSet<&str> = listing.files.iter().map(|file| file.path.as_str()).collect();
        self.0.retain(|path| present.contains(path.as_str()));
    }
}
