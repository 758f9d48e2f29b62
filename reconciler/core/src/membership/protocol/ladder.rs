//! Adapts the lease duration (L). Each node asks for the shortest lease that its recent stalls,
//! losses and round trips allow. The possible durations are the rungs of a ladder. The file also
//! derives the time after which a peer is silent (D) from the peer's lease.
//!
//! Each datagram names the L that counts for it, and D for a peer outlasts every L that the peer
//! named. So each node changes its own L from one datagram to the next, and needs no vote. Nodes of
//! earlier builds follow, too.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Protocol;
use crate::membership::peer::Peer;
use crate::membership::round_trips::NEAR;
use crate::membership::rule::Rule;
use crate::membership::timing::Timing;
use crate::time::Instant;

/// The lease durations, in per cent of a heartbeat. The cluster's `patience` cuts off the upper
/// ones.
const RUNGS: [u32; 12] =
    [107, 165, 270, 400, 650, 1_000, 1_600, 2_500, 4_000, 7_000, 15_000, 30_000];
/// The rung of a node that multicast connects with all others.
const MULTICAST_RUNG: usize = 0;
/// The lowest rung without multicast.
const UNICAST_RUNG: usize = 1;
/// The highest rung to which a single event leads. Short stalls come from a busy host and recur;
/// long ones are snapshots and migrations.
const SINGLE_EVENT_RUNG: usize = 3;

/// How long the view must stay the same before a node goes below [`UNICAST_RUNG`]. Faults rarely
/// come alone.
const STABLE_VIEW: Duration = Duration::from_secs(10);

/// A series of events that the next lower rung would not have survived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strain {
    /// Number of events.
    pub count: u32,
    /// The time from the first event to the last.
    pub span: Duration,
    /// An event before this time continues the series.
    pub ends: Instant,
    /// The node stays on this rung, or above it, until this time.
    pub held_until: Instant,
}

impl Strain {
    /// Events that are further apart are not frequent.
    const GAP: Duration = Duration::from_secs(2 * 3_600);
    /// Events that are closer together are one.
    const SAME: Duration = Duration::from_secs(1);
    /// The number of events that counts as frequent. One backup pauses a guest twice: for the
    /// snapshot, and for its removal.
    const FREQUENT: u32 = 3;
    /// The shortest time for which a rung is held.
    const SHORTEST: Duration = Duration::from_secs(15 * 60);
    /// The longest time for which a rung is held.
    const LONGEST: Duration = Duration::from_secs(2 * 24 * 3_600);

    /// Converts the instants to another clock.
    #[must_use]
    pub fn with_clock(self, convert: impl Fn(Instant) -> Instant) -> Self {
        Self { ends: convert(self.ends), held_until: convert(self.held_until), ..self }
    }

    /// The part of the series that is worth a write to disk: a capped count, and the minute of
    /// `ends`. A lossy network has an event every second.
    fn trend(&self) -> (u32, u64) {
        (self.count.min(Self::FREQUENT), self.ends.as_micros() / 60_000_000)
    }

    /// Counts an event. A frequent one holds the rung for four times as long as the series has
    /// lasted.
    fn note(&mut self, now: Instant, holds_at_once: bool) {
        if now >= self.ends.max(self.held_until) {
            *self = Self { count: 1, ends: now + Self::GAP, ..Self::default() };
        }
        let since_last = (now + Self::GAP).since(self.ends);
        if since_last >= Self::SAME {
            self.count = self.count.saturating_add(1);
            self.span += since_last;
            self.ends = now + Self::GAP;
        }
        let hold = match self.count {
            Self::FREQUENT.. => self.span.saturating_mul(4).clamp(Self::SHORTEST, Self::LONGEST),
            _ if holds_at_once => Self::SHORTEST,
            _ => Duration::ZERO,
        };
        self.held_until = self.held_until.max(now + hold);
    }
}

/// How a node chooses its lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum Tuning {
    /// The repository declares the heartbeat, which determines the lease.
    #[default]
    Declared,
    /// `profile: fast`: only multicast decides.
    Fast,
    /// The node adapts its lease, up to this duration.
    UpTo(Duration),
}

