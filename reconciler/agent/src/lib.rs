//! The daemon: the interfaces to the host, and the threads that carry out the engine's actions.
//!
//! In: the node configuration, the kernel, the network, git. Out: events for the engine, changes on
//! the host. Not here: decisions (`rendezvip_engine`), the command line (`cli`).

pub mod api;
pub mod auditor;
pub mod disk;
pub mod doctor;
pub mod event_loop;
pub mod host;
pub mod host_name;
pub mod journal;
pub mod kubernetes;
pub mod programs;
pub mod reconcile_loop;
pub mod run;
pub mod segment;
pub mod shared;
pub mod source;
pub mod system;

#[cfg(test)]
#[path = "../../../tests/support/executable.rs"]
mod executable;
