//! The ladder: each node asks for the shortest lease that its recent stalls, losses and round trips allow.
//!
//! In: the age that a quorum's confirmation reached (`pauses`), round trips, the peers that multicast connects. Out: L for the next
//! datagrams with its [`Cause`], D for a peer. Not here: the other durations (`timing`).
//!
//! Each datagram names the L that counts for it, and D for a peer outlasts every L that the peer named. So each node
//! changes its own L from one datagram to the next, and needs no vote. Nodes of earlier builds follow, too.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Protocol;
use crate::membership::peer::Peer;
use crate::membership::round_trips::NEAR;
use crate::membership::rule::Rule;
use crate::membership::timing::Timing;
use crate::time::Instant;

/// The leases, in per cent of a heartbeat. The patience cuts off the upper ones.
const RUNGS: [u32; 12] = [107, 165, 270, 400, 650, 1_000, 1_600, 2_500, 4_000, 7_000, 15_000, 30_000];
/// The rung of a node that multicast connects with all others.
const CLOSE: usize = 0;
/// The lowest rung without multicast.
const PAIRS: usize = 1;
/// The highest rung to which a single event leads. Short stalls come from a busy host and recur; long ones are snapshots and migrations.
const AT_ONCE: usize = 3;

/// How long the view must stay the same before a node goes below [`PAIRS`]. Faults rarely come alone.
const CALM: Duration = Duration::from_secs(10);

/// A series of events that the next lower rung would not have survived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strain {
    /// Number of events.
    pub count: u32,
    /// Time from the first to the last.
    pub span: Duration,
    /// An event before then continues the series.
    pub ends: Instant,
    /// The node stays on this rung, or above it, until then.
    pub held_until: Instant,
}

impl Strain {
    /// Events that are further apart are not frequent.
    const GAP: Duration = Duration::from_secs(2 * 3_600);
    /// Events that are closer together are one.
    const SAME: Duration = Duration::from_secs(1);
    /// A backup pauses a guest twice: for the snapshot, and for its removal.
    const FREQUENT: u32 = 3;
    const SHORTEST: Duration = Duration::from_secs(15 * 60);
    const LONGEST: Duration = Duration::from_secs(2 * 24 * 3_600);

    /// The same with the instants of another clock.
    #[must_use]
    pub fn with_clock(self, convert: impl Fn(Instant) -> Instant) -> Self {
        Self { ends: convert(self.ends), held_until: convert(self.held_until), ..self }
    }

    /// Counts an event. A frequent one holds the rung for four times as long as the series has lasted.
    fn note(&mut self, now: Instant, holds_at_once: bool) {
        if now >= self.ends.max(self.held_until) {
            *self = Self { count: 1, ends: now + Self::GAP, ..Self::default() };
        }
        let since_last = (now + Self::GAP).since(self.ends);
        if since_last >= Self::SAME {
            (self.count, self.span, self.ends) =
                (self.count.saturating_add(1), self.span + since_last, now + Self::GAP);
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
    /// By the ladder, up to this lease.
    UpTo(Duration),
}

/// The reason for a node's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The repository declares the heartbeat or the profile.
    Declared,
    /// Nothing speaks against the shortest lease.
    Calm,
    /// Heartbeats travel in pairs.
    NoMulticast,
    /// A voter that the node needs after one failure is far away.
    RoundTrip,
    /// The host stalled, or packets were lost, once or twice.
    Recent,
    /// That happens again and again.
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
    /// The round trip that this lease allows for.
    round_trip: Duration,
    strains: [Strain; RUNGS.len()],
    is_unsaved: bool,
    /// A node that returns is acknowledged only after the longest lease in use, so no lease grows while nodes return.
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
        if std::mem::replace(&mut self.ladder.tuning, tuning) != tuning {
            self.climb(now);
        }
    }

