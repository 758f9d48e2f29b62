//! One simulated disk: its content, and the writes on their way.
//!
//! In: writes, crashes. Out: the content after a boot. Not here: how long a write takes (`world`).

use rendezvip_lease::OnDisk;

/// A disk that does one write at a time.
#[derive(Debug, Default)]
pub(super) struct Disk {
    /// The content of the last completed write, which survives a crash.
    pub holds: OnDisk,
    writing: Option<OnDisk>,
    /// The next write. A later one replaces it.
    waiting: Option<OnDisk>,
}

impl Disk {
    /// Queues a write. True if it begins now.
    pub(crate) fn write(&mut self, on_disk: OnDisk) -> bool {
        let idle = self.writing.is_none();
        if idle {
            self.writing = Some(on_disk);
        } else {
            self.waiting = Some(on_disk);
        }
        idle
    }

    /// Whether a write is under way.
    pub(crate) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Completes the current write, and returns whether a queued one begins now. Returns `None` if
    /// no write is under way, because a crash has ended it.
    pub(crate) fn written(&mut self) -> Option<bool> {
        self.holds = self.writing.take()?;
        self.writing = self.waiting.take();
        Some(self.writing.is_some())
    }

    /// The daemon or its machine stops. The current write may or may not reach the disk.
    pub(crate) fn crash(&mut self, completes_write: bool) {
        self.waiting = None;
        if let Some(writing) = self.writing.take()
            && completes_write
        {
            self.holds = writing;
        }
    }
}
