//! Chooses the destination of a `nextHop` request on an interface without an own address.
//!
//! In: the time, signs of the gateway. Out: a MAC address. Not here: sockets (`next_hop`).
//!
//! Such a request has no source address. Sent to all hosts, it is a probe, by which a host says
//! that it is about to take the address. A gateway that tests its own address at that time gives
//! the address up, so nobody may probe periodically (RFC 5227, sections 2.1 and 2.1.1). The check
//! therefore polls the gateway's MAC address (RFC 1122, section 2.3.2.1), and broadcasts only to
//! find that address.

use std::time::Duration;

use rendezvip_types::time::Instant;
use rendezvip_wire::ethernet::MacAddr;

/// The time without a broadcast after a sign of the gateway. A gateway that restarts tests its
/// address for up to 7 s.
const RESTART: Duration = Duration::from_secs(15);

/// Maximum time between two broadcasts for a silent gateway, which may have another MAC address by
/// now.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The requests for one gateway on one interface.
#[derive(Debug, Default)]
pub(crate) struct AnonymousRequests {
    mac: Option<MacAddr>,
    /// The time of the first request since the last sign of the gateway.
    silent_since: Option<Instant>,
    next_broadcast: Instant,
}

impl AnonymousRequests {
    /// The destination of a request that leaves now. `None` if the check may only listen.
    pub(crate) fn next_destination(&mut self, now: Instant) -> Option<MacAddr> {
        let silence = now.since(*self.silent_since.get_or_insert(now));
        let may_restart = self.mac.is_some() && silence < RESTART;
        if may_restart || now < self.next_broadcast {
            return self.mac;
        }
        self.next_broadcast = now + silence.min(LONGEST_PAUSE);
        Some(MacAddr::BROADCAST)
    }

    /// The gateway has sent a frame from this MAC address.
    pub(crate) fn saw_gateway(&mut self, mac: MacAddr) {
        if mac.is_unicast() {
            *self = Self { mac: Some(mac), ..Self::default() };
        }
    }

    /// The interface has no link. Silence so far says nothing about the gateway.
    pub(crate) fn lost_link(&mut self) {
        *self = Self { mac: self.mac, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds with a broadcast, if the check runs each second for two minutes and gets no
    /// reply.
    fn broadcasts(requests: &mut AnonymousRequests) -> Vec<u64> {
        let at = |second: u64| Instant::ZERO + Duration::from_secs(second);
        (0..120)
            .filter(|second| requests.next_destination(at(*second)) == Some(MacAddr::BROADCAST))
            .collect()
    }

    #[test]
    fn search_for_unknown_gateway_backs_off() {
        assert_eq!(broadcasts(&mut AnonymousRequests::default()), [0, 1, 2, 4, 8, 16, 32, 62, 92]);
    }

    #[test]
    fn known_gateway_gets_time_to_restart() {
        let mut requests = AnonymousRequests::default();
        requests.saw_gateway(MacAddr([2; 6]));
        assert_eq!(requests.next_destination(Instant::ZERO), Some(MacAddr([2; 6])));
        assert_eq!(broadcasts(&mut requests), [15, 30, 60, 90]);
    }
}
