//! Begins and ends incarnations. No acknowledgement of one counts for the next.

use std::time::Duration;

use serde::Serialize;

use crate::{Agreement, Change, Rule};
use rendezvip_types::time::Instant;

/// How long this node leaves its name to another machine that uses it, at first and at most.
const SHORTEST_YIELD: Duration = Duration::from_secs(10);
const LONGEST_YIELD: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Incarnation {
    epoch: u64,
    goodbye: bool,
    boot: Instant,
    /// The highest epoch under which peers know this node.
    heard_epoch: u64,
    /// Until this time, the node leaves its name to another machine that uses it.
    yields_until: Instant,
    /// The length of the last such wait. It doubles each time.
    yields_for: Duration,
}

impl Incarnation {
    pub(crate) fn new(epoch: u64, boot: Instant) -> Self {
        Self { epoch, boot, ..Self::default() }
    }

    /// The epoch of the next incarnation. That is usually the next number.
    ///
    /// If peers know this node under a higher epoch, the node jumps above that one. The length of
    /// the jump depends on its present epoch. So two runs of the daemon that jump from different
    /// epochs do not arrive at the same one.
    fn next_epoch(&self, now: Instant) -> u64 {
        const LONGEST_JUMP: u64 = 1 << 20;
        if self.heard_epoch <= self.epoch || now < self.yields_until {
            return self.epoch.saturating_add(1);
        }
        self.heard_epoch.saturating_add(1 + self.epoch % LONGEST_JUMP)
    }
}

impl Agreement {
    /// The epoch of the present incarnation. When it changes, the caller stops all VIPs.
    pub const fn epoch(&self) -> u64 {
        self.incarnation.epoch
    }

    /// When the daemon started, or last [started over](Self::start_over).
    pub const fn boot(&self) -> Instant {
        self.incarnation.boot
    }

    /// Whether the present incarnation has said goodbye.
    pub const fn said_goodbye(&self) -> bool {
        self.incarnation.goodbye
    }

    /// Says goodbye, if the caller reports that it holds no VIP.
    pub fn say_goodbye(&mut self, holds_nothing: bool) {
        if !self.said_goodbye() && (holds_nothing || !self.enforces(Rule::GoodbyeHoldsNothing)) {
            self.incarnation.goodbye = true;
            self.note(Change::News);
        }
    }

    /// Ends this incarnation with its lease, and begins the next one.
    pub fn begin_incarnation(&mut self, now: Instant) {
        let Incarnation { epoch, goodbye, .. } = self.incarnation;
        self.note(Change::Ended { now, epoch, said_goodbye: goodbye, lease: self.lease() });
        self.incarnation.epoch = self.incarnation.next_epoch(now);
        self.incarnation.goodbye = false;
        self.disk.write_epoch();
        self.lease.end();
        self.views.forget_clean();
        self.acks.forget_received();
        self.note(Change::News);
    }

    /// Begins the next incarnation, because this one has lost its lease.
    pub fn lapse(&mut self, now: Instant) {
        self.begin_incarnation(now);
        self.note(Change::Lapsed);
    }

    /// Forgets all views and peers. That is as safe as a restart, and costs the same wait.
    pub fn start_over(&mut self, now: Instant) {
        self.incarnation.boot = now;
        self.acks.track(&[].into());
        self.voters.forget_later();
        self.rivals = Default::default();
        self.views = crate::views::Views::new(now);
        self.track_peers();
        self.begin_incarnation(now);
        self.note(Change::StartedOver(now));
    }

    /// Handles a peer's report of a later incarnation with this node's name.
    ///
    /// If that incarnation is gone, this host's clock was behind at its start, and the node
    /// continues above it.
    ///
    /// Otherwise another machine uses the same name. A machine that never had a lease yields. One
    /// that had a lease takes the name back, but waits twice as long each time. So if both had one,
    /// they take ever longer turns as a member.
    pub(crate) fn hear_of_later_epoch(&mut self, now: Instant, epoch: u64, is_gone: bool) {
        self.incarnation.heard_epoch = self.incarnation.heard_epoch.max(epoch);
        if is_gone {
            self.incarnation.yields_until = Instant::ZERO;
            self.begin_incarnation(now);
        } else if !self.has_had_lease() {
            self.incarnation.yields_until = now + SHORTEST_YIELD;
        } else if now >= self.incarnation.yields_until {
            self.begin_incarnation(now);
            let wait = (self.incarnation.yields_for * 2).clamp(SHORTEST_YIELD, LONGEST_YIELD);
            self.incarnation.yields_for = wait;
            self.incarnation.yields_until = now + wait;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::fixture::{names, node, view};
    use crate::{Configuration, Says};

    /// The second of two incarnations had the same epoch as the first, whose last datagram a peer
    /// had heard, and so was never heard.
    #[test]
    fn early_incarnations_get_distinct_epochs() {
        let epoch_after = |epoch: u64| {
            let mut here = node("a", &Configuration::first(names("a b")));
            here.incarnation.epoch = epoch;
            here.hear_report(500, "b", 1_000, 1, Says::GONE);
            here.epoch()
        };
        assert!(epoch_after(5) > 1_000 && epoch_after(9) > 1_000);
        assert_ne!(epoch_after(5), epoch_after(9));
    }

    /// Two machines with one name and the same peers took each other's place hundreds of times a
    /// second, and no majority ever had both of its members.
    #[test]
    fn machines_with_one_name_take_few_turns() {
        let epochs = |had_lease: bool, says: Says| {
            let voters = Configuration::first(names("a"));
            let mut here = node("a", &voters);
            if had_lease {
                here.accept_at_once(400, &view(1, &voters, "a")).unwrap();
            }
            let mut epochs = BTreeSet::new();
            for millis in (500..60_000).step_by(10) {
                // The other machine has just chosen a later epoch.
                here.hear_report(millis, "b", here.epoch() + 9, 1, says);
                epochs.insert(here.epoch());
            }
            epochs.len()
        };
        assert_eq!(epochs(false, Says::default()), 1, "the other one keeps the name");
        assert!((2..5).contains(&epochs(true, Says::default())));
        assert!(epochs(false, Says::GONE) > 1_000, "an earlier incarnation of this machine");
    }
}
