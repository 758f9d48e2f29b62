//! Numbers outgoing datagrams and remembers when they left. A lease runs from the send of the
//! datagram that a peer acknowledges.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Serialize;

use rendezvip_types::time::Instant;

/// The datagrams whose acknowledgement may still extend the lease.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct SentLog {
    /// The counter of the last datagram.
    counter: u64,
    /// The counter, send time and lease duration of each recent datagram, oldest first.
    sent: VecDeque<(u64, Instant, Duration)>,
}

impl SentLog {
    pub(crate) const fn last_counter(&self) -> u64 {
        self.counter
    }

    /// Records a datagram that leaves now and asks for `lease`. Returns its counter.
    pub(crate) fn record(&mut self, now: Instant, lease: Duration) -> u64 {
        self.counter += 1;
        self.sent.push_back((self.counter, now, lease));
        while self.sent.front().is_some_and(|(_, at, lease)| now > *at + *lease) {
            self.sent.pop_front();
        }
        self.counter
    }

    /// When a datagram was sent, and for how long its acknowledgement is valid.
    pub(crate) fn sent_at(&self, counter: u64) -> Option<(Instant, Duration)> {
        let index = self.sent.binary_search_by_key(&counter, |(counter, ..)| *counter).ok()?;
        let (_, at, lease) = self.sent[index];
        Some((at, lease))
    }

    /// Limits the lease of all earlier datagrams to `longest`.
    pub(crate) fn shorten(&mut self, longest: Duration) {
        for (_, _, lease) in &mut self.sent {
            *lease = longest.min(*lease);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    const LEASE: Duration = Duration::from_millis(100);

    #[test]
    fn expired_datagrams_are_forgotten() {
        let mut log = SentLog::default();
        let first = log.record(at(0), LEASE);
        log.record(at(100), LEASE);
        assert_eq!(log.sent_at(first), Some((at(0), LEASE)));
        log.record(at(101), LEASE);
        assert_eq!(log.sent_at(first), None);
    }

    #[test]
    fn shortening_extends_no_lease() {
        let mut log = SentLog::default();
        let short = log.record(at(0), LEASE / 2);
        let long = log.record(at(1), LEASE * 2);
        log.shorten(LEASE);
        assert_eq!(log.sent_at(short), Some((at(0), LEASE / 2)));
        assert_eq!(log.sent_at(long), Some((at(1), LEASE)));
    }
}
