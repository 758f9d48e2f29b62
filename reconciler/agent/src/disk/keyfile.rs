//! The file with the gossip keys, read at start and again by `rendezvip reload`.
//!
//! In: the path from the node configuration. Out: the keys, or an error with its code. Not here:
//! the format of a line and the choice of the key that encrypts (`wire::key`), the change of keys
//! at run time (`gossip`).

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::disk::text_file;
use crate::system::cannot_run::CannotRun;
use rendezvip_types::failure::Failure;
use rendezvip_wire::key::KeyRing;

/// The key file. Only its owner may be able to read it.
#[derive(Debug, Clone)]
pub(crate) struct KeyFile {
    path: PathBuf,
    /// The description of the keys that this host has used last, if that is known.
    last_used: Option<String>,
}

impl KeyFile {
    /// The file at `path`.
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), last_used: None }
    }

    /// Sets the description of the keys that the previous daemon has used.
    pub(crate) fn follow(&mut self, last_used: Option<String>) {
        self.last_used = last_used;
    }

    /// Notes the keys in use. Returns whether they, or their order, are known to be new.
    pub(crate) fn note_change(&mut self, ring: &KeyRing) -> bool {
        self.last_used.replace(ring.to_string()).is_some_and(|last| last != ring.to_string())
    }

    /// Reads the keys.
    pub(crate) fn read(&self) -> Result<KeyRing, CannotRun> {
        let shown = self.path.display();
        let unreadable = |error: std::io::Error| {
            let help = if error.kind() == std::io::ErrorKind::PermissionDenied {
                &format!("give the key to the daemon's user: chown rendezvip: {shown}")
            } else {
                "`rendezvip keygen` creates a key; put the same one on every node, mode 0600"
            };
            Failure::new("RV0708", format!("{shown} cannot be read: {error}"), help)
        };
        let mode = std::fs::metadata(&self.path).map_err(unreadable)?.permissions().mode();
        if mode & 0o077 != 0 {
            let message = format!(
                "other users can read {shown} (mode {:04o}): with the key they can move every VIP, so replace it if somebody \
                 may have read it",
                mode & 0o7777
            );
            return Err(Failure::new("RV0709", message, format!("chmod 600 {shown}")).into());
        }
        let text = text_file::read(&self.path).map_err(unreadable)?;
        KeyRing::parse(&text).map_err(|error| CannotRun::Keys { path: shown.to_string(), error })
    }
}
