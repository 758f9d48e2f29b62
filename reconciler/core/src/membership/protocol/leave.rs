//! Leaving: a node gives its VIPs away, says goodbye once it serves nothing, and may come back.
//!
//! In: orders of the engine. Out: the eligibility that counts in views, the goodbye. Not here: stopping VIPs (`engine`).

use super::Protocol;
use crate::membership::rule::Rule;
use crate::time::Instant;

impl Protocol {
    /// Gives away all VIPs as soon as others may start them, and takes no new ones; or stops doing so.
    pub fn set_draining(&mut self, now: Instant, draining: bool) {
        if self.own.draining != draining {
            self.own.draining = draining;
            self.own.changed_at = now;
            self.tell_all();
        }
        self.own.gives_away &= draining;
        self.give_away_if_taken(now);
    }

    /// Could other nodes soon start VIPs that a member gives away? Not before the view is settled, nor while new
    /// voters are on their way to the disks: the next view counts by those, and waits for all of them.
    pub fn may_hand_over(&self) -> bool {
        self.is_settled() && !self.accepted().is_some_and(|view| self.is_outgrown(view))
    }

    /// A member keeps VIPs that nobody could start. `engine::lag` deals with members that keep a view from being
    /// settled.
    pub(super) fn give_away_if_taken(&mut self, now: Instant) {
        if self.own.draining && !self.own.gives_away && (self.lease.is_none() || self.may_hand_over()) {
            self.give_away(now);
        }
    }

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

    /// The same, but gives its VIPs away at once, because others wait for this node.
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
        let may = holds_nothing || !self.keeps(Rule::GoodbyeHoldsNothing);
        if self.own.leaving && may && !self.own.goodbye {
            self.own.goodbye = true;
            self.tell_all();
        }
    }
}
