//! Finds out which `available` VIPs the other node of a pair serves, and which node keeps each.
//!
//! Two nodes that lose each other's heartbeats both serve such VIPs, and no view can decide between
//! them. So each lists its VIPs for the other: in Ethernet frames (*beacons*) while heartbeats are
//! missing, and in its heartbeats (its *standing*) when they return. A peer is *deaf* if its
//! heartbeats arrive here, but it receives none.
//!
//! ```text
//! without heartbeats:   beacons ──▶ precedence ──▶ arbiter ──▶ VIPs to leave to the peer now
//! when they return:     standing ─▶ meeting ─────▶ arbiter ──▶ keepers, which the claims follow
//! with other manifests: terms ────▶ meeting ─────▶ shares ───▶ VIPs that the stale node serves
//! ```
//!
//! Begin with `state`, whose table says which of these paths applies when. Only `arbiter` chooses
//! between the nodes. The other files bring it facts, or carry out its choice:
//!
//! | file | role |
//! | --- | --- |
//! | `beacons`, `standing` | carry each node's list of VIPs, in frames or in heartbeats |
//! | `seniority` | is one fact in both: how likely clients have reached a node |
//! | `arbiter` | names the *keeper* of one VIP from the facts of both nodes |
//! | `precedence` | asks the arbiter about beacons, and says when giving way is safe |
//! | `meeting` | asks the arbiter about standings, and keeps the result until views show it |
//! | `shares` | divides the VIPs while one node lacks the later manifests |
//! | `peer_vips` | remembers which VIPs the peer has listed, and which it has just freed |
//!
//! This file reads the cluster and the host, and passes plain values to those rules.

mod arbiter;
mod beacons;
mod facts;
#[cfg(test)]
mod fixture;
mod meeting;
mod peer_vips;
mod precedence;
mod seniority;
mod shares;
mod standing;
mod state;

pub(super) use arbiter::Side;
pub(super) use meeting::Meeting;
pub(super) use shares::Role;

use std::collections::{BTreeMap, BTreeSet};

use beacons::{Beacons, Lists};
use facts::PairFacts;
use peer_vips::PeerVips;
use precedence::Precedence;
use seniority::PortHistory;
use shares::Terms;
use standing::{Standing, listed};
use state::{Signs, Trust};

use super::assignment::attachment_in;
use super::vips::{Attachment, Vips};
use crate::cluster::{Cluster, Received};
use crate::health::Health;
use rendezvip_manifest::desired::Partition;
use rendezvip_membership::protocol::Sharing;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{interface_for, is_healthier};
use rendezvip_types::name::{InterfaceName, NodeName, PoolName};
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::beacon::{Beacon, MAX_FRAMES, Pings, Served, VIPS_PER_FRAME};
use rendezvip_wire::extension::Kind;
use rendezvip_wire::frame::Frame;

#[derive(Debug, Default)]
pub(super) struct Pair {
    beacons: Beacons,
    meeting: Meeting,
    ports: PortHistory,
    peer_vips: PeerVips,
    trust: Trust,
}

impl Pair {
    pub(crate) const fn beacons(&self) -> &Beacons {
        &self.beacons
    }

    pub(crate) const fn meeting(&self) -> &Meeting {
        &self.meeting
    }

    pub(crate) const fn peer_vips(&self) -> &PeerVips {
        &self.peer_vips
    }

    pub(crate) fn note(&self, now: Instant, cluster: &Cluster) -> Option<Note> {
        self.beacons.note(&PairFacts::of(now, cluster))
    }

    // ---- Conclusions ----

