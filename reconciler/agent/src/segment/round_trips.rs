//! Round trip times to the other nodes, measured with the heartbeats themselves.
//!
//! In: the times at which requests leave and answers arrive. Out: [`RoundTripStats`] for each peer
//! over the last minute, and the [`Silence`] of those that do not answer.
//! Not here: the heartbeat that they allow (`doctor`). No decision of the protocol depends on them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use rendezvip_status::assessment::Silence;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::{Instant, micros};

/// Maximum number of samples for each peer.
const MAX_SAMPLES: usize = 512;
/// Age limit of samples. It is long because in each pair of nodes only one sends requests while
/// both are healthy.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Maximum number of open requests to one peer. With one more, the oldest counts as lost.
const MAX_OPEN: usize = 32;
/// A silent peer has left at least this many requests in a row unanswered.
const SILENT_REQUESTS: usize = 3;
/// A silent peer has not answered for at least this long.
const SILENT_TIME: Duration = Duration::from_secs(2);
/// How long a refused datagram explains a silence.
const REFUSAL_AGE: Duration = Duration::from_secs(10);

/// Statistics of one peer, in microseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundTripStats {
    /// The peer.
    pub node: NodeName,
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The maximum.
    pub max: u64,
    /// The mean difference between consecutive samples (RFC 3550, section 6.4.1, without
    /// smoothing).
    pub jitter: u64,
    /// The number of samples.
    pub samples: usize,
    /// The number of requests without an answer.
    pub lost: usize,
}

impl RoundTripStats {
    /// The statistics of `samples`, which are in the order of measurement.
    pub(crate) fn of(node: NodeName, samples: &[u64], lost: usize) -> Self {
        let mut sorted = samples.to_vec();
        sorted.sort_unstable();
        let percentile =
            |per_mille: usize| sorted.get(sorted.len() * per_mille / 1000).copied().unwrap_or(0);
        let steps = samples.windows(2).map(|pair| pair[0].abs_diff(pair[1]));
        let jitter =
            steps.sum::<u64>().checked_div(samples.len().saturating_sub(1) as u64).unwrap_or(0);
        let max = sorted.last().copied().unwrap_or(0);
        Self {
            node,
            p50: percentile(500),
            p99: percentile(990),
            max,
            jitter,
            samples: samples.len(),
            lost,
        }
    }
}

#[derive(Debug, Default)]
struct Peer {
    /// The incarnation that the samples belong to; 0 before the first datagram.
    epoch: u64,
    /// Whether that incarnation has said goodbye.
    left: bool,
    /// Open requests: their counter and the time of sending.
    open: VecDeque<(u64, Instant)>,
    /// Round trip times, `None` for lost requests, with the time of the result.
    results: VecDeque<(Instant, Option<u64>)>,
    /// The first request since the last answer.
    asked_at: Option<Instant>,
    /// The last datagram that was accepted, and the last one that was refused.
    seen_at: Option<Instant>,
    refused_at: Option<Instant>,
}

impl Peer {
    fn add(&mut self, now: Instant, result: Option<u64>) {
        if self.results.len() == MAX_SAMPLES {
            self.results.pop_front();
        }
        self.results.push_back((now, result));
    }

    fn silence(&self, now: Instant) -> Option<Silence> {
        if let Some(refused_at) = self.refused_at
            && now < refused_at + REFUSAL_AGE
            && self.seen_at.is_none_or(|seen_at| seen_at + SILENT_TIME < refused_at)
        {
            return Some(Silence::Refused);
        }
        if now <= self.asked_at? + SILENT_TIME {
            return None;
        }
        let (_, sent) = self.open.iter().nth_back(SILENT_REQUESTS - 1)?;
        Some(if self.seen_at > Some(*sent) { Silence::Deaf } else { Silence::Absent })
    }
}

/// Round trips to all peers. The event loop writes them, the HTTP server reads them.
#[derive(Debug, Default)]
pub struct RoundTrips(Mutex<BTreeMap<NodeName, Peer>>);

impl RoundTrips {
    /// Notes a datagram of a peer. A new incarnation or a goodbye discards all samples: requests to
    /// a node that was off say nothing about the network.
    pub(crate) fn peer_seen(&self, from: &NodeName, epoch: u64, is_goodbye: bool, now: Instant) {
        let mut peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.entry(from.clone()).or_default();
        if peer.epoch != epoch || is_goodbye {
            *peer = Peer { epoch, left: is_goodbye, ..Peer::default() };
        }
        peer.seen_at = Some(now);
    }

