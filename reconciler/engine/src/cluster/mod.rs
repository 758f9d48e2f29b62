//! This node as a member of its cluster: the view protocol, the loaded generations, and the owners
//! that follow from them.
//!
//! The rules of agreement are in `membership`. This part feeds them, and knows nothing about the
//! host or the VIPs on it.

mod departure;
mod generations;
mod gossip;
mod idle;
mod lag;
mod levels;
mod long_eligibility;
mod tie;

pub(super) use departure::Handover;
pub(super) use generations::{Commits, PlacedView};
pub(super) use levels::message as level_message;
pub(super) use tie::Bidder;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use departure::Departure;
use generations::Generations;
use gossip::Gossip;
use idle::Idleness;
use levels::Levels;
use long_eligibility::LongEligibility;
use tie::Bidding;

use super::action::{Action, GossipDatagram};
use rendezvip_announce::repeats::Contact;
use rendezvip_lease::{Forming, OnDisk, Recorded, Startup, View, lease_within};
use rendezvip_manifest::desired::{Desired, Pool, Profile, TieBreaker};
use rendezvip_membership::discovery::{Carrier, Discovery, Envelope};
use rendezvip_membership::heartbeat::{Flags, Heartbeat};
use rendezvip_membership::hosts::Seeds;
use rendezvip_membership::loss;
use rendezvip_membership::loss::blame::LossReport;
use rendezvip_membership::loss_gossip::LossGossip;
use rendezvip_membership::protocol::{
    Bid, LastChange, Multicast, Outcome, Outgoing, Protocol, Sharing, Strain, Tuning,
};
use rendezvip_membership::record::{NodeRecord, TieRecord};
use rendezvip_membership::ticket::News;
use rendezvip_membership::timing::Timing;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::{Kind, Message};
use rendezvip_wire::level::Level;

/// How long two nodes use unicast after multicast between them got lost.
const UNICAST_FOR: Duration = Duration::from_secs(120);

/// A heartbeat with the facts from its envelope.
#[derive(Clone, Copy)]
pub(super) struct Received<'a> {
    pub from: &'a NodeName,
    pub epoch: u64,
    pub counter: u64,
    pub heartbeat: &'a Heartbeat,
}

impl<'a> Received<'a> {
    /// The content of each message of this kind.
    pub(crate) fn messages(self, kind: Kind) -> impl Iterator<Item = &'a [u8]> {
        self.heartbeat.extensions(kind)
    }
}

/// The consequences of counted packet loss for the cluster.
#[derive(Debug)]
pub(super) struct LossFindings {
    pub multicast: MulticastAdvice,
    /// A report that all nodes should get.
    pub report: Option<LossReport>,
}

#[derive(Debug)]
pub(super) enum MulticastAdvice {
    /// Interfaces have changed, so earlier losses say nothing.
    TryAgain,
    /// The multicast of these peers gets lost.
    AvoidWith(Vec<NodeName>),
}

#[derive(Debug)]
pub(super) struct Cluster {
    protocol: Protocol,
    /// foca's list, which spreads reports of packet loss.
    loss_gossip: LossGossip,
    gossip: Gossip,
    idleness: Idleness,
    generations: Generations,
    levels: Levels,
    long_eligibility: LongEligibility,
    tie: Bidding,
    departure: Departure,
    views_accepted: u64,
    ignored_heartbeats: u64,
}

impl Cluster {
    pub(crate) fn new(startup: Startup, timing: Timing) -> Self {
        let loss_gossip = LossGossip::new(&startup.me, startup.epoch, timing.heartbeat);
        let gossip = Gossip::new(startup.me.clone());
        let mut protocol = Protocol::new(startup, timing);
        protocol.sender_mut().allow_bursts(true);
        Self {
            protocol,
            loss_gossip,
            gossip,
            idleness: Idleness::default(),
            generations: Generations::default(),
            levels: Levels::default(),
            long_eligibility: LongEligibility::default(),
            tie: Bidding::default(),
            departure: Departure::default(),
            views_accepted: 0,
            ignored_heartbeats: 0,
        }
    }

    // ---- Reading ----

    pub(crate) const fn protocol(&self) -> &Protocol {
        &self.protocol
    }