    /// Decides how far beacons and heartbeats count, and notes the `allowed` VIPs that they list.
    pub(crate) fn weigh_reports(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        allowed: &BTreeSet<Vip>,
    ) {
        let facts = PairFacts::of(now, cluster);
        self.beacons.expire(&facts);
        self.trust = Trust::of(Signs {
            do_beacons_work: self.beacons.overrule_heartbeats(&facts),
            is_peer_deaf: self.meeting.is_peer_deaf(),
            has_peer_stayed_deaf: self.meeting.has_peer_stayed_deaf(now),
            may_peer_be_unreachable: self.beacons.does_peer_ignore_pings()
                || health.doubts_port_of_peer(),
        });

        let mut in_beacons = BTreeSet::new();
        if let Some(peer) = self.beacons.peer() {
            in_beacons.extend(peer.vips().filter(|vip| allowed.contains(vip)));
        }
        let mut in_heartbeats = BTreeSet::new();
        if self.trust.counts_standing() {
            in_heartbeats.extend(self.meeting.served_by_peer().filter(|vip| allowed.contains(vip)));
        }
        self.peer_vips.replace(in_beacons, in_heartbeats);
    }

    /// Whether the peer can be trusted to serve its share of a placement without a view.
    pub(crate) const fn shares_placement(&self) -> bool {
        self.trust.shares_placement()
    }

    pub(crate) fn sharing(&self) -> Sharing {
        match self.meeting.shares() {
            None => Sharing::Impossible,
            Some(shares) if shares.own.is_empty() => Sharing::Possible,
            Some(_) => Sharing::HasShare,
        }
    }

    /// This node's role, if it divides the VIPs with a peer that has other manifests.
    pub(crate) fn role(&self, now: Instant, cluster: &Cluster) -> Option<Role> {
        self.meeting.shares()?;
        let protocol = cluster.protocol();
        if protocol.lead().awaited_lead(now).is_some() {
            return Some(Role::Stale);
        }
        protocol.lead().stale_eligibility_of(now, cluster.partner()?)?;
        // A peer that hears this node obeys it, whatever the last beacons have said.
        (self.shares_placement() || !self.meeting.is_peer_deaf()).then_some(Role::Leader)
    }

    /// Whether it is futile to wait for a view with the peer, because that does not hear this node.
    pub(crate) fn is_view_out_of_reach(&self, now: Instant) -> bool {
        self.trust.doubts_peer() || self.beacons.peer().is_some_and(|peer| peer.is_deaf_winner(now))
    }

    /// Whether beacons show that the peer has won the tie, and that clients can reach it.
    pub(crate) fn has_peer_won(&self) -> bool {
        self.beacons
            .peer()
            .is_some_and(|peer| peer.sender.has_won && peer.pings() == Pings::Answered)
    }

    /// Whether the peer serves the VIP, and keeps it by its seniority.
    pub(crate) fn does_senior_peer_keep(&self, now: Instant, vip: Vip) -> bool {
        self.meeting.keeper(vip) == Some(Side::Peer)
            && self.meeting.is_peer_senior_to(self.ports.seniority(now))
            && self.peer_vips.is_served(vip)
            && !self.beacons.does_peer_ignore_pings()
    }

    /// The VIPs among `wanted` that this node must not serve because of the peer's beacons.
    pub(crate) fn left_to_peer(
        &self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
        generation: &Generation,
        wanted: &BTreeMap<Vip, Attachment>,
    ) -> BTreeSet<Vip> {
        let Some(peer) = self.beacons.peer() else { return BTreeSet::new() };
        let facts = PairFacts::of(now, cluster);
        let precedence = Precedence { facts, seniority: self.ports.seniority(now), vips, peer };
        precedence.left_to_peer(generation, wanted, |vip| own_report(cluster, health, vip))
    }

