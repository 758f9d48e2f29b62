//! Calm: nothing is to be agreed, and every heartbeat arrives in time.
//!
//! In: the view, the deadlines of `pace`, heartbeats. Out: whether [`Protocol::keep_up`] may take the place of
//! [`Protocol::advance`]. Not here: which steps do that (`engine`).

use super::Protocol;
use crate::membership::heartbeat::Heartbeat;
use crate::name::NodeName;
use crate::time::{Instant, micros};

impl Protocol {
    /// Has this node a lease by a view in which nothing is to change? Only news, or a delay, ends that.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.lease > Some(now)
            && !(self.own.draining || self.own.leaving || self.is_unsure(now) || self.tie.is_in_use())
            && self.own_view().is_some_and(|view| self.is_at_rest(now, view))
    }

    /// Is nothing late: no peer, no acknowledgement, and no step of this node?
    pub fn is_calm(&self, now: Instant) -> bool {
        now < self.pace.calm_until && now <= self.pace.due + self.timing.stall && self.lease > Some(now)
    }

    /// Does the heartbeat say the same as the peer's last one, apart from counters and the messages of the engine?
    pub fn is_repeat(&self, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) -> bool {
        let Some(peer) = self.peers.get(from).filter(|peer| peer.contact.silent_since.is_none()) else { return false };
        (peer.epoch, micros(peer.contact.lease)) == (epoch, heartbeat.lease.into()) && peer.is_repeated_by(heartbeat)
    }

    /// All that [`Protocol::advance`] does while the node is idle and calm.
    pub fn keep_up(&mut self, now: Instant) {
        self.renew_lease(now);
        self.notice_company(now);
    }
}
