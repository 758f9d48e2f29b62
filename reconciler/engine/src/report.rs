//! The state of a node and of its peers at one moment, for the status and for `why`.

mod deviations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::datapath::Interruptions;
use super::may_stop::Outlook;
use super::ownership::ServedAlone;
use super::ownership::stay::is_frozen;
use super::report_services;
use rendezvip_announce::conflict::ForeignClaim;
use rendezvip_announce::router_check::Lag;
use rendezvip_announce::users::VipUser;
use rendezvip_lease::View;
use rendezvip_manifest::desired::{About, Pool, Spread};
use rendezvip_membership::hosts::Host;
use rendezvip_membership::protocol::{Attendance, LeaseCause, NoVote, PauseSummary};
use rendezvip_membership::record::{FailoverTime, NodeRecord, TieRecord};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::offers::Offers;
use rendezvip_placement::spread::{ClientMap, Shares};
use rendezvip_placement::{Candidate, Eligibility, Owners, Placement, explain};
use rendezvip_source::edit::PeerFiles;
use rendezvip_source::served::Activity;
use rendezvip_source::stale::PeerRevision;
use rendezvip_status::capacity::Rank;
use rendezvip_status::condition::Condition;
use rendezvip_status::services::ServiceStatus;
use rendezvip_status::snapshot::{
    MemberState, MemberStatus, Snapshot, ViewStatus, VipState, VipStatus,
};
use rendezvip_status::undeclared::UndeclaredHost;
use rendezvip_status::undefined_checks::{self, UndefinedCheck};
use rendezvip_status::voters::Voters;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;
use rendezvip_wire::version::outdated_peer;

/// A node, as the reporting one sees it.
#[derive(Debug, Clone)]
pub struct Known {
    /// Its state.
    pub state: MemberState,
    /// Whether heartbeats or gossip show that its daemon runs.
    pub runs: bool,
    /// The epoch of its latest incarnation.
    pub epoch: Option<u64>,
    /// Whether the node had a lease when it was last heard. Without one it answers for nothing.
    pub leased: bool,
    /// The node was in the previous view too, and its record for the current one is on its way.
    pub awaited: bool,
    /// Its record, if it has sent one.
    pub record: Option<Arc<NodeRecord>>,
    /// Its eligibility in the view.
    pub eligibility: Option<Arc<NodeEligibility>>,
    /// Its latest eligibility, member or not.
    pub latest_eligibility: Option<Arc<NodeEligibility>>,
    /// When it was last heard.
    pub heard_at: Option<Instant>,
}

