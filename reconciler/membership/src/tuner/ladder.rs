//! Adapts the lease duration (L). Each node asks for the shortest lease that its recent stalls,
//! losses and round trips allow. The possible durations are the rungs of a ladder.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::strain::Strain;

use crate::timing::{Timing, Tuning};
use rendezvip_types::time::Instant;

/// The lease durations, in per cent of a heartbeat. The cluster's `patience` cuts off the upper
/// ones.
///
/// The first two follow from [`Timing`]. A lease must last until the node asks for a new
/// acknowledgement, and then leave room for requests that are 6 % apart:
///
/// - 107 with multicast: requests begin at 80, and four more fit.
/// - 165 with unicast: requests begin at 105, and ten fit.
///
/// The others are round numbers in a roughly geometric series, with steps of 1.48 to 2.15. So a
/// lease is at most about twice as long as the stall that called for it, and stalls of similar
/// length count for the same rung. With the default heartbeat, the last rung is 30 s.
///
/// The state directory has a strain for each rung, by position. So add rungs only at the end.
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
pub(crate) const STABLE_VIEW: Duration = Duration::from_secs(10);

/// The reason for a node's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseCause {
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

impl fmt::Display for LeaseCause {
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
pub(crate) struct Ladder {
    tuning: Tuning,
    /// The lease in the next datagrams, if it is not that of the timing.
    asked: Option<Duration>,
    /// The round trip that the requested lease allows for.
    round_trip: Duration,
    /// For each rung, the recent late confirmations that called for it.
    strains: [Strain; RUNGS.len()],
    /// `strains` has a change that is worth a write to disk.
    is_unsaved: bool,
    /// The lease does not grow before this time, because a returning node is acknowledged only
    /// after the longest lease in use.
    rises_at: Instant,
    /// Since when multicast connects this node with all that it hears.
    connected_since: Option<Instant>,
    /// The strains above [`SINGLE_EVENT_RUNG`] do not count for now.
    is_unsteady: bool,
    /// The last sign that this node or a peer has lost a link.
    link_lost_at: Option<Instant>,
    /// When this node lost a link, until a quorum has echoed a later datagram.
    unreported_loss: Option<Instant>,
}

/// A quorum's confirmation of this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Confirmation {
    /// How old the previous confirmation had become.
    pub age: Duration,
    /// The regular interval between confirmations by multicast.
    pub multicast_interval: Duration,
    pub lost_quorum_recently: bool,
}

impl Ladder {
    pub(crate) const fn set_tuning(&mut self, tuning: Tuning) {
        self.tuning = tuning;
    }

    pub(crate) const fn is_unsteady(&self) -> bool {
        self.is_unsteady
    }

    pub(crate) const fn set_unsteady(&mut self, is_unsteady: bool) {
        self.is_unsteady = is_unsteady;
    }

    /// The strain of each rung, if it changed.
    pub(crate) fn take_strains(&mut self) -> Option<Vec<Strain>> {
        if !self.is_unsaved {
            return None;
        }
        self.is_unsaved = false;
        Some(self.strains.to_vec())
    }

    /// Restores the strains that an earlier run of the daemon saved.
    pub(crate) fn restore_strains(&mut self, now: Instant, strains: &[Strain]) {
        for (own, saved) in self.strains.iter_mut().zip(strains) {
            *own = saved.within_limits(now);
        }
    }

    /// The lease that this node asks for now.
    pub(crate) fn asked_lease(&self, timing: &Timing) -> Duration {
        self.asked.unwrap_or(timing.lease)
    }

    /// Asks for the declared lease, until the next call of [`Self::ask_for`].
    pub(crate) const fn reset(&mut self) {
        self.asked = None;
    }

    /// Asks for `lease` from now on, unless a rise has to wait.
    pub(crate) fn ask_for(&mut self, now: Instant, timing: &Timing, mut lease: Duration) {
        if now < self.rises_at {
            lease = lease.min(self.asked_lease(timing).max(timing.lease));
        }
        self.asked = if lease == timing.lease { None } else { Some(lease) };
    }

    /// The times that follow from the lease that this node asks for.
    pub(crate) fn own_times(&self, timing: &Timing) -> Timing {
        let lease = self.asked_lease(timing);
        let base = if lease < timing.lease { timing.with_multicast() } else { *timing };
        // Acknowledgements from afar are a round trip older, so requests begin that much later.
        // A quarter of the time for requests always remains.
        let longest_delay = lease.saturating_sub(base.risk) * 3 / 4;
        Timing { lease, risk: base.risk + self.round_trip.min(longest_delay), ..base }
    }

