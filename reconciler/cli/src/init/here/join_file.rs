//! The one file that a further host needs: the key, the manifests, and the files of single hosts.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::init::settings::unusable;
use crate::init::{bundle, files, load, report_problems};
use crate::keygen;
use rendezvip_agent::source::directory;
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::desired::{Desired, TieBreaker};
use rendezvip_core::name::NodeName;
use rendezvip_core::wire::key::KeyRing;

/// The name of the file with all manifests. With one file, no node sees half of a change.
pub const MANIFESTS: &str = "manifests.yaml";

/// The content of the file, which is JSON.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinFile {
    pub key: String,
    pub manifests: String,
    pub hosts: BTreeMap<NodeName, HostFiles>,
}

/// The files that an import has written for one host.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostFiles {
    pub config: Option<String>,
    pub acquired: Option<String>,
    pub released: Option<String>,
    /// systemd services by name.
    pub units: BTreeMap<String, String>,
}

impl JoinFile {
    /// A cluster with a new key.
    pub fn new(manifests: String) -> Result<Self, Failure> {
        Ok(Self { key: keygen::new_line()?, manifests, hosts: BTreeMap::new() })
    }

    /// A new join file for the manifests in a directory, with the files in its `hosts/`.
    pub fn of_directory(dir: &Path) -> Result<Self, Failure> {
        let mut file = Self::new(bundle::of(dir)?)?;
        let nodes = directory::read(dir).load().desired.map(|it| it.nodes).unwrap_or_default();
        for entry in fs::read_dir(dir.join("hosts")).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            // Of `lb` and `lb.example`, the longer name comes last.
            let node = nodes.keys().rfind(|node| name.starts_with(&format!("{node}.")));
            let Some(node) = node else { continue };
            let host = file.hosts.entry(node.clone()).or_default();
            match &name[node.as_str().len() + 1..] {
                "yaml" => host.config = Some(read(&entry.path())?),
                "acquired" => host.acquired = Some(read(&entry.path())?),
                "released" => host.released = Some(read(&entry.path())?),
                unit if is_service(unit) => {
                    host.units.insert(unit.to_owned(), read(&entry.path())?);
                }
                _ => {}
            }
        }
        Ok(file)
    }

    /// Reads the file. An error never quotes it, because it has the key.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        match serde_json::from_str::<Self>(&read(path)?) {
            Ok(file) if file.is_intact() => Ok(file),
            _ => Err(unusable(
                &format!("{} is damaged, or is no join file of this version", path.display()),
                "copy the file that `rendezvip init --here` wrote on the first host",
            )),
        }
    }

    fn is_intact(&self) -> bool {
        let mut units = self.hosts.values().flat_map(|host| host.units.keys());
        KeyRing::parse(&self.key).is_ok() && units.all(|name| is_service(name))
    }

    pub fn text(&self) -> String {
        serde_json::to_string_pretty(self).expect("names and texts serialize") + "\n"
    }

    /// Loads the manifests, and prints their problems.
    pub fn desired(&self) -> Result<Desired, Failure> {
        let manifests = [files::file(MANIFESTS, &self.manifests)];
        report_problems(&manifests);
        let Some(desired) = load(&manifests).desired else {
            return Err(unusable("the manifests are not valid", "correct the errors above"));
        };
        if desired.cluster.tie_breaker == TieBreaker::Git {
            return Err(unusable(
                "the cluster has `tieBreaker: git`, but its nodes would follow no repository",
                "replace the tie-breaker with a witness, or follow docs/first-pool.md",
            ));
        }
        Ok(desired)
    }
}

fn is_service(name: &str) -> bool {
    name.starts_with(|sign: char| sign.is_ascii_alphanumeric())
        && name.ends_with(".service")
        && !name.contains('/')
}

fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| {
        let message = format!("cannot read {}: {error}", path.display());
        unusable(&message, "check the path, and run the command as root")
    })
}
