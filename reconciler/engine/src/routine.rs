//! Routine steps save CPU time: while heartbeats only repeat themselves, a step renews the lease,
//! sends what is due, and decides nothing. All other steps are full steps.
//!
//! Safety does not depend on this file. A routine step can only delay a decision, and never extends
//! a lease further than a full step would.

use std::time::Duration;

use super::event::Event;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::{Kind, Message};

/// The time after any news in which no step is routine. Most decisions follow from others within a
/// few heartbeats.
const AFTER_NEWS: Duration = Duration::from_secs(1);
/// Maximum time between two full steps. Some decisions have no timer, such as the notes of the
/// record.
const FULL_STEP_INTERVAL: Duration = Duration::from_millis(500);

/// The period in which steps may be routine.
#[derive(Debug, Default)]
pub(super) struct Routine {
    /// The earliest time at which a full step may begin such a period.
    not_before: Instant,
    /// The end of the present period, if there is one.
    until: Option<Instant>,
    full_steps: u64,
}

impl Routine {
    pub(crate) fn is_allowed(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Ends the period, because something happened that decisions may follow from.
    pub(crate) fn interrupt(&mut self, now: Instant) {
        self.not_before = now + AFTER_NEWS;
        self.until = None;
    }

    /// Allows routine steps after an uneventful full step, until `latest_end` at most.
    pub(crate) fn end_full_step(&mut self, now: Instant, is_uneventful: bool, latest_end: Instant) {
        self.full_steps += 1;
        if !is_uneventful {
            self.interrupt(now);
        } else if now >= self.not_before {
            self.until = Some(latest_end.min(now + FULL_STEP_INTERVAL));
        }
    }

    pub(crate) const fn full_steps(&self) -> u64 {
        self.full_steps
    }
}

/// Whether an event of this kind leaves routine steps allowed. For a heartbeat, that also depends
/// on its content.
pub(super) const fn may_be_routine(event: &Event) -> bool {
    matches!(
        event,
        Event::Tick
            | Event::Heartbeat(_)
            | Event::Backlog(_)
            | Event::Gossip { .. }
            | Event::Frame { .. }
            | Event::Load(_)
            | Event::HeartbeatWanted(_)
    )
}

/// Whether a heartbeat has a message that a decision waits for.
pub(super) fn has_urgent_message(heartbeat: &Heartbeat) -> bool {
    heartbeat.gossip.iter().any(|message| match Message::of(message) {
        Message::Known(
            Kind::Number
            | Kind::Path
            | Kind::Level
            | Kind::History
            | Kind::Connections
            | Kind::Services,
            _,
        ) => false,
        Message::Known(Kind::Copies | Kind::Hosts, _) => false,
        Message::Known(..) => true,
        Message::Gossip(_) | Message::Unknown => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    #[test]
    fn news_delays_routine_steps() {
        let mut routine = Routine::default();
        routine.interrupt(at(0));
        routine.end_full_step(at(999), true, Instant::NEVER);
        assert!(!routine.is_allowed(at(999)));
        routine.end_full_step(at(1_000), true, Instant::NEVER);
        assert!(routine.is_allowed(at(1_499)));
        assert!(!routine.is_allowed(at(1_500)));
    }
}