    /// The strain of each rung, if it changed.
    pub fn take_strains(&mut self) -> Option<Vec<Strain>> {
        std::mem::take(&mut self.ladder.is_unsaved).then(|| self.ladder.strains.to_vec())
    }

    /// Restores the strains that an earlier run of the daemon saved. A clock that was set since then extends none beyond its limit.
    pub fn restore_strains(&mut self, now: Instant, strains: &[Strain]) {
        for (own, saved) in self.ladder.strains.iter_mut().zip(strains) {
            let (ends, held_until) = (saved.ends.min(now + Strain::GAP), saved.held_until.min(now + Strain::LONGEST));
            *own = Strain { ends, held_until, span: saved.span.min(Strain::LONGEST), count: saved.count };
        }
    }

    /// The lease that this node asks for now.
    pub fn asked_lease(&self) -> Duration {
        self.ladder.asked.unwrap_or(self.timing.lease)
    }

    /// The time after which peers call this node dead once the view is calm, and the reason.
    pub fn failover_time(&self, now: Instant) -> (Duration, Cause) {
        let (lease, cause) = self.choose_lease(now, true);
        (self.silence_of(lease), cause)
    }

    /// The times that count for what this node sends now.
    pub(super) fn times(&self) -> Timing {
        let lease = self.asked_lease();
        let base = if lease < self.timing.lease { self.timing.close() } else { self.timing };
        Timing { lease, risk: base.risk + self.ladder.round_trip.min(lease.saturating_sub(base.risk) * 3 / 4), ..base }
    }

    /// Remaining validity of a peer's acknowledgement when this node asks for a new one. Its disk may not have a longer lease yet.
    pub(super) fn slack_of(&self, times: &Timing, peer: &Peer) -> Duration {
        let granted = Duration::from_micros(peer.reported.longest.into()).max(self.timing.lease);
        times.lease.min(granted).saturating_sub(times.risk)
    }

    fn rung_for(&self, lease: Duration) -> usize {
        RUNGS.iter().position(|percent| self.timing.heartbeat * *percent / 100 >= lease).unwrap_or(RUNGS.len() - 1)
    }

    fn choose_lease(&self, now: Instant, is_calm: bool) -> (Duration, Cause) {
        let rung = self.choose_rung(now, is_calm);
        self.tie_lease(rung.0).filter(|lease| *lease > rung.0).map_or(rung, |lease| (lease, Cause::Push))
    }

    pub(super) fn choose_rung(&self, now: Instant, is_calm: bool) -> (Duration, Cause) {
        let (ladder, is_connected) = (&self.ladder, self.ladder.connected_since.is_some());
        let most = match ladder.tuning {
            Tuning::Fast if is_connected => return (self.timing.close().lease, Cause::Declared),
            Tuning::Declared | Tuning::Fast => return (self.timing.lease, Cause::Declared),
            Tuning::UpTo(most) => most,
        };
        let floor = if is_connected && is_calm { (CLOSE, Cause::Calm) } else { (PAIRS, Cause::NoMulticast) };
        let needed = self.timing.risk + ladder.round_trip + self.timing.stall * 2;
        let far = (!ladder.round_trip.is_zero()).then(|| (self.rung_for(needed), Cause::RoundTrip));
        let held = ladder.strains.iter().enumerate().rfind(|(_, strain)| now < strain.held_until);
        let held =
            held.map(|(rung, it)| (rung, if it.count < Strain::FREQUENT { Cause::Recent } else { Cause::Frequent }));
        let (rung, cause) =
            far.into_iter().chain(held).fold(floor, |one, other| if other.0 > one.0 { other } else { one });
        ((self.timing.heartbeat * RUNGS[rung] / 100).min(most.max(self.timing.lease)), cause)
    }

