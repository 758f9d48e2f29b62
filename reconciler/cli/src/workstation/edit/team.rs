//! Lets a command that runs in the directory of a team find its Cluster and its border.

use std::path::{Path, PathBuf};

use super::{Edit, Target};
use crate::shared::clusters::declared_above;
use rendezvip_agent::source::directory;
use rendezvip_manifest::borders::Border;
use rendezvip_manifest::include::{is_in, target};
use rendezvip_manifest::{declared, sites};
use rendezvip_types::name::PoolName;

/// The border in which a command runs.
#[derive(Debug)]
pub(crate) struct Team {
    pub name: PoolName,
    pub border: Border,
    /// The border's directory, from the manifest root.
    pub directory: String,
}

impl Target {
    /// The directory above this one that has its Cluster, and the path from there to this one.
    /// `None` unless a Cluster with borders is there.
    pub(super) fn enclosing(&self) -> Option<(Self, String)> {
        let own = self.dir.canonicalize().ok()?;
        let root = match declared_above(&own) {
            Some(file) => file.parent()?.to_owned(),
            // An included directory is beside those of its clusters.
            None => own.ancestors().find(|it| it.join(".git").exists())?.to_owned(),
        };
        let below = own.strip_prefix(&root).ok().filter(|below| *below != Path::new(""))?;
        let has_borders =
            |text: &[u8]| declared::read(text).clusters.iter().any(|it| it.has_borders);
        if !sites::find(&directory::read(&own).files).is_empty()
            || !directory::read(&root).files.iter().any(|file| has_borders(&file.text))
        {
            return None;
        }
        let up: PathBuf = below.iter().map(|_| "..").collect();
        let dir = if self.dir == Path::new(".") { up } else { self.dir.join(up) };
        Some((Self { dir, cluster: self.cluster.clone() }, below.to_str()?.to_owned()))
    }
}

impl Edit {
    /// The border that contains the directory in which the command runs.
    pub(crate) fn team(&self) -> Option<Team> {
        let here = self.here.as_ref()?;
        let name = self.desired.cluster.name.as_str();
        let declares = |text: &[u8]| declared::read(text).clusters.iter().any(|it| it.name == name);
        let file = self.listing.files.iter().find(|file| declares(&file.text))?;
        let folder = file.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        self.desired.cluster.borders.iter().find_map(|(name, border)| {
            let directory = target(folder, &border.directory).filter(|it| is_in(here, it))?;
            Some(Team { name: name.clone(), border: border.clone(), directory })
        })
    }
}
