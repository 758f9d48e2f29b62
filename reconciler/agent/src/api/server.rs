//! The daemon's handle to the server for clients.
//!
//! In: signals. Out: whether one asked the daemon to stop. Not here: HTTP (`http`) and the control
//! socket (`control`).

use std::sync::mpsc::{Receiver, TryRecvError};

use super::control::SocketFile;

/// Why the daemon ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// A signal stopped the daemon.
    Stopped,
    /// The daemon must start again, with another name, address family or state.
    Restart,
}

/// The server for clients, which also receives the signals that stop the daemon.
pub struct Server {
    stop: Receiver<()>,
    /// Removes the control socket when the daemon ends.
    _control: SocketFile,
}

impl Server {
    /// A server that sends on `stop` after a signal.
    pub(crate) const fn new(stop: Receiver<()>, control: SocketFile) -> Self {
        Self { stop, _control: control }
    }

    /// Whether a signal has asked the daemon to stop.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.try_recv() != Err(TryRecvError::Empty)
    }
}
