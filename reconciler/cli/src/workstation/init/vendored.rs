//! The files that the binary carries for a repository: the Ansible collection, the schemas and the
//! pipeline's scripts.
//!
//! They are all in one directory, which `init --update` replaces.

use std::path::Path;

use super::binary::Binary;
use super::files::{File, file};
use rendezvip_manifest::schema;

pub(super) const DIRECTORY: &str = ".rendezvip";

/// Pairs each path in the Ansible collection with its text.
macro_rules! collection {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../../../ansible/", $path)))),*]
    };
}

const COLLECTION: &[(&str, &str)] = collection![
    "galaxy.yml",
    "meta/runtime.yml",
    "playbooks/files/rendezvip-dashboard.json",
    "playbooks/files/rendezvip.rules.yml",
    "playbooks/install.yml",
    "playbooks/monitoring.yml",
    "playbooks/reboot.yml",
    "playbooks/rotate_key.yml",
    "playbooks/uninstall.yml",
    "playbooks/upgrade.yml",
    "plugins/filter/misspellings.py",
    "plugins/filter/setbacks.py",
    "roles/node/defaults/main.yml",
    "roles/node/files/follow-pools",
    "roles/node/files/needrestart.conf",
    "roles/node/files/rendezvip-pool-state@.service",
    "roles/node/files/rendezvip-pool@.target",
    "roles/node/files/rendezvip-pools.path",
    "roles/node/files/rendezvip-pools.service",
    "roles/node/files/rendezvip-shutdown.service",
    "roles/node/files/rendezvip.service",
    "roles/node/handlers/main.yml",
    "roles/node/meta/argument_specs.yml",
    "roles/node/meta/main.yml",
    "roles/node/tasks/adopt.yml",
    "roles/node/tasks/binary.yml",
    "roles/node/tasks/drain.yml",
    "roles/node/tasks/everybody.yml",
    "roles/node/tasks/files.yml",
    "roles/node/tasks/firewalld.yml",
    "roles/node/tasks/former_defaults.yml",
    "roles/node/tasks/imported.yml",
    "roles/node/tasks/joined.yml",
    "roles/node/tasks/keys.yml",
    "roles/node/tasks/main.yml",
    "roles/node/tasks/may_stop.yml",
    "roles/node/tasks/nftables.yml",
    "roles/node/tasks/package.yml",
    "roles/node/tasks/reboot.yml",
    "roles/node/tasks/recovered.yml",
    "roles/node/tasks/remove.yml",
    "roles/node/tasks/restart.yml",
    "roles/node/tasks/source.yml",
    "roles/node/tasks/version.yml",
    "roles/node/templates/node.yaml.j2",
    "roles/node/vars/main.yml",
];

/// The name and the text of each file that the role installs beside a bare binary.
pub(super) fn files_of_role() -> impl Iterator<Item = (&'static str, &'static str)> {
    COLLECTION
        .iter()
        .filter_map(|(path, text)| Some((path.strip_prefix("roles/node/files/")?, *text)))
}

/// The content of [`DIRECTORY`]. Only a repository with a pipeline has a `binary`.
pub(super) fn files(binary: Option<&Binary>) -> Vec<File> {
    let version = env!("CARGO_PKG_VERSION");
    let notice = format!(
        "Files of rendezvip {version}. Do not edit them: `rendezvip init --update` replaces them.\n"
    );
    // Ansible compiles the collection's filters where they are.
    let mut files = vec![file("README.md", notice), file(".gitignore", "__pycache__/\n")];
    for (path, text) in COLLECTION {
        files.push(file(
            format!("collections/ansible_collections/rendezvip/rendezvip/{path}"),
            *text,
        ));
    }
    for (name, schema) in schema::files() {
        files.push(file(format!("schemas/{name}"), format!("{schema:#}\n")));
    }
    if let Some(binary) = binary {
        files.push(file("binary.sha256", format!("{}  rendezvip\n", binary.checksum())));
        files.push(file("comment.py", include_str!("../../../../../pipelines/comment.py")));
        files.push(file("job.py", include_str!("../../../../../pipelines/job.py")));
    }
    for file in &mut files {
        file.path = format!("{DIRECTORY}/{}", file.path);
    }
    files
}

/// A list of paths for the user, with [`DIRECTORY`] in place of the files in it.
pub(super) fn shortened<'a>(paths: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let shorten =
        |path: &'a str| if Path::new(path).starts_with(DIRECTORY) { DIRECTORY } else { path };
    let mut paths: Vec<&str> = paths.map(shorten).collect();
    paths.dedup();
    paths
}
