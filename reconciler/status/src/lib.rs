//! Describes the status of a cluster: what runs, whether that is healthy, and what has happened.
//!
//! [`Snapshot`] is the central type: the whole cluster as one node sees it. [`files`] turns a
//! snapshot into the files of the status branch, and back. [`assessment`] gives the verdict,
//! [`history`] keeps the events, and [`scribe`] decides which node commits, and when.
//!
//! The crate only describes, so no owner of a VIP depends on its verdict. It does not know the
//! engine, which fills the snapshot, and does not run git (`agent`).

mod address_book;
mod aftermath;
pub mod assessment;
pub mod capacity;
pub mod commit_text;
pub mod condition;
mod derived_conditions;
mod document;
pub mod files;
pub mod finding;
pub mod history;
mod logbook;
pub mod lone;
pub mod markdown;
pub mod message;
mod next_commit;
mod node_file;
mod page;
mod pool_file;
mod postponement;
pub mod redundancy;
mod release_0_7;
pub mod rollout;
pub mod roster;
pub mod scribe;
pub mod services;
pub mod snapshot;
mod state_file;
pub mod stops;
mod tie;
pub mod undeclared;
pub mod undefined_checks;
pub mod update;
pub mod vip_state;
pub mod voters;
pub mod votes;
pub mod wall_time;

#[cfg(test)]
pub(crate) mod samples;

pub use address_book::AddressBook;
pub use condition::{Condition, ConditionType, Truth};
pub use snapshot::Snapshot;
pub use wall_time::WallTime;
