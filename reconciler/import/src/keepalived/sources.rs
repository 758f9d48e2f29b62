//! Decides which file describes which host, and reads each host's configuration.
//!
//! A file without conditions describes one host. A file with conditions, such as `@lb1 priority
//! 150`, describes several, and the user may give a copy from each of them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::files::Files;
use super::identity::{self, Read};
use super::{host, syntax};
use crate::draft::{Draft, Fate, named};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;

/// A file on the command line.
struct GivenFile<'a> {
    path: &'a Path,
    /// The host name that the path suggests.
    name: NodeName,
    /// The `config-id`s that the file's conditions name.
    ids: BTreeSet<String>,
}

/// Reads all hosts that the files describe. `nodes` is the value of `--nodes`.
pub(crate) fn read_hosts(
    files: &dyn Files,
    paths: &[PathBuf],
    nodes: &[(NodeName, IpAddr)],
    draft: &mut Draft,
) -> Result<Vec<Read>, Failure> {
    let mut given = Vec::new();
    for (path, name) in paths.iter().zip(identity::names_of_files(paths)) {
        given.push(GivenFile { path, name, ids: ids_in_conditions(files, path)? });
    }

    let mut sources: Vec<(&Path, Option<String>)> = Vec::new();
    for file in &given {
        for id in file.described_hosts(&given, nodes, draft) {
            let Some(id) = id else {
                sources.push((file.path, None));
                continue;
            };
            // The copy that is named after a host counts for that host, or else the first copy.
            match sources.iter_mut().find(|(_, other)| other.as_ref() == Some(&id)) {
                Some((path, _)) if file.is_named_after(&id) => *path = file.path,
                Some(_) => {}
                None => sources.push((file.path, Some(id))),
            }
        }
    }

    for file in &given {
        if !sources.iter().any(|(path, _)| *path == file.path) {
            let message = "not imported, as another file describes the same hosts; if they need \
                           both, include it there";
            file.note_lost(message, draft);
        }
    }
    sources.into_iter().map(|(path, id)| read(files, path, id, draft)).collect()
}

impl GivenFile<'_> {
    /// The `config-id` of each host that uses this file. `None` is a host whose id is unknown.
    fn described_hosts(
        &self,
        all: &[Self],
        nodes: &[(NodeName, IpAddr)],
        draft: &mut Draft,
    ) -> Vec<Option<String>> {
        let Some(first_id) = self.ids.first() else { return vec![None] };
        let mut ids: Vec<Option<String>> = self.ids.iter().cloned().map(Some).collect();

        // If one copy is named after its host, the other copies name further hosts.
        let copies: Vec<&Self> = all.iter().filter(|other| other.ids == self.ids).collect();
        if copies.iter().any(|copy| copy.is_named_in_a_condition()) {
            for copy in &copies {
                let is_node = nodes.is_empty() || nodes.iter().any(|(name, _)| *name == copy.name);
                if is_node && !copy.is_named_in_a_condition() {
                    ids.push(Some(copy.name.to_string()));
                }
            }
        }
        if ids.len() > 1 {
            return ids;
        }

        // A condition makes sense only if the file is for a second host too.
        let is_first_copy = copies[0].path == self.path;
        if let Some((other, _)) = nodes.iter().find(|(name, _)| name.as_str() != first_id) {
            ids.push(Some(other.to_string()));
        } else if is_first_copy {
            let message = format!(
                "conditions name only {first_id}, so the file is for another host too; give its \
                 name with `--nodes NAME=ADDRESS`"
            );
            self.note_lost(&message, draft);
            ids.push(None);
        }
        ids
    }

    fn is_named_after(&self, id: &str) -> bool {
        self.name == named::<NodeName>(id, "node")
    }

    fn is_named_in_a_condition(&self) -> bool {
        self.ids.iter().any(|id| self.is_named_after(id))
    }

    fn note_lost(&self, message: &str, draft: &mut Draft) {
        draft.note(Fate::Lost, (&self.path.display().to_string(), 1), message);
    }
}

fn ids_in_conditions(files: &dyn Files, path: &Path) -> Result<BTreeSet<String>, Failure> {
    // A failed copy leaves an empty file. Its host would become a node that may own no pool.
    if files.read(path).map_err(unreadable)?.trim().is_empty() {
        let message = format!("{} is empty", path.display());
        let help = "copy it from its host again, or leave it out";
        return Err(Failure::new("RV0650", message, help));
    }
    Ok(syntax::parse(files, path, None).map_err(unreadable)?.hosts)
}

/// Reads a file as the host with this `config-id` does.
fn read(
    files: &dyn Files,
    path: &Path,
    id: Option<String>,
    draft: &mut Draft,
) -> Result<Read, Failure> {
    let tree = syntax::parse(files, path, id.as_deref()).map_err(unreadable)?;
    for (place, problem) in &tree.problems {
        draft.note(Fate::Lost, place.at(), problem.clone());
    }
    Ok(Read { path: path.to_owned(), id, host: host::read(&tree.statements, draft) })
}

fn unreadable(error: String) -> Failure {
    Failure::new("RV0650", error, "name the keepalived.conf of each host")
}
