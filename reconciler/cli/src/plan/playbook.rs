//! Changes to the Ansible variables beside the manifests. They reach the nodes only when an
//! operator runs the playbook.

use std::path::Path;

use git2::{DiffOptions, Oid, Repository};
use ipnet::IpNet;
use serde_yaml::Value;

use super::forecast::Plan;
use super::risks::Risk;
use crate::{host_git, revision};
use rendezvip_core::manifest::diagnostic::printable;

/// The directories with variables, relative to the manifests.
const DIRECTORIES: [&str; 2] = ["ansible/group_vars", "ansible/host_vars"];

/// A changed file, with its value of `node_allow` before and after the change.
struct ChangedFile {
    path: String,
    old: Value,
    new: Value,
}

/// Adds the files that differ between `base` and `head`, and their risks. Without `head`, the work
/// tree counts.
pub fn add_changes(plan: &mut Plan, dir: &Path, base: &str, head: Option<&str>) {
    for ChangedFile { path, old, new } in changed_files(dir, base, head).unwrap_or_default() {
        for key in ["prefixes", "interfaces", "checkPorts"] {
            if allows_as_much(&old[key], &new[key]) {
                continue;
            }
            let mut vips = plan.served_vips();
            if key == "prefixes" {
                // A template counts as a list that allows nothing.
                let prefixes: Vec<IpNet> =
                    serde_yaml::from_value(new[key].clone()).unwrap_or_default();
                vips.retain(|vip| !prefixes.iter().any(|prefix| prefix.contains(&vip.address())));
            }
            if !vips.is_empty() {
                let doubt = format!(
                    "`{path}` restricts `node_allow.{key}`, which applies once the playbook runs"
                );
                plan.add_risks([Risk::untried(&doubt, None, vips)]);
            }
        }
        plan.changed_variables.push(path);
    }
}

/// Whether the new list has all entries of the old one. A missing list allows everything.
fn allows_as_much(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (_, Value::Null) => true,
        (Value::Sequence(old), Value::Sequence(new)) => old.iter().all(|entry| new.contains(entry)),
        _ => old == new,
    }
}

fn changed_files(dir: &Path, base: &str, head: Option<&str>) -> Option<Vec<ChangedFile>> {
    let repository = revision::repository(dir).ok()?;
    let place = revision::place(&repository, dir).ok()?;
    let mut options = DiffOptions::new();
    options.disable_pathspec_match(true).include_untracked(true).recurse_untracked_dirs(true);
    for directory in DIRECTORIES {
        options.pathspec(place.join(directory));
    }
    let tree = |revision: &str| {
        host_git::complete(&repository, &format!("{revision}:{}", place.display()));
        repository.revparse_single(revision).ok()?.peel_to_tree().ok()
    };
    let base = tree(base)?;
    let diff = match head {
        Some(head) => repository
            .diff_tree_to_tree(Some(&base), Some(&tree(head)?), Some(&mut options))
            .ok()?,
        None => repository.diff_tree_to_workdir(Some(&base), Some(&mut options)).ok()?,
    };
    let mut files = Vec::new();
    for delta in diff.deltas() {
        let path = delta.new_file().path()?.strip_prefix(&place).ok()?;
        let old = blob(&repository, delta.old_file().id());
        let new = match head {
            Some(_) => blob(&repository, delta.new_file().id()),
            None if dir.join(path).is_file() => std::fs::read(dir.join(path)).unwrap_or_default(),
            None => Vec::new(),
        };
        if old != new {
            let path = printable(&path.to_string_lossy()).into_owned();
            files.push(ChangedFile { path, old: node_allow(&old), new: node_allow(&new) });
        }
    }
    Some(files)
}

/// The content of a file. An added or removed file is empty on one side.
fn blob(repository: &Repository, id: Oid) -> Vec<u8> {
    repository.find_blob(id).map(|blob| blob.content().to_vec()).unwrap_or_default()
}

fn node_allow(text: &[u8]) -> Value {
    serde_yaml::from_slice::<Value>(text).unwrap_or_default()["node_allow"].clone()
}
