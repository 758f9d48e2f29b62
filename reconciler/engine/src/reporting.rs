//! Copies the state of the engine's parts into a [`Report`], which other threads turn into the
//! status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::advertiser::Advertiser;
use super::cluster::Cluster;
use super::context::Context;
use super::datapath::Datapath;
use super::report::{Known, Report};
use rendezvip_announce::conflict::ForeignClaim;
use rendezvip_lease::View;
use rendezvip_membership::hosts::Host;
use rendezvip_membership::protocol::{Attendance, Protocol, Unarmed};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_status::snapshot::MemberState;
use rendezvip_status::undeclared::UndeclaredHost;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

/// How long a report waits for a peer's first record, or for its record of the accepted view.
const RECORD_WAIT: Duration = Duration::from_secs(3);

pub(super) fn compile(
    context: Context<'_>,
    advertiser: &Advertiser,
    datapath: &Datapath,
) -> Report {
    let Context { now, cluster, health, ownership } = context;
    let protocol = cluster.protocol();
    let view = protocol.accepted();
    let too_few = view.and_then(|view| protocol.hears_too_few(now, view.configuration()));
    let declared = cluster.newest().map(|newest| newest.names()).unwrap_or_default();

    let mut peers: BTreeSet<&NodeName> = protocol.peer_names().chain(&declared).collect();
    if let Some(view) = view {
        peers.extend(view.members().keys());
    }
    peers.remove(cluster.me());
    let mut nodes = BTreeMap::from([(cluster.me().clone(), this_node(now, cluster))]);
    // Hearing enough voters is no quorum if those do not hear each other.
    let has_quorum = too_few.is_none() && protocol.is_established(now);
    for name in peers {
        nodes.insert(name.clone(), peer(now, cluster, name, has_quorum));
    }

    let mut refused = health.forbidden_vips().clone();
    for (vip, refusal) in ownership.vips().refused() {
        refused.insert(vip, refusal.reason.clone());
    }
    let placed_before = protocol.before().and_then(|before| cluster.placed(before));
    Report {
        node: cluster.me().clone(),
        level: cluster.level(now),
        lasting_level: cluster.lasting_level(now),
        to_upgrade: nodes_to_upgrade(now, cluster),
        outdated: cluster.outdated_peers().cloned().collect(),
        view: view.cloned(),
        established: protocol.is_established(now),
        settled: protocol.is_settled(),
        lease: protocol.lease().is_some(),
        too_few,
        attendance: Attendance::of(protocol, now),
        lacks_link: health.lacks_link(cluster),
        draining: protocol.is_draining(),
        multicast: protocol.sender().uses_multicast(),
        generation: cluster.in_force().cloned(),
        leased_generation: protocol
            .generation_of_leased(now)
            .map(|name| cluster.manifests_of(name)),
        awaited_lead: protocol
            .lead()
            .awaited_lead(now)
            .map(|(peer, digest)| (peer.clone(), cluster.manifests_of(digest))),
        prevailing: protocol.lead().prevailing(now),
        newest: cluster.newest().cloned(),
        waits_for: protocol
            .waits_for(now)
            .into_iter()
            .map(|(pool, nodes)| (pool.clone(), nodes.into_iter().cloned().collect()))
            .collect(),
        placement: view.and_then(|view| cluster.placed(view)).map(|placed| placed.placement),
        before: placed_before.map(|placed| (placed.generation, placed.placement)),
        last_owners: ownership.former_owners().clone(),
        awaited: ownership.awaited().clone(),
        expected_back: ownership.expected_back().clone(),
        backup_orders: ownership.backup_orders(),
        attached: ownership.vips().attached().clone(),
        alone: ownership.served_alone(cluster),
        left_to_partner: ownership.left_to_partner(cluster),
        held_alone: ownership.vips().alone().clone(),
        missing: declared
            .iter()
            .filter(|name| *name != cluster.me() && !protocol.hears(now, name))
            .cloned()
            .collect(),
        cuts: cuts(now, cluster),
        voters: nodes
            .keys()
            .filter(|name| protocol.is_voter(name) && protocol.why_no_vote(now, name).is_none())
            .cloned()
            .collect(),
        superseded_by: protocol
            .superseded_by(now)
            .map_or_else(Vec::new, |later| later.names().into_iter().collect()),
        yielded_to: protocol.reunion().yielded_to().cloned(),
        without_vote: declared
            .iter()
            .filter_map(|name| Some((name.clone(), protocol.why_no_vote(now, name)?)))
            .collect(),
        hosts: cluster.discovery().hosts().clone(),
        undeclared: undeclared(cluster, &nodes),
        nodes,
        foreign: foreign_claims(context, advertiser),
        lags: advertiser.lagging_routers().clone(),
        refused,
        cable_loss: health.cable_loss(),
        bad_links: bad_links(now, cluster),
        unheard: cluster.ignored_heartbeats(),
        holders: datapath.holders_in_roster(cluster),
        interruptions: datapath.interruptions().clone(),
        lapses: protocol.lapses(),
        pauses: protocol.tuner().pauses(),
        failover: protocol.failover_time(now),
        tie: cluster.tie_record(now),
        wants_ticket: protocol.wants_ticket(),
        ticket_claimant: match protocol.tie().armed(now) {
            Err(Unarmed::HeldBy(claimant)) => Some(claimant),
            _ => None,
        },
    }
}

