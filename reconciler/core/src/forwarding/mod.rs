//! Verifies that the copies of clients' packets reach the nodes that have their connections.
//!
//! A *path* leads from the owner of a VIP to one peer, in one address family. Only real copies can
//! prove that a path is blocked, because a firewall may treat each port differently. A failed probe
//! is a *sign*: it causes a note, and makes the proof quicker.

pub mod findings;
pub mod verifier;