/// The reason for a node's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The repository declares the heartbeat or the profile.
    Declared,
    /// Nothing speaks against the shortest lease.
    Calm,
    /// Heartbeats use unicast.
    NoMulticast,
    /// A voter that the node needs after one failure is far away.
    RoundTrip,
    /// The host stalled, or packets were lost, once or twice.
    Recent,
    /// The host stalls, or packets are lost, again and again.
    Frequent,
    /// The lease of a pair outlasts a push to the git server.
    Push,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Declared => "set in the Cluster",
            Self::Calm => "calm host",
            Self::NoMulticast => "heartbeats without multicast",
            Self::RoundTrip => "long round trip to a voter",
            Self::Recent => "a recent stall or packet loss",
            Self::Frequent => "frequent stalls or packet loss",
            Self::Push => "time for a push to git",
        })
    }
}

/// The place of this node on the ladder.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Ladder {
    pub tuning: Tuning,
    /// The lease in the next datagrams, if it is not that of the timing.
    asked: Option<Duration>,
    /// The round trip that the requested lease allows for.
    round_trip: Duration,
    strains: [Strain; RUNGS.len()],
    is_unsaved: bool,
    /// The lease does not grow before this time, because a returning node is acknowledged only
    /// after the longest lease in use.
    rises_at: Instant,
    /// Since when multicast connects this node with all that it hears.
    connected_since: Option<Instant>,
}

impl Protocol {
    /// The longest time from the end of a lease to its lapse.
    pub fn lapse_delay(&self) -> Duration {
        let is_fixed = self.ladder.tuning == Tuning::Declared;
        if is_fixed { Duration::ZERO } else { self.timing.lease - self.timing.close().lease }
    }

    /// Sets how this node chooses its lease.
    pub fn set_tuning(&mut self, now: Instant, tuning: Tuning) {
        if self.ladder.tuning != tuning {
            self.ladder.tuning = tuning;
            self.adapt_lease(now);
        }
    }

    /// The strain of each rung, if it changed.
    pub fn take_strains(&mut self) -> Option<Vec<Strain>> {
        if !self.ladder.is_unsaved {
            return None;
        }
        self.ladder.is_unsaved = false;
        Some(self.ladder.strains.to_vec())
    }

    /// Restores the strains that an earlier run of the daemon saved. A clock that was set since
    /// then extends none beyond its limit.
    pub fn restore_strains(&mut self, now: Instant, strains: &[Strain]) {
        for (own, saved) in self.ladder.strains.iter_mut().zip(strains) {
            let ends = saved.ends.min(now + Strain::GAP);
            let held_until = saved.held_until.min(now + Strain::LONGEST);
            *own = Strain {
                ends,
                held_until,
                span: saved.span.min(Strain::LONGEST),
                count: saved.count,
            };
        }
    }

    /// The lease that this node asks for now.
    pub fn asked_lease(&self) -> Duration {
        self.ladder.asked.unwrap_or(self.timing.lease)
    }

    /// The time after which peers declare this node dead once the view is stable, and the reason.
    pub fn failover_time(&self, now: Instant) -> (Duration, Cause) {
        let (lease, cause) = self.choose_lease(now, true);
        (self.silence_of(lease), cause)
    }

    /// The times that count for what this node sends now.
    pub(super) fn times(&self) -> Timing {
        let lease = self.asked_lease();
        let base = if lease < self.timing.lease { self.timing.close() } else { self.timing };
        Timing {
            lease,
            risk: base.risk + self.ladder.round_trip.min(lease.saturating_sub(base.risk) * 3 / 4),
            ..base
        }
    }

    /// Remaining validity of a peer's acknowledgement when this node asks for a new one. Its disk
    /// may not have a longer lease yet.
    pub(super) fn slack_of(&self, times: &Timing, peer: &Peer) -> Duration {
        let granted = Duration::from_micros(peer.reported.longest.into()).max(self.timing.lease);
        times.lease.min(granted).saturating_sub(times.risk)
    }

