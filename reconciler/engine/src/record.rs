//! Compiles the record in which this node tells its peers what it serves and which problems it has.
//! The status of the cluster consists of these records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::advertiser::Advertiser;
use super::cluster::Cluster;
use super::context::Context;
use super::event::AgentReport;
use super::freshness::Freshness;
use super::ownership::MAX_EXCEPTIONS;
use super::prospects::Prospects;
use rendezvip_lease::ViewId;
use rendezvip_manifest::desired::Spread;
use rendezvip_membership::protocol::NoVote;
use rendezvip_membership::record::{FailoverTime, NodeRecord};
use rendezvip_types::name::{CheckName, PoolName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Findings;

/// Maximum length of the names of the defined checks, in bytes. A record has to fit in a datagram.
const MAX_CHECK_NAMES: usize = 4096;

/// Maximum number of pools that a record names as followed.
const MAX_FOLLOWED_POOLS: usize = 16;

/// Maximum size of the list of served VIPs, in bytes, so that a heartbeat with the record needs no
/// fragments. A successor probes the other VIPs first.
const MAX_SERVED_BYTES: usize = 324;

/// Maximum number of withheld interfaces in a record. The status takes the others for down.
const MAX_WITHHELD: usize = 8;

/// Maximum number of occupied pools in a record. Peers find the others only by their probes.
const MAX_OCCUPIED: usize = 32;

/// How long a node reports that another program removed a VIP from its host.
const REPORT_REMOVAL_FOR: Duration = Duration::from_secs(60);

/// Changes that reach the record at once. All others reach it with a full step after half a
/// heartbeat.
#[derive(Debug, Default, PartialEq)]
struct UrgentInputs {
    agent_events: u64,
    health: u64,
    has_won_tie: bool,
}

impl UrgentInputs {
    fn new(context: Context<'_>, agent_events: u64) -> Self {
        Self {
            agent_events,
            health: context.health.version(),
            has_won_tie: context.protocol().won_with().is_some(),
        }
    }
}

/// The contents of the record that no part of the engine has.
#[derive(Debug, Default)]
pub(super) struct OwnRecord {
    agent: AgentReport,
    /// The checks in the node configuration, if the agent has reported them and they fit.
    defined_checks: Option<BTreeSet<CheckName>>,
    /// The pools whose names the host relies on, if the agent has reported them and they fit.
    followed_pools: Option<BTreeSet<PoolName>>,
    /// VIPs that another program removed from this host, and until when the node reports that.
    removed: BTreeMap<Vip, Instant>,
    prospects: Prospects,
    /// Compiling the record takes longer than the rest of a step. A stale record does not wake the
    /// node.
    freshness: Freshness<UrgentInputs>,
}

impl OwnRecord {
    pub(crate) fn set_agent_report(&mut self, report: AgentReport) {
        self.agent = report;
    }

    pub(crate) fn set_followed_pools(&mut self, pools: BTreeSet<PoolName>) {
        self.followed_pools = (pools.len() <= MAX_FOLLOWED_POOLS).then_some(pools);
    }

    pub(crate) fn set_defined_checks(&mut self, checks: BTreeSet<CheckName>) {
        let length: usize = checks.iter().map(|check| check.as_str().len() + 1).sum();
        self.defined_checks = if length <= MAX_CHECK_NAMES { Some(checks) } else { None };
    }

    /// Whether the agent's last poll of the source failed.
    pub(crate) fn is_source_stalled(&self) -> bool {
        self.agent.notes.iter().any(|note| note.reason == Reason::Stalled)
    }

    /// Notes that another program removed these VIPs from the host.
    pub(crate) fn note_removed(&mut self, context: Context<'_>, vips: &[Vip]) {
        for vip in vips {
            // The kernel itself removes addresses from an interface that goes down.
            if let Some(serving) = context.vips().get(*vip)
                && context.health.is_usable(&serving.attachment.interface)
            {
                self.removed.insert(*vip, context.now + REPORT_REMOVAL_FOR);
            }
        }
    }

    /// Whether the record should be compiled again. `agent_events` is the engine's count of the
    /// agent's news.
    pub(crate) fn is_stale(&self, context: Context<'_>, agent_events: u64) -> bool {
        self.freshness.is_stale(context.now, &UrgentInputs::new(context, agent_events))
    }

    /// The present record, with the version number of the last one.
    pub(crate) fn compile(
        &mut self,
        context: Context<'_>,
        advertiser: &Advertiser,
        forwarding: Option<&Findings>,
        agent_events: u64,
    ) -> NodeRecord {
        let Context { now, cluster, health, .. } = context;
        let protocol = cluster.protocol();
        // No regular datagrams are closer together, so a newer record could not leave sooner.
        let lifetime = protocol.timing().heartbeat / 2;
        self.freshness = Freshness::new(UrgentInputs::new(context, agent_events), now + lifetime);
        self.removed.retain(|_, until| now < *until);
        let exceptions = exceptions(context, advertiser);
        let (time, cause) = protocol.failover_time(now);
        NodeRecord {
            version: protocol.sender().record().version,
            build: self.agent.build.clone(),
            revision: self.revision(cluster),
            generation: cluster
                .manifests_of(protocol.loaded().first().copied().unwrap_or_default()),
            attempted: self.agent.attempted.clone(),
            macs: health.macs(),
            can_push: self.agent.can_push,
            accepted_history: self.agent.accepted_history.clone(),
            started: fully_started_view(context, &exceptions),
            exceptions,
            contradicted: advertiser.contradictions(context),
            notes: self.notes(context, forwarding),
            defined_checks: self.defined_checks.clone(),
            followed_pools: self.followed_pools.clone(),
            gateways: health.routable_gateways(),
            failover: Some(FailoverTime::new(time, cause)),
            forwarding: forwarding.map(Findings::shortened),
            withheld: health.withheld_subnets().into_iter().take(MAX_WITHHELD).collect(),
            served: served_outside_peers_view(context),
            occupied: context
                .ownership
                .occupied_pools()
                .iter()
                .take(MAX_OCCUPIED)
                .cloned()
                .collect(),
            failbacks: self.prospects.failbacks(context),
            dropped_pools: self.prospects.dropped_pools(cluster),
            tie: cluster.tie_record(now),
        }
    }

    /// The label of the newest generation; the agent's own label may still be that of the
    /// generation before. If the agent reports no label, peers must not load this generation, and
    /// the result is empty.
    fn revision(&self, cluster: &Cluster) -> String {
        match cluster.newest() {
            Some(newest) if !self.agent.revision.is_empty() => newest.revision.clone(),
            _ => String::new(),
        }
    }

    /// Problems of this node, the most important first.
    fn notes(&self, context: Context<'_>, forwarding: Option<&Findings>) -> Vec<Note> {
        let refused = context.vips().refused();
        let first_refusal = refused.first().map(|(_, refusal)| refusal.reason.as_str());
        let mut notes = self.agent.notes.clone();
        notes.extend(context.cluster.notes());
        if let Some(findings) = forwarding {
            let mut pools =
                context.cluster.newest().into_iter().flat_map(|it| it.desired.pools.values());
            let has_spread =
                findings.has_trouble() && pools.any(|pool| pool.spread != Spread::None);
            notes.extend(if has_spread {
                findings.notes()
            } else {
                findings.notes_without_spread()
            });
        }
        notes.extend(context.health.notes(context.now, context.cluster, first_refusal));
        notes.extend(context.ownership.notes(context.now, context.cluster));
        if !context.ownership.waits_for_gateway() {
            notes.extend(context.health.gateway_note(context.now, context.cluster));
        }
        if !self.removed.is_empty() {
            let message =
                format!("removed from outside, and put back: {}", some(self.removed.keys(), 3));
            notes.push(Note::new(Reason::RemovedFromOutside, message));
        }
        notes.sort();
        notes
    }
}

/// The served VIPs that a peer cannot derive from its view, for [`NodeRecord::served`]. Usually
/// these are the VIPs served without a quorum. If a peer lacks the running manifests, it is all.
fn served_outside_peers_view(context: Context<'_>) -> BTreeSet<Vip> {
    let protocol = context.protocol();
    let vips = context.vips();
    let mut peers = protocol.peer_names();
    if peers.any(|peer| protocol.why_no_vote(context.now, peer) == Some(NoVote::LacksRunning)) {
        return first_that_fit(vips.served_addresses());
    }
    first_that_fit(vips.alone().iter().copied())
}

fn first_that_fit(vips: impl Iterator<Item = Vip>) -> BTreeSet<Vip> {
    let mut listed = BTreeSet::new();
    let mut bytes = 0;
    for vip in vips {
        // Each entry has a tag and the address.
        bytes += if vip.is_ipv4() { 6 } else { 18 };
        if bytes > MAX_SERVED_BYTES {
            break;
        }
        listed.insert(vip);
    }
    listed
}

/// The accepted view, if each VIP that it assigns to this node is attached, waits for a peer, is
/// left to the partner, or is among the exceptions.
fn fully_started_view(context: Context<'_>, exceptions: &BTreeMap<Vip, String>) -> Option<ViewId> {
    let protocol = context.protocol();
    if !protocol.is_clean() || !protocol.is_member() {
        return None;
    }
    let vips = context.vips();
    for vip in vips.starting() {
        if !exceptions.contains_key(vip)
            && !context.ownership.waits_for_peer(protocol.me(), *vip)
            && !context.ownership.is_left_to_partner(*vip)
        {
            return None;
        }
    }
    if !vips.all_attached()
        && vips.served().any(|(vip, serving)| !serving.attached && !exceptions.contains_key(&vip))
    {
        return None;
    }
    Some(protocol.accepted()?.id())
}

/// VIPs that this node owns but does not serve, and some that no node can serve, with the reasons.
fn exceptions(context: Context<'_>, advertiser: &Advertiser) -> BTreeMap<Vip, String> {
    let mut own = Vec::new();
    let mut unowned = Vec::new();
    for (vip, reason) in blocked_vips(context, advertiser) {
        match context.cluster.owner(vip) {
            Some(owner) if owner == context.cluster.me() => own.push((vip, reason)),
            Some(_) => {}
            None => unowned.push((vip, reason)),
        }
    }
    let mut exceptions: BTreeMap<Vip, String> = own.into_iter().take(MAX_EXCEPTIONS).collect();
    // Peers read a full list as "none of this node's VIPs is surely served", so unowned VIPs must
    // not fill it.
    let room = (MAX_EXCEPTIONS - 1).saturating_sub(exceptions.len());
    exceptions
        .extend(unowned.into_iter().chain(context.health.forbidden_without_owner()).take(room));
    exceptions
}

/// VIPs that cannot start here because of a foreign host, the node configuration or the kernel.
fn blocked_vips(context: Context<'_>, advertiser: &Advertiser) -> Vec<(Vip, String)> {
    let forbidden = context.health.forbidden_vips();
    let mut blocked = Vec::new();
    // Thousands of VIPs may wait for their probes, so skip the loop if it can find nothing.
    if advertiser.foreign_claims().next().is_some() || !forbidden.is_empty() {
        for vip in context.vips().starting() {
            if let Some(claim) = advertiser.foreign_claim(*vip) {
                blocked.push((*vip, format!("{} claims it on {}", claim.mac, claim.iface)));
            } else if let Some(reason) = forbidden.get(vip) {
                blocked.push((*vip, reason.clone()));
            }
        }
    }
    for &vip in context.health.foreign_vips() {
        if context.cluster.pool_of(vip).is_some_and(|pool| !context.health.fails(pool))
            && context.cluster.owner(vip).is_none()
        {
            let reason = "another program has added it to this host; see `ip address`";
            blocked.push((vip, reason.to_owned()));
        }
    }
    for (vip, refusal) in context.vips().refused() {
        blocked.push((vip, refusal.reason.clone()));
    }
    blocked
}
