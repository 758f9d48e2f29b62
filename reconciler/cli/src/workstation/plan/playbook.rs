//! Changes to the Ansible variables beside the manifests. They reach the nodes only when an
//! operator runs the playbook.

use std::path::Path;

use git2::{DiffOptions, Oid, Repository};
use ipnet::IpNet;
use serde_yaml::Value;

use super::forecast::Plan;
use super::risks::Risk;
use crate::shared::{host_git, revision};
use rendezvip_manifest::diagnostic::printable;

/// The directories with variables, relative to the manifests.
const DIRECTORIES: [&str; 2] = ["ansible/group_vars", "ansible/host_vars"];

/// The end of each sentence about a variable.
const LATER: &str = "which applies once the playbook runs";

/// A changed file, with its variables before and after the change.
struct ChangedFile {
    path: String,
    old: Value,
    new: Value,
}

/// Adds the files that differ between `base` and `head`, and their risks. Without `head`, the work
/// tree counts.
pub(super) fn add_changes(plan: &mut Plan, dir: &Path, base: &str, head: Option<&str>) {
    let files = changed_files(dir, base, head).unwrap_or_default();
    for file in &files {
        let mut risks = restrictions(plan, file);
        risks.extend(lost_checks(plan, file, &files));
        risks.extend(lost_hooks(plan, file, &files));
        risks.retain(|risk| !risk.vips.is_empty());
        plan.add_risks(risks);
        plan.changed_variables.push(file.path.clone());
    }
}

/// The lists of `node_allow` that become narrower.
fn restrictions(plan: &Plan, file: &ChangedFile) -> Vec<Risk> {
    let mut risks = Vec::new();
    for key in ["prefixes", "interfaces", "checkPorts"] {
        let new = &file.new["node_allow"][key];
        if allows_as_much(&file.old["node_allow"][key], new) {
            continue;
        }
        let mut vips = plan.served_vips();
        if key == "prefixes" {
            // A template counts as a list that allows nothing.
            let prefixes: Vec<IpNet> = serde_yaml::from_value(new.clone()).unwrap_or_default();
            vips.retain(|vip| !prefixes.iter().any(|prefix| prefix.contains(&vip.address())));
        }
        let doubt = format!("`{}` restricts `node_allow.{key}`, {LATER}", file.path);
        risks.push(Risk::untried(&doubt, None, vips));
    }
    risks
}

/// The checks that pools use, and that the file removes or gives another probe.
fn lost_checks(plan: &Plan, file: &ChangedFile, files: &[ChangedFile]) -> Vec<Risk> {
    let mut risks = Vec::new();
    for (name, pool) in &plan.after.desired.pools {
        for check in &pool.health {
            let Some(doubt) = lost_entry(file, files, "node_checks", check.as_str()) else {
                continue;
            };
            let mut vips = plan.served_vips();
            vips.retain(|vip| pool.addresses.binary_search(vip).is_ok());
            risks.push(Risk::untried(&doubt, Some(name), vips));
        }
    }
    risks
}

/// The hooks that start and stop services, and that the file removes or replaces.
fn lost_hooks(plan: &Plan, file: &ChangedFile, files: &[ChangedFile]) -> Vec<Risk> {
    let mut risks = Vec::new();
    for hook in ["acquired", "released"] {
        if let Some(doubt) = lost_entry(file, files, "node_hooks", hook) {
            risks.push(Risk::untried(&doubt, None, plan.served_vips()));
        }
    }
    risks
}

/// A sentence if the file removes or changes an entry of a variable. An entry may get other times,
/// or move to another file.
fn lost_entry(
    file: &ChangedFile,
    files: &[ChangedFile],
    variable: &str,
    key: &str,
) -> Option<String> {
    let old = without_times(&file.old[variable][key]);
    let new = without_times(&file.new[variable][key]);
    if old.is_null() || old == new {
        return None;
    }
    let has_moved = files.iter().any(|other| {
        other.old[variable][key].is_null() && without_times(&other.new[variable][key]) == old
    });
    let verb = match new {
        Value::Null if has_moved => return None,
        Value::Null => "removes",
        _ => "changes",
    };
    Some(format!("`{}` {verb} `{variable}.{key}`, {LATER}", file.path))
}

fn without_times(entry: &Value) -> Value {
    let mut entry = entry.clone();
    if let Value::Mapping(fields) = &mut entry {
        for key in ["interval", "timeout", "fall", "rise"] {
            fields.remove(key);
        }
    }
    entry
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
        options.pathspec(place.join(directory)).ok()?;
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
            files.push(ChangedFile { path, old: variables(&old), new: variables(&new) });
        }
    }
    Some(files)
}

/// The content of a file. An added or removed file is empty on one side.
fn blob(repository: &Repository, id: Oid) -> Vec<u8> {
    repository.find_blob(id).map(|blob| blob.content().to_vec()).unwrap_or_default()
}

fn variables(text: &[u8]) -> Value {
    serde_yaml::from_slice(text).unwrap_or_default()
}
