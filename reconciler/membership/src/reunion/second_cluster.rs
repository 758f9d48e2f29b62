//! Watches nodes that seem to run a second cluster, as after a mistaken `rendezvip form`, and
//! decides when this node yields to them. The parent module finds the [`SplitEvidence`].
//!
//! One heartbeat is no proof: it may be late or replayed, or its sender may just have woken from a
//! pause.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_lease::Configuration;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// How long one incarnation must report its lease before this node yields.
const CONFIRMATION: Duration = Duration::from_millis(500);

/// How long a node with a new lease starts no VIP beside a second cluster. That cluster
/// may never stop.
const START_DELAY: Duration = Duration::from_secs(2);

/// What a heartbeat shows about its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SplitEvidence<'h> {
    /// The sender has no lease, or is a member of this node's settled view.
    Harmless,
    /// The heartbeat proves nothing.
    Unclear,
    /// The sender reports a lease under other voters, outside this node's established view.
    SecondLease {
        /// The sender's voters, if they are the later ones and the heartbeat contains them.
        later: Option<&'h Configuration>,
        /// The last counter that the sender has received from this incarnation.
        echo: Option<u64>,
    },
    /// This node has no lease, and the sender runs a cluster that an operator formed without it.
    FormedWithout(&'h Configuration),
}

/// The end of a second cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// This node has adopted the later voters of this peer.
    Yielded(NodeName),
    /// A node of the other cluster has stopped, and clients may still send to it.
    OtherStopped,
}

/// The first heartbeat with which an incarnation reported a second lease.
#[derive(Debug, Clone, Copy)]
struct Sighting {
    epoch: u64,
    at: Instant,
    /// This node's last counter at that time. The echo of a higher one proves that a heartbeat is
    /// no replay.
    own_counter: u64,
}

/// The nodes that seem to run a second cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct SecondCluster {
    sightings: BTreeMap<NodeName, Sighting>,
    /// The latest epoch of each node that was passed to [`Self::note_former_voter`].
    former_voters: BTreeMap<NodeName, u64>,
    yielded_to: Option<NodeName>,
    outcome: Option<Outcome>,
    /// The last heartbeat with a second lease.
    heard_at: Instant,
    /// The end of [`START_DELAY`].
    delays_until: Instant,
}

impl SecondCluster {
    /// Handles the evidence of one heartbeat. `own_counter` belongs to the last datagram that this
    /// node sent. Returns the voters to which this node must yield now.
    pub(crate) fn observe<'h>(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        evidence: SplitEvidence<'h>,
        own_counter: u64,
    ) -> Option<&'h Configuration> {
        let voters = match evidence {
            SplitEvidence::Unclear => return None,
            SplitEvidence::Harmless => {
                if self.sightings.remove(from).is_some() {
                    self.outcome = Some(Outcome::OtherStopped);
                }
                return None;
            }
            SplitEvidence::FormedWithout(voters) => voters,
            SplitEvidence::SecondLease { later, echo } => {
                self.heard_at = now;
                let Some(first) = self.sightings.get(from).filter(|first| first.epoch == epoch)
                else {
                    self.sightings.insert(from.clone(), Sighting { epoch, at: now, own_counter });
                    return None;
                };
                let is_fresh = echo.is_some_and(|counter| counter > first.own_counter);
                if now < first.at + CONFIRMATION || !is_fresh {
                    return None;
                }
                later?
            }
        };
        self.sightings.clear();
        self.yielded_to = Some(from.clone());
        self.outcome = Some(Outcome::Yielded(from.clone()));
        Some(voters)
    }

    /// Handles a heartbeat of a removed node that has no lease, and voters from before a `form`.
    /// Those voters may have served out of this node's reach, and lost their quorum since.
    pub(crate) fn note_former_voter(&mut self, from: &NodeName, epoch: u64) {
        if self.former_voters.get(from).is_none_or(|known| *known < epoch) {
            self.former_voters.insert(from.clone(), epoch);
            self.outcome.get_or_insert(Outcome::OtherStopped);
        }
    }

    /// The time of the last heartbeat with a second lease, unless all nodes that had one have
    /// stopped.
    pub(crate) fn last_heard_at(&self) -> Option<Instant> {
        (!self.sightings.is_empty()).then_some(self.heard_at)
    }

    /// Starts the [`START_DELAY`], because this node has just got a lease.
    pub(crate) fn note_new_lease(&mut self, now: Instant) {
        self.delays_until = now + START_DELAY;
    }

    /// Whether this node's VIPs may still wait for a second cluster to stop.
    pub(crate) fn may_delay_start(&self, now: Instant) -> bool {
        now < self.delays_until
    }

    /// Returns the last outcome, and forgets it.
    pub(crate) const fn take_outcome(&mut self) -> Option<Outcome> {
        self.outcome.take()
    }

    /// The node to whose cluster this one has yielded, until it accepts a view again.
    pub(crate) const fn yielded_to(&self) -> Option<&NodeName> {
        self.yielded_to.as_ref()
    }

    /// Forgets to whom this node yielded, because it has accepted a view or an operator has formed
    /// the cluster here.
    pub(crate) fn end_yield(&mut self) {
        self.yielded_to = None;
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.sightings.retain(|name, _| is_peer(name));
        self.former_voters.retain(|name, _| is_peer(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer() -> NodeName {
        NodeName::new("edge-a").unwrap()
    }

    /// This node sends one datagram each millisecond.
    fn observe(
        watch: &mut SecondCluster,
        millis: u64,
        epoch: u64,
        evidence: SplitEvidence<'_>,
    ) -> Option<Outcome> {
        watch.observe(Instant::from_micros(millis * 1_000), &peer(), epoch, evidence, millis);
        watch.take_outcome()
    }

    #[test]
    fn yield_needs_lasting_fresh_evidence() {
        let voters = Configuration::first([peer()].into());
        let lease = |echo| SplitEvidence::SecondLease { later: Some(&voters), echo: Some(echo) };
        let mut watch = SecondCluster::default();
        assert_eq!(observe(&mut watch, 100, 1, lease(99)), None);
        assert_eq!(observe(&mut watch, 599, 1, lease(598)), None, "too early");
        assert_eq!(observe(&mut watch, 700, 1, lease(100)), None, "a replay");
        assert_eq!(observe(&mut watch, 800, 2, lease(799)), None, "another incarnation");
        assert_eq!(observe(&mut watch, 1_300, 2, lease(1_299)), Some(Outcome::Yielded(peer())));
        assert_eq!(watch.yielded_to(), Some(&peer()));
    }

    /// The other node does not yield, so its heartbeats continue.
    #[test]
    fn former_voter_counts_once_per_epoch() {
        let mut watch = SecondCluster::default();
        let causes_announcement = [1, 1, 2, 1].map(|epoch| {
            watch.note_former_voter(&peer(), epoch);
            watch.take_outcome().is_some()
        });
        assert_eq!(causes_announcement, [true, false, true, false]);
    }

    #[test]
    fn later_voters_stay_and_announce_once() {
        let mut watch = SecondCluster::default();
        for millis in [100, 5_000] {
            assert_eq!(
                observe(
                    &mut watch,
                    millis,
                    1,
                    SplitEvidence::SecondLease { later: None, echo: Some(millis) }
                ),
                None
            );
        }
        assert_eq!(
            observe(&mut watch, 5_100, 2, SplitEvidence::Harmless),
            Some(Outcome::OtherStopped)
        );
        assert_eq!(observe(&mut watch, 5_200, 2, SplitEvidence::Harmless), None);
    }
}