    /// The assigned VIPs that this node must not start, because the peer still serves them. A view
    /// that lacks the peer's eligibility, as after a tie, is no reason to move an `available` VIP.
    pub(crate) fn kept_by_unleased_peer(
        &self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
    ) -> BTreeSet<Vip> {
        let Some(partner) = cluster.partner() else { return BTreeSet::new() };
        let Some(view) = cluster.protocol().accepted() else { return BTreeSet::new() };
        let Some(generation) = cluster.in_force() else { return BTreeSet::new() };
        let mut kept = self.peer_vips.in_beacons() | self.peer_vips.in_heartbeats();
        kept.retain(|vip| vips.starting().contains(vip) && !vips.serves(*vip));
        if kept.is_empty() || cluster.is_eligible_in(view, partner) {
            return BTreeSet::new();
        }
        let assigned = vips.starting().iter().copied().chain(vips.served_addresses());
        let wanted = assigned
            .filter_map(|vip| Some((vip, attachment_in(cluster, health, view, vip)?)))
            .collect();
        let by_beacons = self.left_to_peer(now, cluster, health, vips, generation, &wanted);
        // Without beacons there are no pings, so nothing shows that clients reach a deaf peer.
        let may_be_unreachable =
            self.beacons.peer().is_none() && self.meeting.has_peer_stayed_deaf(now);
        kept.retain(|vip| {
            by_beacons.contains(vip)
                || (self.peer_vips.in_heartbeats().contains(vip)
                    && !may_be_unreachable
                    && !is_healthier_than(cluster, health, partner, *vip))
        });
        kept
    }

    /// The `available` pools that this node leaves out of its eligibility, because the peer keeps
    /// them and the view lacks the peer's eligibility.
    pub(crate) fn ceded_pools(
        &self,
        cluster: &Cluster,
        generation: &Generation,
        host: &NodeEligibility,
    ) -> BTreeSet<PoolName> {
        let mut ceded = self.meeting.ceded_pools().clone();
        // Only beacons show the winner of a tie that its peer is healthier.
        if cluster.protocol().decides_alone()
            && let Some(peer) = self.beacons.peer()
        {
            for (name, pool) in &generation.desired.pools {
                if pool.partition == Partition::Available
                    && precedence::is_pool_better_with(peer, host, pool)
                {
                    ceded.insert(name.clone());
                }
            }
        }
        ceded
    }

    // ---- Meetings ----

    pub(crate) fn update_meeting(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
    ) {
        let facts = PairFacts::of(now, cluster);
        self.meeting.advance(&facts, vips);
        self.ports.update(now, cluster, health, self.meeting.are_owners_agreed());
        self.meeting.decide(&facts, self.ports.seniority(now), vips);
    }

    /// Reads the standing in a heartbeat, which may have none.
    pub(crate) fn receive_heartbeat(&mut self, cluster: &Cluster, received: Received<'_>) {
        if cluster.partner() == Some(received.from) {
            let (standing, terms) = standing_in(cluster, received).unzip();
            self.meeting.receive(standing, terms.flatten());
        }
    }

    /// The messages for the peer, during a meeting or while the peer is missing. `left` is the
    /// share of a stale peer.
    pub(crate) fn standing_messages(
        &self,
        now: Instant,
        cluster: &Cluster,
        vips: &Vips,
        left: Option<&BTreeSet<Vip>>,
    ) -> Vec<Vec<u8>> {
        if self.meeting.is_over() {
            return Vec::new();
        }
        let Some((partner, newest)) = cluster.partner().zip(cluster.newest()) else {
            return Vec::new();
        };
        let facts = PairFacts::of(now, cluster);
        let standing = self.meeting.own_standing(&facts, self.ports.seniority(now), vips);
        let mut messages = vec![standing.to_message(newest)];
        let protocol = cluster.protocol();
        if protocol.newest_of(partner).is_some_and(|theirs| *theirs != newest.digest()) {
            let ours = (cluster.me(), protocol.own_eligibility().as_ref());
            let able =
                shares::able_to_serve(newest, ours, protocol.reported_eligibility_of(partner));
            // This node keeps contested VIPs beside a deaf peer, which is no verdict on them.
            let left = if self.meeting.is_peer_deaf() { None } else { left.cloned() };
            let terms = Terms { able, left };
            messages.extend(terms.to_message(newest));
        }
        messages
    }

