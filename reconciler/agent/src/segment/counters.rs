//! Counts of the event loop.
//!
//! In: datagrams, frames and rounds. Out: the same counts for the metrics and for
//! `rendezvip doctor`. Not here: their names (`metrics`).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::round_trips::RoundTrips;

/// Counts of the event loop, for the metrics.
#[derive(Debug, Default)]
pub struct Counters {
    /// Datagrams sent.
    pub sent: AtomicU64,
    /// Datagrams received and authenticated.
    pub received: AtomicU64,
    /// Datagrams dropped because they were malformed or not authentic.
    pub refused: AtomicU64,
    /// ARP and neighbour discovery frames sent.
    pub frames: AtomicU64,
    /// Rounds of the event loop.
    pub rounds: AtomicU64,
    /// Rounds that started more than 5 ms late.
    pub late: AtomicU64,
    /// The longest delay of a round, in microseconds.
    pub latest: AtomicU64,
    /// Round trip times to the other nodes.
    pub round_trips: RoundTrips,
    /// Whether a recording is being written.
    pub recording: AtomicBool,
    /// The size of that recording in bytes.
    pub recorded: AtomicU64,
}

impl Counters {
    /// Adds one.
    pub(crate) fn count(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
