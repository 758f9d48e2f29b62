//! Asks the gateways now and then while all peers run. With `tieBreaker: gateway`, a silent gateway
//! prevents the next takeover, and the status must say so beforehand.
//!
//! No decision depends on these replies. A takeover probes again (`gateways`).

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;

/// The time between two requests to a gateway whose state is known.
const INTERVAL: Duration = Duration::from_secs(10);
/// The time after which a request counts as unanswered.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A gateway is silent after this many unanswered requests in a row, as for Linux.
const ATTEMPTS: u32 = 3;

#[derive(Debug, Clone, Copy)]
struct Requests {
    last_at: Instant,
    /// The number of requests since the last reply.
    unanswered: u32,
}

impl Requests {
    fn next_at(&self) -> Instant {
        let is_in_doubt = (1..ATTEMPTS).contains(&self.unanswered);
        self.last_at + if is_in_doubt { TIMEOUT } else { INTERVAL }
    }
}

#[derive(Debug, Default)]
pub(super) struct GatewayWatch {
    by_interface: BTreeMap<InterfaceName, Requests>,
}

impl GatewayWatch {
    /// Whether the gateways on this interface get a request now. If so, the request is counted.
    pub(crate) fn poll(&mut self, now: Instant, interface: &InterfaceName) -> bool {
        let first = Requests { last_at: now, unanswered: 0 };
        let requests = self.by_interface.entry(interface.clone()).or_insert(first);
        if now < requests.next_at() {
            return false;
        }
        *requests = Requests { last_at: now, unanswered: requests.unanswered.saturating_add(1) };
        true
    }

    /// When the next request is due. An overdue one waits for its link.
    pub(crate) fn next_request(&self, now: Instant) -> Instant {
        let times = self.by_interface.values().map(Requests::next_at);
        times.filter(|at| now < *at).min().unwrap_or(Instant::NEVER)
    }

    pub(crate) fn awaits_reply(&self, interface: &InterfaceName) -> bool {
        self.by_interface.get(interface).is_some_and(|requests| requests.unanswered > 0)
    }

    pub(crate) fn note_reply(&mut self, interface: &InterfaceName) {
        if let Some(requests) = self.by_interface.get_mut(interface) {
            requests.unanswered = 0;
        }
    }

    /// Forgets the interfaces that have no gateway any more.
    pub(crate) fn retain(&mut self, has_gateway: impl Fn(&InterfaceName) -> bool) {
        self.by_interface.retain(|interface, _| has_gateway(interface));
    }

    /// Whether the gateways that decide about a VIP on this interface are silent: its own, or all
    /// if it has none.
    pub(crate) fn is_silent_for(&self, now: Instant, interface: &InterfaceName) -> bool {
        let is_silent = |requests: &Requests| {
            let in_flight = u32::from(now < requests.last_at + TIMEOUT);
            requests.unanswered >= ATTEMPTS + in_flight
        };
        match self.by_interface.get(interface) {
            Some(requests) => is_silent(requests),
            None => !self.by_interface.is_empty() && self.by_interface.values().all(is_silent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, eth0};

    #[test]
    fn three_lost_requests_mean_silence() {
        let mut watch = GatewayWatch::default();
        let mut asked = Vec::new();
        for second in 0..30 {
            if watch.poll(at(second * 1_000), &eth0()) {
                asked.push(second);
            }
            assert_eq!(watch.is_silent_for(at(second * 1_000), &eth0()), second >= 13, "{second}");
        }
        assert_eq!(asked, [10, 11, 12, 22]);
        watch.note_reply(&eth0());
        assert!(!watch.is_silent_for(at(30_000), &eth0()));
    }
}
