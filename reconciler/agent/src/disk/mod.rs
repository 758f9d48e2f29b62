//! The files that survive a restart, and the threads that write them.
//!
//! In: the data to keep. Out: the same after a restart. Not here: which data these are
//! (`membership`, `source`).

pub mod draft;
pub mod durable_writer;
pub mod keyfile;
pub mod state;
pub mod state_writer;
pub mod text_file;
