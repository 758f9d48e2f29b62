//! Decides when this node's next multicast datagram is due, from times and positions alone.

use std::time::Duration;

use serde::Serialize;

use super::bursts::{Burst, Round};
use crate::sender::period::{next_period, shift_phase};
use rendezvip_types::time::Instant;

/// How often the interval between two multicast probes doubles, starting from one heartbeat.
const MAX_DOUBLINGS: u32 = 8;
/// The number of heartbeats before a peer's probe may restart this node's probes again.
const REJOIN_HEARTBEATS: u32 = 200;

/// The state of multicast, with the time of the next multicast datagram.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
enum MulticastState {
    /// The cluster is too small for multicast.
    #[default]
    Disabled,
    /// Multicast connects too few peers. The node probes it with exponential backoff.
    Probing { due: Instant },
    /// Multicast replaces the unicast heartbeats to the peers that it connects.
    InUse { due: Instant },
}

/// The role of a scheduled multicast datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The datagram asks for no reply.
    Plain,
    /// The datagram opens a burst, so the peers reply at once.
    OpensBurst,
}

/// The time of this node's next multicast datagram.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct SendSchedule {
    multicast: MulticastState,
    /// When the backoff of the probes was last reset.
    tried_since: Instant,
    /// The number of probes since `tried_since`, up to [`MAX_DOUBLINGS`].
    tries: u32,
    burst: Burst,
}

impl SendSchedule {
    /// When the next multicast datagram is due. `None` while multicast is disabled.
    pub(crate) const fn next_multicast(&self) -> Option<Instant> {
        match self.multicast {
            MulticastState::Disabled => None,
            MulticastState::Probing { due } | MulticastState::InUse { due } => Some(due),
        }
    }

    pub(crate) fn is_multicast_due(&self, now: Instant) -> bool {
        self.next_multicast().is_some_and(|due| now >= due)
    }

    pub(crate) const fn uses_multicast(&self) -> bool {
        matches!(self.multicast, MulticastState::InUse { .. })
    }

    /// Starts probing, unless multicast is enabled already.
    pub(crate) fn enable_multicast(&mut self, now: Instant) {
        if self.multicast == MulticastState::Disabled {
            self.multicast = MulticastState::Probing { due: now };
        }
    }

    pub(crate) const fn disable_multicast(&mut self) {
        self.multicast = MulticastState::Disabled;
    }

    /// Switches between using multicast and probing it. After a switch a datagram is due at once,
    /// so that the peers learn of it.
    pub(crate) fn set_multicast_works(&mut self, now: Instant, works: bool) {
        debug_assert_ne!(self.multicast, MulticastState::Disabled);
        if works == self.uses_multicast() {
            return;
        }
        self.multicast = if works {
            MulticastState::InUse { due: now }
        } else {
            MulticastState::Probing { due: now }
        };
        self.tried_since = now;
        self.tries = 0;
        self.burst = Burst::default();
    }

    /// Resets the backoff of the probes, because multicast may work now.
    pub(crate) const fn restart_probes(&mut self, now: Instant) {
        if let MulticastState::Probing { due } = &mut self.multicast {
            *due = now;
            self.tried_since = now;
            self.tries = 0;
        }
    }

    /// Restarts the probes after a peer's probe, unless they began recently. All nodes have to hear
    /// each other within a few heartbeats.
    pub(crate) fn join_probes(&mut self, now: Instant, heartbeat: Duration) {
        if now >= self.tried_since + heartbeat * REJOIN_HEARTBEATS {
            self.restart_probes(now);
        }
    }

    /// Returns the role of the multicast datagram that is due now, and schedules the next one.
    /// `own_position` is this node's position among the sorted names.
    pub(crate) fn take_turn(
        &mut self,
        now: Instant,
        round: Round,
        own_position: usize,
        are_peers_near: bool,
    ) -> Turn {
        debug_assert!(self.is_multicast_due(now));
        let is_in_use = self.uses_multicast();
        let due = match &mut self.multicast {
            MulticastState::Disabled => return Turn::Plain,
            MulticastState::Probing { due } | MulticastState::InUse { due } => due,
        };
        if let Some(next_burst) = self.burst.finish(now, round, own_position) {
            *due = next_burst.max(now + round.retry);
            return Turn::Plain;
        }
        if !is_in_use {
            *due = next_period(*due, now, round.heartbeat * (1 << self.tries));
            self.tries = MAX_DOUBLINGS.min(self.tries + 1);
            return Turn::Plain;
        }
        if round.has_bursts && are_peers_near && !self.burst.is_paused(now) {
            *due = self.burst.open(now, round, own_position);
            return Turn::OpensBurst;
        }
        *due = next_period(*due, now, round.turn_interval());
        Turn::Plain
    }

