//! Replaces a file in one step, so that no reader, crash or full disk leaves half of it.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// The mode of an ordinary file, before the umask applies.
pub(crate) const ORDINARY: u32 = 0o666;

/// The next content of a file, beside it as `NAME.unfinished`. Dropping the draft deletes it.
#[derive(Debug)]
pub struct Draft {
    file: NamedTempFile,
    path: PathBuf,
}

impl Draft {
    /// Writes a draft with this mode. Its name is fixed, so killed processes leave at most one.
    pub fn new(path: &Path, mode: u32, content: &[u8]) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let draft = path.with_added_extension("unfinished");
        let _ = fs::remove_file(&draft);
        let mut file = tempfile::Builder::new()
            .prefix("")
            .rand_bytes(0)
            .suffix(draft.file_name().unwrap_or_default())
            // With this call, an error keeps the kernel's number and names no draft.
            .make_in(path.parent().unwrap_or(&path), |draft| {
                File::options().write(true).create_new(true).mode(mode).open(draft)
            })?;
        file.as_file_mut().write_all(content)?;
        Ok(Self { file, path })
    }

    /// Writes a draft with the mode of the file that it replaces, if that exists.
    pub fn like_existing(path: &Path, content: &[u8]) -> io::Result<Self> {
        let old = fs::metadata(path).map(|old| old.permissions().mode());
        let draft = Self::new(path, *old.as_ref().unwrap_or(&ORDINARY), content)?;
        if let Ok(mode) = old {
            // The umask may have taken bits away.
            draft.file().set_permissions(Permissions::from_mode(mode))?;
        }
        Ok(draft)
    }

    /// The open file, for a change of its owner.
    pub fn file(&self) -> &File {
        self.file.as_file()
    }

    /// Replaces the file.
    pub fn commit(self) -> io::Result<()> {
        self.file.persist(&self.path).map(drop).map_err(|failed| failed.error)
    }

    /// Replaces the file, and returns once the change survives a loss of power.
    pub fn commit_durably(self) -> io::Result<()> {
        let directory = File::open(self.path.parent().unwrap_or(&self.path))?;
        self.file().sync_all()?;
        self.commit()?;
        directory.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_changes_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pool.yaml");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o606)).unwrap();
        fs::write(directory.path().join("pool.yaml.unfinished"), "left by a kill").unwrap();

        drop(Draft::like_existing(&path, b"dropped").unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);

        Draft::like_existing(&path, b"new").unwrap().commit_durably().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o606);
    }
}
