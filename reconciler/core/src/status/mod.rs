//! The status of a cluster for people and programs: a snapshot, the files of the status branch, the time to write them.
//!
//! In: reports of the engine. Out: a [`snapshot::Snapshot`], file contents, commit messages. Not here: git and HTTP
//! (`agent`).

pub mod address_book;
pub mod condition;
mod document;
pub mod files;
pub mod markdown;
pub mod message;
mod page;
pub mod rollout;
pub mod scribe;
pub mod snapshot;
pub mod tie;
pub mod undefined_checks;
pub mod voters;
pub mod wall_time;

#[cfg(test)]
pub(crate) mod samples;

pub use address_book::AddressBook;
pub use condition::{Condition, ConditionType, Truth};
pub use snapshot::Snapshot;
pub use wall_time::WallTime;
