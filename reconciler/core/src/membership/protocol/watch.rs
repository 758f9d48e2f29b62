//! The close watch: shorter leases while all nodes hear each other twice in a heartbeat, none of them is late, and no member
//! comes or goes.
//!
//! In: the accepted view, the peers that multicast connects, stalls, late acknowledgements. Out: L for the next datagrams, D for a peer.
//! Not here: the durations (`timing`).
//!
//! Each datagram names the L that counts for it, and D for a peer outlasts every L that the peer named. So each node
//! changes its own L from one datagram to the next, and needs neither a vote nor a disk: all disks keep the longer L, and
//! nodes of earlier builds too. A node that stalls goes over to the longer L before the next stall can cost its lease.

use std::time::Duration;

use serde::Serialize;

use super::Protocol;
use crate::membership::peer::Peer;
use crate::membership::rule::Rule;
use crate::membership::timing::Timing;
use crate::time::Instant;

/// How long the view must stay the same before the watch becomes close. Faults rarely come alone, and the next one would often cost
/// the shorter lease only.
const CALM: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// For how long a node keeps the longer lease, because it stalled or questions about its lease got lost. The time doubles if that
/// happens again within a day. So a host that stalls every hour loses few leases to the shorter one.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Strain {
    until: Instant,
    lasts: Duration,
}

impl Strain {
    const SHORTEST: Duration = Duration::from_secs(10 * 60);

    fn renew(&mut self, now: Instant) {
        if now >= self.until {
            let doubled = if now < self.until + DAY { self.lasts * 2 } else { Duration::ZERO };
            self.lasts = doubled.clamp(Self::SHORTEST, DAY);
        }
        self.until = now + self.lasts;
    }
}

/// When a node asks for the shorter lease, if multicast connects it with all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Closeness {
    /// The repository declares the heartbeat, which determines the lease.
    Never,
    /// While the members stay the same and this node was not late.
    WhileCalm,
    /// With `profile: fast`.
    Always,
}

impl Protocol {
    /// The longest time from the end of a lease to its lapse.
    pub fn lapse_delay(&self) -> Duration {
        if self.closeness == Closeness::Never { Duration::ZERO } else { self.timing.lease - self.timing.close().lease }
    }

    /// Sets when this node may ask for the shorter lease.
    pub fn set_closeness(&mut self, closeness: Closeness) {
        self.closeness = closeness;
        self.pace.is_close &= closeness != Closeness::Never;
    }

    /// Does this node ask for the shorter lease?
    pub const fn watches_closely(&self) -> bool {
        self.pace.is_close
    }

    /// The times that count for what this node sends now.
    pub(super) fn times(&self) -> Timing {
        if self.pace.is_close { self.timing.close() } else { self.timing }
    }

    /// Decides whether the watch is close from now on. No datagram of this step may be composed yet.
    pub(super) fn watch(&mut self, now: Instant) {
        let connected = |peer: &Peer| peer.goodbye || !self.is_heard(now, peer) || self.is_reached(now, peer);
        let may_be_close = match self.closeness {
            Closeness::Never => false,
            Closeness::WhileCalm => now >= self.pace.strain.until && now >= self.current.accepted_at + CALM,
            Closeness::Always => true,
        };
        self.pace.is_close = may_be_close && self.pace.group.is_used && self.peers.values().all(connected);
    }

    /// This node was late, or nobody answered its questions in time. That happens again.
    pub(super) fn strain(&mut self, now: Instant) {
        if self.closeness == Closeness::WhileCalm {
            self.pace.is_close = false;
            self.pace.strain.renew(now);
        }
    }

    /// Is the lease so near its end that more than one question was lost, or this node slept?
    pub(super) fn is_strained(&self, now: Instant) -> bool {
        let risk = self.times().slack().saturating_sub(self.timing.retry * 2);
        self.lease.is_some_and(|until| now >= until.before(risk))
    }

    fn is_close_lease(&self, lease: Duration) -> bool {
        self.closeness != Closeness::Never && lease == self.timing.close().lease
    }

    /// D for a peer that names this lease.
    pub(super) fn silence_of(&self, lease: Duration) -> Duration {
        let is_close = self.is_close_lease(lease) && self.keeps(Rule::LeasesAreTold);
        if is_close { self.timing.close().silence } else { self.outlasting(lease) }
    }

    /// Time without a datagram after which this node asks the peer.
    pub(super) fn late_of(&self, peer: &Peer) -> Duration {
        if self.is_close_lease(peer.contact.lease) { self.timing.close().late } else { self.timing.late }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hourly_stalls_meet_few_short_leases() {
        let hours = |count: u64| Instant::ZERO + Duration::from_secs(count * 60 * 60);
        let mut strain = Strain::default();
        let mut short = |hour: u64| {
            let is_short = hours(hour) >= strain.until;
            strain.renew(hours(hour));
            is_short
        };
        assert_eq!((1..100).filter(|hour| short(*hour)).collect::<Vec<_>>(), [1, 2, 3, 4]);
        assert!(short(200), "four quiet days are over");
        assert_eq!(strain.lasts, Strain::SHORTEST);
    }
}
