//! The handles through which the parts of the reconcile loop reach other threads.

use std::sync::OnceLock;

use crate::disk::state_writer::StateWriter;
use crate::shared::inlet::Inlet;
use crate::shared::state::SharedState;
use crate::source::git::GitPort;
use rendezvip_types::name::NodeName;

/// Handles to other threads. None of them waits for git or a disk.
pub(crate) struct Ports {
    /// This node's name.
    pub me: NodeName,
    /// Empty while the node neither fetches nor writes a status.
    pub git: OnceLock<GitPort>,
    /// Writes to the state directory.
    pub state_writer: StateWriter,
    /// The queue of the event loop.
    pub inlet: Inlet,
    /// The published status and the journal.
    pub shared: SharedState,
}