/// The state of a node and of its peers at one moment.
#[derive(Debug, Clone)]
pub struct Report {
    /// The reporting node.
    pub node: NodeName,
    /// The accepted view.
    pub view: Option<Arc<View>>,
    /// Whether the view is established, as far as this node knows.
    pub established: bool,
    /// Whether the view is settled.
    pub settled: bool,
    /// Whether this node has a lease.
    pub lease: bool,
    /// Without a majority: the number of voters that this node hears, and of all voters.
    pub too_few: Option<(usize, usize)>,
    /// The nodes that run, and those that can vote.
    pub attendance: Attendance,
    /// Whether the host has lost its link both to its peers and to the clients of a VIP.
    pub lacks_link: bool,
    /// Whether this node drains.
    pub draining: bool,
    /// Whether its heartbeats use multicast. `None` if the cluster is too small for it.
    pub multicast: Option<bool>,
    /// The generation in force.
    pub generation: Option<Arc<Generation>>,
    /// The manifests that nodes with a lease run. This node may lack them.
    pub leased_generation: Option<Digest>,
    /// A peer that serves a generation without a quorum, while this node waits to load it.
    pub awaited_lead: Option<(NodeName, Digest)>,
    /// The generation that was served last, while nodes without a lease differ in that.
    pub prevailing: Option<Digest>,
    /// The newest generation loaded.
    pub newest: Option<Arc<Generation>>,
    /// Pools that keep the newest generation from becoming active, because no running node could
    /// serve them. Contains the nodes that could.
    pub waits_for: BTreeMap<PoolName, Vec<NodeName>>,
    /// Owners in the view.
    pub placement: Option<Arc<Placement>>,
    /// Owners in the previous view, with its generation.
    pub before: Option<(Arc<Generation>, Arc<Placement>)>,
    /// The last owners of the VIPs whose pools stick to them.
    pub last_owners: Owners,
    /// The absent node that each VIP waits for.
    pub awaited: Owners,
    /// VIPs that this node has stopped and expects back.
    pub expected_back: Arc<BTreeSet<Vip>>,
    /// The present order for each pool's backup script.
    pub backup_orders: BTreeMap<PoolName, super::BackupOrder>,
    /// VIPs that this node serves and whose addresses the kernel has.
    pub attached: Arc<BTreeSet<Vip>>,
    /// The owners among nodes without a view, while this node is one.
    pub alone: Option<ServedAlone>,
    /// VIPs that the view assigns to this node, and that the named partner still serves.
    pub left_to_partner: Owners,
    /// VIPs that this node serves without a view.
    pub held_alone: Arc<BTreeSet<Vip>>,
    /// Every node that is declared, a voter or a member.
    pub nodes: BTreeMap<NodeName, Known>,
    /// This host, the declared nodes, the seeds, and all other hosts that gossip finds alive.
    pub hosts: BTreeMap<NodeName, Host>,
    /// The live hosts that are not among `nodes`.
    pub undeclared: Vec<UndeclaredHost>,
    /// The feature level of the cluster.
    pub level: Level,
    /// The level that the cluster would have if its absent peers returned with their last builds.
    pub lasting_level: Level,
    /// Running nodes with a lower level than another one.
    pub to_upgrade: Vec<NodeName>,
    /// Running peers that this node ignores, because their release is too old.
    pub outdated: Vec<NodeName>,
    /// Declared nodes that this node does not hear.
    pub missing: Vec<NodeName>,
    /// For each other member, the members that it does not hear although this node does.
    pub cuts: BTreeMap<NodeName, BTreeSet<NodeName>>,
    /// Nodes with a vote.
    pub voters: Vec<NodeName>,
    /// Later voters on the status branch that this node does not hear, and that keep it from going
    /// on without them.
    pub superseded_by: Vec<NodeName>,
    /// The peer with later voters for which this node has stopped, until it joins them.
    pub yielded_to: Option<NodeName>,
    /// Declared nodes without a vote, each with the reason.
    pub without_vote: BTreeMap<NodeName, NoVote>,
    /// Foreign hosts that claim VIPs.
    pub foreign: BTreeMap<Vip, ForeignClaim>,
    /// Routers that send the packets of this node's VIPs elsewhere, or did a moment ago.
    pub lags: BTreeMap<VipUser, Lag>,
    /// VIPs that this node cannot serve, with the reasons.
    pub refused: BTreeMap<Vip, String>,
    /// The loss of this node's own cable in per cent, if it is bad: the larger one of both
    /// directions.
    pub cable_loss: Option<u32>,
    /// Links that go on losing datagrams: the sender, the receiver, and the loss in per cent.
    pub bad_links: Vec<(NodeName, NodeName, u32)>,
    /// Datagrams ignored as stale or from unknown nodes.
    pub unheard: u64,
    /// In a cluster with a roster, the nodes that have open connections of VIPs that moved away.
    pub holders: BTreeMap<NodeName, BTreeSet<Vip>>,
    /// When the packets of each VIP last stopped reaching this host.
    pub interruptions: Interruptions,
    /// How often this node lost its lease.
    pub lapses: u64,
    /// Its last pause, and the number and total length of all.
    pub pauses: PauseSummary,
    /// Its failover time, and the reason.
    pub failover: (Duration, LeaseCause),
    /// Its part in the tie of a pair.
    pub tie: Option<TieRecord>,
    /// Whether this node tries to get the ticket.
    pub wants_ticket: bool,
    /// The peer that holds the ticket.
    pub ticket_claimant: Option<NodeName>,
}

impl Report {
    /// Whether the generation in force no longer declares a node.
    pub fn is_removed(&self, name: &NodeName) -> bool {
        self.generation.as_ref().is_some_and(|it| !it.desired.nodes.contains_key(name))
    }

