//! The file `acquired` in the state directory. It lists the VIPs whose last hook was `acquired`, so
//! that the next daemon can run `released` after a crash.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};

use crate::disk::draft::{Draft, ORDINARY};
use crate::system::thread::Joined;
use rendezvip_types::vip::Vip;

const NAME: &str = "acquired";

/// Writes the file on a thread of its own, because no hook may wait for a disk. Dropping the handle
/// waits for the last write.
pub(super) struct AcquiredFile {
    lists: Sender<BTreeSet<Vip>>,
    _thread: Joined,
}

impl AcquiredFile {
    /// Starts the thread, and returns the VIPs that the last daemon left in the file.
    pub(crate) fn open(state_dir: &Path) -> io::Result<(Self, BTreeSet<Vip>)> {
        let path = state_dir.join(NAME);
        let text = fs::read_to_string(&path).unwrap_or_default();
        let left = text.lines().filter_map(|line| line.parse().ok()).collect();
        let (lists, inbox) = channel();
        let thread = Joined::start("acquired_file", move || {
            while let Ok(next) = inbox.recv() {
                let latest = inbox.try_iter().last().unwrap_or(next);
                if let Err(error) = write(&path, &latest) {
                    tracing::warn!(
                        path = %path.display(),
                        %error,
                        "cannot save the acquired VIPs; after a crash, `released` may not run"
                    );
                }
            }
        })?;
        Ok((Self { lists, _thread: thread }, left))
    }

    /// Queues a write of these VIPs.
    pub(crate) fn save(&self, vips: &BTreeSet<Vip>) {
        let _ = self.lists.send(vips.clone());
    }
}

fn write(path: &Path, vips: &BTreeSet<Vip>) -> io::Result<()> {
    let text: String = vips.iter().map(|vip| format!("{vip}\n")).collect();
    Draft::new(path, ORDINARY, text.as_bytes())?.commit_durably()
}