    /// Chooses the lease for the next datagrams. No datagram of this step may be composed yet.
    pub(super) fn climb(&mut self, now: Instant) {
        let connected = |peer: &Peer| peer.goodbye || !self.is_heard(now, peer) || self.is_reached(now, peer);
        let is_connected = self.pace.group.is_used && self.peers.values().all(connected);
        self.ladder.connected_since = is_connected.then(|| self.ladder.connected_since.unwrap_or(now));
        self.ladder.round_trip = self.needed_round_trip(now);
        let before = self.asked_lease();
        let (mut lease, _) = self.choose_lease(now, now >= self.current.accepted_at + CALM);
        if now < self.ladder.rises_at {
            lease = lease.min(before.max(self.timing.lease));
        }
        if lease < before && before > self.timing.lease {
            self.shorten_to(now, lease.max(self.timing.lease));
        }
        self.ladder.asked = Some(lease).filter(|lease| *lease != self.timing.lease);
    }

    /// Peers learn of a shorter lease now, and may then forget the longer one. So earlier acknowledgements count for the shorter one.
    pub(super) fn shorten_to(&mut self, now: Instant, lease: Duration) {
        self.ladder.asked = None;
        if !self.keeps(Rule::ShorterFromNowOn) {
            return;
        }
        for peer in self.peers.values_mut() {
            peer.ack_until = peer.ack_until.map(|until| until.min(now + lease));
            peer.echo_until = peer.echo_until.map(|until| until.min(now + lease));
        }
        self.pace.shorten(lease);
    }

    /// The round trip to the furthest voter that this node needs if the nearest one fails.
    pub(super) fn needed_round_trip(&self, now: Instant) -> Duration {
        let is_far = |peer: &Peer| peer.round_trips.typical() > NEAR;
        if !matches!(self.ladder.tuning, Tuning::UpTo(_)) || !self.peers.values().any(is_far) {
            return Duration::ZERO;
        }
        let mut times: Vec<Duration> = self.heard(now).map(|peer| peer.round_trips.typical()).collect();
        times.sort_unstable();
        let needed = times.get(self.peers.len().div_ceil(2)).or(times.last());
        needed.copied().filter(|time| *time > NEAR).unwrap_or_default()
    }

    /// A quorum has confirmed this node again, when its last confirmation had this age.
    pub(super) fn note_age(&mut self, now: Instant, age: Duration) {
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
        if rung > AT_ONCE && wanted > most {
            return;
        }
        if (has_expired || self.is_unsure(now)) && now >= self.ladder.rises_at + settle {
            self.ladder.rises_at = now + settle;
        }
        let before = self.ladder.strains;
        self.ladder.strains[..=rung].iter_mut().for_each(|strain| strain.note(now, rung <= AT_ONCE));
        // A lossy network has an event every second, and the disk needs only the trend.
        let minute = |at: Instant| at.as_micros() / 60_000_000;
        let trend = |strain: &Strain| (strain.count.min(Strain::FREQUENT), minute(strain.ends));
        self.ladder.is_unsaved |= !before.iter().map(trend).eq(self.ladder.strains.iter().map(trend));
        self.climb(now);
    }

    fn is_close_lease(&self, lease: Duration) -> bool {
        self.ladder.tuning != Tuning::Declared && !lease.is_zero() && lease <= self.timing.close().lease
    }

    /// D for a peer that names this lease.
    pub(super) fn silence_of(&self, lease: Duration) -> Duration {
        let close = self.timing.close();
        let is_close = self.is_close_lease(lease) && self.keeps(Rule::LeasesAreTold);
        if is_close { lease + (close.silence - close.lease) } else { self.outlasting(lease) }
    }

    /// Time without a datagram after which this node asks the peer.
    pub(super) fn late_of(&self, peer: &Peer) -> Duration {
        let is_close = self.is_close_lease(peer.contact.lease);
        if is_close { self.multicast_interval() + self.timing.heartbeat * 12 / 100 } else { self.timing.late }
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
        (0..60).for_each(|second| strain.note(minutes(1) + Duration::from_secs(second), false));
        assert!((minutes(16)..=minutes(17)).contains(&strain.held_until), "{strain:?}");
    }
}
