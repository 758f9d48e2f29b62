//! Defines the small values that all crates share: names, addresses, times and digests.
//!
//! Names and addresses are checked when they are made. So code that holds a [`vip::Vip`] or a
//! [`name::NodeName`] never validates it again. [`time::Instant`] is only a number: no clock
//! is behind it, and the caller of a state machine says what time it is.
//!
//! The crate knows nothing of manifests, nodes or packets. A type belongs here only if several
//! crates need it and none of them owns its meaning.

pub mod columns;
pub mod digest;
pub mod drift;
pub mod duration;
pub mod failure;
pub mod git_url;
pub mod name;
pub mod note;
pub mod note_texts;
pub mod phrase;
pub mod release_0_7;
pub mod revision;
pub mod secrets;
pub mod socket_address;
pub mod text;
pub mod time;
pub mod vip;
mod word;
pub mod yaml;