    fn rung_for(&self, lease: Duration) -> usize {
        RUNGS
            .iter()
            .position(|percent| self.timing.heartbeat * *percent / 100 >= lease)
            .unwrap_or(RUNGS.len() - 1)
    }

    /// The lease to ask for: the ladder's rung, or a longer one if the tie-breaker needs time for a
    /// push.
    fn choose_lease(&self, now: Instant, is_view_stable: bool) -> (Duration, Cause) {
        let (lease, cause) = self.choose_rung(now, is_view_stable);
        match self.tie_lease(lease) {
            Some(for_push) if for_push > lease => (for_push, Cause::Push),
            _ => (lease, cause),
        }
    }

    /// The lowest rung that the transport, the round trips and the recent stalls all allow.
    pub(super) fn choose_rung(&self, now: Instant, is_view_stable: bool) -> (Duration, Cause) {
        let ladder = &self.ladder;
        let is_connected = ladder.connected_since.is_some();
        let longest = match ladder.tuning {
            Tuning::Fast if is_connected => return (self.timing.close().lease, Cause::Declared),
            Tuning::Declared | Tuning::Fast => return (self.timing.lease, Cause::Declared),
            Tuning::UpTo(longest) => longest.max(self.timing.lease),
        };
        let mut rung = UNICAST_RUNG;
        let mut cause = Cause::NoMulticast;
        if is_connected && is_view_stable {
            rung = MULTICAST_RUNG;
            cause = Cause::Calm;
        }
        if !ladder.round_trip.is_zero() {
            let needed =
                self.rung_for(self.timing.risk + ladder.round_trip + self.timing.stall * 2);
            if needed > rung {
                rung = needed;
                cause = Cause::RoundTrip;
            }
        }
        if let Some(held) = ladder.strains.iter().rposition(|strain| now < strain.held_until)
            && held > rung
        {
            rung = held;
            cause = if ladder.strains[held].count < Strain::FREQUENT {
                Cause::Recent
            } else {
                Cause::Frequent
            };
        }
        let lease = self.timing.heartbeat * RUNGS[rung] / 100;
        (lease.min(longest), cause)
    }

    /// Chooses the lease for the next datagrams. No datagram of this step may be composed yet.
    pub(super) fn adapt_lease(&mut self, now: Instant) {
        let connected = |peer: &Peer| {
            peer.goodbye || !self.is_heard(now, peer) || self.is_served_by_multicast(now, peer)
        };
        if self.schedule.uses_multicast() && self.peers.values().all(connected) {
            self.ladder.connected_since.get_or_insert(now);
        } else {
            self.ladder.connected_since = None;
        }
        self.ladder.round_trip = self.needed_round_trip(now);
        let before = self.asked_lease();
        let (mut lease, _) = self.choose_lease(now, now >= self.current.accepted_at + STABLE_VIEW);
        if now < self.ladder.rises_at {
            lease = lease.min(before.max(self.timing.lease));
        }
        if lease < before && before > self.timing.lease {
            self.shorten_to(now, lease.max(self.timing.lease));
        }
        self.ladder.asked = if lease == self.timing.lease { None } else { Some(lease) };
    }

    /// Limits earlier acknowledgements to a shorter lease. Peers learn of that lease now, and may
    /// then forget the longer one.
    pub(super) fn shorten_to(&mut self, now: Instant, lease: Duration) {
        self.ladder.asked = None;
        if !self.keeps(Rule::ShorterFromNowOn) {
            return;
        }
        for peer in self.peers.values_mut() {
            peer.ack_until = peer.ack_until.map(|until| until.min(now + lease));
            peer.echo_until = peer.echo_until.map(|until| until.min(now + lease));
        }
        self.sent_log.shorten(lease);
    }

