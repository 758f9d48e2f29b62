//! The files that the directory of a new repository already has. `init` keeps them, and adds what
//! their pools lack.

use std::path::Path;

use super::creation;
use crate::shared::clusters;
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_manifest::{SourceFile, declared, foreign};
use rendezvip_types::failure::Failure;

/// The YAML files in the directory, except those of other programs.
#[derive(Debug, Default)]
pub(super) struct Existing(Listing);

impl Existing {
    /// Reads a directory, which need not exist.
    pub(super) fn read(dir: &Path) -> Self {
        if !dir.is_dir() {
            return Self::default();
        }
        let mut listing = directory::read(dir);
        listing.files.retain(|file| !file.text.is_empty());
        Self(listing)
    }

    /// The paths of the files with manifests.
    pub(super) fn manifests(&self) -> impl Iterator<Item = &str> {
        self.0
            .files
            .iter()
            .filter(|file| foreign::has_manifest(&file.text))
            .map(|file| file.path.as_str())
    }

    /// Whether there are manifests. `init` continues only if they are all pools.
    pub(super) fn has_manifests(&self) -> bool {
        self.manifests().next().is_some()
    }

    /// Fails if the files already belong to a cluster.
    pub(super) fn refuse_cluster(&self, dir: &Path) -> Result<(), Failure> {
        for file in &self.0.files {
            let declared = declared::read(&file.text);
            if !declared.clusters.is_empty() || !declared.nodes.is_empty() {
                return Err(creation::exists(&dir.join(&file.path)));
            }
        }
        if self.has_manifests()
            && let Some(cluster) = clusters::declared_above(dir)
        {
            return Err(creation::exists(&cluster));
        }
        Ok(())
    }

    /// Forgets a directory that gets a `.rendezvipignore`. Fails if that would hide manifests.
    pub(super) fn hide(&mut self, dir: &Path, hidden: &str) -> Result<(), Failure> {
        let is_hidden = |path: &str| Path::new(path).starts_with(hidden);
        if let Some(path) = self.manifests().find(|path| is_hidden(path)) {
            let message = format!("no node would read {}", dir.join(path).display());
            let help = format!("move it out of {hidden}/, which `init` hides from the nodes");
            return Err(Failure::new("RV0681", message, help));
        }
        self.0.files.retain(|file| !is_hidden(&file.path));
        self.0.diagnostics.retain(|finding| !is_hidden(&finding.place.file));
        Ok(())
    }

    /// The files that the nodes will read once these are added.
    pub(super) fn with(&self, added: impl Iterator<Item = SourceFile>) -> Listing {
        let mut listing = self.0.clone();
        listing.files.extend(added);
        listing.files.sort_by(|a, b| a.path.cmp(&b.path));
        listing
    }
}
