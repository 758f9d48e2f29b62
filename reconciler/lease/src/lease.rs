//! Computes the lease from the acknowledgements of the accepted view's voters.

use std::time::Duration;

use serde::Serialize;

use crate::{Agreement, Change, Rule};
use rendezvip_types::time::Instant;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Lease {
    /// When the lease expires, which may be in the past until `lapses_at`. `None` before the first
    /// lease and after a lapse.
    until: Option<Instant>,
    /// An expired lease may be renewed until this time.
    lapses_at: Instant,
    had_lease: bool,
}

impl Lease {
    pub(crate) const fn end(&mut self) {
        self.until = None;
    }
}

impl Agreement {
    /// The end of the lease, until it has lapsed. The caller answers for no VIP after that time.
    pub const fn lease(&self) -> Option<Instant> {
        self.lease.until
    }

    /// Whether the lease has ended, and has not lapsed yet.
    pub fn is_expired(&self, now: Instant) -> bool {
        self.lease().is_some_and(|until| now >= until)
    }

    /// Whether this node has had a lease since the daemon started.
    pub const fn has_had_lease(&self) -> bool {
        self.lease.had_lease
    }

    /// Computes the lease from the acknowledgements that count for the accepted view.
    pub fn renew_lease(&mut self, now: Instant) {
        let Some(view) = self.own_view() else { return self.lease.end() };
        let acked =
            self.majority_until(view.configuration(), |it| it.ack_until.unwrap_or_default());
        // A node that is a majority by itself needs no acknowledgement.
        let mut until = acked.min(now + self.times.lease.max(self.asked_lease()));
        if !self.enforces(Rule::LeaseFollowsVoters) {
            until = until.max(self.lease().unwrap_or(until));
        }
        if self.lease().is_none() {
            if until <= now {
                return;
            }
            self.lease.had_lease = true;
            self.recorded.forget();
            self.note(Change::Leased(now));
        } else if self.is_expired(now) {
            // Renewing an expired lease restarts all VIPs, so it needs the same proof as a start.
            if until <= now || !self.is_settled() || !self.is_established(now) {
                return;
            }
        }
        // If the node asks for less than the declared lease, it may renew until that would end.
        let grace = self.times.lease.saturating_sub(self.asked_lease()).min(self.lapse_delay());
        let is_shorter = self.lease().is_some_and(|previous| until < previous);
        let earliest = if is_shorter { Instant::ZERO } else { self.lease.lapses_at };
        self.lease.until = Some(until);
        self.lease.lapses_at = earliest.max(until + grace);
        self.note(Change::Deadline(until));
    }

    /// Ends the incarnation if its lease has lapsed, and returns whether it has.
    pub fn notice_lapse(&mut self, now: Instant) -> bool {
        if !self.is_expired(now) || !self.poll_deadline(now, self.lease.lapses_at) {
            return false;
        }
        if !self.enforces(Rule::LapseIsFinal) {
            self.lease.end();
            return false;
        }
        self.lapse(now);
        true
    }

    /// Extends deadlines after this node has stalled, because the silence of peers during the stall
    /// means nothing. With `keeps_lease`, the lease does not lapse before `replies_due`.
    pub fn excuse_stall(
        &mut self,
        now: Instant,
        stall: Duration,
        replies_due: Instant,
        keeps_lease: bool,
    ) {
        if keeps_lease {
            self.lease.lapses_at = self.lease.lapses_at.max(replies_due);
        }
        self.acks.postpone_silence(now, stall, replies_due);
    }

    /// Ends the lease after this host's clock has stopped for a while, which makes acknowledgements
    /// seem younger than they are.
    pub(crate) fn wake_from_freeze(&mut self, now: Instant) {
        self.acks.distrust_clock();
        if let Some(until) = self.lease() {
            self.lease.until = Some(until.min(now));
            self.lease.lapses_at = now;
            self.note(Change::Frozen(now));
            self.note(Change::Deadline(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{EPOCH, at, names, node, view};
    use crate::{Configuration, Says};

    /// After a stall, the node has some time to ask for its lease. An old ack that waited in the
    /// socket must not take that time away.
    #[test]
    fn late_ack_hastens_no_lapse() {
        let voters = Configuration::first(names("a b c"));
        let mut here = node("a", &voters);
        here.accept_at_once(500, &view(1, &voters, "a b c")).unwrap();
        let [first, second] =
            [500, 501].map(|it| here.number_datagram(at(it), &here.statement(at(it))));
        here.hear_report(502, "b", EPOCH, first, Says::ACK);
        here.excuse_stall(at(599), Duration::from_millis(50), at(630), true);
        here.hear_report(599, "b", EPOCH, second, Says::ACK);
        assert_eq!((here.lease(), here.lease.lapses_at), (Some(at(601)), at(630)));
    }
}
