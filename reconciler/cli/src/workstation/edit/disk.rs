//! Writes the files of a change. If one cannot be written, none changes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self};
use std::io::{self};
use std::path::Path;

use rendezvip_agent::disk::draft::Draft;
use rendezvip_types::failure::Failure;

/// New content by path; `None` removes the file.
pub(super) type Files = BTreeMap<String, Option<Vec<u8>>>;

/// Writes each file beside its place, and renames them once all are complete.
pub(super) fn write(dir: &Path, files: &Files) -> Result<(), Failure> {
    let mut drafts = Vec::new();
    for (name, content) in files {
        let bytes = content.as_deref().unwrap_or_default();
        drafts.push(prepare(&dir.join(name), bytes).map_err(|error| uneditable(name, &error))?);
    }
    for ((name, content), draft) in files.iter().zip(drafts) {
        let result = match content {
            Some(_) => draft.commit(),
            None => fs::remove_file(dir.join(name)),
        };
        result.map_err(|error| uneditable(name, &error))?;
    }
    Ok(())
}

/// For a file that is to be removed, the draft only proves that its directory is writable.
fn prepare(path: &Path, bytes: &[u8]) -> io::Result<Draft> {
    if fs::symlink_metadata(path).is_ok_and(|old| !old.is_file()) {
        return Err(io::Error::other("it is a link, or not a regular file"));
    }
    Draft::like_existing(path, bytes)
}

/// The error for a file that the command cannot change.
pub(super) fn uneditable(path: &str, why: &dyn Display) -> Failure {
    Failure::new(
        "RV0686",
        format!("cannot edit {path}: {why}"),
        "fix that, or make the change by hand",
    )
}
