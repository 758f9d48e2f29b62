//! Keeps the paths under `rendezvip_core` that releases up to 0.5.0 offered.
//!
//! The crate has no code, and no other crate of this workspace uses it. New code imports the crates
//! that are named below.

pub use rendezvip_announce as announce;
pub use rendezvip_engine as engine;
pub use rendezvip_manifest as manifest;
pub use rendezvip_membership as membership;
pub use rendezvip_membership::{loss, roster};
pub use rendezvip_placement as placement;
pub use rendezvip_source as source;
pub use rendezvip_status as status;
pub use rendezvip_status::history;
pub use rendezvip_types::{
    columns, digest, drift, duration, failure, git_url, name, note, phrase, revision, secrets,
    time, vip, yaml,
};
pub use rendezvip_wire as wire;
pub use rendezvip_wire::forwarding;
