//! Keeps VIPs free for an owner that is silent, but may be merely paused.
//!
//! A view leaves a silent member out at once, and gives its VIPs to others. The new owner of a
//! single-instance pool then waits for `failover.patience` before it starts; other pools have a
//! wait of zero. After a lost quorum, even those wait a moment for the nodes that return with it.
//! Claims treat the awaited node as the owner, so the view after its return gives it the same VIPs.
//! An unsteady node gets only the rest of its patience (`health::steadiness`).
//!
//! A node that has had no quorum cannot know whether the owner is dead, so the wait of a strict
//! pool begins again when the quorum returns. That happens once in each absence.
//!
//! A node that loses its lease also tracks its own absence. Its peers' heartbeats tell it which of
//! their waits are over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::vips::Vips;
use crate::cluster::{Cluster, PlacedView};
use crate::health::Health;
use rendezvip_lease::View;
use rendezvip_manifest::desired::Partition;
use rendezvip_membership::protocol::Protocol;
use rendezvip_placement::Owners;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;

/// After a longer absence, an operator may have put a VIP on another host. So its owner probes it
/// first.
const PROBE_AFTER: Duration = Duration::from_secs(30);

/// Limit for the length of an absence that a peer reports.
const MAX_MISSED: Duration = Duration::from_secs(86_400);

/// The shortest time without a quorum that counts as an outage, in heartbeats.
const MIN_OUTAGE_HEARTBEATS: u32 = 10;

/// The waits for an absent node that are over. Each pool has its own length of wait, so the shorter
/// ones end first. Comparisons rely on the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Option<Duration>", into = "Option<Duration>")]
enum Expired {
    /// All pools wait, even those whose wait is zero.
    Nothing,
    /// The pools whose wait is at most this long may have moved.
    UpTo(Duration),
    Everything,
}

impl Expired {
    fn includes(self, wait: Duration) -> bool {
        self >= Self::UpTo(wait)
    }
}

/// The form on the wire.
impl From<Expired> for Option<Duration> {
    fn from(expired: Expired) -> Self {
        match expired {
            Expired::Nothing => None,
            Expired::UpTo(wait) => Some(wait),
            Expired::Everything => Some(Duration::MAX),
        }
    }
}

impl From<Option<Duration>> for Expired {
    fn from(wire: Option<Duration>) -> Self {
        match wire {
            None => Self::Nothing,
            Some(Duration::MAX) => Self::Everything,
            Some(wait) => Self::UpTo(wait),
        }
    }
}

/// An entry of the heartbeat extension [`Kind::Awaiting`]: the sender still waits for a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Awaiting {
    node: NodeName,
    expired: Expired,
    /// For how long the sender did not hear the node. Zero until the node is back.
    missed_for: Duration,
}

/// A node that was left out although its daemon did not announce a stop. It may be this node.
#[derive(Debug)]
struct Absence {
    node: NodeName,
    /// The last view that had the node.
    last: PlacedView,
    /// The nodes that VIPs were waiting for when the absence began. The owner in `last` has not
    /// started such a VIP.
    awaited_before: Owners,
    /// The node's last sign of life.
    since: Instant,
    /// The part of each wait that the node's earlier absences have spent.
    spent: Duration,
    /// When the waits began again: the first return of this node's quorum after `since`.
    waits_restarted_at: Option<Instant>,
    expired: Expired,
    /// The longest wait that is over by the clock alone. That suffices for `available` pools, which
    /// nodes take without a view.
    longest_elapsed: Duration,
    /// No wait ends before this time, while the node is not back.
    waits_at_least_until: Instant,
    /// When the node's next incarnation was first heard; for this node, when it became a member.
    back_at: Option<Instant>,
    /// A view has the eligibility of the node's next incarnation.
    has_rejoined: bool,
    forget_at: Instant,
}

impl Absence {
    /// The node's VIPs that still wait, each with the length of its wait in this absence.
    fn waiting_vips(&self) -> Vec<(Vip, Duration)> {
        let desired = &self.last.generation.desired;
        let mut waiting = Vec::new();
        for pool in desired.pools.values() {
            let wait = desired.wait(pool);
            let may_be_taken_alone =
                pool.partition == Partition::Available && wait <= self.longest_elapsed;
            if !self.expired.includes(wait) && !may_be_taken_alone {
                let owned = pool.addresses.iter().filter(|vip| self.was_owner_of(**vip));
                waiting.extend(owned.map(|vip| (*vip, wait.saturating_sub(self.spent))));
            }
        }
        waiting
    }

    fn was_owner_of(&self, vip: Vip) -> bool {
        self.awaited_before.get(&vip).or_else(|| self.last.owner(vip)) == Some(&self.node)
    }

