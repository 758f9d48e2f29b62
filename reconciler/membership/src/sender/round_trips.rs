//! Measures the round-trip time to one peer, so that the lease can allow for it.
//!
//! Only the reply to a request is a sample, because the peer sends other datagrams on its own
//! schedule.

use std::time::Duration;

use serde::Serialize;

use rendezvip_types::time::Instant;

/// A shorter round trip fits every lease.
pub(super) const NEAR: Duration = Duration::from_millis(10);
/// Interval between two samples of a peer that is far away. It is also the longest wait for an
/// answer.
const INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two samples of a peer that fits every lease, but is too far for bursts.
const RELAXED_INTERVAL: Duration = Duration::from_secs(4);

/// The last round trips to a peer.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct RoundTrips {
    /// The counter of the request that awaits a reply, and when it left.
    request: Option<(u64, Instant)>,
    /// When the last sampled request left.
    asked_at: Instant,
    /// The last round-trip times, newest first.
    samples: [Duration; 3],
    /// The highest counter that the peer echoed. Counters start at 1.
    echoed_counter: u64,
    /// How long the echo of `echoed_counter` took. `None` if it took longer than a lease.
    echo_delay: Option<Duration>,
}

impl RoundTrips {
    /// The shortest recent round trip. A stall or a queue delays only single replies.
    pub(crate) fn typical(&self) -> Duration {
        self.samples.into_iter().min().unwrap_or_default()
    }

    /// Records that a request with this counter leaves now.
    pub(crate) fn asked(&mut self, now: Instant, counter: u64) {
        if self.request.is_none_or(|(_, at)| now >= at + INTERVAL) {
            self.request = Some((counter, now));
            self.asked_at = now;
        }
    }

    /// The peer echoes this counter. `sent_at`: when that datagram left, if its echo still counts.
    pub(crate) fn echoed(&mut self, now: Instant, counter: u64, sent_at: Option<Instant>) {
        if counter > self.echoed_counter {
            self.echoed_counter = counter;
            self.echo_delay = sent_at.map(|at| now.since(at));
        }
        let Some((awaited, asked_at)) = self.request else { return };
        if counter >= awaited {
            self.request = None;
        }
        if counter == awaited {
            self.samples = [now.since(asked_at), self.samples[0], self.samples[1]];
        }
    }

    /// Whether to send an extra request to measure the round trip. One of up to `harmless` changes
    /// neither the lease nor the multicast schedule. `multicast` is the interval of the peer's
    /// multicast heartbeats, if they arrive.
    pub(crate) fn wants_sample(
        &self,
        now: Instant,
        multicast: Option<Duration>,
        harmless: Duration,
    ) -> bool {
        let has_echoed = self.echoed_counter > 0;
        let was_echo_late = match self.echo_delay {
            Some(delay) => multicast.is_some_and(|interval| delay > interval + NEAR),
            None => has_echoed,
        };
        let latest = self.samples[0];
        if !was_echo_late && latest <= NEAR {
            // No lease depends on the result, and each burst that this node opens gives a sample.
            return latest > harmless && now >= self.asked_at + RELAXED_INTERVAL;
        }
        // The peer seems far away. Until all samples agree, one request follows the other.
        let is_unconfirmed = self.typical() <= harmless;
        now >= self.asked_at + INTERVAL || (is_unconfirmed && self.request.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slightly_slow_reply_causes_no_request() {
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        for (took, wants_sample) in [(5, false), (15, true)] {
            let mut trips = RoundTrips::default();
            trips.asked(at(0), 1);
            trips.echoed(at(took), 1, Some(at(0)));
            assert_eq!(trips.wants_sample(at(100), None, Duration::from_millis(4)), wants_sample);
        }
    }

    #[test]
    fn one_late_answer_is_not_typical() {
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        let mut trips = RoundTrips::default();
        let mut typical = |counter: u64, took: u64| {
            trips.asked(at(counter * 1_000), counter);
            trips.echoed(at(counter * 1_000 + took), counter, None);
            trips.typical().as_millis()
        };
        assert_eq!([typical(1, 80), typical(2, 82), typical(3, 300), typical(4, 1)], [0, 0, 80, 1]);
    }
}