    pub(crate) fn me(&self) -> &NodeName {
        self.protocol.me()
    }

    pub(crate) fn timing(&self) -> &Timing {
        self.protocol.timing()
    }

    /// A number that grows whenever the accepted view changes.
    pub(crate) const fn views_accepted(&self) -> u64 {
        self.views_accepted
    }

    /// Number of heartbeats that were stale or came from unknown nodes.
    pub(crate) const fn ignored_heartbeats(&self) -> u64 {
        self.ignored_heartbeats
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.departure.is_stopping()
    }

    pub(crate) fn generation(&self, digest: &Digest) -> Option<&Arc<Generation>> {
        self.generations.get(digest)
    }

    /// Maps the digest of a generation to that of its manifests alone. The two differ with
    /// `nodesFrom`, where a generation also includes the roster's nodes. An unknown digest is
    /// returned unchanged.
    pub(crate) fn manifests_of(&self, name: Digest) -> Digest {
        let loaded = self.protocol.loaded().iter().filter_map(|known| self.generation(known));
        let records = self.protocol.peer_names().filter_map(|peer| self.protocol.record_of(peer));
        let mut known = loaded
            .map(|generation| generation.manifests_digest())
            .chain(records.map(|record| record.generation));
        known.find(|manifests| manifests.has_same_manifests(&name)).unwrap_or(name)
    }

    /// The generation that was loaded last.
    pub(crate) const fn newest(&self) -> Option<&Arc<Generation>> {
        self.generations.newest()
    }

    /// The other node, if the newest generation declares a pair with this node. Unlike
    /// [`rendezvip_lease::Agreement::other_voter`], it is also known to a node with an empty disk.
    pub(crate) fn partner(&self) -> Option<&NodeName> {
        self.me().other_in_pair(self.newest()?.desired.nodes.keys())
    }

    /// Whether this node has a partner whose heartbeat is overdue.
    pub(crate) fn misses_partner(&self, now: Instant) -> bool {
        self.partner().is_some_and(|name| self.protocol.is_overdue(now, name))
    }

    /// The generation of the accepted view.
    pub(crate) fn in_force(&self) -> Option<&Arc<Generation>> {
        self.generations.in_force(&self.protocol)
    }

    /// The generation of the accepted view. A node without a view goes by its newest one.
    pub(crate) fn in_force_or_newest(&self) -> Option<&Arc<Generation>> {
        self.in_force().or(self.newest())
    }

    /// The generation of the accepted view, or before the first view that of the daemon's last run.
    pub(crate) fn last_in_force(&self) -> Option<&Arc<Generation>> {
        self.generations.last_in_force(&self.protocol)
    }

    /// The generations that this node must be ready for. `None` until one is loaded.
    pub(crate) fn commits(&self) -> Option<Commits> {
        Some(Commits::new(self.in_force_or_newest()?, self.newest()?))
    }

    /// The VIPs of the newest generation and of the one in force. Most occur twice.
    pub(crate) fn declared_vips(&self) -> impl Iterator<Item = Vip> {
        let generations = self.newest().into_iter().chain(self.in_force());
        generations.flat_map(|generation| generation.ranking.vips()).map(|ranked| ranked.vip)
    }

    /// The pool of a VIP in the generation in force.
    pub(crate) fn pool_of(&self, vip: Vip) -> Option<&Pool> {
        self.in_force()?.pool_of(vip)
    }

    /// Whether the accepted view has another generation than the view before it, or is the first.
    pub(crate) fn has_view_changed_generation(&self) -> bool {
        match (self.protocol.before(), self.protocol.accepted()) {
            (Some(before), Some(view)) => before.body().generation != view.body().generation,
            _ => true,
        }
    }

    /// A view with its owners. They are known for the accepted view and the one before it.
    pub(crate) fn placed(&self, view: &Arc<View>) -> Option<PlacedView> {
        self.generations.placed(view)
    }

    pub(crate) fn owner_in(&self, view: &View, vip: Vip) -> Option<&NodeName> {
        self.generations.owner_in(view, vip)
    }

    /// The owner of a VIP in the accepted view.
    pub(crate) fn owner(&self, vip: Vip) -> Option<&NodeName> {
        self.owner_in(self.protocol.accepted()?, vip)
    }

