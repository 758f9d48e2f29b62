//! Facilities of every thread: clocks, errors, priorities, the log.
//!
//! In: the operating system. Out: the same as types of this crate. Not here: anything about VIPs.

pub mod audit;
pub mod cannot_run;
pub mod child;
pub mod clock;
pub(crate) mod descriptors;
pub mod error;
pub mod foreign_text;
pub mod http_client;
pub mod log;
#[cfg(target_env = "gnu")]
pub mod name_service;
#[cfg(test)]
pub(crate) mod needs;
pub mod packet_socket;
pub(crate) mod poller;
pub mod priority;
pub(crate) mod processor_watch;
pub mod thread;
