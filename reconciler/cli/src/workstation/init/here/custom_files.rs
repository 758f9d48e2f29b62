//! Finds the files that the operator has added to this host's node, which `init` does not manage.
//!
//! A join file only names them. A unit may run anything as root, and a key may belong to one host.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::bare;
use super::system::UNITS;
use rendezvip_manifest::agent_file::{AgentFile, Source, StatusTarget};
use rendezvip_manifest::diagnostic::printable;

/// A unit's own file, one of its drop-ins, or a link that enables it.
struct UnitFile {
    unit: String,
    path: PathBuf,
    is_drop_in: bool,
}

/// The files of all units that refer to rendezvip. Of the daemon's unedited units and the
/// `imported` ones, only the drop-ins count.
pub(super) fn units(imported: &[&String]) -> BTreeSet<PathBuf> {
    let mut managed: BTreeSet<String> = imported.iter().copied().cloned().collect();
    for file in bare::service_files() {
        let is_edited = fs::read_to_string(&file.path).is_ok_and(|text| text != file.text);
        if !is_edited {
            managed.insert(unit_name(Path::new(&file.path)));
        }
    }
    let files = unit_files();
    let related: BTreeSet<&String> =
        files.iter().filter(|file| names_rendezvip(&file.path)).map(|file| &file.unit).collect();
    files
        .iter()
        .filter(|file| related.contains(&file.unit))
        .filter(|file| file.is_drop_in || !managed.contains(&file.unit))
        .map(|file| file.path.clone())
        .collect()
}

/// The existing keys, certificates and settings with which the node reaches git and Kubernetes.
pub(super) fn credentials(agent: &AgentFile) -> BTreeSet<PathBuf> {
    let mut paths = BTreeSet::new();
    let mut remotes = Vec::new();
    if let Source::Git(git) = &agent.source {
        remotes.push(&git.remote);
        paths.extend(git.verify.allowed_signers_file.clone());
        paths.extend(git.verify.keyring_file.clone());
        paths.extend(git.webhook.as_ref().map(|webhook| webhook.secret_file.clone()));
    }
    if let Some(StatusTarget::Git(git)) = &agent.status {
        remotes.push(&git.remote);
        paths.extend(git.signing_key_file.clone());
        paths.extend(git.allowed_signers_file.clone());
    }
    for remote in remotes {
        paths.extend([remote.ssh_key_file.clone(), remote.known_hosts_file.clone()]);
        paths.extend(remote.credentials_file.clone());
        paths.extend(remote.ca_file.clone());
        paths.extend(["gitconfig", "ssh_config"].map(|name| remote.settings_dir.join(name)));
    }
    paths.extend(agent.kubernetes.as_ref().and_then(|it| it.kubeconfig.clone()));
    paths.retain(|path| path.exists());
    paths
}

/// The heading with one path on each further line, or nothing if there are no paths.
pub(super) fn listing(heading: &str, paths: impl IntoIterator<Item = impl AsRef<Path>>) -> String {
    let mut lines = String::new();
    for path in paths {
        lines += &format!("  {}\n", printable(&path.as_ref().to_string_lossy()));
    }
    if lines.is_empty() { lines } else { format!("{heading}\n{lines}") }
}

fn unit_files() -> Vec<UnitFile> {
    let mut files = Vec::new();
    for entry in entries(Path::new(UNITS)) {
        if !entry.is_dir() {
            files.push(UnitFile { unit: unit_name(&entry), path: entry, is_drop_in: false });
            continue;
        }
        let is_drop_in = entry.extension().is_some_and(|extension| extension == "d");
        for path in entries(&entry) {
            let unit =
                if is_drop_in { unit_name(&entry.with_extension("")) } else { unit_name(&path) };
            files.push(UnitFile { unit, path, is_drop_in });
        }
    }
    files
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The file's name. An instance such as `app@one.service` has that of its template.
fn unit_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    match (name.split_once('@'), name.rsplit_once('.')) {
        (Some((template, _)), Some((_, kind))) => format!("{template}@.{kind}"),
        _ => name.to_string(),
    }
}

fn names_rendezvip(path: &Path) -> bool {
    path.to_string_lossy().contains("rendezvip")
        || fs::read_to_string(path).is_ok_and(|text| text.contains("rendezvip"))
}