    /// The owner of a VIP in the accepted view, unless that is this node.
    pub(crate) fn other_owner(&self, vip: Vip) -> Option<&NodeName> {
        self.owner(vip).filter(|owner| *owner != self.me())
    }

    /// The owner of a VIP in the view before the accepted one.
    pub(crate) fn previous_owner(&self, vip: Vip) -> Option<&NodeName> {
        self.owner_in(self.protocol.before()?, vip)
    }

    /// Whether the accepted view has any incarnation of this node as a member.
    pub(crate) fn is_in_view(&self, name: &NodeName) -> bool {
        self.protocol.accepted().is_some_and(|view| view.members().contains_key(name))
    }

    /// The eligibility of a member, as a view names it.
    pub(crate) fn eligibility_in(&self, view: &View, name: &NodeName) -> Option<&NodeEligibility> {
        let member = view.members().get(name)?;
        self.protocol.eligibility_body(&member.eligibility).map(Arc::as_ref)
    }

    /// Whether a view has a member's real eligibility. A node reports an empty one while it drains
    /// or has no lease.
    pub(crate) fn is_eligible_in(&self, view: &View, name: &NodeName) -> bool {
        self.eligibility_in(view, name).is_some_and(|eligibility| !eligibility.is_empty())
    }

    /// Whether views get this node's real eligibility.
    pub(crate) fn does_eligibility_count(&self) -> bool {
        self.protocol.lease().is_some() && !self.protocol.is_draining()
    }

    /// Whether the accepted view has the eligibility of each member. A node without a lease has
    /// none.
    pub(crate) fn has_all_eligibilities(&self) -> bool {
        let Some(view) = self.protocol.accepted() else { return false };
        view.members().keys().all(|name| self.is_eligible_in(view, name))
    }

    /// Whether a later view will add the eligibility of a member. A drained member has none to add.
    pub(crate) fn expects_an_eligibility(&self) -> bool {
        let Some(view) = self.protocol.accepted() else { return true };
        view.members().keys().any(|name| {
            let reported = self.protocol.reported_eligibility_of(name);
            !self.is_eligible_in(view, name) && !reported.is_some_and(NodeEligibility::is_empty)
        })
    }

    /// Whether the accepted view names a peer that has no lease, as one that is joining.
    pub(crate) fn has_member_without_lease(&self) -> bool {
        let Some(view) = self.protocol.accepted() else { return false };
        view.members().keys().any(|name| name != self.me() && !self.protocol.is_leased(name))
    }

    /// The record of this node or of a peer.
    pub(crate) fn record_of(&self, name: &NodeName) -> Option<&Arc<NodeRecord>> {
        if name == self.me() {
            Some(self.protocol.sender().record())
        } else {
            self.protocol.record_of(name)
        }
    }

    /// The findings of gossip. Only reports may read them (I28).
    pub(crate) const fn discovery(&self) -> &Discovery {
        self.gossip.discovery()
    }

    pub(crate) fn has_seeds(&self) -> bool {
        self.gossip.has_seeds()
    }

    /// The recent reports of packet loss, by the node that counted it.
    pub(crate) fn loss_reports(&self, now: Instant) -> BTreeMap<&NodeName, &LossReport> {
        self.loss_gossip
            .reports(now.before(loss::span_length(self.timing().heartbeat) * loss::SPANS))
    }

    /// Whether both this node and the peer declare `otherAddresses`, so that heartbeats arrive
    /// several times.
    pub(crate) fn has_several_paths_to(&self, peer: &NodeName) -> bool {
        let Some(newest) = self.newest() else { return false };
        let has_others =
            |name| newest.desired.nodes.get(name).is_some_and(|node| !node.others.is_empty());
        has_others(self.me()) && has_others(peer)
    }

    /// The feature level of the cluster: the lowest one of this node and its running peers.
    pub(crate) fn level(&self, now: Instant) -> Level {
        self.peer_levels(now).map(|(_, level)| level).fold(Level::OWN, Level::min)
    }

    /// The level of the cluster if the peers that are away return as they were.
    pub(crate) fn lasting_level(&self, now: Instant) -> Level {
        self.levels.last_known().fold(self.level(now), Level::min)
    }

