//! Serves the VIPs of pools with `partition: available` without a quorum. This file never starts a
//! VIP of a strict pool.
//!
//! A node without a view is *alone*. Nodes that are alone and hear each other share the VIPs by the
//! usual placement. Each gives itself a lease of the usual length, so that a hanging daemon still
//! falls silent. The kernel answers under either lease, so a node that joins a view keeps its VIPs
//! without a gap.
//!
//! A node of a pair leaves VIPs to a peer that still serves them (`pair`). If one of the two
//! lacks the later manifests, the other places the VIPs for both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::changes::{Change, release};
use super::pair::{Meeting, Pair, Role, Side};
use super::split_watch::SplitWatch;
use super::vips::{Attachment, Vips};
use crate::action;
use crate::action::Action;
use crate::cluster::Cluster;
use crate::health::Health;
use rendezvip_lease::View;
use rendezvip_manifest::desired::{Partition, TieBreaker};
use rendezvip_membership::protocol::Protocol;
use rendezvip_membership::timing::Timing;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{
    Eligibility, Placement, eligibility, failing_count, interface_for, place,
};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The nodes that share VIPs without a view, for a report.
#[derive(Debug, Clone)]
pub struct ServedAlone {
    /// The desired state that these nodes use.
    pub generation: Arc<Generation>,
    /// Owners among the nodes that are alone and hear each other.
    pub placement: Arc<Placement>,
    /// The names of these nodes, including this one.
    pub nodes: BTreeSet<NodeName>,
    /// The one of these nodes that lacks the desired state. It serves VIPs, but is no standby.
    pub stale: Option<NodeName>,
    /// The VIPs that may be served without a view.
    pub may_be_alone: Arc<BTreeSet<Vip>>,
}

impl ServedAlone {
    /// The owner of the VIP among the nodes that are alone.
    pub fn owner(&self, vip: Vip) -> Option<&NodeName> {
        self.placement.owner(self.generation.ranking.index_of(vip)?)
    }

    /// Whether the node has the VIP, or counts as a standby for it.
    pub(crate) fn is_candidate(&self, node: &NodeName, vip: Vip) -> bool {
        self.nodes.contains(node)
            && (self.stale.as_ref() != Some(node) || self.owner(vip) == Some(node))
    }
}

/// The placement among the nodes that are alone, with its inputs.
#[derive(Debug)]
struct Group {
    served: ServedAlone,
    eligibilities: BTreeMap<NodeName, Digest>,
    meeting_version: u64,
    role: Option<Role>,
    /// The VIPs that the placement gives to this node.
    own: BTreeMap<Vip, Attachment>,
    /// The VIPs that the placement gives to a stale peer.
    left: BTreeSet<Vip>,
}

impl Group {
    fn new(
        cluster: &Cluster,
        generation: &Arc<Generation>,
        eligibilities: BTreeMap<NodeName, Digest>,
        role: Option<Role>,
        meeting: &Meeting,
        vips: &Vips,
        allowed: &Arc<BTreeSet<Vip>>,
    ) -> Self {
        let protocol = cluster.protocol();
        let mut bodies = BTreeMap::new();
        for (name, digest) in &eligibilities {
            if let Some(body) = protocol.eligibility_body(digest) {
                bodies.insert(name.clone(), body.clone());
            }
        }
        let placement = match (role, meeting.shares(), cluster.partner()) {
            (Some(role), Some(shares), Some(peer)) => {
                shares.place(role, generation, [cluster.me(), peer], &bodies)
            }
            _ => place_among_equals(cluster.me(), generation, &bodies, meeting, vips, allowed),
        };
        let mut served = ServedAlone {
            generation: generation.clone(),
            placement: Arc::new(placement),
            nodes: eligibilities.keys().cloned().collect(),
            stale: None,
            may_be_alone: allowed.clone(),
        };
        let mut left = BTreeSet::new();
        if role == Some(Role::Leader)
            && let Some(peer) = cluster.partner()
        {
            left.extend(allowed.iter().filter(|vip| served.owner(**vip) == Some(peer)));
            if left.is_empty() {
                served.nodes.remove(peer);
            } else {
                served.stale = Some(peer.clone());
            }
        }
        let mut own = BTreeMap::new();
        for &vip in allowed.iter() {
            if served.owner(vip) == Some(protocol.me())
                && let Some(pool) = generation.pool_of(vip)
                && let Some(eligibility) = bodies.get(protocol.me())
                && let Some(interface) = interface_for(pool, eligibility, vip)
            {
                own.insert(vip, Attachment::new(interface, pool, vip));
            }
        }
        Self { served, eligibilities, meeting_version: meeting.version(), role, own, left }
    }

