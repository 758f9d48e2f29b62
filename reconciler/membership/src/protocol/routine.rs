//! Recognises routine steps, in which nothing is to be agreed and every heartbeat arrives on time.
//! The engine may then call the cheap [`Protocol::routine_step`] instead of [`Protocol::advance`].

use super::Protocol;
use crate::heartbeat::Heartbeat;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Protocol {
    /// Whether this node has a lease, and its view needs no change. Only new information or a delay
    /// ends this state.
    pub fn is_steady_state(&self, now: Instant) -> bool {
        let is_departing = self.own.draining || self.own.leaving;
        let uses_tie_breaker = self.tie.is_in_use() || self.borrowed.is_some();
        self.lease > Some(now)
            && !is_departing
            && !uses_tie_breaker
            && !self.lost_quorum_recently(now)
            && self.own_view().is_some_and(|view| self.needs_no_change(now, view))
    }

    /// Whether all heartbeats, all acknowledgements and this node's own steps are on time.
    pub fn is_on_time(&self, now: Instant) -> bool {
        self.on_time_until.is_some_and(|until| now < until)
            && now <= self.due + self.timing.stall
            && self.lease > Some(now)
    }

    /// Does the heartbeat say the same as the peer's last one, apart from counters and the messages
    /// of the engine?
    pub fn is_repeat(&self, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) -> bool {
        let Some(peer) = self.peers.get(from).filter(|peer| peer.contact.silent_since.is_none())
        else {
            return false;
        };
        peer.epoch == epoch
            && peer.contact.lease == heartbeat.asked_lease()
            && peer.is_repeated_by(heartbeat)
    }

    /// Does what remains of [`Protocol::advance`] while [`Protocol::is_steady_state`] and
    /// [`Protocol::is_on_time`] hold.
    pub fn routine_step(&mut self, now: Instant) {
        self.renew_lease(now);
        self.update_alone(now);
    }
}