    /// Records whether multicast connects all present peers, and the round trip to allow for.
    pub(crate) fn note_network(&mut self, now: Instant, is_connected: bool, round_trip: Duration) {
        if is_connected {
            self.connected_since.get_or_insert(now);
        } else {
            self.connected_since = None;
        }
        self.round_trip = round_trip;
    }

    pub(crate) const fn note_lost_link(&mut self, now: Instant) {
        self.link_lost_at = Some(now);
    }

    pub(crate) const fn note_own_lost_link(&mut self, now: Instant) {
        self.note_lost_link(now);
        self.unreported_loss = Some(now);
    }

    pub(crate) const fn has_unreported_loss(&self) -> bool {
        self.unreported_loss.is_some()
    }

    /// Records that a quorum has echoed the datagram of `sent_at`.
    pub(crate) fn note_echo(&mut self, sent_at: Instant) {
        self.unreported_loss.take_if(|lost_at| sent_at > *lost_at);
    }

    /// The lowest rung that the transport, the round trips and the recent stalls all allow.
    pub(crate) fn choose_rung(
        &self,
        now: Instant,
        timing: &Timing,
        is_view_stable: bool,
    ) -> (Duration, LeaseCause) {
        let is_connected = self.connected_since.is_some();
        let longest = match self.tuning {
            Tuning::Fast if is_connected => {
                return (timing.with_multicast().lease, LeaseCause::Declared);
            }
            Tuning::Declared | Tuning::Fast => return (timing.lease, LeaseCause::Declared),
            Tuning::UpTo(longest) => longest.max(timing.lease),
        };
        let mut rung = UNICAST_RUNG;
        let mut cause = LeaseCause::NoMulticast;
        if is_connected && is_view_stable {
            rung = MULTICAST_RUNG;
            cause = LeaseCause::Calm;
        }
        if !self.round_trip.is_zero() {
            // A request leaves after `risk`, and each node may be late by up to `stall`.
            let needed = rung_for(timing, timing.risk + self.round_trip + timing.stall * 2);
            if needed > rung {
                rung = needed;
                cause = LeaseCause::RoundTrip;
            }
        }
        let allowed = if self.is_unsteady { SINGLE_EVENT_RUNG + 1 } else { RUNGS.len() };
        if let Some(held) =
            self.strains[..allowed].iter().rposition(|strain| now < strain.held_until)
            && held > rung
        {
            rung = held;
            cause = if self.strains[held].is_frequent() {
                LeaseCause::Frequent
            } else {
                LeaseCause::Recent
            };
        }
        let lease = timing.heartbeat * RUNGS[rung] / 100;
        (lease.min(longest), cause)
    }

    /// Counts a late confirmation for the rung that would have survived it, and for all lower ones.
    /// Returns whether the lease may have to change.
    pub(crate) fn note_confirmation(
        &mut self,
        now: Instant,
        timing: &Timing,
        confirmation: Confirmation,
    ) -> bool {
        let Tuning::UpTo(longest) = self.tuning else { return false };
        let Confirmation { age, multicast_interval, lost_quorum_recently } = confirmation;
        let (usual_age, interval) = self.usual_age_and_interval(now, timing, multicast_interval);
        if age <= usual_age + self.round_trip {
            return false;
        }
        // The same stall may begin up to one interval later next time. A lease that has survived
        // gets only a small margin.
        let has_expired = age >= self.asked_lease(timing);
        let margin = if has_expired { interval } else { age / 8 };
        let needed_lease = age + margin;
        let rung = rung_for(timing, needed_lease);
        let is_short_stall = rung <= SINGLE_EVENT_RUNG;
        if self.link_lost_at.is_some_and(|at| now <= at + age) {
            // A lost link is no stall. A long lease would hide the next loss, so it ends here.
            return !is_short_stall && self.forget_long_stalls();
        }
        if !is_short_stall && needed_lease > longest {
            // No allowed lease would survive the next such stall.
            return false;
        }
        // A longer lease would slow down the nodes that must now rejoin, so the rise waits. Such
        // waits are at least `settle` apart, or frequent stalls would prevent the rise for good.
        let may_nodes_rejoin = has_expired || lost_quorum_recently;
        let may_postpone_rise = now >= self.rises_at + timing.settle;
        if may_nodes_rejoin && may_postpone_rise {
            self.rises_at = now + timing.settle;
        }
        for strain in &mut self.strains[..=rung] {
            let before = strain.trend();
            strain.note(now, is_short_stall);
            self.is_unsaved |= strain.trend() != before;
        }
        true
    }

