//! Data between the daemon's threads: the published status, and the queues of both loops.
//!
//! In: messages. Out: the same for other threads. Not here: what the loops do with them.

pub(crate) mod inlet;
pub mod message;
pub mod state;