    /// The VIPs that each node owns, serves a share of, or has open connections of.
    pub fn traffic(&self) -> BTreeMap<NodeName, BTreeSet<Vip>> {
        let mut traffic = self.holders.clone();
        let (Some(generation), Some(placement)) = (&self.generation, &self.placement) else {
            return traffic;
        };
        for (index, ranked) in generation.ranking.vips().iter().enumerate() {
            let vip = ranked.vip;
            let Some(owner) = placement.owner(index).or(self.awaited.get(&vip)) else { continue };
            let is_spread = generation.pool_of(vip).is_some_and(|it| it.spread != Spread::None);
            let map = if is_spread { self.client_map(vip) } else { None };
            let servers = map.map(|map| map.shares()).unwrap_or_default().into_nodes();
            for name in servers.chain([owner.clone()]) {
                traffic.entry(name).or_default().insert(vip);
            }
        }
        traffic
    }
    /// The node that really serves the VIP, as the owner's record or this node's kernel confirms.
    pub fn actual(&self, index: usize, vip: Vip) -> Option<NodeName> {
        if self.expected_back.contains(&vip) {
            return Some(self.node.clone());
        }
        if let Some(absent) = self.awaited_peer(vip) {
            return Some(absent.clone());
        }
        if let Some(partner) = self.left_to_partner.get(&vip) {
            return Some(partner.clone());
        }
        if self.held_alone.contains(&vip) {
            return self.attached.contains(&vip).then(|| self.node.clone());
        }
        if let Some(alone) = self.alone_for(vip) {
            let owner = alone.owner(vip).filter(|owner| **owner != self.node)?;
            // A peer that is known only from its beacons has no record.
            let record = self.nodes.get(owner)?.record.as_ref();
            let is_refused = record.is_some_and(|record| record.exceptions.contains_key(&vip));
            return (!is_refused).then(|| owner.clone());
        }
        let owner = self.placement.as_ref()?.owner(index)?;
        if *owner == self.node {
            return self.attached.contains(&vip).then(|| owner.clone());
        }
        let view = self.view.as_ref()?.id();
        let known = self.nodes.get(owner)?;
        let record = known.record.as_ref()?;
        let serves =
            known.leased && record.started == Some(view) && !record.exceptions.contains_key(&vip);
        (serves && matches!(known.state, MemberState::Alive | MemberState::Suspect))
            .then(|| owner.clone())
    }

    /// Whether the newest manifests leave this node out, and it takes part in no quorum.
    pub fn is_idle(&self) -> bool {
        let Some(newest) = &self.newest else { return false };
        !newest.desired.nodes.contains_key(&self.node) && !self.lease
    }

    /// The peer that may be merely paused, and that this VIP waits for.
    pub(crate) fn awaited_peer(&self, vip: Vip) -> Option<&NodeName> {
        self.awaited.get(&vip).filter(|name| **name != self.node && !self.attached.contains(&vip))
    }

    /// The generations that this node and its cluster run, for the source.
    pub fn activity(&self) -> Activity {
        let epoch = self.nodes.get(&self.node).and_then(|me| me.epoch).unwrap_or_default();
        Activity {
            of_view: self.generation.as_ref().map(|generation| generation.manifests_digest()),
            is_member: self.view.as_ref().is_some_and(|view| view.has(&self.node, epoch)),
            leased: self.leased_generation,
            alone: self.alone.as_ref().map(|alone| alone.generation.manifests_digest()),
            awaited: self.awaited_lead.as_ref().map(|(_, generation)| *generation),
            prevailing: self.prevailing,
        }
    }

    /// The newest revision of each declared peer that this node hears, member or not.
    pub fn peer_revisions(&self) -> Vec<PeerRevision> {
        let mut revisions = Vec::new();
        for name in self.newest.iter().flat_map(|newest| newest.desired.nodes.keys()) {
            if *name != self.node
                && !self.missing.contains(name)
                && let Some(record) = self.nodes.get(name).and_then(|peer| peer.record.as_ref())
                && let Ok(revision) = record.revision.parse()
            {
                let digest = record.generation;
                revisions.push(PeerRevision { node: name.clone(), revision, digest });
            }
        }
        revisions
    }

    /// The manifests of each declared peer that runs.
    pub fn peer_files(&self) -> Vec<PeerFiles> {
        let mut peers = Vec::new();
        for name in self.newest.iter().flat_map(|newest| newest.desired.nodes.keys()) {
            if *name != self.node && self.attendance.running.contains(name) {
                let record = self.nodes.get(name).and_then(|peer| peer.record.as_ref());
                peers.push(PeerFiles {
                    node: name.clone(),
                    read: record.and_then(|record| record.attempted.parse().ok()),
                    loaded: record.map(|record| record.generation),
                });
            }
        }
        peers
    }

    /// The note of a node whose directory lacks the manifests of a quorum. A commit or a roster
    /// would arrive by itself.
    fn outdated_files_note(&self) -> Option<Note> {
        let running = self.leased_generation?;
        let mut own = self.generation.iter().chain(&self.newest);
        if own.any(|it| it.manifests_digest() == running || it.desired.has_roster()) {
            return None;
        }
        let revision = Revision::Directory(running);
        let peer = self.peer_revisions().into_iter().find(|peer| peer.revision == revision)?.node;
        let message = format!(
            "{} lacks {}, which {peer} serves, and joins only if the quorum needs it; give all \
             nodes the same manifests",
            self.node,
            revision.short()
        );
        Some(Note::new(Reason::Behind, message))
    }