    /// The levels of the running peers.
    pub(crate) fn peer_levels(&self, now: Instant) -> impl Iterator<Item = (&NodeName, Level)> {
        self.levels.of_running_peers(now, &self.protocol)
    }

    /// The running peers that this node ignores, because their release is too old.
    pub(crate) fn outdated_peers(&self) -> impl Iterator<Item = &NodeName> {
        self.levels.outdated()
    }

    pub(crate) fn tie_breaker(&self) -> TieBreaker {
        tie::tie_breaker(&self.protocol, &self.generations)
    }

    pub(crate) fn tie_record(&self, now: Instant) -> Option<TieRecord> {
        self.tie.record(now, &self.protocol, &self.generations)
    }

    /// The problems that this part adds to the node's record.
    pub(crate) fn notes(&self) -> Vec<Note> {
        let mut notes = self.departure.notes();
        notes.extend(self.long_eligibility.note());
        notes
    }

    // ---- Generations ----

    /// Makes a generation the newest one.
    pub(crate) fn load(&mut self, now: Instant, generation: Arc<Generation>) {
        let digest = generation.digest();
        self.departure.note_load(now, self.protocol.loaded().first(), &digest);
        self.protocol.load(digest, generation.names());
        self.protocol.set_generation(digest, generation.clone());
        self.generations.insert(digest, generation.clone());
        self.adopt_timing(now, &generation.desired);
        self.gossip.set_declared(&generation.desired);
        let is_declared = generation.desired.nodes.contains_key(self.me());
        self.departure.set_declared(now, &mut self.protocol, &self.generations, is_declared);
        self.generations.set_newest(generation);
        self.generations.forget_unused(&self.protocol);
    }

    pub(crate) fn set_last_change(&mut self, change: Option<LastChange>) {
        self.protocol.set_last_change(change);
    }

    pub(crate) fn set_awaited_owners(&mut self, peers: &BTreeSet<NodeName>) {
        self.protocol.set_awaited_owners(peers);
    }

