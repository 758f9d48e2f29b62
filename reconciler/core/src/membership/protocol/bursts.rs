//! Bursts: three nodes exchange the multicast of one round at once, and sleep until the next.
//!
//! In: multicast of the peers, time. Out: when this node's next multicast is due, and whether it opens a burst. Not here: its content,
//! and the turns of larger clusters (`multicast`).
//!
//! One node opens, both others reply, and the first one closes with a datagram that acknowledges both replies. The next node by name
//! opens the next burst. Four datagrams in two thirds of a heartbeat are as many as with turns, and acknowledgements get no older. But
//! a node wakes from a long sleep once a round instead of three times, and after a death the silence began earlier on average.
//!
//! Safety does not depend on this file.

use std::time::Duration;

use serde::Serialize;

use super::{Multicast, Protocol, Tuning};
use crate::membership::heartbeat::Flags;
use crate::name::NodeName;
use crate::time::Instant;

/// With more nodes, one closing datagram would not be a majority.
const NODES: usize = 3;
/// The longest round trip for bursts. Acknowledgements age by two of them.
pub(super) const LOCAL: Duration = Duration::from_millis(4);

/// The last burst.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Burst {
    /// When it was opened, and the place of its opener among the names.
    opened: Option<(Instant, usize)>,
    /// This node still has to reply or close.
    is_owed: bool,
}

impl Protocol {
    /// Whether all peers know bursts. Others would not reply.
    pub const fn allow_bursts(&mut self, are_known: bool) {
        self.pace.knows_bursts = are_known;
    }

    /// May this cluster have bursts?
    pub(super) fn has_bursts(&self) -> bool {
        self.pace.knows_bursts && self.peers.len() + 1 == NODES && matches!(self.ladder.tuning, Tuning::UpTo(_))
    }

    /// The longest regular interval between two multicast datagrams of a node.
    pub(super) fn multicast_interval(&self) -> Duration {
        if self.has_bursts() { self.timing.heartbeat * 2 / 3 } else { self.timing.heartbeat / 2 }
    }

    /// Maximum length of a burst. Then its opener closes it without the missing reply.
    pub(super) fn burst_limit(&self) -> Duration {
        self.timing.retry * 2
    }

    /// Does a burst set the time of the next multicast?
    pub(super) fn follows_bursts(&self, now: Instant) -> bool {
        self.pace.group.burst.opened.is_some_and(|(at, _)| now < at + self.timing.heartbeat)
    }

    /// The multicast that is due now may belong to a burst. Returns when the next one is due then, and whether this one opens the burst.
    pub(super) fn send_in_burst(&mut self, now: Instant) -> Option<(Instant, bool)> {
        let (burst, me) = (self.pace.group.burst, self.place_of(&self.me));
        if let Some((at, opener)) = burst.opened.filter(|_| burst.is_owed && self.follows_bursts(now)) {
            self.pace.group.burst.is_owed = false;
            // If the next opener fails, both others open, and each replies to the other.
            let delay = if me == (opener + 1) % NODES { Duration::ZERO } else { self.timing.retry };
            return Some((at + self.multicast_interval() + delay, false));
        }
        let is_near = self.peers.values().all(|peer| peer.round_trips.typical() <= LOCAL);
        if !(self.pace.group.is_used && self.has_bursts() && is_near) {
            return None;
        }
        self.pace.group.burst = Burst { opened: Some((now, me)), is_owed: true };
        Some((now + self.burst_limit(), true))
    }

    /// Makes a datagram the opening of a burst. The replies tell the round trips.
    pub(super) fn open_burst(&mut self, now: Instant, datagram: &mut Multicast) {
        datagram.heartbeat.flags |= Flags::BEAT;
        self.peers.values_mut().for_each(|peer| peer.round_trips.asked(now, datagram.counter));
    }

    /// A peer's multicast has arrived.
    pub(super) fn hear_in_burst(&mut self, now: Instant, from: &NodeName, opens: bool) {
        if !(self.pace.group.is_used && self.has_bursts()) {
            return;
        }
        let Burst { opened, is_owed } = self.pace.group.burst;
        let running = opened.filter(|(at, _)| now < *at + self.burst_limit());
        if opens {
            // Of two openers, all nodes count the same one.
            let (at, opener) = running.unwrap_or((now, NODES));
            self.pace.group.burst = Burst { opened: Some((at, opener.min(self.place_of(from)))), is_owed: true };
            self.pace.group.due = now;
        } else if is_owed && running.is_some_and(|(at, _)| self.peers.values().all(|peer| peer.echoed_at >= at)) {
            self.pace.group.due = now;
        }
    }
}