    /// The note of a node that waits for the manifests which a peer serves.
    pub fn waiting_note(&self) -> Option<Note> {
        let Some((peer, _)) = &self.awaited_lead else { return self.outdated_files_note() };
        let record = self.nodes.get(peer)?.record.as_ref()?;
        let revision = record.revision.parse::<Revision>().ok()?;
        let remedy = if revision.commit().is_some() {
            "check that both reach git"
        } else {
            "give both the same manifests"
        };
        let message = format!(
            "{} lacks {}, which {peer} serves, and takes VIPs only if {peer} fails; {remedy}",
            self.node,
            revision.short()
        );
        Some(Note::new(Reason::Behind, message))
    }

    /// How long a silent node may be merely paused.
    pub fn patience(&self) -> Duration {
        self.generation
            .as_ref()
            .map_or(Duration::ZERO, |generation| generation.desired.longest_patience())
    }

    /// The nodes that serve the VIP without a view, if any.
    pub fn alone_for(&self, vip: Vip) -> Option<&ServedAlone> {
        self.alone.as_ref().filter(|alone| alone.may_be_alone.contains(&vip))
    }

    /// All declared nodes as candidates for a VIP.
    pub(crate) fn candidates(&self, vip: Vip) -> Vec<Candidate> {
        let alone = self.alone_for(vip);
        let by = alone
            .map(|alone| &alone.generation)
            .or(self.generation.as_ref())
            .or(self.newest.as_ref());
        let Some(generation) = by else { return Vec::new() };
        let Some(index) = generation.ranking.index_of(vip) else { return Vec::new() };
        let mut eligibilities = BTreeMap::new();
        for (name, known) in &self.nodes {
            let drains_here = self.draining && *name == self.node;
            let eligibility = match alone {
                Some(alone) if drains_here || !alone.is_candidate(name, vip) => continue,
                Some(_) => &known.latest_eligibility,
                None => &known.eligibility,
            };
            if let Some(eligibility) = eligibility {
                eligibilities.insert(name.clone(), eligibility.clone());
            }
        }
        let mut candidates =
            explain(&generation.desired, &generation.ranking, &eligibilities, index);
        for candidate in candidates.iter_mut().filter(|it| !it.eligibility.is_able()) {
            if let Some(reported) = eligibilities.get(&candidate.node)
                && self.withholds_vip(generation, &candidate.node, reported, vip)
            {
                candidate.eligibility = Eligibility::Spare;
            }
        }
        candidates
    }

    /// Whether the node could serve the VIP on an interface that only waits for `failback`.
    fn withholds_vip(
        &self,
        generation: &Generation,
        node: &NodeName,
        reported: &NodeEligibility,
        vip: Vip,
    ) -> bool {
        let Some(record) = self.nodes.get(node).and_then(|known| known.record.as_ref()) else {
            return false;
        };
        let Some(pool) = generation.ranking.declaring(vip) else { return false };
        if record.withheld.is_empty() || reported.is_empty() {
            return false;
        }
        let mut complete = reported.clone();
        complete.restore(&record.withheld);
        let found =
            rendezvip_placement::eligibility(&generation.desired, Some(&complete), node, pool, vip);
        matches!(found, Eligibility::Eligible | Eligibility::Spare)
    }

    /// The ranking of a VIP over every declared node.
    pub fn ranking(&self, vip: Vip) -> Vec<Rank> {
        let is_cold = self.pool_of(vip).is_some_and(Pool::has_cold_standbys);
        let candidates = self.candidates(vip).into_iter();
        candidates
            .map(|it| Rank {
                eligible: it.is_eligible()
                    || (is_cold && matches!(it.eligibility, Eligibility::LastResort(_))),
                reason: self.reason_of(vip, &it),
                node: it.node,
            })
            .collect()
    }

    /// The effect of a stop of this node. `snapshot` is the status of this report.
    pub fn outlook(&self, snapshot: &Snapshot) -> Outlook {
        let desired = self.generation.as_ref().map(|generation| &*generation.desired);
        Outlook::new(snapshot, desired, |vip| self.ranking(vip))
    }

