//! Takes all decisions of `rendezvip`, which serves virtual IP addresses that are declared in git.
//!
//! The crate does no I/O and reads no clock. Callers pass in bytes and the time, and carry out the
//! returned actions. Each module imports only from those below it in the list of `ARCHITECTURE.md`.

pub mod announce;
pub mod columns;
pub mod digest;
pub mod drift;
pub mod duration;
mod earlier;
pub mod engine;
pub mod failure;
pub mod forwarding;
pub mod git_url;
pub mod history;
pub mod loss;
pub mod manifest;
pub mod membership;
pub mod name;
pub mod note;
pub mod phrase;
pub mod placement;
pub mod revision;
pub mod roster;
pub mod secrets;
pub mod source;
pub mod status;
pub mod time;
pub mod vip;
pub mod wire;
mod word;
pub mod yaml;
