//! Creates files without overwriting any, and removes them again if a later step fails.

use std::fmt::Display;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rendezvip_types::failure::Failure;

/// The paths created so far. Dropping the value removes them.
#[derive(Debug, Default)]
pub(crate) struct Creation {
    files: Vec<PathBuf>,
    directories: Vec<PathBuf>,
    /// Files or whole trees that other code creates.
    adopted: Vec<PathBuf>,
}

impl Creation {
    /// Creates a file and its missing directories. The umask applies to `mode`.
    pub(crate) fn file(
        &mut self,
        path: &Path,
        content: &(impl AsRef<[u8]> + ?Sized),
        mode: u32,
    ) -> Result<(), Failure> {
        if let Some(parent) = path.parent() {
            self.directory(parent, 0o777)?;
        }
        let opened = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
        let mut file = opened.map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => exists(path),
            _ => unwritable(path, &error),
        })?;
        self.files.push(path.to_owned());
        file.write_all(content.as_ref()).map_err(|error| unwritable(path, &error))
    }

    /// Creates a directory and its missing parents. Existing ones keep their mode.
    pub(crate) fn directory(&mut self, path: &Path, mode: u32) -> Result<(), Failure> {
        let missing: Vec<&Path> =
            path.ancestors().take_while(|it| *it != Path::new("") && !it.is_dir()).collect();
        for path in missing.into_iter().rev() {
            DirBuilder::new().mode(mode).create(path).map_err(|error| unwritable(path, &error))?;
            self.directories.push(path.to_owned());
        }
        Ok(())
    }

    /// Takes over a path that does not exist yet and that other code is about to create.
    pub(crate) fn adopt(&mut self, path: PathBuf) {
        if path.symlink_metadata().is_err() {
            self.adopted.push(path);
        }
    }

    /// Keeps everything that was created.
    pub(crate) fn keep(mut self) {
        self.files.clear();
        self.directories.clear();
        self.adopted.clear();
    }
}

impl Drop for Creation {
    fn drop(&mut self) {
        for path in &self.adopted {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
        }
        for path in &self.files {
            let _ = fs::remove_file(path);
        }
        for path in self.directories.iter().rev() {
            let _ = fs::remove_dir(path);
        }
    }
}

/// The error for a path that `init` would overwrite.
pub(super) fn exists(path: &Path) -> Failure {
    let message = format!("{} already exists, and `init` overwrites nothing", path.display());
    Failure::new(
        "RV0681",
        message,
        "choose another directory for the repository, or for the keys with --keys",
    )
}

/// The error for a path that cannot be created.
pub(super) fn unwritable(path: &Path, error: &dyn Display) -> Failure {
    let message = format!("cannot create {}: {error}", path.display());
    Failure::new("RV0681", message, "choose a directory that you can write to")
}
