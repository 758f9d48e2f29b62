//! Accepts the gossip in each datagram only once.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// A silent sender is forgotten after this time, so that a host which was reinstalled with an
/// earlier clock can return.
const MEMORY: Duration = Duration::from_secs(240);

/// Maximum number of sequences. Each host has up to two.
const MAX_SEQUENCES: usize = 4_096;

/// The kind of datagram that brought a message. Each kind has its own counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Carrier {
    /// A heartbeat.
    Heartbeat,
    /// A datagram of gossip alone.
    Datagram,
}

/// The authenticated origin of a datagram.
#[derive(Debug, Clone, Copy)]
pub struct Envelope<'a> {
    /// The sender.
    pub from: &'a NodeName,
    /// The sender's epoch.
    pub epoch: u64,
    /// The sender's counter.
    pub counter: u64,
    /// The kind of the datagram.
    pub carrier: Carrier,
}

#[derive(Debug)]
struct Latest {
    epoch: u64,
    counter: u64,
    at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Replays(BTreeMap<(NodeName, Carrier), Latest>);

impl Replays {
    /// Notes a datagram. Returns false unless it is later than all others of its sequence.
    pub(crate) fn admit(&mut self, now: Instant, envelope: Envelope<'_>) -> bool {
        let Envelope { from, epoch, counter, carrier } = envelope;
        let sequence = (from.clone(), carrier);
        let is_new = match self.0.get(&sequence) {
            Some(latest) => (epoch, counter) > (latest.epoch, latest.counter),
            None => self.0.len() < MAX_SEQUENCES,
        };
        if is_new {
            self.0.insert(sequence, Latest { epoch, counter, at: now });
        }
        is_new
    }

    pub(crate) fn forget_silent(&mut self, now: Instant) {
        self.0.retain(|_, latest| now < latest.at + MEMORY);
    }
}