    /// Notes a refused datagram from the address of a peer.
    pub(crate) fn peer_refused(&self, from: &NodeName, now: Instant) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(from.clone())
            .or_default()
            .refused_at = Some(now);
    }

    /// Notes a datagram that the peer must answer at once.
    pub(crate) fn request_sent(&self, to: &NodeName, counter: u64, now: Instant) {
        let mut peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.entry(to.clone()).or_default();
        if peer.left {
            return;
        }
        if peer.open.len() == MAX_OPEN {
            peer.open.pop_front();
            peer.add(now, None);
        }
        peer.open.push_back((counter, now));
        peer.asked_at.get_or_insert(now);
    }

    /// Notes an answer. It names the latest datagram that the peer received, so older requests
    /// count as lost.
    pub(crate) fn answer_received(&self, from: &NodeName, counter: u64, now: Instant) {
        let mut peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(peer) = peers.get_mut(from) else { return };
        let names_request = peer.open.iter().any(|(sent, _)| *sent == counter);
        while let Some((sent, at)) = peer.open.front().copied()
            && sent <= counter
        {
            peer.open.pop_front();
            peer.asked_at = None;
            // If the answer names a datagram that was no request, the time of the request's own
            // answer is unknown.
            if names_request {
                peer.add(now, (sent == counter).then(|| micros(now.since(at))));
            }
        }
    }

    /// Forgets all other peers.
    pub(crate) fn retain(&self, is_kept: impl Fn(&NodeName) -> bool) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|name, _| is_kept(name));
    }

    /// The peers that do not answer.
    pub(crate) fn silent(&self, now: Instant) -> BTreeMap<NodeName, Silence> {
        let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        peers.iter().filter_map(|(name, peer)| Some((name.clone(), peer.silence(now)?))).collect()
    }

    /// Statistics of each peer with recent results.
    pub(crate) fn summary(&self, now: Instant) -> Vec<RoundTripStats> {
        let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = Vec::new();
        for (name, peer) in peers.iter() {
            let mut samples = Vec::new();
            let mut lost = 0;
            for (_, result) in peer.results.iter().filter(|(at, _)| now.since(*at) <= MAX_AGE) {
                match result {
                    Some(sample) => samples.push(*sample),
                    None => lost += 1,
                }
            }
            if samples.len() + lost > 0 {
                all.push(RoundTripStats::of(name.clone(), &samples, lost));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_names_its_request() {
        let (round_trips, peer) = (RoundTrips::default(), NodeName::new("edge-b").unwrap());
        let at = |micros| Instant::from_micros(micros);
        round_trips.request_sent(&peer, 1, at(0));
        round_trips.request_sent(&peer, 2, at(100));
        round_trips.request_sent(&peer, 3, at(200));
        round_trips.answer_received(&peer, 1, at(40));
        round_trips.answer_received(&peer, 3, at(500));
        round_trips.answer_received(&peer, 3, at(900));
        let stats = round_trips.summary(at(900)).remove(0);
        assert_eq!(
            (stats.p50, stats.max, stats.jitter, stats.samples, stats.lost),
            (300, 300, 260, 2, 1)
        );
    }

    #[test]
    fn restart_and_silence_are_no_loss() {
        let (round_trips, peer) = (RoundTrips::default(), NodeName::new("edge-c").unwrap());
        let at = |seconds| Instant::from_micros(seconds * 1_000_000);
        for counter in 1..=40 {
            round_trips.request_sent(&peer, counter, at(counter));
        }
        assert_eq!(round_trips.summary(at(41)).remove(0).lost, 8, "no answer so far");
        round_trips.peer_seen(&peer, 1, false, Instant::ZERO);
        round_trips.answer_received(&peer, 40, at(41));
        assert_eq!(round_trips.summary(at(41)), [], "the requests waited while the peer started");
        round_trips.request_sent(&peer, 41, at(50));
        round_trips.request_sent(&peer, 42, at(51));
        round_trips.peer_seen(&peer, 1, false, Instant::ZERO);
        round_trips.answer_received(&peer, 42, at(52));
        let stats = round_trips.summary(at(60)).remove(0);
        assert_eq!((stats.samples, stats.lost), (1, 1), "one request was lost before an answer");
        assert_eq!(round_trips.summary(at(113)), []);
    }

    #[test]
    fn goodbye_is_no_loss() {
        let (round_trips, peer) = (RoundTrips::default(), NodeName::new("edge-b").unwrap());
        let at = |seconds| Instant::from_micros(seconds * 1_000_000);
        let ask = |counters: std::ops::Range<u64>| {
            counters.for_each(|counter| round_trips.request_sent(&peer, counter, at(counter)))
        };
        round_trips.peer_seen(&peer, 1, false, Instant::ZERO);
        ask(0..40);
        assert_eq!(
            round_trips.summary(at(40)).remove(0).lost,
            8,
            "the peer runs and does not answer"
        );
        round_trips.peer_seen(&peer, 1, true, Instant::ZERO);
        ask(40..80);
        assert_eq!(round_trips.summary(at(80)), [], "the peer is off");
        round_trips.peer_seen(&peer, 2, false, Instant::ZERO);
        round_trips.request_sent(&peer, 80, at(80));
        round_trips.answer_received(&peer, 80, at(81));
        let stats = round_trips.summary(at(81)).remove(0);
        assert_eq!((stats.samples, stats.lost), (1, 0));
    }
}