    /// Schedules an immediate reply to the burst that the peer at position `opener` has opened.
    pub(crate) fn handle_burst_opening(&mut self, now: Instant, round: Round, opener: usize) {
        if let MulticastState::InUse { due } = &mut self.multicast {
            self.burst.join(now, round, opener);
            *due = now;
        }
    }

    /// Notes a multicast datagram that opens no burst, from the peer at position `sender`.
    pub(crate) fn handle_plain_datagram(&mut self, now: Instant, round: Round, sender: usize) {
        self.burst.note_plain_datagram(now, round, sender);
    }

    /// Schedules the closing datagram once all peers have replied. They have all echoed what this
    /// node sent at `echoed_at`.
    pub(crate) fn handle_burst_reply(&mut self, now: Instant, round: Round, echoed_at: Instant) {
        if let MulticastState::InUse { due } = &mut self.multicast
            && self.burst.can_close(now, round, echoed_at)
        {
            *due = now;
        }
    }

    /// Moves this node's multicast towards its turn, which is `turns_behind` turns after the
    /// leader's datagram that has just arrived.
    pub(crate) fn align_turn(
        &mut self,
        now: Instant,
        round: Round,
        turns_behind: usize,
        nodes: usize,
    ) {
        debug_assert!(turns_behind < nodes);
        let MulticastState::InUse { due } = &mut self.multicast else { return };
        if self.burst.is_recent(now, round) {
            return;
        }
        let period = round.turn_interval();
        let turns_behind = u32::try_from(turns_behind).unwrap_or(u32::MAX);
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        *due = shift_phase(*due, now, period * turns_behind / nodes, period);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    const HEARTBEAT: Duration = Duration::from_millis(120);
    const TURNS: Round =
        Round { heartbeat: HEARTBEAT, retry: Duration::from_millis(6), has_bursts: false };
    const BURSTS: Round = Round { has_bursts: true, ..TURNS };

    fn with_multicast(works: bool) -> SendSchedule {
        let mut schedule = SendSchedule::default();
        schedule.enable_multicast(at(0));
        schedule.set_multicast_works(at(0), works);
        schedule
    }

    #[test]
    fn probes_back_off_to_a_limit() {
        let mut schedule = with_multicast(false);
        let mut now = at(0);
        for heartbeats in [1, 2, 4, 8, 16, 32, 64, 128, 256, 256] {
            assert_eq!(schedule.take_turn(now, BURSTS, 0, true), Turn::Plain);
            let next = schedule.next_multicast().unwrap();
            assert_eq!(next.since(now), HEARTBEAT * heartbeats);
            now = next;
        }
    }

    #[test]
    fn peers_restart_probes_only_rarely() {
        let mut schedule = with_multicast(false);
        schedule.take_turn(at(23_990), TURNS, 0, true);
        schedule.join_probes(at(23_999), HEARTBEAT);
        assert!(!schedule.is_multicast_due(at(24_000)));
        schedule.join_probes(at(24_000), HEARTBEAT);
        assert!(schedule.is_multicast_due(at(24_000)));
    }

    #[test]
    fn disabled_multicast_is_never_due() {
        let mut schedule = with_multicast(true);
        schedule.disable_multicast();
        schedule.restart_probes(at(1));
        schedule.handle_burst_opening(at(1), BURSTS, 0);
        assert_eq!(schedule.next_multicast(), None);
    }

    #[test]
    fn burst_closes_after_all_replies() {
        let mut schedule = with_multicast(true);
        assert_eq!(schedule.take_turn(at(100), BURSTS, 0, true), Turn::OpensBurst);
        schedule.handle_burst_reply(at(101), BURSTS, at(20));
        assert_eq!(schedule.next_multicast(), Some(at(112)), "one reply is missing");
        schedule.handle_burst_reply(at(102), BURSTS, at(100));
        assert_eq!(schedule.next_multicast(), Some(at(102)));
        assert_eq!(schedule.take_turn(at(102), BURSTS, 0, true), Turn::Plain);
        assert_eq!(schedule.next_multicast(), Some(at(186)));
    }

    #[test]
    fn distant_peers_take_even_turns() {
        let mut schedule = with_multicast(true);
        assert_eq!(schedule.take_turn(at(0), BURSTS, 1, false), Turn::Plain);
        assert_eq!(schedule.next_multicast(), Some(at(60)));
        schedule.align_turn(at(43), BURSTS, 1, 3);
        assert_eq!(schedule.next_multicast(), Some(at(63)), "a third of a round after the leader");
    }
}
