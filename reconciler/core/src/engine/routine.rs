//! Routine steps: while heartbeats only repeat themselves, a step renews the lease, sends what is due, and decides nothing.
//!
//! In: events, timers, whether the protocol is calm. Out: whether a step is routine. Not here: the decisions
//! (`engine`), what a peer repeats (`peer`).
//!
//! A node wakes with cold caches, so each line of code that a step passes costs CPU time. Safety does not depend on
//! this file: a routine step only delays decisions, and no lease outlasts it.

use std::time::Duration;

use super::Engine;
use super::action::Action;
use super::event::Event;
use super::timer::Timer;
use crate::membership::heartbeat::Heartbeat;
use crate::time::Instant;
use crate::wire::extension::{Kind, Message};

/// For so long after any news, no step is routine. Most decisions follow from others within a few heartbeats.
const AFTER_NEWS: Duration = Duration::from_secs(1);
/// Maximum time between two steps that decide. Some decisions have no timer, such as the notes of the record.
const REVIEW: Duration = Duration::from_millis(500);

/// When steps may be routine.
#[derive(Debug, Default)]
pub(super) struct Routine {
    from: Instant,
    until: Instant,
    /// Number of steps that decided.
    pub reviews: u64,
}

impl Routine {
    /// Something happened that decisions may follow from.
    pub fn interrupt(&mut self, now: Instant) {
        (self.from, self.until) = (now + AFTER_NEWS, Instant::ZERO);
    }
}

/// Whether an event of this kind may be routine. The content of a heartbeat decides about itself.
pub(super) const fn may_be_routine(event: &Event) -> bool {
    matches!(event, Event::Tick | Event::Heartbeat { .. } | Event::Frame { .. } | Event::Load(_))
}

/// Whether a heartbeat has a message that a decision waits for.
pub(super) fn has_urgent_message(heartbeat: &Heartbeat) -> bool {
    heartbeat.gossip.iter().any(|message| match Message::of(message) {
        Message::Known(Kind::Number | Kind::Level | Kind::History | Kind::Connections | Kind::Services, _) => false,
        Message::Known(..) => true,
        Message::Gossip(_) | Message::Unknown => false,
    })
}

impl Engine {
    /// Number of steps that were not routine.
    pub const fn reviews(&self) -> u64 {
        self.routine.reviews
    }

    /// Can the rest of this step be left out, after its event?
    pub(super) fn is_routine(&self, now: Instant) -> bool {
        now < self.routine.until && self.protocol.is_calm(now) && now < self.timers.next_except(Timer::Protocol)
    }

    /// The rest of a routine step.
    pub(super) fn keep_up(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.protocol.keep_up(now);
        self.send(now, actions);
        self.timers.set(Timer::Protocol, self.protocol.due());
        self.set_due(now);
    }

    /// Comes last in a step that decides.
    pub(super) fn end_review(&mut self, now: Instant, actions: &[Action]) {
        self.routine.reviews += 1;
        let is_idle = self.protocol.is_idle(now) && self.vips.starting().is_empty() && self.absences.by_node.is_empty();
        let only_sends =
            actions.iter().all(|it| matches!(it, Action::Send(_) | Action::Multicast(_) | Action::Transmit(_)));
        if !(is_idle && only_sends) {
            self.routine.interrupt(now);
        } else if now >= self.routine.from {
            self.routine.until = self.next_link_judgement().min(now + REVIEW);
        }
    }
}
