//! Leaves a lab's repository in a directory of the user, for `rendezvip lab --keep`.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::Path;

use nix::unistd::{AccessFlags, access, geteuid};

use super::repository::{Repository, STATUS};
use super::{LabError, Step};

/// Makes a new or empty directory the working directory. A wrong one fails here, before the run.
pub fn enter(directory: &Path) -> Result<(), LabError> {
    let entered = prepare(directory).and_then(|()| std::env::set_current_dir(directory));
    let help = "name a new or empty directory that you can write to";
    entered
        .map_err(|error| io::Error::new(error.kind(), format!("{error}\n  = help: {help}")))
        .step(|| format!("use `{}` for --keep", directory.display()))
}

fn prepare(directory: &Path) -> io::Result<()> {
    if !directory.exists() {
        fs::create_dir_all(directory)?;
        // The manifests may come from a private clone.
        fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;
        // git refuses another user's repository, so the directory goes to the caller of sudo.
        if geteuid().is_root() {
            let id = |variable| std::env::var(variable).ok()?.parse().ok();
            let _ = lchown(directory, id("SUDO_UID"), id("SUDO_GID"));
        }
    }
    if fs::read_dir(directory)?.next().is_some() {
        return Err(io::ErrorKind::DirectoryNotEmpty.into());
    }
    Ok(access(directory, AccessFlags::W_OK)?)
}

/// Copies the operator's clone into `directory`, with the status branch and without a remote.
pub fn save(repository: &Repository, directory: &Path) -> Result<(), LabError> {
    detach(repository.clone_dir())
        .map_err(io::Error::other)
        .and_then(|()| copy(repository.clone_dir(), directory, &directory.metadata()?))
        .step(|| "copy its repository to the directory of --keep".to_owned())
}

fn detach(clone: &Path) -> Result<(), git2::Error> {
    let git = git2::Repository::open(clone)?;
    let refspec = format!("refs/heads/{STATUS}:refs/heads/{STATUS}");
    git.find_remote("origin")?.fetch(&[refspec], None, None)?;
    git.remote_delete("origin")
}

/// Copies the content of a directory. The copies get the owner of `top`, if this user may set it.
fn copy(from: &Path, to: &Path, top: &Metadata) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy(&entry.path(), &target, top)?;
        } else {
            io::copy(&mut fs::File::open(entry.path())?, &mut fs::File::create_new(&target)?)?;
        }
        let _ = lchown(&target, Some(top.uid()), Some(top.gid()));
    }
    Ok(())
}
