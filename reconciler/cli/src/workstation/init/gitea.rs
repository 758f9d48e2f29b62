//! Chooses the path of the workflow for Gitea and Forgejo.
//!
//! Both read only the first directory of workflows that exists (`ListWorkflows` in Gitea's source).
//! A new directory could therefore turn off the user's workflows, or be ignored itself.

use std::fs;
use std::path::Path;

use crate::shared::forge::GITEA_AMONG_GITHUB_WORKFLOWS;

const DEFAULT: &str = ".gitea/workflows/rendezvip.yaml";

/// The possible paths, in the order in which Forgejo tries their directories.
const PATHS: [&str; 3] =
    [".forgejo/workflows/rendezvip.yaml", DEFAULT, GITEA_AMONG_GITHUB_WORKFLOWS];

/// The path of the existing workflow, or else the best path for a new one.
pub(crate) fn workflow_path(dir: &Path) -> &'static str {
    let existing = PATHS.into_iter().find(|path| dir.join(path).exists());
    existing.or_else(|| beside_other_workflows(dir)).unwrap_or(DEFAULT)
}

/// A paragraph for the user, if the existing workflow is in another directory than theirs.
pub(crate) fn warning(dir: &Path) -> Option<String> {
    let current = workflow_path(dir);
    let better = beside_other_workflows(dir)?;
    if current == better {
        return None;
    }
    Some(format!(
        "Gitea and Forgejo read only one directory of workflows. To run yours and this one:\n  \
         git mv {current} {better}"
    ))
}

fn beside_other_workflows(dir: &Path) -> Option<&'static str> {
    PATHS.into_iter().find(|path| dir.join(path).parent().is_some_and(has_other_files))
}

fn has_other_files(directory: &Path) -> bool {
    let Ok(entries) = fs::read_dir(directory) else { return false };
    entries.flatten().any(|entry| entry.file_name() != "rendezvip.yaml")
}