    /// The reason for the place of a candidate. The record of a node is more precise than its
    /// eligibility.
    pub(crate) fn reason_of(&self, vip: Vip, candidate: &Candidate) -> String {
        let record = self.nodes.get(&candidate.node).and_then(|known| known.record.as_ref());
        let reported = match &candidate.eligibility {
            Eligibility::No(rendezvip_placement::Reason::Refused(_)) => {
                let own = if candidate.node == self.node { self.refused.get(&vip) } else { None };
                record.and_then(|record| record.exceptions.get(&vip)).or(own).cloned()
            }
            Eligibility::No(rendezvip_placement::Reason::EligibleForNothing) => {
                let mut notes = record.into_iter().flat_map(|record| record.notes.iter().cloned());
                notes.find(|note| note.reason == Reason::Drained).map(|note| note.message)
            }
            Eligibility::No(rendezvip_placement::Reason::CheckFails(_))
            | Eligibility::LastResort(_) => {
                let notes = record.into_iter().flat_map(|record| &record.notes);
                self.pool_of(vip).and_then(|pool| candidate.failing_check(pool, notes))
            }
            Eligibility::Spare => self
                .note_of_cable(&candidate.node)
                .map(|message| format!("{candidate}; it {message}")),
            _ => None,
        };
        reported.unwrap_or_else(|| candidate.to_string())
    }

    /// The pool of a VIP in the generation that decides its owner.
    fn pool_of(&self, vip: Vip) -> Option<&Pool> {
        let alone = self.alone_for(vip).map(|alone| &alone.generation);
        let generation = alone.or(self.generation.as_ref())?;
        generation.desired.pools.get(generation.ranking.declaring(vip)?)
    }

    /// The sentence of a node's note of this kind.
    pub fn note_of(&self, node: &NodeName, reason: &Reason) -> Option<String> {
        let notes = self.nodes.get(node)?.record.as_ref()?.notes.clone();
        notes.into_iter().find(|note| note.reason == *reason).map(|note| note.message)
    }

    /// The sentence about a node's bad cable, or about a path to it that is down.
    pub(crate) fn note_of_cable(&self, node: &NodeName) -> Option<String> {
        self.note_of(node, &Reason::BadLink).or_else(|| self.note_of(node, &Reason::PathDown))
    }

