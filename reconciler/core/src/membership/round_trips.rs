//! The time that the answers of one peer take.
//!
//! In: questions to the peer, its echoes. Out: a typical round trip. Not here: the lease that follows (`protocol`).
//!
//! Only the answer to a question is a sample, because other datagrams wait for their turn.

use std::time::Duration;

use serde::Serialize;

use crate::time::Instant;

/// A shorter round trip fits every lease.
pub(super) const NEAR: Duration = Duration::from_millis(10);
/// Interval between two samples of a peer that is far away. It is also the longest wait for an answer.
const INTERVAL: Duration = Duration::from_secs(1);

/// The last round trips to a peer.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct RoundTrips {
    /// The counter of the open question, and when it left.
    question: Option<(u64, Instant)>,
    asked_at: Instant,
    /// Newest first.
    samples: [Duration; 3],
    /// The last counter that the peer echoed, and how long that took. `None` if it took longer than a lease.
    echo: (u64, Option<Duration>),
}

impl RoundTrips {
    /// A stall or a queue delays single answers, so the shortest one counts.
    pub fn typical(&self) -> Duration {
        self.samples.into_iter().min().unwrap_or_default()
    }

    /// A question with this counter leaves.
    pub fn asked(&mut self, now: Instant, counter: u64) {
        if self.question.is_none_or(|(_, at)| now >= at + INTERVAL) {
            (self.question, self.asked_at) = (Some((counter, now)), now);
        }
    }

    /// The peer echoes this counter. `sent_at`: when that datagram left, if its echo still counts.
    pub fn echoed(&mut self, now: Instant, counter: u64, sent_at: Option<Instant>) {
        if counter > self.echo.0 {
            self.echo = (counter, sent_at.map(|at| now.since(at)));
        }
        if let Some((_, at)) = self.question.take_if(|(asked, _)| counter >= *asked).filter(|it| it.0 == counter) {
            self.samples = [now.since(at), self.samples[0], self.samples[1]];
        }
    }

    /// Whether the peer may be further away than `near`, and no other question will tell. `multicast`: the interval of its multicast, if
    /// that arrives.
    pub fn wants_sample(&self, now: Instant, multicast: Option<Duration>, near: Duration) -> bool {
        let is_late =
            self.echo.0 > 0 && self.echo.1.is_none_or(|took| multicast.is_some_and(|interval| took > interval + NEAR));
        let is_due = now >= self.asked_at + INTERVAL || (self.typical() <= near && self.question.is_none());
        (is_late || self.samples[0] > near) && is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
