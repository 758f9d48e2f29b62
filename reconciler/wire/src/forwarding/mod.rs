//! Detects firewalls and port filters that drop the packets which nodes forward to each other.
//!
//! After a move, and with `spread`, the owner of a VIP sends *copies* of clients' packets to the
//! nodes that have their connections. If the copies get lost, those clients hang. `verifier`
//! compares the counts of both sides, and `findings` has the result.
//!
//! A *path* leads from the owner of a VIP to one peer, in one address family. Only real copies can
//! prove that a path is blocked, because a firewall may treat each port differently. A failed probe
//! is a *sign*: it causes a note, and makes the proof quicker.

pub mod findings;
pub mod verifier;