    /// The round trip to the furthest voter that this node needs if the nearest one fails.
    pub(super) fn needed_round_trip(&self, now: Instant) -> Duration {
        let is_far = |peer: &Peer| peer.round_trips.typical() > NEAR;
        if !matches!(self.ladder.tuning, Tuning::UpTo(_)) || !self.peers.values().any(is_far) {
            return Duration::ZERO;
        }
        let mut times: Vec<Duration> =
            self.heard(now).map(|peer| peer.round_trips.typical()).collect();
        times.sort_unstable();
        let needed = times.get(self.peers.len().div_ceil(2)).or(times.last());
        needed.copied().filter(|time| *time > NEAR).unwrap_or_default()
    }

    /// Lengthens the lease if a quorum's confirmation came late. `age` is how old the previous
    /// confirmation had become.
    pub(super) fn note_confirmation_age(&mut self, now: Instant, age: Duration) {
        let Tuning::UpTo(most) = self.ladder.tuning else { return };
        let Timing { heartbeat, retry, risk, settle, .. } = self.timing;
        let is_connected = self.ladder.connected_since.is_some_and(|since| now >= since + settle);
        let (usual, interval) = if is_connected {
            (self.timing.close().risk + retry / 2, self.multicast_interval())
        } else {
            (risk + retry * 2, heartbeat)
        };
        if age <= usual + self.ladder.round_trip {
            return;
        }
        // The same stall may begin later between two heartbeats next time.
        let has_expired = age >= self.asked_lease();
        let wanted = if has_expired { age + interval } else { age + age / 8 };
        let rung = self.rung_for(wanted);
        if rung > SINGLE_EVENT_RUNG && wanted > most {
            return;
        }
        if (has_expired || self.lost_quorum_recently(now)) && now >= self.ladder.rises_at + settle {
            self.ladder.rises_at = now + settle;
        }
        for strain in &mut self.ladder.strains[..=rung] {
            let before = strain.trend();
            strain.note(now, rung <= SINGLE_EVENT_RUNG);
            self.ladder.is_unsaved |= strain.trend() != before;
        }
        self.adapt_lease(now);
    }

    fn is_multicast_lease(&self, lease: Duration) -> bool {
        self.ladder.tuning != Tuning::Declared
            && !lease.is_zero()
            && lease <= self.timing.close().lease
    }

    /// The time after which a peer that asks for this lease is silent (D).
    pub(super) fn silence_of(&self, lease: Duration) -> Duration {
        let close = self.timing.close();
        let is_close = self.is_multicast_lease(lease) && self.keeps(Rule::LeasesAreTold);
        if is_close {
            lease + (close.silence - close.lease)
        } else {
            self.silence_outlasting(lease)
        }
    }

    /// Time without a datagram after which this node asks the peer.
    pub(super) fn late_after(&self, peer: &Peer) -> Duration {
        let is_close = self.is_multicast_lease(peer.contact.lease);
        if is_close {
            self.multicast_interval() + self.timing.heartbeat * 12 / 100
        } else {
            self.timing.late
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minutes(count: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(count * 60)
    }

    #[test]
    fn nightly_backup_holds_no_rung() {
        let mut strain = Strain::default();
        for minute in (1..30).flat_map(|day| [day * 1_440, day * 1_440 + 20]) {
            strain.note(minutes(minute), false);
            assert!(strain.held_until <= minutes(minute), "{strain:?}");
        }
    }

    #[test]
    fn hourly_pauses_hold_for_days() {
        let mut strain = Strain::default();
        let mut is_unprepared = |hour: u64| {
            let is_over = minutes(hour * 60) >= strain.held_until;
            strain.note(minutes(hour * 60), false);
            is_over
        };
        assert_eq!((1..100).filter(|hour| is_unprepared(*hour)).collect::<Vec<_>>(), [1, 2, 3]);
        assert!(!is_unprepared(99 + 47));
        assert!(is_unprepared(99 + 47 + 48), "two calm days are over");
        assert_eq!(strain.count, 1);
    }

    #[test]
    fn one_bad_minute_holds_briefly() {
        let mut strain = Strain::default();
        for second in 0..60 {
            strain.note(minutes(1) + Duration::from_secs(second), false);
        }
        assert!((minutes(16)..=minutes(17)).contains(&strain.held_until), "{strain:?}");
    }
}
