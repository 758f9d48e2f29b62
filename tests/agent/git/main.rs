//! The git port against real repositories: fetching, pushing, and servers that fail.

#![expect(clippy::disallowed_methods, reason = "promises about time are measured")]

mod alone;
mod crowd;
mod directory;
#[path = "../../support/executable.rs"]
mod executable;
mod footprint;
mod http;
#[path = "../../support/needs.rs"]
mod needs;
mod port;
mod proxy;
mod rollout;
mod signed;
mod source;
mod ssh;
mod status;
mod ticket;
mod trust;
mod without_dns;
