//! Defines the small values that all crates share.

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
pub mod revision;
pub mod secrets;
pub mod time;
pub mod vip;
mod word;
pub mod yaml;