    /// The wait of each pool.
    fn waits(&self) -> impl Iterator<Item = Duration> {
        let desired = &self.last.generation.desired;
        desired.pools.values().map(|pool| desired.wait(pool))
    }

    /// Notes whether the node is back, and for how long it was away.
    fn observe(&mut self, now: Instant, cluster: &Cluster) {
        let protocol = cluster.protocol();
        let epoch = self.last.view.members().get(&self.node).map_or(0, |member| member.epoch);
        if let Some(view) = protocol.accepted()
            && view.members().get(&self.node).is_some_and(|member| member.epoch > epoch)
            && cluster.is_eligible_in(view, &self.node)
        {
            self.has_rejoined = true;
            // The node's claims may follow its first eligibility by a moment.
            self.forget_at = self.forget_at.min(now + protocol.timing().heartbeat);
        }
        let is_back = if self.node == *cluster.me() {
            protocol.is_member()
        } else {
            protocol.is_back(now, &self.node, epoch)
        };
        if is_back {
            self.back_at.get_or_insert(now);
        }
        let away_for = self.back_at.unwrap_or(now).since(self.since) + self.spent;
        self.longest_elapsed =
            self.waits().filter(|wait| *wait <= away_for).max().unwrap_or_default();
    }

    /// Ends this node's waits for a peer that are over. Returns when to look again.
    fn expire_by_time(&mut self, now: Instant, protocol: &Protocol) -> Instant {
        // A peer that is back gets the time to rejoin.
        let not_before =
            self.back_at.map_or(self.waits_at_least_until, |at| at + protocol.return_time());
        while let Some(wait) = self.shortest_open_wait() {
            let end = self.end_of(wait, protocol).max(not_before);
            if now < end {
                return end.min(self.forget_at);
            }
            self.expired = Expired::UpTo(wait);
        }
        let patience_ends = self.since + self.last.generation.desired.longest_patience();
        // No VIP waits any more, but the absence lasts until the longest patience ends.
        self.forget_at = self.forget_at.min(patience_ends.max(not_before));
        self.forget_at
    }

    /// The end of a pool's wait of this length. It counts from the node's last sign of life, or
    /// from the return of a lost quorum.
    fn end_of(&self, wait: Duration, protocol: &Protocol) -> Instant {
        match self.waits_restarted_at {
            Some(at) if !wait.is_zero() => {
                let rejoins_by = self.back_at.map_or(at, |back| back + protocol.rejoin_time());
                rejoins_by.max(at + wait)
            }
            _ => self.since + wait.saturating_sub(self.spent),
        }
    }

    fn shortest_open_wait(&self) -> Option<Duration> {
        self.waits().filter(|wait| !self.expired.includes(*wait)).min()
    }

    /// For this node's own absence: a VIP is still its own only if no peer may have started it.
    /// Returns when to look again.
    fn expire_by_peers(
        &mut self,
        now: Instant,
        protocol: &Protocol,
        waiting_peers: &BTreeMap<NodeName, Expired>,
    ) -> Instant {
        // These peers have accepted a later view without this node. A peer that reports no wait may
        // have started any VIP.
        for peer in protocol.peers_that_moved_on(now, &self.last.view) {
            let at_peer = waiting_peers.get(peer).copied().unwrap_or(Expired::Everything);
            self.expired = self.expired.max(at_peer);
        }
        if protocol.is_draining() {
            self.expired = Expired::Everything;
        }
        self.forget_at
    }
}

/// The times at which this node was out of a quorum's reach.
#[derive(Debug, Default)]
struct QuorumOutages {
    apart_since: Option<Instant>,
    /// The end of the last outage.
    ended_at: Instant,
}

