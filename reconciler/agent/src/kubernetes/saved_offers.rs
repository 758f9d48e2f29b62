//! The file `offers` in the state directory, with which a restarted daemon serves while the API
//! server is down.
//!
//! A reboot empties kube-proxy's rules, so the file counts only for the boot that wrote it. For the
//! same reason it needs no flush to the disk.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use super::protocol::Offers;
use crate::disk::draft::{Draft, ORDINARY};
use crate::disk::state_writer::StateWriter;
use rendezvip_source::problem::{Code, Problem};

#[derive(Debug, Serialize, Deserialize)]
struct Content {
    boot: String,
    offers: Offers,
}

/// Reads and writes the file.
#[derive(Debug)]
pub(crate) struct SavedOffers {
    path: PathBuf,
    /// `None` if the kernel hides the boot ID.
    boot: Option<String>,
    /// The content that waits for the disk. Newer offers replace it, so a slow disk builds no
    /// queue.
    unwritten: Arc<Mutex<Option<Content>>>,
}

impl SavedOffers {
    pub(crate) fn new(state_dir: &Path) -> Self {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        let boot = boot.map(|id| id.trim().to_owned());
        Self { path: state_dir.join("offers"), boot, unwritten: Arc::default() }
    }

    /// The offers of this boot. `None` also if the file is damaged.
    pub(crate) fn read(&self) -> Option<Offers> {
        let content: Content = serde_json::from_slice(&fs::read(&self.path).ok()?).ok()?;
        (Some(content.boot) == self.boot).then_some(content.offers)
    }

    pub(crate) fn save(&self, offers: Offers, writer: &StateWriter) {
        let Some(boot) = self.boot.clone() else { return };
        let mut slot = self.unwritten.lock().unwrap_or_else(PoisonError::into_inner);
        if slot.replace(Content { boot, offers }).is_some() {
            return;
        }
        let unwritten = self.unwritten.clone();
        let path = self.path.clone();
        writer.save("after a restart, this node needs the API server to serve", move |_| {
            let content = unwritten.lock().unwrap_or_else(PoisonError::into_inner).take();
            let Some(content) = content else { return Ok(()) };
            replace(&path, &content).map_err(|error| {
                // Older offers must not come back at the next start.
                let _ = fs::remove_file(&path);
                let message = format!("{} cannot be written: {error}", path.display());
                Problem::new(Code::StateUnusable, message)
            })
        });
    }
}

fn replace(path: &Path, content: &Content) -> io::Result<()> {
    Draft::new(path, ORDINARY, &serde_json::to_vec(content)?)?.commit()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::state::State;

    #[test]
    fn offers_survive_restart_but_not_reboot() {
        let directory = tempfile::tempdir().unwrap();
        let open = || SavedOffers::new(directory.path());
        let writer = StateWriter::start(Arc::new(State::open(directory.path()).unwrap())).unwrap();
        let offers = Offers { ready: ["10.0.0.1".parse().unwrap()].into(), ..Offers::default() };
        let saved = open();
        saved.save(Offers::default(), &writer);
        saved.save(offers.clone(), &writer);
        drop(writer);
        assert_eq!(open().read(), Some(offers));

        let rebooted = SavedOffers { boot: Some("another".to_owned()), ..open() };
        assert_eq!(rebooted.read(), None);

        fs::write(&saved.path, "{\"boot\":").unwrap();
        assert_eq!(open().read(), None);
    }
}
