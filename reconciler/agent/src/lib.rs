//! The daemon: the interfaces to the host, and the threads that carry out the engine's actions.
//!
//! [`run`] starts the threads. The central one is the event loop, which owns the engine. It turns
//! datagrams, frames and timers into events, and applies each step to the kernel's fence. Slow
//! work, such as git, the disk and the status, runs on other threads or in child processes.
//!
//! The crate does not decide who owns a VIP (`rendezvip_engine`), and does not know the command
//! line (`cli`).

pub mod api;
mod auditor;
pub mod disk;
pub mod doctor;
mod event_loop;
pub mod host;
pub mod host_name;
pub mod journal;
pub mod kubernetes;
pub mod programs;
mod reconcile_loop;
mod release_0_7;
pub mod run;
pub mod segment;
pub mod shared;
pub mod source;
pub mod system;

#[cfg(test)]
#[path = "../../../tests/support/executable.rs"]
mod executable;