    pub(crate) const fn set_sharing(&mut self, sharing: Sharing) {
        self.protocol.leads_mut().set_sharing(sharing);
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn forget_former_peers(&mut self, now: Instant) {
        self.protocol.forget_former_peers(now);
        let is_peer = |name: &NodeName| self.protocol.knows(name);
        self.levels.retain_peers(is_peer);
        self.long_eligibility.retain_peers(is_peer);
        self.departure.retain_peers(is_peer);
    }

    fn adopt_timing(&mut self, now: Instant, desired: &Desired) {
        let failover = desired.cluster.failover;
        let timing = Timing::new(failover);
        if timing.heartbeat != self.timing().heartbeat {
            // foca's messages travel on heartbeats, and a running foca cannot change its times.
            self.loss_gossip = LossGossip::new(self.me(), self.protocol.epoch(), timing.heartbeat);
        }
        self.protocol.set_timing(now, timing);
        let tuning = match failover.profile {
            _ if !failover.adapts => Tuning::Declared,
            Profile::Default => Tuning::UpTo(lease_within(failover.patience)),
            Profile::Fast => Tuning::Fast,
        };
        self.protocol.set_tuning(now, tuning);
        self.protocol.tuner_mut().set_patience(desired.longest_patience());
    }

    // ---- Views and the lease ----

    /// Begins a step. Returns whether the lease has lapsed, in which case the node has a new
    /// incarnation.
    pub(crate) fn check_lapse(&mut self, now: Instant) -> bool {
        self.protocol.begin(now)
    }

    /// See [`Protocol::lapse`].
    pub(crate) fn lapse(&mut self, now: Instant) {
        self.protocol.lapse(now);
    }

    /// Takes the place of [`Self::advance`] in a routine step.
    pub(crate) fn renew_lease(&mut self, now: Instant) {
        self.protocol.routine_step(now);
    }

    /// Proposes and accepts views, and renews the lease. Returns whether the node has accepted a
    /// view.
    pub(crate) fn advance(&mut self, now: Instant) -> bool {
        // A node that *leads* serves a later generation without a view, while its peers wait to
        // load it. The winner of a tie needs a view of its own.
        let may_lead = self.tie_breaker() != TieBreaker::Git;
        self.protocol.leads_mut().allow(may_lead);
        if !self.protocol.advance(now) {
            return false;
        }
        self.views_accepted += 1;
        // Incarnations that the view has left out no longer take part in the gossip about losses.
        if let Some(view) = self.protocol.accepted()
            && let Some(before) = self.protocol.before()
        {
            for (name, member) in before.members() {
                if !view.has(name, member.epoch) && name != self.protocol.me() {
                    self.loss_gossip.exclude(now, name, member.epoch);
                }
            }
        }
        true
    }

    /// Computes the owners in the accepted view and the one before it, and forgets older ones.
    /// Returns the accepted view.
    pub(crate) fn place_views(&mut self) -> Option<PlacedView> {
        self.generations.place_views(&self.protocol);
        self.generations.forget_unused(&self.protocol);
        self.placed(self.protocol.accepted()?)
    }

    /// Reports that this node has stopped all VIPs that the accepted view gives to others.
    pub(crate) fn mark_clean(&mut self, now: Instant) {
        self.protocol.mark_clean(now);
    }

    /// Sets this node's eligibility, shortened if peers could not receive it.
    pub(crate) fn publish_eligibility(
        &mut self,
        now: Instant,
        commits: &Commits,
        mut eligibility: NodeEligibility,
    ) {
        self.long_eligibility.fit(&mut eligibility, commits);
        self.protocol.set_eligibility(now, eligibility);
    }

    /// Gives the record the next version number and sends it to the peers, if it has changed.
    pub(crate) fn publish_record(&mut self, record: NodeRecord) {
        if record != **self.protocol.sender().record() {
            self.protocol
                .sender_mut()
                .set_record(NodeRecord { version: record.version + 1, ..record });
        }
    }

    pub(crate) fn allow_forming(&mut self, names: BTreeSet<NodeName>, forming: Forming) {
        self.protocol.allow_forming(names, forming);
    }

    /// Forms a new cluster of these nodes. The caller must have stopped all VIPs, unless
    /// [`rendezvip_lease::Agreement::forms_in_place`] holds.
    pub(crate) fn form(&mut self, now: Instant, names: BTreeSet<NodeName>) {
        self.protocol.force_form(now, names);
    }

    pub(crate) fn set_recorded_voters(&mut self, recorded: Recorded) {
        self.protocol.set_recorded(recorded);
    }

    pub(crate) fn take_reunion(&mut self) -> Option<Outcome> {
        self.protocol.reunion_mut().take_outcome()
    }

    pub(crate) fn allow_serving_alone(&mut self, is_allowed: bool) {
        self.protocol.allow_alone(is_allowed);
    }

    /// Takes the length of this host's last pause from a peer. A paused guest cannot measure it,
    /// because its clocks stop too.
    pub(crate) fn was_missed_for(&mut self, now: Instant, length: Duration) {
        self.protocol.was_missed_for(now, length);
    }

    /// Keeps this node and its peers from taking the gap that begins now for a stall.
    pub(crate) const fn note_lost_link(&mut self, now: Instant) {
        self.protocol.tuner_mut().note_lost_link(now);
    }

    /// See [`Protocol::set_unsteady`]. If too few peers are steady to replace this node, it keeps
    /// its long lease, because the cluster would have no quorum otherwise.
    pub(crate) fn set_unsteady(&mut self, now: Instant, is_unsteady: bool) {
        self.protocol.set_unsteady(now, is_unsteady && self.are_most_peers_steady());
    }

    fn are_most_peers_steady(&self) -> bool {
        let records = self.protocol.peer_names().filter_map(|name| self.record_of(name));
        let unsteady =
            records.filter(|record| record.notes.iter().any(|it| it.reason == Reason::Unsteady));
        unsteady.count() * 2 < self.protocol.peer_names().count()
    }

    // ---- The disk ----

    pub(crate) fn take_to_persist(&mut self) -> Option<OnDisk> {
        self.protocol.take_to_persist()
    }

    pub(crate) fn persisted(&mut self, on_disk: OnDisk) {
        self.protocol.persisted(on_disk);
    }

    pub(crate) fn take_strains(&mut self) -> Option<Vec<Strain>> {
        self.protocol.tuner_mut().take_strains()
    }

    pub(crate) fn restore_strains(&mut self, now: Instant, strains: &[Strain]) {
        self.protocol.tuner_mut().restore_strains(now, strains);
    }

    // ---- Leaving and returning ----

    pub(crate) fn drain(&mut self, now: Instant) {
        self.departure.drain(now, &mut self.protocol);
    }

    pub(crate) fn resume(&mut self, now: Instant) {
        self.tie.allow_bids();
        self.departure.resume(now, &mut self.protocol, &self.generations);
    }

    pub(crate) fn stop_after_handover(&mut self, now: Instant) {
        self.departure.stop_after_handover(now, &mut self.protocol);
    }

    /// Leaves without a handover. The caller must stop all VIPs in the same step.
    pub(crate) fn stop_at_once(&mut self, now: Instant) {
        self.departure.stop_at_once(now, &mut self.protocol);
    }

    /// Begins to leave or returns, if the voters have changed or this node lags behind.
    pub(crate) fn decide_departure(&mut self, now: Instant, serves_nothing: bool) -> Handover {
        self.departure.follow_voters(now, &mut self.protocol, &self.generations, serves_nothing);
        self.departure.leave_if_behind(now, &mut self.protocol, &self.generations)
    }

    /// Says goodbye if this node is leaving and holds nothing. Adds [`Action::Left`] once the
    /// daemon may exit.
    pub(crate) fn say_goodbye_if_done(
        &mut self,
        now: Instant,
        holds_nothing: bool,
        actions: &mut Vec<Action>,
    ) {
        let Some(goodbye_at) =
            self.departure.say_goodbye_if_done(now, &mut self.protocol, holds_nothing)
        else {
            return;
        };
        if !self.tie.delays_exit(now, &self.protocol, goodbye_at) && self.departure.take_exit() {
            actions.push(Action::Left);
        }
    }

    pub(crate) fn next_departure_deadline(&self, now: Instant) -> Instant {
        self.departure.next_deadline(now)
    }

    // ---- The tie of a pair ----

    pub(crate) fn receive_ticket_news(&mut self, now: Instant, news: News) {
        self.tie.receive_news(now, &mut self.protocol, news);
    }

    /// Reads the problems that the agent has found on this host.
    pub(crate) fn read_agent_notes(&mut self, notes: &[Note]) {
        self.tie.set_lacks_address(notes.iter().any(|note| note.reason == Reason::AddressMissing));
    }

    /// Whether the cluster has a ticket, or this node is a quorum without its peer.
    pub(crate) fn needs_bid(&self) -> bool {
        self.tie_breaker() == TieBreaker::Git || self.protocol.decides_alone()
    }

    pub(crate) fn withdraw_bid(&mut self) {
        self.protocol.bidder_mut().set_bid(None, Bid::Never);
    }

    pub(crate) fn bid_for_ticket(&mut self, now: Instant, bidder: &Bidder<'_>) {
        self.tie.update_bid(now, &mut self.protocol, &self.generations, bidder);
    }

    pub(crate) fn update_ticket(
        &mut self,
        now: Instant,
        is_source_stalled: bool,
        actions: &mut Vec<Action>,
    ) {
        self.tie.update_ticket(
            now,
            &mut self.protocol,
            &self.generations,
            is_source_stalled,
            actions,
        );
    }

    // ---- Gossip ----

    pub(crate) fn set_seeds(&mut self, seeds: Seeds) {
        self.gossip.set_seeds(seeds);
    }

    pub(crate) const fn set_found_address(&mut self, address: SocketAddr) {
        self.gossip.set_found_address(address);
    }

    pub(crate) fn receive_gossip(&mut self, now: Instant, envelope: Envelope<'_>, message: &[u8]) {
        self.gossip.receive(now, envelope, [message]);
    }

    /// The gossip that is due, and that the next heartbeats do not carry.
    pub(crate) fn take_gossip(&mut self, now: Instant) -> Vec<GossipDatagram> {
        self.gossip.send(now, &mut self.protocol)
    }

    // ---- Heartbeats ----

    /// Whether all parts must ignore a heartbeat, because its sender's release is too old.
    pub(crate) fn refuses(&mut self, now: Instant, received: Received<'_>) -> bool {
        self.levels.refuses(now, &self.protocol, received)
    }

    pub(crate) fn expire_outdated_peers(&mut self, now: Instant) {
        self.levels.expire(now);
    }

    pub(crate) fn next_outdated_deadline(&self) -> Instant {
        self.levels.next_deadline()
    }

    /// Reads a heartbeat. Returns `None` if it is stale or from an unknown node; the other parts
    /// must then ignore it too.
    pub(crate) fn receive_heartbeat(
        &mut self,
        now: Instant,
        received: Received<'_>,
        actions: &mut Vec<Action>,
    ) -> Option<Contact> {
        let Received { from, epoch, counter, heartbeat } = received;
        // Gossip also counts on heartbeats that the protocol ignores.
        let envelope = Envelope { from, epoch, counter, carrier: Carrier::Heartbeat };
        self.gossip.receive(now, envelope, received.messages(Kind::Hosts));
        if heartbeat.peers.iter().any(|report| report.name == *self.me()) {
            self.idleness.postpone(now);
        }
        let contact = self.describe_contact(now, received);
        // This heartbeat may end the gap that the lost link has caused.
        if received.messages(Kind::LostLink).next().is_some() {
            self.protocol.tuner_mut().hear_of_lost_link(now);
        }
        if self.protocol.hear(now, from, epoch, counter, heartbeat).is_err() {
            // A copy that arrives second on another path is no fault.
            if !self.has_several_paths_to(from) {
                self.ignored_heartbeats += 1;
            }
            return None;
        }
        self.loss_gossip.meet(now, from, epoch);
        self.protocol.leads_mut().hear(from, &heartbeat.gossip);
        self.tie.receive_message(&mut self.protocol, from, received.messages(Kind::Tie).next());
        for message in &heartbeat.gossip {
            self.receive_message(now, from, epoch, message);
        }
        if let Some(newest) = heartbeat.loaded.first()
            && self.generations.begin_fetch(*newest)
        {
            actions.push(Action::Fetch(*newest));
        }
        Some(contact)
    }

    /// Compares a heartbeat with this node's state. Call this before the protocol handles the
    /// heartbeat.
    fn describe_contact(&self, now: Instant, received: Received<'_>) -> Contact {
        let Received { from, epoch, heartbeat, .. } = received;
        let is_left_out = self
            .protocol
            .accepted()
            .is_some_and(|view| heartbeat.accepted < Some(view.id()) && !view.has(from, epoch));
        Contact {
            was_silent: !self.protocol.hears(now, from),
            view: heartbeat.accepted.map(|view| view.number),
            has_outdated_lease: is_left_out && heartbeat.flags.contains(Flags::LEASED),
        }
    }

    fn receive_message(&mut self, now: Instant, from: &NodeName, epoch: u64, message: &[u8]) {
        match Message::of(message) {
            Message::Gossip(bytes) => self.loss_gossip.hear(now, bytes),
            Message::Known(Kind::Level, content) => self.levels.receive(from, epoch, content),
            Message::Known(Kind::ReportPart, content) => {
                let is_known = |digest: &_| self.protocol.eligibility_body(digest).is_some();
                if let Some(eligibility) = self.long_eligibility.receive(from, content, is_known) {
                    self.protocol.learn_eligibility(eligibility);
                }
            }
            Message::Known(Kind::Record, content) => {
                if let Some(record) = NodeRecord::from_bytes(content) {
                    self.protocol.learn_record(from, record);
                }
            }
            // Other parts and the agent read the remaining kinds.
            Message::Known(..) | Message::Unknown => {}
        }
    }

    pub(crate) fn act_on_losses(&mut self, now: Instant, findings: LossFindings) {
        match findings.multicast {
            MulticastAdvice::TryAgain => self.protocol.sender_mut().retry_multicast(now),
            MulticastAdvice::AvoidWith(peers) => {
                for peer in &peers {
                    self.protocol.sender_mut().prefer_unicast(peer, now + UNICAST_FOR);
                }
            }
        }
        if let Some(report) = findings.report {
            self.loss_gossip.spread(now, &report);
        }
    }

    /// Asks a peer for a unicast heartbeat.
    pub(crate) fn request_heartbeat(&mut self, peer: &NodeName) {
        self.protocol.sender_mut().ask(peer);
    }

    /// The heartbeats that are due: one for all peers, and some for single peers. They have no
    /// extensions yet.
    pub(crate) fn take_heartbeats(&mut self, now: Instant) -> (Option<Multicast>, Vec<Outgoing>) {
        self.loss_gossip.renew(now, self.protocol.epoch());
        self.loss_gossip.tick(now);
        for (to, message) in self.loss_gossip.take_messages() {
            self.protocol.sender_mut().carry_gossip(&to, message);
        }
        let is_idle = self.generations.newest().is_some_and(|newest| {
            let is_declared = newest.desired.nodes.contains_key(self.protocol.me());
            self.idleness.decide(now, &mut self.protocol, is_declared)
        });
        // Multicast comes first, because peers that it reaches need no heartbeat of their own.
        let to_all = self.protocol.multicast(now);
        let mut to_each = self.protocol.flush(now);
        if is_idle {
            to_each.retain(|datagram| datagram.heartbeat.extension(Kind::Hosts).is_some());
            return (None, to_each);
        }
        to_each.extend(self.gossip.call_second_cluster(now, &mut self.protocol));
        (to_all, to_each)
    }

    pub(crate) fn tie_message(&self) -> Option<Vec<u8>> {
        self.tie.message(&self.protocol, &self.generations)
    }

    /// Moves the record and long eligibilities from a heartbeat's fixed fields into extensions.
    pub(crate) fn move_to_extensions(&mut self, to: Option<&NodeName>, heartbeat: &mut Heartbeat) {
        if let Some(record) = heartbeat.record.take() {
            heartbeat.add_extension(Kind::Record, &record.to_bytes());
        }
        self.long_eligibility.split(to, heartbeat);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{SingleNode, at, generation, me, peer, startup, vip};

    /// Commits arrive faster than views activate them.
    #[test]
    fn node_without_view_forgets_old_commits() {
        let mut cluster = Cluster::new(startup(), Timing::default());
        let mut digests = Vec::new();
        for edition in 1..=100 {
            let generation = generation(&format!("addresses: [10.99.1.{edition}]"));
            digests.push(generation.digest());
            cluster.load(at(edition * 1_000), generation);
        }
        digests.retain(|digest| cluster.generation(digest).is_some());
        assert!((1..10).contains(&digests.len()), "{digests:?}");
    }

    #[test]
    fn pending_commit_has_no_owners() {
        let SingleNode { now, mut cluster, .. } = SingleNode::new("addresses: [10.99.0.100]");
        assert!(cluster.commits().unwrap().pending.is_none());
        cluster.load(now, generation("addresses: [10.99.0.101]"));
        assert!(cluster.commits().unwrap().pending.is_some());
        assert_eq!(cluster.owner(vip("10.99.0.100")), Some(&me()));
        assert_eq!(cluster.owner(vip("10.99.0.101")), None);
    }

    #[test]
    fn daemon_exits_once_it_holds_nothing() {
        let SingleNode { now, mut cluster, .. } = SingleNode::new("addresses: [10.99.0.100]");
        let mut actions = Vec::new();
        cluster.stop_at_once(now);
        cluster.say_goodbye_if_done(now, false, &mut actions);
        assert!(actions.is_empty() && !cluster.protocol().said_goodbye());
        cluster.say_goodbye_if_done(now, true, &mut actions);
        cluster.say_goodbye_if_done(now, true, &mut actions);
        assert!(matches!(actions[..], [Action::Left]), "{actions:?}");
    }

    #[test]
    fn undeclared_sender_is_counted_and_ignored() {
        let SingleNode { now, mut cluster, .. } = SingleNode::new("addresses: [10.99.0.100]");
        let received =
            Received { from: &peer(), epoch: 1, counter: 1, heartbeat: &Heartbeat::default() };
        assert!(cluster.receive_heartbeat(now, received, &mut Vec::new()).is_none());
        assert_eq!(cluster.ignored_heartbeats(), 1);
    }
}