    /// Whether this node should serve the VIP exactly as it does.
    fn agrees_with(&self, vips: &Vips, vip: Vip) -> bool {
        match (self.own.get(&vip), vips.get(vip)) {
            (Some(wanted), Some(serving)) => wanted.is_same(&serving.attachment),
            _ => false,
        }
    }
}

/// The usual placement, except for the VIPs that a meeting leaves here. This node also keeps the
/// served ones if the peer gets no heartbeats, because it would not announce what this node gives
/// up.
fn place_among_equals(
    me: &NodeName,
    generation: &Generation,
    bodies: &BTreeMap<NodeName, Arc<NodeEligibility>>,
    meeting: &Meeting,
    vips: &Vips,
    allowed: &BTreeSet<Vip>,
) -> Placement {
    let mut placement = place(&generation.desired, &generation.ranking, bodies);
    let may_keep = |vip: &&Vip| {
        meeting.keeper(**vip) == Some(Side::Me) || (meeting.is_peer_deaf() && vips.serves(**vip))
    };
    for &vip in allowed.iter().filter(may_keep) {
        if let Some(index) = generation.ranking.index_of(vip)
            && let Some(rival) = placement.owner(index)
            && stays_with_keeper(generation, bodies, meeting, [me, rival], vip)
        {
            placement.keep(index, me);
        }
    }
    placement
}

/// Whether a VIP stays with the node that has it (`keeper`), although the placement prefers
/// `rival`. It stays while the keeper is healthy, until a failback is due. For that, the rival must
/// be fully eligible, and must receive the keeper's heartbeats.
fn stays_with_keeper(
    generation: &Generation,
    members: &BTreeMap<NodeName, Arc<NodeEligibility>>,
    meeting: &Meeting,
    [keeper, rival]: [&NodeName; 2],
    vip: Vip,
) -> bool {
    let Some(pool) = generation.ranking.declaring(vip) else { return false };
    let desired = &generation.desired;
    let of = |node| eligibility(desired, members.get(node).map(Arc::as_ref), node, pool, vip);
    let is_healthy =
        members.get(keeper).is_some_and(|own| failing_count(desired, own, keeper, pool) == Some(0));
    let is_failback = !meeting.is_peer_deaf() && of(rival) == Eligibility::Eligible;
    is_healthy && of(keeper).is_able() && !is_failback
}

#[derive(Debug, Default)]
pub(super) struct Alone {
    /// The VIPs that may be served without a view.
    allowed: Arc<BTreeSet<Vip>>,
    /// The end of the lease that the node gives itself.
    lease: Option<Instant>,
    /// Present while the node is alone or shut out, or presumes that its only peer is dead.
    group: Option<Group>,
    /// This node hears the winner of a tie, which does not hear it. No view can move a VIP here
    /// when the winner's check fails, so beacons decide as if this node were alone.
    is_shut_out: bool,
    /// Since when the node is no longer alone, but still serves VIPs under its own lease.
    joining_since: Option<Instant>,
    /// This node has met peers that were alone, and no view has named owners since. So these peers
    /// still serve the allowed VIPs.
    do_others_serve: bool,
    /// A VIP of a silent peer waits for a reply from this node's gateway.
    waits_for_gateway: bool,
    split_watch: SplitWatch,
    /// VIPs of this node's share that it leaves to the peer because of the beacons.
    left_to_peer: BTreeSet<Vip>,
    /// VIPs that this node was the last to serve while alone, as far as it knows.
    served_last: BTreeSet<Vip>,
}

impl Alone {
    pub(crate) const fn allowed(&self) -> &Arc<BTreeSet<Vip>> {
        &self.allowed
    }

    pub(crate) const fn lease(&self) -> Option<Instant> {
        self.lease
    }

    pub(crate) const fn waits_for_gateway(&self) -> bool {
        self.waits_for_gateway
    }

    pub(crate) fn is_served_by_others(&self, vip: Vip) -> bool {
        self.do_others_serve && self.allowed.contains(&vip)
    }

    pub(crate) fn has_served_last(&self, vip: Vip) -> bool {
        self.served_last.contains(&vip)
    }

