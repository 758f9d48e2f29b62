//! Rules of this source tree, and statements about it in `ARCHITECTURE.md` and the manual.
//!
//! `modules`, `circles`, `engine`: headers, imports, and the limits of the core. `manual`: error
//! codes, paths, tests and fields that the documentation names. `leftovers`: text that must not be
//! committed. `install`: `cargo install --git` and the Flux example. `guards`: the tests in
//! which each guard refuses. `wording`: words that operators must not need to know. `protocol`:
//! the border around the safety rules.

mod circles;
mod engine;
mod guards;
mod install;
mod leftovers;
mod manual;
mod modules;
mod protocol;
mod wording;

use std::path::{Path, PathBuf};

/// A text file of the tree.
pub struct File {
    /// The path from the top of the repository, with `/`.
    pub path: String,
    /// All of it.
    pub text: String,
}

/// The top of the repository.
pub fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the crate is in a workspace")
}

/// The text of one file.
pub fn read(path: &str) -> String {
    std::fs::read_to_string(top().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// All text files below `folder`, ordered by path, without build output. `folder` is relative to
/// the top of the repository, and empty for all.
pub fn files(folder: &str) -> Vec<File> {
    let mut found = Vec::new();
    collect(&top().join(folder), &mut found);
    found.sort_by(|one, other| one.path.cmp(&other.path));
    assert!(!found.is_empty(), "nothing lies in `{folder}`");
    found
}

fn collect(folder: &Path, found: &mut Vec<File>) {
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if path.is_dir() {
            // In a worktree, `.git` is a file.
            if !["target", ".git", "corpus", "artifacts"].contains(&name.as_str()) {
                collect(&path, found);
            }
        } else if name != ".git"
            && let Ok(text) = std::fs::read_to_string(&path)
        {
            let path = path
                .strip_prefix(top())
                .expect("below the top")
                .to_string_lossy()
                .replace('\\', "/");
            found.push(File { path, text });
        }
    }
}

/// The Rust files below `folder`.
pub fn sources(folder: &str) -> Vec<File> {
    files(folder).into_iter().filter(|file| file.path.ends_with(".rs")).collect()
}

/// The names of the directories in `reconciler/`.
pub fn crates() -> Vec<String> {
    let entries = std::fs::read_dir(top().join("reconciler")).expect("a directory").flatten();
    let directories = entries.filter(|entry| entry.path().is_dir());
    directories.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Fails with one line for each finding.
pub fn none(found: &[String], rule: &str) {
    assert!(found.is_empty(), "{rule}:\n{}", found.join("\n"));
}
