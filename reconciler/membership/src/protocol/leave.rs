//! Handles draining and leaving: a node gives its VIPs away, says goodbye once it serves nothing,
//! and may rejoin later.

use super::Protocol;
use crate::rule::Rule;
use rendezvip_types::time::Instant;

impl Protocol {
    /// Starts or ends a drain. A draining node takes no new VIPs, and gives its own away as soon as
    /// peers may start them.
    pub fn set_draining(&mut self, now: Instant, draining: bool) {
        if self.own.draining != draining {
            self.own.draining = draining;
            self.own.changed_at = now;
            self.tell_all();
        }
        if !draining {
            self.own.gives_away = false;
        }
        self.give_away_when_ready(now);
    }

    /// Whether peers could soon start the VIPs that this node gives away. They cannot before the
    /// view is settled, nor while new voters are being written, because the next view waits for all
    /// disks.
    pub fn may_hand_over(&self) -> bool {
        self.is_settled() && !self.accepted().is_some_and(|view| self.has_later_voters_than(view))
    }

    /// Gives the VIPs of a draining node away, unless no peer could start them yet. The engine
    /// deals with members that keep a view from settling.
    pub(super) fn give_away_when_ready(&mut self, now: Instant) {
        if self.own.draining
            && !self.own.gives_away
            && (self.lease.is_none() || self.may_hand_over())
        {
            self.give_away(now);
        }
    }

    /// Reports an empty eligibility from now on, so the next view assigns this node no VIP.
    pub(super) fn give_away(&mut self, now: Instant) {
        self.own.gives_away = true;
        self.own.changed_at = now;
        self.tell_all();
    }

    /// Drains, and says goodbye as soon as it serves nothing.
    pub fn leave(&mut self, now: Instant) {
        self.own.leaving = true;
        self.set_draining(now, true);
    }

    /// Leaves without waiting until peers can start the VIPs, because the peers are waiting for
    /// this node.
    pub fn leave_at_once(&mut self, now: Instant) {
        self.leave(now);
        self.give_away(now);
    }

    /// Is this node leaving?
    pub const fn is_leaving(&self) -> bool {
        self.own.leaving
    }

    /// Comes back after a goodbye, as a new incarnation.
    pub fn rejoin(&mut self, now: Instant) {
        self.own.leaving = false;
        self.set_draining(now, false);
        if self.own.goodbye {
            self.begin_incarnation(now);
        }
    }

    /// A leaving node says goodbye once the engine serves nothing.
    pub fn say_goodbye_if_leaving(&mut self, holds_nothing: bool) {
        let may_say_goodbye = holds_nothing || !self.enforces(Rule::GoodbyeHoldsNothing);
        if self.own.leaving && may_say_goodbye && !self.own.goodbye {
            self.own.goodbye = true;
            self.tell_all();
        }
    }
}