    /// Leaves the rungs that only recurring stalls reach. Returns whether any had a strain.
    fn forget_long_stalls(&mut self) -> bool {
        let upper = &mut self.strains[SINGLE_EVENT_RUNG + 1..];
        let had_strain = upper.iter().any(|strain| *strain != Strain::default());
        upper.fill(Strain::default());
        self.is_unsaved |= had_strain;
        had_strain
    }

    /// The age up to which a confirmation is on time, and the regular interval between two of them.
    fn usual_age_and_interval(
        &self,
        now: Instant,
        timing: &Timing,
        multicast_interval: Duration,
    ) -> (Duration, Duration) {
        let uses_multicast = self.connected_since.is_some_and(|since| now >= since + timing.settle);
        if uses_multicast {
            // The short lease of multicast allows only for a prompt reply to the first request.
            (timing.with_multicast().risk + timing.retry / 2, multicast_interval)
        } else {
            // The lease of unicast has room for a second request.
            (timing.risk + timing.retry * 2, timing.heartbeat)
        }
    }
}

/// The lowest rung that lasts for `lease`, or else the highest one.
fn rung_for(timing: &Timing, lease: Duration) -> usize {
    RUNGS
        .iter()
        .position(|percent| timing.heartbeat * *percent / 100 >= lease)
        .unwrap_or(RUNGS.len() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, ms};

    fn adaptive() -> Ladder {
        Ladder { tuning: Tuning::UpTo(ms(3_000)), ..Ladder::default() }
    }

    fn confirm(ladder: &mut Ladder, millis: u64, age: u64) -> bool {
        let confirmation =
            Confirmation { age: ms(age), multicast_interval: ms(50), lost_quorum_recently: false };
        ladder.note_confirmation(at(millis), &Timing::default(), confirmation)
    }

    fn rung(ladder: &Ladder, millis: u64) -> (Duration, LeaseCause) {
        ladder.choose_rung(at(millis), &Timing::default(), true)
    }

    #[test]
    fn network_sets_the_lowest_rung() {
        let mut ladder = adaptive();
        assert_eq!(rung(&ladder, 0), (ms(165), LeaseCause::NoMulticast));
        ladder.note_network(at(0), true, Duration::ZERO);
        assert_eq!(rung(&ladder, 0), (ms(107), LeaseCause::Calm));
        ladder.note_network(at(0), true, ms(80));
        assert_eq!(rung(&ladder, 0), (ms(270), LeaseCause::RoundTrip));
    }

    #[test]
    fn short_stall_counts_at_once() {
        let mut ladder = adaptive();
        assert!(!confirm(&mut ladder, 500, 117), "one lost request is usual");
        assert!(confirm(&mut ladder, 1_000, 200));
        assert_eq!(rung(&ladder, 1_000), (ms(400), LeaseCause::Recent));
        assert_eq!(rung(&ladder, 1_000 + 15 * 60_000), (ms(165), LeaseCause::NoMulticast));
    }

    #[test]
    fn long_stalls_must_recur() {
        let mut ladder = adaptive();
        for millis in [10_000, 20_000, 30_000] {
            assert_eq!(rung(&ladder, millis), (ms(165), LeaseCause::NoMulticast));
            confirm(&mut ladder, millis, 800);
        }
        assert_eq!(rung(&ladder, 30_000), (ms(1_000), LeaseCause::Frequent));
        assert!(!confirm(&mut ladder, 40_000, 5_000), "no allowed lease survives that");
    }

    #[test]
    fn lost_link_ends_a_long_lease() {
        let mut ladder = adaptive();
        for millis in [10_000, 20_000, 30_000] {
            confirm(&mut ladder, millis, 800);
        }
        for millis in [40_000, 50_000, 60_000, 70_000] {
            ladder.note_lost_link(at(millis - 700));
            confirm(&mut ladder, millis, 800);
            assert_eq!(rung(&ladder, millis).0, ms(400));
        }
    }

    #[test]
    fn lease_rises_only_after_readmission() {
        let timing = Timing::default();
        let mut ladder = adaptive();
        confirm(&mut ladder, 1_000, 200);
        for (millis, lease) in [(1_299, 165), (1_300, 400)] {
            ladder.ask_for(at(millis), &timing, ms(400));
            assert_eq!(ladder.asked_lease(&timing), ms(lease));
        }
    }

    #[test]
    fn rungs_follow_their_derivation() {
        let timing = Timing::default();
        let lease = |rung: usize| timing.heartbeat * RUNGS[rung] / 100;
        assert_eq!(lease(MULTICAST_RUNG), timing.with_multicast().lease);
        assert_eq!(lease(UNICAST_RUNG), timing.lease);
        for pair in RUNGS.windows(2) {
            assert!((148..=215).contains(&(pair[1] * 100 / pair[0])), "{pair:?}");
        }
    }
}