/// The hosts that gossip finds alive and that are not among `nodes`.
fn undeclared(cluster: &Cluster, nodes: &BTreeMap<NodeName, Known>) -> Vec<UndeclaredHost> {
    // No command adds a node to a cluster that takes its nodes from seeds.
    if cluster.has_seeds() {
        return Vec::new();
    }
    let hosts = cluster.discovery().hosts();
    // Gossip reaches a renamed host under its former name too.
    let is_renamed = |host: &Host| {
        let mut declared = nodes.keys().filter_map(|name| hosts.get(name));
        declared.any(|other| other.is_alive && other.address == host.address)
    };
    hosts
        .iter()
        .filter(|(name, host)| host.is_alive && !nodes.contains_key(*name) && !is_renamed(host))
        .map(|(name, host)| UndeclaredHost::new(name.clone(), host.address))
        .collect()
}

fn this_node(now: Instant, cluster: &Cluster) -> Known {
    let protocol = cluster.protocol();
    let me = cluster.me();
    Known {
        state: if protocol.said_goodbye() {
            MemberState::Left
        } else {
            let is_heard = true;
            member_state(cluster, me, is_heard)
        },
        runs: true,
        epoch: Some(protocol.epoch()),
        leased: protocol.lease().is_some(),
        awaited: is_record_awaited(now, cluster, me),
        record: Some(protocol.sender().record().clone()),
        eligibility: eligibility_in_view(protocol, me),
        latest_eligibility: Some(protocol.own_eligibility().clone()),
        heard_at: Some(now),
    }
}

fn peer(now: Instant, cluster: &Cluster, name: &NodeName, has_quorum: bool) -> Known {
    let protocol = cluster.protocol();
    let is_heard = protocol.hears(now, name);
    Known {
        state: if protocol.has_stopped(name) {
            MemberState::Left
        } else {
            member_state(cluster, name, is_heard)
        },
        runs: is_heard || cluster.discovery().confirms(name),
        epoch: protocol.epoch_of(name),
        // Without a quorum no view can leave out a dead node, so its last report proves nothing.
        leased: protocol.is_leased(name) && (is_heard || has_quorum),
        awaited: is_record_awaited(now, cluster, name),
        record: protocol.record_of(name).cloned(),
        eligibility: eligibility_in_view(protocol, name),
        latest_eligibility: protocol
            .alone()
            .peer_now(name)
            .and_then(|(_, eligibility)| eligibility.cloned()),
        heard_at: protocol.heard_at(name),
    }
}

/// The state of a node that has not said goodbye.
fn member_state(cluster: &Cluster, name: &NodeName, is_heard: bool) -> MemberState {
    if !cluster.is_in_view(name) {
        MemberState::Dead
    } else if !is_heard {
        MemberState::Suspect
    } else {
        MemberState::Alive
    }
}

fn eligibility_in_view(protocol: &Protocol, name: &NodeName) -> Option<Arc<NodeEligibility>> {
    let member = protocol.accepted()?.members().get(name)?;
    protocol.eligibility_body(&member.eligibility).cloned()
}

/// Whether the accepted view is so new that a continuing member's record of it may still be on its
/// way.
fn is_record_awaited(now: Instant, cluster: &Cluster, name: &NodeName) -> bool {
    let protocol = cluster.protocol();
    let Some(view) = protocol.accepted() else { return false };
    let Some(before) = protocol.before() else { return false };
    let Some(record) = cluster.record_of(name) else { return false };
    let epoch_in = |view: &View| view.members().get(name).map(|member| member.epoch);
    now < protocol.accepted_at() + RECORD_WAIT
        && record.started != Some(view.id())
        && epoch_in(view) == epoch_in(before)
}

/// The claims of foreign hosts. A peer looks like one until its record names its MAC addresses, as
/// just after this node's start.
fn foreign_claims(context: Context<'_>, advertiser: &Advertiser) -> BTreeMap<Vip, ForeignClaim> {
    let protocol = context.protocol();
    let knows_all_peers = protocol.peer_names().all(|name| protocol.record_of(name).is_some());
    let is_certain =
        |claim: &ForeignClaim| knows_all_peers || context.now >= claim.since + RECORD_WAIT;
    advertiser.foreign_claims().filter(|(_, claim)| is_certain(claim)).collect()
}

/// Running nodes with a lower level than another one.
fn nodes_to_upgrade(now: Instant, cluster: &Cluster) -> Vec<NodeName> {
    let mut levels: BTreeMap<&NodeName, Level> = cluster.peer_levels(now).collect();
    levels.insert(cluster.me(), Level::OWN);
    let highest = levels.values().copied().fold(Level::OWN, Level::max);
    levels.retain(|_, level| *level < highest);
    levels.into_keys().cloned().collect()
}

/// For each other member, the members that it does not hear although this node does.
fn cuts(now: Instant, cluster: &Cluster) -> BTreeMap<NodeName, BTreeSet<NodeName>> {
    let protocol = cluster.protocol();
    let mut cuts: BTreeMap<NodeName, BTreeSet<NodeName>> = BTreeMap::new();
    for receiver in protocol.peer_names().filter(|peer| cluster.is_in_view(peer)) {
        for sender in protocol.unheard_by(now, receiver) {
            if cluster.is_in_view(sender) && protocol.hears(now, sender) {
                cuts.entry(receiver.clone()).or_default().insert(sender.clone());
            }
        }
    }
    cuts
}

/// The links that keep losing datagrams: the sender, the receiver, and the loss in per cent.
fn bad_links(now: Instant, cluster: &Cluster) -> Vec<(NodeName, NodeName, u32)> {
    let mut links = Vec::new();
    for report in cluster.loss_reports(now).into_values() {
        for (sender, loss) in &report.links {
            if loss.is_bad() {
                links.push((sender.clone(), report.node.clone(), loss.percent()));
            }
        }
    }
    links
}