    /// The VIPs that this node leaves to a stale peer, if it leads beside one.
    pub(crate) fn left_to_stale_peer(&self) -> Option<&BTreeSet<Vip>> {
        self.group
            .as_ref()
            .filter(|group| group.role == Some(Role::Leader))
            .map(|group| &group.left)
    }

    /// Owners and nodes, while this node is alone.
    pub(crate) fn report(&self, cluster: &Cluster, pair: &Pair) -> Option<ServedAlone> {
        let mut served = self.group.as_ref()?.served.clone();
        let Some(peer) = cluster.partner() else { return Some(served) };
        for vip in pair.peer_vips().in_beacons() {
            if (self.left_to_peer.contains(vip) || served.owner(*vip).is_none())
                && let Some(index) = served.generation.ranking.index_of(*vip)
            {
                Arc::make_mut(&mut served.placement).keep(index, peer);
                served.nodes.insert(peer.clone());
            }
        }
        Some(served)
    }

    pub(crate) fn note(&self) -> Option<Note> {
        let message = "takes no VIP of an unreachable peer while its gateway does not answer \
                       (`tieBreaker: gateway`)";
        self.waits_for_gateway.then(|| Note::new(Reason::NoGateway, message))
    }

    /// Finds the VIPs that may be served without a view, among those that the fence covers.
    pub(crate) fn find_allowed(&mut self, cluster: &Cluster, guarded: &BTreeSet<Vip>) {
        let Some(newest) = cluster.newest() else { return };
        // A peer whose release is too old may serve them all (`cluster::levels`).
        if cluster.outdated_peers().next().is_some() {
            self.allowed = Arc::default();
            return;
        }
        let in_force = cluster.last_in_force();
        // Other nodes may activate a commit that makes a pool strict, so this node obeys it at
        // once. Only a pair without a ticket cannot activate anything without this node.
        let is_needed_for_commit = cluster.tie_breaker() != TieBreaker::Git
            && cluster
                .protocol()
                .voters_on_disk()
                .is_some_and(|voters| voters.is_pair() && voters.contains(cluster.me()));
        let mut allowed = BTreeSet::new();
        for pool in newest.desired.pools.values() {
            if pool.partition == Partition::Strict && !is_needed_for_commit {
                continue;
            }
            for vip in &pool.addresses {
                let pool_in_force = in_force.and_then(|generation| generation.pool_of(*vip));
                let partition = pool_in_force.unwrap_or(pool).partition;
                if partition == Partition::Available && guarded.contains(vip) {
                    allowed.insert(*vip);
                }
            }
        }
        if allowed != *self.allowed {
            self.allowed = Arc::new(allowed);
        }
    }

    /// Follows a view that was just accepted.
    pub(crate) fn apply_view(
        &mut self,
        now: Instant,
        protocol: &Protocol,
        vips: &Vips,
        has_owners: bool,
    ) {
        if has_owners {
            self.do_others_serve = false;
            self.served_last.clear();
        } else if vips.alone().is_empty() && protocol.lead().hears_peer_alone(now) {
            self.do_others_serve = true;
        }
    }

