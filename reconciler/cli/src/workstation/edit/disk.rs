//! Writes the files of a change. If one cannot be written, none changes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rendezvip_types::failure::Failure;

/// New content by path; `None` removes the file.
pub type Files = BTreeMap<String, Option<Vec<u8>>>;

/// Writes each file beside its place, and renames them once all are complete.
pub fn write(dir: &Path, files: &Files) -> Result<(), Failure> {
    let mut drafts = Vec::new();
    let result = write_through_drafts(dir, files, &mut drafts);
    for draft in drafts {
        let _ = fs::remove_file(draft);
    }
    result
}

/// Adds each temporary file to `drafts`, so that the caller can remove it after an error.
fn write_through_drafts(
    dir: &Path,
    files: &Files,
    drafts: &mut Vec<PathBuf>,
) -> Result<(), Failure> {
    for (name, content) in files {
        let bytes = content.as_deref().unwrap_or_default();
        prepare(&dir.join(name), bytes, drafts).map_err(|error| uneditable(name, &error))?;
    }
    for (name, content) in files {
        let path = dir.join(name);
        let result = match content {
            Some(_) => fs::rename(draft_of(&path), &path),
            None => fs::remove_file(&path),
        };
        result.map_err(|error| uneditable(name, &error))?;
    }
    Ok(())
}

/// For a file that is to be removed, the draft only proves that its directory is writable.
fn prepare(path: &Path, bytes: &[u8], drafts: &mut Vec<PathBuf>) -> io::Result<()> {
    let old = fs::symlink_metadata(path).ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        return Err(io::Error::other("it is a link, or not a regular file"));
    }
    let mut file = File::create_new(draft_of(path))?;
    drafts.push(draft_of(path));
    if let Some(old) = old {
        file.set_permissions(old.permissions())?;
    }
    file.write_all(bytes)
}

/// Nodes do not read a name that starts with a dot.
fn draft_of(path: &Path) -> PathBuf {
    path.with_file_name(format!(
        ".{}.{}",
        path.file_name().unwrap_or_default().display(),
        std::process::id()
    ))
}

/// The error for a file that the command cannot change.
pub fn uneditable(path: &str, why: &dyn Display) -> Failure {
    Failure::new(
        "RV0686",
        format!("cannot edit {path}: {why}"),
        "fix that, or make the change by hand",
    )
}
