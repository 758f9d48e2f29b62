//! The history of this node: what it observes, writes down, exchanges with peers, and tells people.
//!
//! In: reports of the engine, messages of peers. Out: records, the published status, notices of
//! incidents. Not here: the format of records (`rendezvip_status::history`).

pub(crate) mod history_writer;
pub(crate) mod incident_hook;
pub mod status_history;
pub(crate) mod status_log;
