//! Hostile input: nothing that a foreign host sends harms a node, even if it has an old key.
//!
//! These tests use the public interface only, as an attacker does. Tests of the single rules are
//! beside their code.

mod datagrams;
mod frames;
mod gossip;