    /// The nodes that serve the clients of a VIP, by the view.
    pub fn client_map(&self, vip: Vip) -> Option<ClientMap<'_>> {
        let generation = self.generation.as_ref()?;
        let pool = generation.ranking.declaring(vip)?;
        let owner = self.placement.as_ref()?.owner(generation.ranking.index_of(vip)?);
        let eligibility = |name: &NodeName| self.nodes.get(name)?.eligibility.as_deref();
        let findings =
            owner.and_then(|owner| self.nodes.get(owner)?.record.as_ref()?.forwarding.as_ref());
        let map = ClientMap::new(
            &generation.desired,
            generation.buckets(),
            pool,
            vip,
            owner,
            eligibility,
        );
        Some(map.with_blocked_paths(findings, vip))
    }

    /// The share of each node in the clients of pools with `spread`. In an on-demand pool each
    /// address has its own shares, which only `why` shows.
    fn shares(&self) -> BTreeMap<PoolName, Shares> {
        let pools = self.generation.iter().flat_map(|generation| &generation.desired.pools);
        let shares = pools
            .filter(|(_, pool)| pool.spread != Spread::None && !pool.is_on_demand())
            .filter_map(|(name, pool)| {
                let shares = self.client_map(*pool.addresses.first()?)?.shares();
                (!shares.is_empty()).then(|| (name.clone(), shares))
            });
        shares.collect()
    }

    /// The descriptions and annotations of the pools.
    fn described(&self) -> BTreeMap<PoolName, About> {
        let pools = self.generation.iter().flat_map(|generation| &generation.desired.pools);
        let described = pools.filter(|(_, pool)| !pool.about.is_empty());
        described.map(|(name, pool)| (name.clone(), pool.about.clone())).collect()
    }

    /// Whether a peer out of reach may serve the VIPs that this node serves alone.
    pub(super) fn may_have_rival(&self) -> bool {
        !self.attendance.misses_only_stopped()
            || self.note_of(&self.node, &Reason::HeartbeatsBlocked).is_some()
    }

    /// The checks of the running revision that nodes do not define. A node that is down counts if
    /// its record is known.
    pub(super) fn undefined_checks(&self) -> Vec<UndefinedCheck<'_>> {
        let Some(generation) = &self.generation else { return Vec::new() };
        let defined = self.nodes.iter().filter_map(|(name, known)| {
            let checks = known.record.as_ref().and_then(|record| record.defined_checks.clone());
            (checks.is_some() || known.state == MemberState::Alive).then_some((name, checks))
        });
        undefined_checks::find(&generation.desired, &defined.collect())
    }

    /// The status of the cluster. The reconcile loop keeps the conditions and the times in `since`.
    pub fn snapshot(&self, at: WallTime, conditions: Vec<Condition>) -> Snapshot {
        self.snapshot_of_services(None, at, conditions)
    }

    /// The status of a cluster with these Services, if they are known.
    pub fn snapshot_of_services(
        &self,
        services: Option<Arc<Vec<ServiceStatus>>>,
        at: WallTime,
        conditions: Vec<Condition>,
    ) -> Snapshot {
        let known = services.as_deref().map(Vec::as_slice).unwrap_or_default();
        let mut vips = self.vips(at);
        report_services::keep_wanted(self, known, &mut vips);
        deviations::add(self, &mut vips);
        let usage = report_services::usage(self, known, &vips);
        let vips = Arc::new(vips);
        Snapshot { services, usage, ..self.snapshot_with(vips.clone(), &vips, at, conditions) }
    }

    /// The latest offers of the reporting node.
    pub(super) fn own_offers(&self) -> Option<&Offers> {
        Some(&self.nodes.get(&self.node)?.latest_eligibility.as_ref()?.offers)
    }

    /// The status of all VIPs, ordered by pool and address.
    fn vips(&self, at: WallTime) -> Vec<VipStatus> {
        /// An index for which no placement has an owner.
        const NOT_IN_VIEW: usize = usize::MAX;

        let generation = self.generation.as_ref();
        let mut vips = generation.map_or_else(Vec::new, |generation| {
            let vips = generation.ranking.vips().iter().enumerate();
            vips.map(|(index, ranked)| self.vip(at, index, ranked.pool.clone(), ranked.vip))
                .collect()
        });
        // VIPs that only the newest generation declares have no owner in a view, and may be served
        // without one.
        if let Some(alone) = &self.alone {
            let more = alone.generation.ranking.vips().iter();
            let more = more.filter(|ranked| {
                generation.is_none_or(|generation| !generation.declares(ranked.vip))
            });
            vips.extend(
                more.map(|ranked| self.vip(at, NOT_IN_VIEW, ranked.pool.clone(), ranked.vip)),
            );
            vips.sort_by(|a, b| (&a.pool, a.vip).cmp(&(&b.pool, b.vip)));
        }
        vips
    }

    /// Whether the status of each VIP is the same as by an earlier report. If nodes serve VIPs
    /// alone, this returns false.
    pub fn has_same_vips(&self, earlier: &Self) -> bool {
        fn is_same<T>(one: &Option<Arc<T>>, other: &Option<Arc<T>>) -> bool {
            one.as_ref().map(Arc::as_ptr) == other.as_ref().map(Arc::as_ptr)
        }
        let is_node_same = |(one, other): (&Known, &Known)| {
            (one.state, one.leased, one.awaited) == (other.state, other.leased, other.awaited)
                && is_same(&one.record, &other.record)
        };
        self.alone.is_none()
            && earlier.alone.is_none()
            && is_same(&self.generation, &earlier.generation)
            && is_same(&self.view, &earlier.view)
            && is_same(&self.placement, &earlier.placement)
            && Arc::ptr_eq(&self.attached, &earlier.attached)
            && Arc::ptr_eq(&self.awaited, &earlier.awaited)
            && Arc::ptr_eq(&self.expected_back, &earlier.expected_back)
            && Arc::ptr_eq(&self.held_alone, &earlier.held_alone)
            && self.own_offers() == earlier.own_offers()
            && self.left_to_partner == earlier.left_to_partner
            && self.too_few == earlier.too_few
            && self.foreign == earlier.foreign
            && self.nodes.keys().eq(earlier.nodes.keys())
            && self.nodes.values().zip(earlier.nodes.values()).all(is_node_same)
    }

    /// The digest of the generation that the nodes call by this name.
    fn digest_of(&self, name: Digest) -> Digest {
        let is_in_force = self.view.as_ref().is_some_and(|view| view.body().generation == name);
        match &self.generation {
            Some(generation) if is_in_force => generation.manifests_digest(),
            _ => name,
        }
    }

    /// The status of the cluster with these VIPs. `troubled` has at least those without an owner.
    pub fn snapshot_with(
        &self,
        vips: Arc<Vec<VipStatus>>,
        troubled: &[VipStatus],
        at: WallTime,
        mut conditions: Vec<Condition>,
    ) -> Snapshot {
        conditions.sort_by_key(|condition| condition.kind);
        let generation = self.generation.as_ref();
        let deciding = self.alone.as_ref().map(|alone| &alone.generation).or(generation);
        Snapshot {
            node: self.node.clone(),
            cluster: self.newest.as_ref().map(|newest| newest.desired.cluster.name.clone()),
            revision: generation.and_then(|generation| generation.revision.parse().ok()),
            attempted: None,
            digest: generation.map(|generation| generation.manifests_digest()),
            at,
            view: self.view.as_ref().map(|view| ViewStatus {
                number: view.id().number,
                phase: view.configuration().number,
                established: self.established,
                members: view
                    .members()
                    .iter()
                    .map(|(name, member)| format!("{name}@{}", member.epoch))
                    .collect(),
                missing: self.missing.clone(),
                cuts: self.cuts.clone(),
                level: Some(self.level),
                to_upgrade: self.to_upgrade.clone(),
                voters: self.voters.clone(),
                without_vote: self.without_vote.clone(),
            }),
            settled_voters: match &self.view {
                Some(view) if self.established && self.settled => Voters::of(view.configuration()),
                _ => None,
            },
            multicast: self.multicast,
            members: self.members(deciding, troubled, at),
            pinned: false,
            undeclared: self.undeclared.clone(),
            vips,
            shares: self.shares(),
            pools: self.described(),
            conditions,
            rollout: None,
            soak: None,
            services: None,
            usage: BTreeMap::new(),
            redundant: Arc::default(),
            roster: None,
            findings: Vec::new(),
            assessment: None,
        }
    }

    /// The rows of the nodes in the status. `deciding` is the generation that this node serves by.
    fn members(
        &self,
        deciding: Option<&Arc<Generation>>,
        troubled: &[VipStatus],
        at: WallTime,
    ) -> Vec<MemberStatus> {
        let generation = self.generation.as_ref();
        let undefined = self.undefined_checks();
        let mut last_owned: BTreeMap<&NodeName, BTreeSet<Vip>> = BTreeMap::new();
        for vip in troubled.iter().filter(|vip| vip.desired.is_none()) {
            if let Some(node) = self.last_owners.get(&vip.vip) {
                last_owned.entry(node).or_default().insert(vip.vip);
            }
        }
        let is_lasting = |pool: &&PoolName| {
            generation.and_then(|by| by.desired.pools.get(*pool)).is_some_and(is_frozen)
        };
        self.nodes
            .iter()
            .map(|(name, known)| {
                let record = known.record.as_ref();
                let latest = known.latest_eligibility.as_ref();
                let declared = deciding.and_then(|generation| generation.desired.nodes.get(name));
                let mut member = MemberStatus {
                    node: name.clone(),
                    state: known.state,
                    joining: known.state == MemberState::Dead && known.runs,
                    since: at,
                    version: record.map(|record| record.build.clone()),
                    revision: record.and_then(|record| record.revision.parse().ok()),
                    attempted: record.and_then(|record| record.attempted.parse().ok()),
                    digest: record.map(|record| self.digest_of(record.generation)),
                    note: None,
                    more_notes: Vec::new(),
                    failing_checks: latest.map(|it| it.failing.clone()).unwrap_or_default(),
                    subnets: latest.map(|it| it.interfaces.clone()).unwrap_or_default(),
                    withheld: record.map(|it| it.withheld.clone()).unwrap_or_default(),
                    failbacks: record.map(|it| it.failbacks.clone()).unwrap_or_default(),
                    dropped_pools: record.map(|it| it.dropped_pools.clone()).unwrap_or_default(),
                    allowed_prefixes: latest.and_then(|it| it.allowed.clone()),
                    gateways: record.map(|record| record.gateways.clone()).unwrap_or_default(),
                    forwarding: record.and_then(|record| record.forwarding.clone()),
                    defined_checks: record.and_then(|record| record.defined_checks.clone()),
                    followed_pools: record.and_then(|record| record.followed_pools.clone()),
                    spare_for: latest
                        .iter()
                        .flat_map(|it| &it.spare)
                        .filter(is_lasting)
                        .cloned()
                        .collect(),
                    kept_pools: latest.map(|it| it.despite.clone()).unwrap_or_default(),
                    last_owner_of: last_owned.remove(name).unwrap_or_default(),
                    refused_vips: latest.map(|it| it.refused.clone()).unwrap_or_default(),
                    cordoned: declared.is_some_and(|node| node.cordon),
                    connections: None,
                    failover: match name == &self.node {
                        true => Some(FailoverTime::new(self.failover.0, self.failover.1)),
                        false => record.and_then(|record| record.failover.clone()),
                    },
                    tie: if name == &self.node {
                        self.tie.clone()
                    } else {
                        record.and_then(|it| it.tie.clone())
                    },
                };
                member
                    .add_notes(record.into_iter().flat_map(|record| record.notes.iter().cloned()));
                let lacked = undefined.iter().find(|it| it.lacking.contains(&name));
                member
                    .add_notes(lacked.map(|it| Note::new(Reason::UndefinedCheck, it.to_string())));
                if self.outdated.contains(name) {
                    member.add_notes([Note::new(Reason::ProtocolSkew, outdated_peer(name))]);
                }
                member
            })
            .collect()
    }

    /// The first node whose record says why it does not serve the VIP, with that reason.
    fn first_exception(&self, vip: Vip) -> Option<String> {
        self.nodes.iter().find_map(|(node, known)| {
            let reason = known.record.as_ref()?.exceptions.get(&vip)?;
            Some(format!("{node}: {reason}"))
        })
    }

    fn note_of_lone_vip(&self) -> Note {
        let message = if self.may_have_rival() {
            "served alone, without quorum: two owners are possible"
        } else {
            "served without quorum, because other nodes are stopped"
        };
        Note::new(Reason::ServedAlone, message)
    }

    /// The row of one VIP in the status. `index` is its position in the ranking of the generation
    /// in force.
    fn vip(
        &self,
        at: WallTime,
        index: usize,
        pool: rendezvip_types::name::PoolName,
        vip: Vip,
    ) -> VipStatus {
        let alone = self.alone_for(vip);
        let desired = match alone {
            Some(alone) => alone.owner(vip),
            None if self.left_to_partner.contains_key(&vip) => self.left_to_partner.get(&vip),
            None => self.placement.as_ref().and_then(|placement| placement.owner(index)),
        }
        .cloned();
        let actual = self.actual(index, vip);
        // Without a majority no node takes over, whatever the last view says.
        let desired =
            if self.too_few.is_some() && alone.is_none() { actual.clone() } else { desired };
        let foreign = self.foreign.get(&vip);
        // Another node may serve a VIP that one refuses.
        let is_served = actual.is_some() && actual == desired;
        let refused = if is_served { None } else { self.first_exception(vip) };
        let contradicted = self.nodes.iter().find_map(|(node, known)| {
            let reported = known.record.as_ref()?.contradicted.get(&vip)?;
            Some(Note::new(Reason::Unresolved, format!("{node} {reported}")))
        });
        let (state, note) = if let Some(foreign) = foreign {
            let has = |known: &Known| {
                known.record.as_ref().is_some_and(|record| record.macs.contains(&foreign.mac.0))
            };
            let whose = self
                .nodes
                .iter()
                .find(|(_, known)| has(known))
                .map(|(node, _)| format!(" of {node}"));
            let text = format!(
                "{}{} claims it on {}",
                foreign.mac,
                whose.unwrap_or_default(),
                foreign.iface
            );
            (VipState::Conflict, Some(Note::new(Reason::ForeignClaim, text)))
        } else if let Some(refused) = refused {
            (VipState::Refused, Some(Note::new(Reason::Refused, refused)))
        } else if let Some(absent) =
            self.awaited_peer(vip).filter(|absent| desired.as_ref() != Some(absent))
        {
            let message =
                format!("waits for {absent}, which may be merely paused (`failover.patience`)");
            (VipState::Moving, Some(Note::new(Reason::AwaitsOwner, message)))
        } else if desired.is_none() {
            (VipState::Unowned, None)
        } else if desired == actual {
            let lacks_quorum = alone.is_some() || self.left_to_partner.contains_key(&vip);
            (
                VipState::Held,
                if lacks_quorum { Some(self.note_of_lone_vip()) } else { contradicted },
            )
        } else {
            (VipState::Moving, None)
        };
        let declared = alone.map(|alone| &alone.generation).or(self.generation.as_ref());
        let declaring = declared.and_then(|generation| generation.desired.pools.get(&pool));
        let names =
            declaring.and_then(|declaring| declaring.names.get(&vip)).cloned().unwrap_or_default();
        VipStatus {
            vip,
            pool,
            planned: None,
            desired,
            actual,
            because: None,
            by_design: false,
            state,
            since: at,
            note,
            names,
        }
    }
}