impl QuorumOutages {
    /// A short gap is no outage. The survivor of a pair has one while it breaks the tie, and that
    /// must not delay its takeover.
    fn observe(&mut self, now: Instant, protocol: &Protocol) {
        if protocol.alone().is_apart(now) {
            self.apart_since.get_or_insert(now);
        } else if let Some(since) = self.apart_since.take()
            && now >= since + protocol.timing().heartbeat * MIN_OUTAGE_HEARTBEATS
        {
            self.ended_at = now;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Absences {
    outages: QuorumOutages,
    by_node: BTreeMap<NodeName, Absence>,
    /// The node that each VIP waits for.
    awaited: Owners,
    /// The nodes in `awaited`, without this one.
    awaited_peers: BTreeSet<NodeName>,
    /// `by_node` has changed since `awaited` was derived from it.
    has_changed: bool,
    /// Grows whenever `awaited` is derived with another result.
    version: u64,
    /// The view last passed to `begin_for_left_out`. The protocol may have accepted several since.
    last_view: Option<Arc<View>>,
    /// The peers whose last heartbeat said that they wait for this node.
    waiting_peers: BTreeMap<NodeName, Expired>,
    next_deadline: Option<Instant>,
}

impl Absences {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.next_deadline.unwrap_or(Instant::NEVER)
    }

    pub(crate) const fn awaited(&self) -> &Owners {
        &self.awaited
    }

    pub(crate) const fn awaited_peers(&self) -> &BTreeSet<NodeName> {
        &self.awaited_peers
    }

    /// The node that this VIP waits for.
    pub(crate) fn awaited_node(&self, vip: Vip) -> Option<&NodeName> {
        self.awaited.get(&vip)
    }

    pub(crate) fn waits_for_peer(&self, me: &NodeName, vip: Vip) -> bool {
        self.awaited_node(vip).is_some_and(|node| node != me)
    }

    /// Whether this VIP waits for a node that served it until a moment ago.
    pub(crate) fn was_just_served(&self, now: Instant, vip: Vip) -> bool {
        let Some(node) = self.awaited_node(vip) else { return false };
        self.by_node.get(node).is_some_and(|absence| now < absence.since + PROBE_AFTER)
    }

    /// The message for one peer, or for all. There is none if this node waits for none of them.
    pub(crate) fn message(&self, me: &NodeName, to: Option<&NodeName>) -> Option<Vec<u8>> {
        let mut entries = Vec::new();
        for (node, absence) in &self.by_node {
            if node != me && to.is_none_or(|to| to == node) {
                let missed_for =
                    absence.back_at.map_or(Duration::ZERO, |at| at.since(absence.since));
                entries.push(Awaiting { node: node.clone(), expired: absence.expired, missed_for });
            }
        }
        if entries.is_empty() {
            return None;
        }
        Some(Kind::Awaiting.message(&postcard::to_vec(&entries).unwrap_or_default()))
    }

    /// Reads the message of a heartbeat, which may have none. If the peer waits for this node,
    /// returns for how long it has missed it.
    pub(crate) fn receive(
        &mut self,
        me: &NodeName,
        from: &NodeName,
        content: Option<&[u8]>,
    ) -> Option<Duration> {
        self.waiting_peers.remove(from);
        let entries: Vec<Awaiting> = postcard::from_bytes(content?).ok()?;
        let own = entries.into_iter().find(|entry| entry.node == *me)?;
        self.waiting_peers.insert(from.clone(), own.expired);
        Some(own.missed_for.min(MAX_MISSED))
    }

    pub(crate) fn clear(&mut self) {
        self.by_node.clear();
        self.awaited = Owners::default();
        self.awaited_peers.clear();
        self.last_view = None;
        self.version += 1;
    }

    /// Begins an absence for each peer that a new view lacks, unless its daemon has stopped. A
    /// goodbye after a lapsed lease is no stop.
    pub(crate) fn begin_for_left_out(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        view: &Arc<View>,
    ) {
        let protocol = cluster.protocol();
        let Some(before) = self.last_view.replace(view.clone()) else { return };
        for (name, member) in before.members() {
            if view.has(name, member.epoch) || name == protocol.me() || protocol.has_stopped(name) {
                continue;
            }
            // A peer that never served has been absent all along.
            let mut since = protocol.heard_serving_at(name).unwrap_or(Instant::ZERO);
            if protocol.lease().is_some() && before.members().len() > 2 {
                // Other members may have heard the peer for longer than this node did.
                since = since.max(now.before(protocol.silence_for(name)));
            }
            // After a lost quorum the peer is probably alive: the new view may just have arrived
            // before the peer's next heartbeat. And a pair cannot change its view without the peer,
            // unless this node decides alone.
            let has_agreed = protocol.other_voter() == Some(name) && !protocol.decides_alone();
            let is_probably_alive = protocol.tuner().lost_quorum_recently(now)
                || protocol.lease().is_none()
                || has_agreed;
            let expired =
                if is_probably_alive { Expired::Nothing } else { Expired::UpTo(Duration::ZERO) };
            self.begin(cluster, health, &before, name, since, expired);
            if let Some(absence) = self.by_node.get_mut(name) {
                // A node without a quorum asks a silent peer at least twice in this time.
                let time_to_reply = protocol.timing().heartbeat / 2;
                absence.waits_at_least_until =
                    if is_probably_alive { now + time_to_reply } else { now };
            }
        }
    }

    /// Begins this node's own absence from a view. Returns its VIPs that wait, each with the length
    /// of its wait.
    pub(crate) fn begin_own(
        &mut self,
        cluster: &Cluster,
        health: &Health,
        view: &Arc<View>,
    ) -> Vec<(Vip, Duration)> {
        self.begin(
            cluster,
            health,
            view,
            cluster.me(),
            cluster.protocol().tuner().last_leased_at(),
            Expired::Nothing,
        );
        self.by_node.get(cluster.me()).map(Absence::waiting_vips).unwrap_or_default()
    }

    /// Begins the absence of a member of `view`, unless no VIP could wait for it or it is absent
    /// already.
    fn begin(
        &mut self,
        cluster: &Cluster,
        health: &Health,
        view: &Arc<View>,
        node: &NodeName,
        since: Instant,
        expired: Expired,
    ) {
        let Some(last) = cluster.placed(view) else { return };
        let has_patience = !last.generation.desired.longest_patience().is_zero();
        let could_own = view
            .members()
            .get(node)
            .is_some_and(|member| member.eligibility != NodeEligibility::default().digest());
        let is_still_absent = self.by_node.get(node).is_some_and(|absence| !absence.has_rejoined);
        if !has_patience || !could_own || is_still_absent {
            return;
        }
        let absence = Absence {
            node: node.clone(),
            last,
            awaited_before: self.awaited.clone(),
            since,
            spent: health.spent_patience(since, cluster, node),
            waits_restarted_at: None,
            expired,
            longest_elapsed: Duration::ZERO,
            waits_at_least_until: Instant::ZERO,
            back_at: None,
            has_rejoined: false,
            forget_at: Instant::NEVER,
        };
        self.by_node.insert(node.clone(), absence);
        self.has_changed = true;
    }

    /// Ends the waits that are over, and determines the VIPs that still wait.
    pub(crate) fn update(&mut self, now: Instant, cluster: &Cluster, vips: &Vips) {
        let protocol = cluster.protocol();
        self.outages.observe(now, protocol);
        let mut deadlines = Vec::new();
        for absence in self.by_node.values_mut() {
            let expired_before = absence.expired;
            let elapsed_before = absence.longest_elapsed;
            absence.observe(now, cluster);
            if absence.node == *cluster.me() {
                deadlines.push(absence.expire_by_peers(now, protocol, &self.waiting_peers));
            } else {
                if self.outages.ended_at > absence.since {
                    absence.waits_restarted_at.get_or_insert(self.outages.ended_at);
                }
                deadlines.push(absence.expire_by_time(now, protocol));
            }
            self.has_changed |=
                absence.expired != expired_before || absence.longest_elapsed != elapsed_before;
        }
        self.next_deadline = deadlines.into_iter().min();
        let count = self.by_node.len();
        self.by_node.retain(|name, absence| now < absence.forget_at && !protocol.has_stopped(name));
        if self.has_changed || self.by_node.len() < count {
            self.has_changed = false;
            self.derive_awaited(cluster.me(), vips);
        }
    }

    fn derive_awaited(&mut self, me: &NodeName, vips: &Vips) {
        // The successor of an absent node may be absent too. The earliest absence counts, so it is
        // inserted last.
        let mut latest_first: Vec<&Absence> = self.by_node.values().collect();
        latest_first.sort_by_key(|absence| std::cmp::Reverse(absence.last.view.id()));
        let mut awaited = BTreeMap::new();
        for absence in latest_first {
            for (vip, _) in absence.waiting_vips() {
                // A VIP that this node already serves without a view waits for no peer. The node
                // may have taken it over from a daemon that stopped and has since restarted.
                if absence.node == *me || !vips.alone().contains(&vip) {
                    awaited.insert(vip, absence.node.clone());
                }
            }
        }
        if awaited != *self.awaited {
            self.awaited_peers = awaited.values().filter(|node| *node != me).cloned().collect();
            self.awaited = Arc::new(awaited);
            self.version += 1;
        }
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.waiting_peers.retain(|name, _| is_peer(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{me, peer};

    /// The wire has an optional duration.
    #[test]
    fn expired_waits_keep_their_encoding() {
        let second = Duration::from_secs(1);
        for (wire, expired) in [
            (None, Expired::Nothing),
            (Some(second), Expired::UpTo(second)),
            (Some(Duration::MAX), Expired::Everything),
        ] {
            let content = postcard::to_vec(&vec![(me(), wire, second)]).unwrap();
            let mut absences = Absences::default();
            assert_eq!(absences.receive(&me(), &peer(), Some(&content)), Some(second));
            assert_eq!(absences.waiting_peers[&peer()], expired);
            assert_eq!(postcard::to_vec(&expired), postcard::to_vec(&wire));
            absences.receive(&me(), &peer(), None);
            assert!(absences.waiting_peers.is_empty());
        }
    }
}
