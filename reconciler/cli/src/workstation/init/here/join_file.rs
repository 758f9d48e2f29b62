//! The one file that a further host needs: the key, the manifests, and the files of single hosts.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::outline::Outline;
use crate::anywhere::keygen;
use crate::workstation::init::existing::Existing;
use crate::workstation::init::settings::unusable;
use crate::workstation::init::{bundle, files, report_problems, sources};
use rendezvip_agent::source::directory;
use rendezvip_import::command_file;
use rendezvip_manifest::desired::{Desired, TieBreaker};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::text;
use rendezvip_wire::key::KeyRing;

/// The name of the file with all manifests. With one file, no node sees half of a change.
pub(crate) const MANIFESTS: &str = "manifests.yaml";

/// The files in /etc/rendezvip that a node needs for git, by the names of the Ansible role, each
/// with its mode. None of them names a command.
pub(super) const GIT_FILES: [(&str, u32); 8] = [
    ("id_ed25519", 0o600),
    ("credentials", 0o600),
    ("webhook.secret", 0o600),
    ("status_signing_key", 0o600),
    ("known_hosts", 0o644),
    ("ca.pem", 0o644),
    ("allowed_signers", 0o644),
    ("keyring.asc", 0o644),
];

/// Twice the limit of a file with manifests.
const MAX_BYTES: u64 = 8 << 20;

/// The content of the file, which is JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct JoinFile {
    pub key: String,
    /// Empty if the nodes follow git.
    pub manifests: String,
    pub hosts: BTreeMap<NodeName, HostFiles>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub git: Option<GitAccess>,
    /// The paths of the inviting node's units and keys that the operator has to copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

/// The part for a cluster that follows git. Each host's `config` names the repository.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct GitAccess {
    pub outline: Outline,
    /// The content of those [`GIT_FILES`] that the inviting node has.
    pub files: BTreeMap<String, String>,
    /// Whether the inviting node has the package.
    pub has_package: bool,
}

/// The files of one host, from an import or from the inviting node.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HostFiles {
    pub config: Option<String>,
    pub acquired: Option<String>,
    pub released: Option<String>,
    /// systemd services by name, with their commands in place.
    pub units: BTreeMap<String, String>,
}

impl HostFiles {
    /// Reads `hosts/` in the output of an import. `nodes` are in the order of their names.
    pub(crate) fn of_import(
        dir: &Path,
        nodes: &[&NodeName],
    ) -> Result<BTreeMap<NodeName, Self>, Failure> {
        let mut hosts: BTreeMap<NodeName, Self> = BTreeMap::new();
        for entry in fs::read_dir(dir.join("hosts")).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            // Of `lb` and `lb.example`, the longer name comes last.
            let node = nodes.iter().copied().rfind(|node| name.starts_with(&format!("{node}.")));
            let Some(node) = node else { continue };
            let host = hosts.entry(node.clone()).or_default();
            match &name[node.as_str().len() + 1..] {
                "yaml" => host.config = Some(read(&entry.path())?),
                "acquired" => host.acquired = Some(read(&entry.path())?),
                "released" => host.released = Some(read(&entry.path())?),
                unit if is_service(unit) => {
                    let file = entry.path().with_file_name(command_file::name(&name));
                    let commands = if file.exists() { Some(read(&file)?) } else { None };
                    let text = command_file::join(unit, &read(&entry.path())?, commands.as_deref());
                    host.units.insert(unit.to_owned(), text);
                }
                _ => {}
            }
        }
        Ok(hosts)
    }

    pub(crate) fn has_hooks(&self) -> bool {
        self.acquired.is_some() || self.released.is_some() || !self.units.is_empty()
    }
}

impl JoinFile {
    /// A cluster with a new key.
    pub(crate) fn new(manifests: String) -> Result<Self, Failure> {
        Ok(Self { key: keygen::new_line()?, manifests, ..Self::default() })
    }

    /// A new join file for the manifests in a directory, with the files in its `hosts/`.
    pub(crate) fn of_directory(dir: &Path) -> Result<Self, Failure> {
        let mut file = Self::new(bundle::of(dir)?)?;
        let nodes = directory::read(dir).load().desired.map(|it| it.nodes).unwrap_or_default();
        file.hosts = HostFiles::of_import(dir, &nodes.keys().collect::<Vec<_>>())?;
        Ok(file)
    }

    /// Reads the file. An error never quotes it, because it has the key.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let parsed = serde_json::from_str::<Self>(&read(path)?);
        let Some(file) = parsed.ok().filter(Self::is_intact) else {
            return Err(unusable(
                &format!("{} is damaged, or is no join file of this version", path.display()),
                "`rendezvip init --invite` on a running node writes a new one",
            ));
        };
        if let Ok(found) = fs::metadata(path)
            && found.is_file()
            && found.mode() & 0o077 != 0
        {
            eprintln!(
                "warning: {} has the cluster's key, and is open to other users (mode {:04o}); run \
                 `chmod 600` on it, and replace the key if somebody may have read it",
                path.display(),
                found.mode() & 0o7777
            );
        }
        Ok(file)
    }

    fn is_intact(&self) -> bool {
        let mut units = self.hosts.values().flat_map(|host| host.units.keys());
        let mut files = self.git.iter().flat_map(|git| git.files.keys());
        KeyRing::parse(&self.key).is_ok()
            && units.all(|name| is_service(name))
            && files.all(|name| GIT_FILES.iter().any(|(known, _)| known == name))
    }

    /// The nodes and pools. Prints the problems of the manifests.
    pub(crate) fn outline(&self) -> Result<Outline, Failure> {
        match &self.git {
            Some(git) => Ok(git.outline.clone()),
            None => Outline::of(&self.desired()?),
        }
    }

    pub(crate) fn text(&self) -> String {
        serde_json::to_string_pretty(self).expect("names and texts serialize") + "\n"
    }

    /// Loads the manifests, and prints their problems.
    pub(crate) fn desired(&self) -> Result<Desired, Failure> {
        let manifests = [files::file(MANIFESTS, &self.manifests)];
        let Some(desired) = report_problems(&Existing::default().with(sources(&manifests))) else {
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
    let mut bytes = Vec::new();
    let shown = path.display();
    fs::File::open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| {
            let message = format!("cannot read {shown}: {error}");
            unusable(&message, "check the path, and run the command with sudo")
        })?;
    let help = "check the path, or copy the file again";
    if bytes.len() as u64 > MAX_BYTES {
        return Err(unusable(&format!("{shown} is larger than {} MiB", MAX_BYTES >> 20), help));
    }
    let text = text::strict(&bytes).map_err(|why| unusable(&format!("{shown} {why}"), help))?;
    Ok(text.into_owned())
}
