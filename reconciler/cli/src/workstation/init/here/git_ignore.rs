//! Keeps a join file out of git, because it has the cluster's key.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, fchown};
use std::path::Path;

use git2::Repository;

use super::system::{failure, sudo_user};
use crate::workstation::init::creation::unwritable;
use crate::workstation::init::settings::real;
use rendezvip_types::failure::Failure;

/// Hides a file that is about to be written to the current directory, which may become a
/// repository later.
pub(super) fn hide_new(name: &str) -> Result<(), Failure> {
    hide(&real(Path::new("."))?.join(name), Path::new(".gitignore"))
}

/// Hides a file that the operator has copied into a work tree.
pub(super) fn hide_copy(path: &Path) -> Result<(), Failure> {
    let path = real(path)?;
    if !path.is_file() || work_tree(&path).is_none() {
        return Ok(());
    }
    hide(&path, &path.with_file_name(".gitignore"))
}

fn work_tree(path: &Path) -> Option<&Path> {
    path.ancestors().find(|directory| directory.join(".git").exists())
}

fn hide(path: &Path, list: &Path) -> Result<(), Failure> {
    if is_tracked(path) {
        let help = "run `git rm --cached` on it; if a commit has it, replace the key as in \
                    docs/operations.md once the nodes run";
        return Err(failure(format!("git tracks {}, the file with the key", path.display()), help));
    }
    let mut pattern = "/".to_owned();
    for sign in path.file_name().unwrap_or_default().to_string_lossy().chars() {
        if "\\*?[".contains(sign) {
            pattern.push('\\');
        }
        pattern.push(sign);
    }
    // This also covers an unfinished file, and an editor's backup.
    pattern.push('*');
    append(list, &pattern).map_err(|error| unwritable(list, &error))
}

fn is_tracked(path: &Path) -> bool {
    let Some(top) = work_tree(path) else { return false };
    let Ok(relative) = path.strip_prefix(top) else { return false };
    // libgit2 opens no repository of another user, but it reads the index of one.
    let index = match Repository::open(top) {
        Ok(repository) => repository.index(),
        Err(_) => git2::Index::open(&top.join(".git/index")),
    };
    let Ok(index) = index else { return false };
    index.iter().any(|entry| entry.path == relative.as_os_str().as_encoded_bytes())
}

/// Follows no link, because root may work in the directory of another user.
fn append(list: &Path, pattern: &str) -> io::Result<()> {
    let mut options = File::options();
    options.read(true).append(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    let mut file = match options.clone().create_new(true).open(list) {
        Ok(new) => {
            if let Some(user) = sudo_user() {
                fchown(&new, Some(user.uid), Some(user.gid))?;
            }
            new
        }
        Err(_) if list.symlink_metadata().is_ok() => options.open(list)?,
        Err(error) => return Err(error),
    };
    let mut old = Vec::new();
    file.read_to_end(&mut old)?;
    // The last matching pattern decides.
    if String::from_utf8_lossy(&old).lines().next_back() == Some(pattern) {
        return Ok(());
    }
    let separator = if old.is_empty() || old.ends_with(b"\n") { "" } else { "\n" };
    file.write_all(format!("{separator}{pattern}\n").as_bytes())?;
    println!("Added {pattern} to {}", list.display());
    Ok(())
}
