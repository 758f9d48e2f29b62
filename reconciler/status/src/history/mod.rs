//! Keeps the history of a cluster. The agent writes records of what happens, and this module
//! replicates them and builds the timeline.
//!
//! Each node writes a log of its own and keeps a copy of all others. Records never change, and the
//! timeline follows from their set alone, so nodes with the same records show the same lines,
//! whatever order the records arrived in.

pub(crate) mod clocks;
pub mod exchange;
pub mod files;
pub(crate) mod filter;
mod gaps;
mod incident;
pub mod journal;
mod lags;
pub mod news;
pub(crate) mod recent;
pub mod record;
pub mod soak;
pub mod tenure;
pub mod timeline;
pub(crate) mod vip_list;

#[cfg(test)]
mod samples;

pub use filter::{Filter, time};
pub use journal::{Journal, LogId};
pub(crate) use news::News;
pub use record::{Kind, Record};
pub use timeline::{Event, Timeline};
pub use vip_list::VipList;
