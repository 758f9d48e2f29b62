//! Decides which ARP and neighbour discovery frames this node sends for its VIPs, and interprets
//! the frames of other hosts.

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