    /// Stops the VIPs that this node should no longer serve under its own lease.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        pair: &Pair,
        vips: &mut Vips,
        actions: &mut Vec<Action>,
    ) -> Vec<Change> {
        let protocol = cluster.protocol();
        let mut changes = self.announce_after_split(now, protocol, pair, vips);
        self.note_served(now, protocol, pair, vips);
        self.left_to_peer.clear();

        let waits_for_view =
            !protocol.is_alone() && protocol.lease().is_none() && !protocol.said_goodbye();
        self.is_shut_out = waits_for_view && pair.is_view_out_of_reach(now);
        if protocol.is_alone()
            || protocol.alone().presumes_other_voter_dead(now)
            || self.is_shut_out
        {
            self.joining_since = None;
            changes.extend(self.update_group(now, cluster, pair, vips));
            changes.extend(self.stop_beyond_share(now, cluster, health, pair, vips));
        } else {
            changes.extend(self.leave_group(protocol, vips, actions));
            changes.extend(yield_to_winner(cluster, health, pair, vips));
            changes.extend(self.hand_over_to_view(now, cluster, health, pair.meeting(), vips));
        }
        changes
    }

    /// Asks for announcements of the VIPs that a peer may have served too until now. Otherwise
    /// clients would send to the peer until their caches expire.
    fn announce_after_split(
        &mut self,
        now: Instant,
        protocol: &Protocol,
        pair: &Pair,
        vips: &Vips,
    ) -> Vec<Change> {
        let mut changes = Vec::new();
        if !self.allowed.is_empty() && self.split_watch.observe(now, protocol) {
            changes.push(contested(&self.allowed, vips));
        }
        let just_freed = pair.peer_vips().just_freed();
        if !just_freed.is_empty() {
            changes.push(contested(just_freed, vips));
        }
        changes
    }

    /// Remembers the VIPs that this node serves alone, until a peer may have taken them.
    fn note_served(&mut self, now: Instant, protocol: &Protocol, pair: &Pair, vips: &Vips) {
        if protocol.peers_heard(now).next().is_some() {
            self.served_last.clear();
        }
        self.served_last.retain(|vip| !pair.peer_vips().in_beacons().contains(vip));
        self.served_last.extend(vips.alone().iter());
    }

    /// Stops the VIPs that the group's placement or the peer's beacons give to another node.
    fn stop_beyond_share(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        pair: &Pair,
        vips: &mut Vips,
    ) -> Vec<Change> {
        let Some(group) = &self.group else { return stop_all(vips) };
        let generation = &group.served.generation;
        self.left_to_peer = pair.left_to_peer(now, cluster, health, vips, generation, &group.own);
        let mut unwanted: Vec<Vip> = vips.alone().iter().copied().collect();
        unwanted.retain(|vip| !group.agrees_with(vips, *vip) || self.left_to_peer.contains(vip));
        release(vips, unwanted)
    }

    /// Reports that the node is no longer alone, if it was until now.
    fn leave_group(
        &mut self,
        protocol: &Protocol,
        vips: &Vips,
        actions: &mut Vec<Action>,
    ) -> Vec<Change> {
        if self.group.take().is_none() {
            return Vec::new();
        }
        actions.push(Action::Note(action::LogEntry::NoLongerAlone));
        let mut changes = vec![Change::Rejoined];
        // A peer that missed this node for a moment may have announced its VIPs.
        if protocol.lease().is_some() {
            changes.push(contested(&self.allowed, vips));
        }
        changes
    }

    /// Computes the owners among the nodes that are alone, if an input has changed.
    fn update_group(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        pair: &Pair,
        vips: &Vips,
    ) -> Vec<Change> {
        let meeting = pair.meeting();
        let protocol = cluster.protocol();
        let role = pair.role(now, cluster);
        let generation = match role {
            // Terms refer to the newest generation.
            Some(_) => cluster.newest(),
            None => protocol
                .lead()
                .generation_of_alone(now)
                .and_then(|digest| cluster.generation(&digest)),
        };
        let Some(generation) = generation else {
            self.group = None;
            return Vec::new();
        };
        let mut eligibilities = protocol.alone().alone_eligibilities(now);
        if !pair.shares_placement() {
            eligibilities.retain(|name, _| Some(name) != cluster.partner());
        }
        if role == Some(Role::Leader)
            && let Some(peer) = cluster.partner()
            && let Some(theirs) = protocol.lead().stale_eligibility_of(now, peer)
            && protocol.eligibility_body(&theirs).is_some()
        {
            eligibilities.insert(peer.clone(), theirs);
        }
        let mut has_met_peer = false;
        if let Some(last) = &self.group {
            if last.eligibilities == eligibilities
                && last.meeting_version == meeting.version()
                && last.role == role
                && Arc::ptr_eq(&last.served.may_be_alone, &self.allowed)
                && last.served.generation.digest() == generation.digest()
            {
                return Vec::new();
            }
            has_met_peer = eligibilities.keys().any(|name| !last.eligibilities.contains_key(name));
        }
        let left_before = self.group.take().map(|last| last.left).unwrap_or_default();
        let group = self.group.insert(Group::new(
            cluster,
            generation,
            eligibilities,
            role,
            meeting,
            vips,
            &self.allowed,
        ));
        let mut changes = Vec::new();
        if group.left != left_before {
            changes.extend(cluster.partner().cloned().map(Change::Shared));
        }
        if has_met_peer {
            // Both nodes have served these VIPs until now.
            changes.push(Change::Contested(
                vips.alone().iter().copied().filter(|vip| group.own.contains_key(vip)).collect(),
            ));
        }
        changes
    }

    /// A node that is no longer alone keeps its VIPs for a limited time, in case the next view
    /// assigns them to it.
    fn hand_over_to_view(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        meeting: &Meeting,
        vips: &mut Vips,
    ) -> Vec<Change> {
        let protocol = cluster.protocol();
        let mut at_stake: Vec<Vip> = vips.alone().iter().copied().collect();
        at_stake.retain(|vip| !is_left_by_partner(cluster, meeting, *vip));
        if at_stake.is_empty() {
            self.joining_since = None;
            return Vec::new();
        }
        if protocol.alone().awaits_serving_alone(now) && !protocol.is_draining() {
            return Vec::new();
        }
        if protocol.alone().awaits_other_voter(now) {
            self.joining_since = None;
        }
        let since = *self.joining_since.get_or_insert(now);
        let is_time_over = now >= since + protocol.timing().join;
        if is_time_over || protocol.is_draining() || protocol.said_goodbye() {
            return release(vips, at_stake);
        }
        if protocol.alone().must_yield(now) {
            at_stake.retain(|vip| !keeps_pool(cluster, health, meeting, *vip));
            return release(vips, at_stake);
        }
        if !protocol.is_established(now) {
            return Vec::new();
        }
        at_stake.retain(|vip| {
            cluster.owner(*vip) != Some(cluster.me())
                && !keeps_while_joining(cluster, health, meeting, vips, *vip)
        });
        release(vips, at_stake)
    }

    /// This node's share of the VIPs that it does not serve yet, as far as it may take them now.
    pub(crate) fn vips_to_take(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        pair: &Pair,
        vips: &Vips,
    ) -> Vec<(Vip, Attachment)> {
        self.waits_for_gateway = false;
        let mut to_take = Vec::new();
        let Some(group) = &self.group else { return to_take };
        if !cluster.protocol().alone().may_take_alone(now) && !self.is_shut_out {
            return to_take;
        }
        for (&vip, attachment) in &group.own {
            if vips.serves(vip)
                || self.left_to_peer.contains(&vip)
                || pair.peer_vips().in_heartbeats().contains(&vip)
                || (group.role.is_none() && waits_for_paused_owner(now, cluster, health, pair, vip))
            {
                continue;
            }
            if health.lacks_gateway(now, cluster, &attachment.interface) {
                self.waits_for_gateway = true;
            } else {
                debug_assert!(self.allowed.contains(&vip), "a strict VIP needs a view");
                to_take.push((vip, attachment.clone()));
            }
        }
        to_take
    }

    /// Renews the node's own lease, at most ten times in a heartbeat.
    pub(crate) fn renew_lease(&mut self, now: Instant, timing: &Timing, is_needed: bool) {
        if !is_needed {
            self.lease = None;
            return;
        }
        let renewal_interval = timing.heartbeat / 10;
        if self.lease.is_none_or(|end| end.since(now) + renewal_interval <= timing.lease) {
            self.lease = Some(now + timing.lease);
        }
    }
}

