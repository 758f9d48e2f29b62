//! The files that survive a restart, and the threads that write them.
//!
//! In: the data to keep. Out: the same after a restart. Not here: which data these are
//! (`membership`, `source`).

pub mod draft;
pub(crate) mod durable_writer;
pub(crate) mod keyfile;
pub mod state;
pub(crate) mod state_writer;
pub mod text_file;
