//! Finds the border of an edit that runs in the directory of a team.

use super::Edit;
use rendezvip_manifest::borders::Border;
use rendezvip_manifest::declared;
use rendezvip_manifest::include::{is_in, target};
use rendezvip_types::name::PoolName;

/// The border in which a command runs.
#[derive(Debug)]
pub(crate) struct Team {
    pub name: PoolName,
    pub border: Border,
    /// The border's directory, from the manifest root.
    pub directory: String,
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