/// Asks for new announcements of those candidates that this node serves.
fn contested(candidates: &BTreeSet<Vip>, vips: &Vips) -> Change {
    Change::Contested(candidates.iter().copied().filter(|vip| vips.is_announced(*vip)).collect())
}

/// Stops the VIPs that the winner of the tie lists in its beacons. The loser is not alone while it
/// hears the winner, so it has no group that would do that.
fn yield_to_winner(
    cluster: &Cluster,
    health: &Health,
    pair: &Pair,
    vips: &mut Vips,
) -> Vec<Change> {
    if !pair.has_peer_won() {
        return Vec::new();
    }
    let mut taken: Vec<Vip> =
        vips.alone().intersection(pair.peer_vips().in_beacons()).copied().collect();
    taken.retain(|vip| !keeps_pool(cluster, health, pair.meeting(), *vip));
    release(vips, taken)
}

/// Stops everything that is served without a view.
pub(super) fn stop_all(vips: &mut Vips) -> Vec<Change> {
    let all = vips.alone().iter().copied().collect();
    release(vips, all)
}

/// Whether the node may keep a VIP under its own lease although the accepted view does not give it
/// the VIP. That view then lacks this node's eligibility, or has claims from before the meeting.
pub(super) fn keeps_while_joining(
    cluster: &Cluster,
    health: &Health,
    meeting: &Meeting,
    vips: &Vips,
    vip: Vip,
) -> bool {
    let Some(view) = cluster.protocol().accepted() else { return false };
    if !vips.alone().contains(&vip) || cluster.protocol().is_draining() {
        return false;
    }
    let lacks_eligibility =
        cluster.eligibility_in(view, cluster.me()).is_some_and(NodeEligibility::is_empty);
    if lacks_eligibility && cluster.owner(vip).is_none() {
        return true;
    }
    is_left_by_partner(cluster, meeting, vip)
        || (keeps_pool(cluster, health, meeting, vip) && !has_claims_of_keeper(cluster, view, vip))
}

