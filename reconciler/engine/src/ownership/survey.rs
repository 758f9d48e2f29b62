//! Reads a running node's state into the plain values from which it decides its claims.
//! `rendezvip plan` fills the same values from the status branch.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::absences::Absences;
use super::alone::Alone;
use super::backups::Backups;
use super::former_owners::FormerOwners;
use super::pair::{Meeting, Side};
use super::pool_facts::{OtherMember, Rival, Situation};
use super::possession::{Evidence, Table};
use super::predecessors::Predecessors;
use super::vips::Vips;
use crate::cluster::Cluster;
use crate::health::Health;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{Eligibility, eligibility};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Everything on this node that knows who has a VIP.
pub(super) struct Survey<'a> {
    pub cluster: &'a Cluster,
    pub vips: &'a Vips,
    pub absences: &'a Absences,
    pub alone: &'a Alone,
    pub meeting: &'a Meeting,
    pub former_owners: &'a FormerOwners,
    pub predecessors: &'a Predecessors,
    pub backups: &'a Backups,
    pub are_owners_provisional: bool,
}

impl Table for Survey<'_> {
    fn evidence(&self, vip: Vip) -> Evidence<'_> {
        Evidence {
            keeper: match self.meeting.keeper(vip) {
                Some(Side::Me) => Some(self.cluster.me()),
                Some(Side::Peer) => self.cluster.partner(),
                None => None,
            },
            awaited: self.absences.awaited_node(vip),
            assigned: self.cluster.owner(vip),
            is_provisional: self.are_owners_provisional,
            is_served_here: self.vips.serves(vip),
            is_alone_here: self.vips.alone().contains(&vip),
            is_alone_elsewhere: self.alone.is_served_by_others(vip),
            former: self.former_owners.of(vip),
            was_alone_here: self.alone.has_served_last(vip),
        }
    }
}

impl Survey<'_> {
    /// `host` is this node's eligibility without claims.
    pub(crate) fn situation<'a>(
        &'a self,
        now: Instant,
        health: &'a Health,
        generation: &Generation,
        host: &'a NodeEligibility,
    ) -> Situation<'a> {
        let cluster = self.cluster;
        let protocol = cluster.protocol();
        let members = protocol.accepted().into_iter().flat_map(|view| view.members().keys());
        let mut other_members = BTreeMap::new();
        for name in members {
            if let Some(mut member) = self.other_member(name) {
                member.is_joining_with_data = self.offers_data(now, name);
                other_members.insert(name, member);
            }
        }
        Situation {
            me: cluster.me(),
            host,
            published: protocol.own_eligibility(),
            table: self,
            other_members,
            rivals: protocol
                .peer_names()
                .filter_map(|name| rival(now, cluster, health, name))
                .collect(),
            cut_off: health.cut_off_peers(cluster),
            bad_interfaces: health.bad_interfaces(generation, cluster.me()),
            inherited_here: self.predecessors.inherited_here(),
            inherited_by_peers: self.predecessors.inherited_by_peers(),
            out_pools: self.backups.out_pools(),
            does_claim_count: cluster.does_eligibility_count(),
            may_hand_over: protocol.may_hand_over()
                || (self.meeting.shares().is_some() && protocol.lead().has_stale_node(now)),
        }
    }

    /// Whether a peer can serve the VIP once the view has the eligibilities that it still lacks.
    pub(crate) fn is_about_to_serve(&self, peer: &NodeName, pool: &PoolName, vip: Vip) -> bool {
        let Some(generation) = self.cluster.in_force() else { return false };
        let Some(member) = self.other_member(peer) else { return false };
        !self.cluster.has_all_eligibilities()
            && member.can_serve(&generation.desired, peer, pool, vip)
    }

    /// Whether a peer that clients reach has a full claim to the VIP, and so replaces an owner
    /// that is `cut_off` from them.
    pub(crate) fn has_successor(&self, cut_off: &[&NodeName], pool: &PoolName, vip: Vip) -> bool {
        let Some(generation) = self.cluster.in_force() else { return false };
        self.cluster.protocol().peer_names().filter(|peer| !cut_off.contains(peer)).any(|peer| {
            let in_view = self.other_member(peer).and_then(|member| member.in_view);
            eligibility(&generation.desired, in_view, peer, pool, vip) == Eligibility::Eligible
        })
    }

    fn other_member(&self, name: &NodeName) -> Option<OtherMember<'_>> {
        let protocol = self.cluster.protocol();
        if name == self.cluster.me() || !self.cluster.is_in_view(name) {
            return None;
        }
        let in_view = self.cluster.eligibility_in(protocol.accepted()?, name);
        let withheld = match protocol.record_of(name) {
            Some(record) => record.withheld.values().flatten().collect(),
            None => Vec::new(),
        };
        Some(OtherMember {
            in_view,
            with_lease: protocol.reported_eligibility_of(name).or(in_view),
            withheld,
            is_joining_with_data: false,
        })
    }

    /// Whether a peer is not out, and has its lease or is about to get it. The second counts only in
    /// a recent view without a claim of this node, so that a peer which never gets its lease blocks
    /// no takeover.
    fn offers_data(&self, now: Instant, peer: &NodeName) -> bool {
        let cluster = self.cluster;
        let protocol = cluster.protocol();
        let Some(view) = protocol.accepted() else { return false };
        let Some(record) = protocol.record_of(peer) else { return false };
        let is_out =
            |note: &Note| matches!(note.reason, Reason::BackupPending | Reason::BackupFailed);
        let has_claimed = cluster.is_eligible_in(view, cluster.me())
            && cluster.eligibility_in(view, cluster.me()).is_some_and(|it| it.left_out.is_empty());
        let may_join = now < protocol.accepted_at() + protocol.timing().join && !has_claimed;
        (cluster.is_eligible_in(view, peer) || may_join) && !record.notes.iter().any(is_out)
    }
}

/// Returns `None` if this node does not hear the peer, or lacks its eligibility.
fn rival<'a>(
    now: Instant,
    cluster: &'a Cluster,
    health: &'a Health,
    name: &'a NodeName,
) -> Option<Rival<'a>> {
    let protocol = cluster.protocol();
    if !protocol.hears(now, name) {
        return None;
    }
    let (_, latest) = protocol.alone().peer_now(name)?;
    let latest = latest.map(Arc::as_ref);
    let in_view = match protocol.accepted() {
        Some(view) if protocol.lease().is_some() => cluster.eligibility_in(view, name)?,
        _ => latest?,
    };
    Some(Rival {
        name,
        latest: latest.unwrap_or(in_view),
        in_view,
        shared_failures: health.failures_shared_with(name).collect(),
        has_newest_commit: protocol.newest_of(name) == protocol.loaded().first()
            || protocol.lead().may_stand_in(now, name),
    })
}
