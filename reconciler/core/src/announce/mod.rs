//! Announcements of VIPs, replies for them, and claims of other hosts.
//!
//! In: VIPs that the node acquires and releases, frames received. Out: frames to send, and when.
//! Not here: bytes (`wire`), sockets (`agent`), who owns a VIP (`placement`).

pub mod backlog;
pub mod conflict;
pub mod frames;
pub mod probe;
pub mod repeats;
pub mod request_queues;
pub mod requests;
pub mod resolve;
pub mod responder;
pub mod router_check;
pub mod schedule;
pub mod users;
mod window;
