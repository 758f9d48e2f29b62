//! Declares the first node of a cluster. Manifests without a node are not valid, so an
//! [`Edit`](super::Edit) cannot open them.

use std::fs;
use std::path::Path;

use super::disk::{self, Files, uneditable};
use super::{Clusters, Target, refusal};
use crate::shared::clusters::{self, ClusterListing};
use crate::terminal;
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_import::shell::quoted;
use rendezvip_manifest::SourceFile;
use rendezvip_manifest::diagnostic::Code;
use rendezvip_manifest::kinds::API_VERSION;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::yaml::scalar;

/// Manifests that declare no node yet.
#[derive(Debug)]
pub(crate) struct WithoutNodes<'a> {
    target: &'a Target,
    listing: Listing,
    cluster: ClusterListing,
}

impl<'a> WithoutNodes<'a> {
    /// Reads the manifests. `None` unless the chosen cluster is the only one without nodes.
    pub(crate) fn open(target: &'a Target) -> Option<Self> {
        let listing = directory::read(&target.dir);
        let mut candidates = clusters::divide(&listing, None).ok()?.each;
        candidates.retain(|cluster| {
            let is_chosen = cluster.name.is_empty()
                || target.cluster.as_ref().is_none_or(|name| *name == cluster.name);
            is_chosen
                && cluster.listing.load().diagnostics.iter().any(|it| it.code == Code::NoNodes)
        });
        let [cluster] = candidates.try_into().ok()?;
        Some(Self { target, listing, cluster })
    }

    /// Writes the `document` of a node, and a Cluster if there are only pools.
    pub(crate) fn declare(mut self, name: &NodeName, document: String) -> Result<(), Failure> {
        let dir = &self.target.dir;
        let mut created = Vec::new();
        if self.cluster.name.is_empty() {
            created.push(("cluster.yaml".to_owned(), self.cluster_document()?));
        }
        let path = Path::new(&self.cluster.folder).join(format!("nodes/{name}.yaml"));
        created.push((path.to_string_lossy().into_owned(), document));

        let mut files = Files::new();
        for (path, text) in created {
            if dir.join(&path).symlink_metadata().is_ok() {
                return Err(refusal(
                    format!("{path} already exists"),
                    "rename or remove that file",
                ));
            }
            self.listing.files.push(SourceFile { path: path.clone(), text: text.clone().into() });
            files.insert(path, Some(text.into_bytes()));
        }
        self.listing.files.sort_by(|a, b| a.path.cmp(&b.path));
        if Clusters::load(&self.listing)?.is_none() {
            let help = "no file was changed; remove the cause first. If a pool needs several \
                        nodes, `rendezvip init DIR --nodes …` declares them at once";
            return Err(refusal("the change would cause these errors", help));
        }
        fs::create_dir_all(dir.join(&self.cluster.folder).join("nodes"))
            .map_err(|error| uneditable(&path.to_string_lossy(), &error))?;
        disk::write(dir, &files)?;
        terminal::print(&self.summary(&files));
        Ok(())
    }

    /// A Cluster with the name of `--cluster`, or else of the directory.
    fn cluster_document(&self) -> Result<String, Failure> {
        let dir = &self.target.dir;
        if let Some(file) = clusters::declared_above(dir) {
            let message = format!("these pools belong to the cluster in {}", file.display());
            return Err(refusal(message, "name the directory of that file with --repo"));
        }
        let of_directory = || Some(dir.canonicalize().ok()?.file_name()?.to_str()?.to_lowercase());
        let name = self.target.cluster.clone().or_else(of_directory).unwrap_or_default();
        let name: ClusterName = name.parse().map_err(|why| {
            refusal(format!("the new cluster needs a valid name: {why}"), "add --cluster NAME")
        })?;
        Ok(format!(
            "apiVersion: {API_VERSION}\nkind: Cluster\nmetadata: {{name: {}}}\nspec:\n  \
             placement: balanced\n",
            scalar(name.as_str())
        ))
    }

    fn summary(&self, files: &Files) -> String {
        let mut text: String = files.keys().map(|path| format!("Created {path}\n")).collect();
        text += "\nA failover needs further nodes.\n\nNext:\n";
        let dir = self.target.dir.join(&self.cluster.folder);
        if dir != Path::new(".") {
            text += &format!("  cd {}\n", quoted(&dir.to_string_lossy()));
        }
        text + "  rendezvip node add NAME=ADDRESS\n"
    }
}
