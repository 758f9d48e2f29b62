//! Decides which ARP and neighbour discovery frames this node sends for its VIPs, and interprets
//! the frames of other hosts.
//!
//! | module | job |
//! | --- | --- |
//! | `probe` | checks that a VIP is free before it starts |
//! | `schedule`, `repeats` | time the announcements of a served VIP |
//! | `users`, `requests`, `request_queues` | update neighbours that ignore announcements |
//! | `router_check`, `resolve` | check that routers follow a move, and that other owners reply |
//! | `conflict` | defends a VIP against foreign hosts |
//! | `responder` | replies where the kernel does not |
//! | `frames`, `backlog`, `window` | build, queue and count frames |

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