/// Whether only this node of a pair serves the VIP, and no view has its eligibility yet. The
/// partner does not start the VIP meanwhile ([`Pair::kept_by_unleased_peer`]).
fn is_left_by_partner(cluster: &Cluster, meeting: &Meeting, vip: Vip) -> bool {
    let protocol = cluster.protocol();
    let me = cluster.me();
    let has_joined = protocol.is_member()
        && protocol.accepted().is_some_and(|view| cluster.is_eligible_in(view, me));
    if !meeting.is_left_by_peer(vip) || has_joined || protocol.is_draining() {
        return false;
    }
    let Some(newest) = cluster.newest() else { return false };
    let Some(pool) = newest.ranking.declaring(vip) else { return false };
    eligibility(&newest.desired, Some(protocol.own_eligibility().as_ref()), me, pool, vip).is_able()
}

/// Whether the view has a full claim of this node to the VIP's pool, and none of its peer.
fn has_claims_of_keeper(cluster: &Cluster, view: &View, vip: Vip) -> bool {
    let Some(pool) = cluster.in_force().and_then(|in_force| in_force.ranking.declaring(vip)) else {
        return false;
    };
    let is_full = |node: &NodeName| {
        cluster
            .eligibility_in(view, node)
            .is_some_and(|claims| !claims.is_empty() && !claims.spare.contains(pool))
    };
    is_full(cluster.me()) && !cluster.partner().is_some_and(is_full)
}

/// Whether a meeting leaves the VIP's whole pool to this node, and its checks pass here.
fn keeps_pool(cluster: &Cluster, health: &Health, meeting: &Meeting, vip: Vip) -> bool {
    let Some(newest) = cluster.newest() else { return false };
    let Some(name) = newest.ranking.declaring(vip) else { return false };
    meeting.pool_keeper(name) == Some(Side::Me) && !health.fails(&newest.desired.pools[name])
}

/// Whether the VIP's patience for its last owner still runs. If the last view names no owner, any
/// peer may have served it.
fn waits_for_paused_owner(
    now: Instant,
    cluster: &Cluster,
    health: &Health,
    pair: &Pair,
    vip: Vip,
) -> bool {
    let (generation, owner) = if pair.meeting().was_share_of_peer(vip) {
        (cluster.newest(), cluster.partner())
    } else {
        (cluster.in_force(), cluster.owner(vip))
    };
    let Some(generation) = generation else { return false };
    let Some(pool) = generation.pool_of(vip) else { return false };
    let wait = generation.desired.wait(pool);
    if wait.is_zero() {
        return false;
    }
    cluster.protocol().peer_names().any(|peer| {
        owner.is_none_or(|owner| owner == peer) && may_be_paused(now, cluster, health, peer, wait)
    })
}

fn may_be_paused(
    now: Instant,
    cluster: &Cluster,
    health: &Health,
    peer: &NodeName,
    wait: Duration,
) -> bool {
    let protocol = cluster.protocol();
    let Some(heard_at) = protocol.heard_serving_at(peer) else { return false };
    let is_alone_too = protocol.peers_heard(now).any(|(name, is_alone)| is_alone && name == peer);
    // The first heartbeats after an outage may be older than the peer's news of its own link.
    let returned_at = protocol.just_returned_at(now, peer);
    let shares_vips = is_alone_too && returned_at.is_none();
    if shares_vips || protocol.has_stopped(peer) {
        return false;
    }
    // A peer that has returned within the wait gets extra time to start serving.
    returned_at.unwrap_or(now) + health.spent_patience(heard_at, cluster, peer) < heard_at + wait
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{SingleNode, generation, vip};

    /// Peers that lack the commit still rely on a single owner.
    #[test]
    fn pool_stays_strict_until_commit_is_active() {
        let available = "addresses: [10.99.0.100], partition: available";
        let guarded = BTreeSet::from([vip("10.99.0.100")]);
        let mut node = SingleNode::new("addresses: [10.99.0.100]");
        let mut alone = Alone::default();
        node.cluster.load(node.now, generation(available));
        alone.find_allowed(&node.cluster, &guarded);
        assert!(alone.allowed().is_empty());
        node.commit(available);
        alone.find_allowed(&node.cluster, &guarded);
        assert_eq!(**alone.allowed(), guarded);
    }
}