    // ---- Beacons ----

    /// Reads a frame if it is a beacon. Returns whether it shows a further interface of the peer.
    pub(crate) fn receive_beacon(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        interface: &InterfaceName,
        bytes: &[u8],
    ) -> bool {
        let Some((mac, beacon)) = Beacon::parse(bytes) else { return false };
        self.beacons.receive(&PairFacts::of(now, cluster), interface, mac, beacon)
    }

    /// Notes a frame if it is the peer's reply to a ping.
    pub(crate) fn receive_frame(&mut self, frame: &Frame) {
        self.beacons.receive_frame(frame);
    }

    /// The beacons and pings to send now. `allowed` are the VIPs of `available` pools.
    pub(crate) fn poll_beacons(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
        allowed: &BTreeSet<Vip>,
    ) -> Vec<(InterfaceName, Vec<u8>)> {
        let mut facts = PairFacts::of(now, cluster);
        // A node without such VIPs asks for no beacons.
        facts.misses_heartbeats &= !allowed.is_empty();
        let seniority = self.ports.seniority(now);
        self.beacons.poll(&facts, seniority, health.interfaces(), vips.version(), || {
            served_by_interface(cluster, health, vips, allowed)
        })
    }
}

/// The standing of a peer with another newest generation is readable only with its terms.
fn standing_in(cluster: &Cluster, received: Received<'_>) -> Option<(Standing, Option<Terms>)> {
    let content = received.messages(Kind::Standing).next()?;
    let newest = cluster.newest()?;
    if cluster.protocol().newest_of(received.from) == Some(&newest.digest()) {
        return Some((Standing::parse(content, listed(newest))?, None));
    }
    let (terms, order) = Terms::parse(received.messages(Kind::Terms).next()?)?;
    // A peer that cannot read this node's standing would seem deaf for good.
    if !shares::allows_shares(newest) {
        return None;
    }
    Some((Standing::parse(content, order)?, Some(terms)))
}

/// Whether the checks of the VIP's pool favour this node over a peer whose heartbeats arrive.
fn is_healthier_than(cluster: &Cluster, health: &Health, peer: &NodeName, vip: Vip) -> bool {
    let Some(pool) = cluster.pool_of(vip) else { return false };
    let Some(theirs) = cluster.protocol().reported_eligibility_of(peer) else { return false };
    is_healthier(pool, health.failing_checks(pool).count(), theirs.failing_checks(pool))
}

/// The facts that this node's beacons report about a VIP.
fn own_report(cluster: &Cluster, health: &Health, vip: Vip) -> Served {
    let pool = cluster.newest().and_then(|newest| newest.pool_of(vip));
    let failing = pool.map_or(0, |pool| health.failing_checks(pool).count());
    Served {
        failing_checks: u8::try_from(failing).unwrap_or(u8::MAX),
        is_assigned: cluster.owner(vip) == Some(cluster.me()),
    }
}

/// Each interface that can carry allowed VIPs, with those that this node serves there.
fn served_by_interface<'a>(
    cluster: &'a Cluster,
    health: &Health,
    vips: &'a Vips,
    allowed: &BTreeSet<Vip>,
) -> Lists<'a> {
    let mut lists = Lists::new();
    for &vip in allowed {
        if let Some(serving) = vips.get(vip) {
            let list = lists.entry(&serving.attachment.interface).or_default();
            if list.len() < VIPS_PER_FRAME * usize::from(MAX_FRAMES) {
                list.push((vip, own_report(cluster, health, vip)));
            }
        } else if let Some(pool) = cluster.newest().and_then(|newest| newest.pool_of(vip))
            && let Some(interface) = interface_for(pool, cluster.protocol().own_eligibility(), vip)
        {
            lists.entry(interface).or_default();
        }
    }
    lists
}
