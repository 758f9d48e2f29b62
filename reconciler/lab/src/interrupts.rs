//! Turns Ctrl-C and similar signals into an error, so that the simulated lab removes its temporary
//! directory before it exits.

use std::io;

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use super::{LabError, Step};

/// Holds the signals back until it is dropped. Threads that start meanwhile inherit the block.
pub(crate) struct Interrupts {
    pending: SignalFd,
    former_mask: SigSet,
}

impl Interrupts {
    pub(crate) fn hold() -> Result<Self, LabError> {
        let step = || "block signals".to_owned();
        let signals = SigSet::from_iter([Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM]);
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        let pending = SignalFd::with_flags(&signals, flags).step(step)?;
        let former_mask = signals.thread_swap_mask(SigmaskHow::SIG_BLOCK).step(step)?;
        Ok(Self { pending, former_mask })
    }

    /// Fails with [`io::ErrorKind::Interrupted`] if a signal has arrived.
    pub(crate) fn check(&self) -> Result<(), LabError> {
        match self.pending.read_signal() {
            Ok(Some(_)) => Err(io::ErrorKind::Interrupted).step(|| "finish".to_owned()),
            _ => Ok(()),
        }
    }
}

impl Drop for Interrupts {
    fn drop(&mut self) {
        let _ = self.former_mask.thread_set_mask();
    }
}
