//! Commands for root on a node. They run the daemon, give it orders, or examine its host.

pub mod doctor;
pub mod drain;
pub mod form;
pub mod may_stop;
pub mod purge;
pub mod reconcile;
pub mod reload;
pub mod resume;
pub mod run;
pub mod undo;
