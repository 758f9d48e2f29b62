//! The state writer: a thread that saves files for the reconcile loop, so that a slow disk does not
//! delay commands.
//!
//! In: writes to the state directory, in order. Out: a warning if one fails. Not here: the state
//! that a node must not lose and waits for (`durable_writer`).

use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use super::state::State;
use crate::system::thread::Joined;
use rendezvip_source::problem::Problem;

type Write = Box<dyn FnOnce(&State) + Send>;

/// A handle to the thread. Dropping it waits until all writes are done.
#[derive(Debug)]
pub(crate) struct StateWriter {
    writes: Sender<Write>,
    _thread: Joined,
}

impl StateWriter {
    /// Starts the thread.
    pub(crate) fn start(state: Arc<State>) -> std::io::Result<Self> {
        let (writes, inbox) = channel::<Write>();
        let run = move || {
            for write in inbox {
                write(&state);
            }
        };
        Ok(Self { writes, _thread: Joined::start("state_writer", run)? })
    }

    /// Runs `write` after all earlier ones. `consequence` completes the warning if it fails.
    pub(crate) fn save(
        &self,
        consequence: &'static str,
        write: impl FnOnce(&State) -> Result<(), Problem> + Send + 'static,
    ) {
        let write = move |state: &State| {
            if let Err(problem) = write(state) {
                tracing::warn!(%problem, "cannot write to the state directory; {consequence}");
            }
        };
        let _ = self.writes.send(Box::new(write));
    }
}
