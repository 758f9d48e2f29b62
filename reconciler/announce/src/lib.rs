//! Decides which ARP and neighbour discovery frames this node sends for its VIPs, and interprets
//! the frames of other hosts.
//!
//! [`schedule::Schedule`] is the central type. The crate is told which VIPs this node serves. It
//! knows nothing of views or leases, and sends nothing itself.
//!
//! ```
//! use rendezvip_announce::schedule::Schedule;
//! use rendezvip_types::time::Instant;
//!
//! let vip = "10.99.0.100".parse().unwrap();
//! let mut schedule = Schedule::new(1_000, 15);
//! schedule.acquired(Instant::ZERO, &"eth0".parse().unwrap(), [vip]);
//!
//! // The first frames are due at once. Repeats follow, in case a neighbour has missed them.
//! assert_eq!(schedule.poll(Instant::ZERO)[0].vip, vip);
//! let repeat_at = schedule.next_deadline().unwrap();
//! assert!(repeat_at > Instant::ZERO);
//!
//! // A former owner must not draw the traffic back.
//! schedule.released(vip);
//! assert!(schedule.poll(repeat_at).is_empty());
//! ```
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
