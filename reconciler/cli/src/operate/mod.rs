//! Commands for root on a node. They run the daemon, give it orders, or examine its host.

pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod form;
pub(crate) mod may_stop;
pub(crate) mod purge;
pub(crate) mod reconcile;
pub(crate) mod reload;
pub(crate) mod resume;
pub(crate) mod run;
pub(crate) mod undo;
