//! Decides when this node is *alone*: it has no lease and hears no node with one. It may then serve
//! the VIPs of `available` pools without a quorum, and shares them with the other nodes that are
//! alone.
//!
//! Nothing here changes views, acknowledgements or the lease. To the rest of the protocol, a node
//! that is alone simply has no lease.

mod compare;
mod lead;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::alarm::Alarm;
use crate::bidder::Bidder;
use crate::heartbeat::{Flags, Heartbeat};
use crate::knowledge::Knowledge;
use crate::tuner::Tuner;
use rendezvip_lease::{Peer, View};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

pub use lead::{LastChange, Lead, Leads, Sharing};

/// The facts that decide whether this node is alone, and may serve the VIPs of `available` pools
/// without a quorum.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Isolation {
    /// There are VIPs that a node may serve alone.
    may_serve: bool,
    /// When this node last had a lease, or heard a node with one. A boot and a stall longer than L
    /// count too, because the node may have missed a lease.
    lease_seen_at: Instant,
    /// The last time at which planned stops left too few voters for a quorum.
    quorum_stopped_at: Option<Instant>,
    /// The end of this node's last stall that was longer than a lease.
    stalled_at: Instant,
    /// Whether this node has had a lease, or heard a node with one, since it booted.
    has_seen_lease: bool,
    is_alone: bool,
    /// When `is_alone` last changed, or a peer stopped being alone.
    since: Instant,
    /// Leads only restrict proposals, so the model check leaves them out.
    #[serde(skip)]
    leads: Leads,
}

impl Isolation {
    pub(crate) fn new(now: Instant) -> Self {
        Self { lease_seen_at: now, ..Self::default() }
    }

    pub(crate) const fn with<'a>(
        &'a self,
        knowledge: &'a Knowledge,
        bidder: &'a Bidder,
        tuner: &'a Tuner,
    ) -> Alone<'a> {
        Alone { state: self, knowledge, bidder, tuner }
    }

    pub(crate) const fn lead<'a>(&'a self, knowledge: &'a Knowledge) -> Lead<'a> {
        Lead { knowledge, leads: &self.leads, may_serve: self.may_serve, is_alone: self.is_alone }
    }

    pub(crate) const fn leads_mut(&mut self) -> &mut Leads {
        &mut self.leads
    }

    pub(crate) const fn allow(&mut self, may_serve: bool) {
        self.may_serve = may_serve;
    }

    pub(crate) const fn may_serve(&self) -> bool {
        self.may_serve
    }

    pub(crate) const fn is_alone(&self) -> bool {
        self.is_alone
    }

    pub(crate) const fn lease_seen_at(&self) -> Instant {
        self.lease_seen_at
    }

    pub(crate) const fn start_over(&mut self) {
        self.is_alone = false;
    }

    /// Ends the right to serve alone after a stall longer than L. A peer may have got a lease
    /// meanwhile, so the node listens again before it counts as alone.
    pub(crate) const fn note_long_stall(&mut self, now: Instant) {
        self.lease_seen_at = now;
        self.stalled_at = now;
    }

    const fn note_lease(&mut self, now: Instant) {
        self.lease_seen_at = now;
        self.has_seen_lease = true;
    }

    /// Handles a new heartbeat. `was_alone` says that its sender was alone and heard until now.
    pub(crate) fn hear(&mut self, now: Instant, heartbeat: &Heartbeat, was_alone: bool) {
        if heartbeat.reports_lease() {
            self.note_lease(now);
        }
        // A peer that stops being alone may be joining a view, and keeps its VIPs meanwhile. So
        // this node starts its wait again before it takes them (`takes_alone_at`).
        if was_alone && !heartbeat.flags.contains(Flags::ALONE) {
            self.since = now;
        }
    }

    /// Notes whether this node is alone, and returns whether that has changed.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        knowledge: &mut Knowledge,
        bidder: &Bidder,
        tuner: &Tuner,
        alarm: &mut Alarm,
    ) -> bool {
        if knowledge.lease().is_some() {
            self.note_lease(now);
        }
        if self.may_serve && self.with(knowledge, bidder, tuner).has_quorum_stopped() {
            self.quorum_stopped_at = Some(now);
        }
        let alone_at = self.with(knowledge, bidder, tuner).may_be_alone_at(now);
        let is_alone = alone_at.is_some_and(|at| now >= at);
        let has_changed = is_alone != self.is_alone;
        if has_changed {
            self.is_alone = is_alone;
            self.since = now;
            knowledge.offer_mut().note_change(now);
        }
        let alone = self.with(knowledge, bidder, tuner);
        let next = if is_alone { Some(alone.takes_alone_at(now)) } else { alone_at };
        for at in next.into_iter().chain(alone.other_voter_presumed_dead_at(now)) {
            alarm.set_if_ahead(now, at);
        }
        has_changed
    }

    /// Begins, continues or ends the lead of this node. Returns whether the peers must learn of it.
    pub(crate) fn update_lead(&mut self, now: Instant, knowledge: &mut Knowledge) -> bool {
        let assessment = self.lead(knowledge).assess(now);
        let needs_peers = assessment.needs_peers_for_all();
        let has_other_lead = self.leads.apply(now, assessment);
        let stands_aside = needs_peers && self.lead(knowledge).prevailing(now).is_some();
        let has_other_offer = self.leads.stand_aside(stands_aside);
        if has_other_offer {
            knowledge.offer_mut().note_change(now);
        }
        has_other_lead || has_other_offer
    }
}

/// The rules for serving without a quorum, applied to the present state.
#[derive(Debug, Clone, Copy)]
pub struct Alone<'a> {
    state: &'a Isolation,
    knowledge: &'a Knowledge,
    bidder: &'a Bidder,
    tuner: &'a Tuner,
}

impl Deref for Alone<'_> {
    type Target = Knowledge;

    fn deref(&self) -> &Knowledge {
        self.knowledge
    }
}

impl<'a> Alone<'a> {
    const fn lead(&self) -> Lead<'a> {
        self.state.lead(self.knowledge)
    }

    fn uses_ticket(&self) -> bool {
        self.bidder.uses_ticket(self.knowledge)
    }

    /// Whether this node may take VIPs without a quorum.
    pub fn may_take_alone(&self, now: Instant) -> bool {
        let has_waited = self.state.is_alone && now >= self.takes_alone_at(now);
        has_waited || self.presumes_other_voter_dead(now)
    }

    /// When a node that is alone may take VIPs.
    ///
    /// It waits for the peers that lost their lease with it, or it would take their shares and give
    /// them back. A peer's lease can outlast its last heartbeat by one interval. A pair skips that
    /// wait, because `engine::ownership::pair` decides which node keeps a VIP.
    fn takes_alone_at(&self, now: Instant) -> Instant {
        let awaits_peer = self.other_voter().is_none()
            && self.peers_heard(now).any(|(name, is_alone)| !is_alone && !self.has_stopped(name));
        self.state.since + if awaits_peer { self.timing().late } else { self.timing().retry }
    }

    /// Whether the other node of a pair would be silent by now, if its lease did not have to
    /// outlast a push to git. `available` pools wait for neither that lease nor the push. They do
    /// not wait either for a view that the peer has stopped too early to accept.
    pub fn presumes_other_voter_dead(&self, now: Instant) -> bool {
        self.other_voter_presumed_dead_at(now).is_some_and(|at| now >= at)
            || self.is_view_abandoned(now)
    }

    /// Whether this node still has a lease, but all other voters have stopped, so that its view
    /// cannot become established.
    fn is_view_abandoned(&self, now: Instant) -> bool {
        self.state.may_serve
            && !self.uses_ticket()
            && !self.said_goodbye()
            && self.lease().is_some()
            && self.is_last_running()
            && !self.is_established(now)
    }

    /// Whether all other voters have stopped as planned.
    fn is_last_running(&self) -> bool {
        match self.other_voter() {
            Some(name) => self.has_stopped(name),
            None => {
                self.has_quorum_stopped() && self.peer_names().all(|name| self.has_stopped(name))
            }
        }
    }

    /// Whether so many of three or more voters have stopped as planned that the rest is no quorum.
    /// Voters that the view had already left out do not belong to that rest.
    fn has_quorum_stopped(&self) -> bool {
        let Some(voters) = self.voters_on_disk() else { return false };
        let view = self.accepted().filter(|view| view.configuration() == voters);
        // A voter that a commit removes says goodbye too, and still votes for that change.
        voters.next.is_none()
            && !voters.is_pair()
            && !voters.majority(|name| {
                !self.has_stopped(name) && view.is_none_or(|view| view.members().contains_key(name))
            })
    }

    /// Whether planned stops have ended the quorum of a cluster with `available` pools, and
    /// restarted voters may not have restored it yet.
    pub fn has_quorum_just_stopped(&self, now: Instant) -> bool {
        self.state.quorum_stopped_at.is_some_and(|at| now < at + self.timing().join)
    }

    /// Whether no view can have given this node's `available` VIPs to a peer when its lease ends.
    pub(crate) fn is_irreplaceable(&self, now: Instant) -> bool {
        self.is_in_every_majority() || self.has_quorum_just_stopped(now)
    }

    /// Whether this node has no lease, and exchanges heartbeats with too few voters to get one.
    pub fn is_apart(&self, now: Instant) -> bool {
        let is_connected = |name: &NodeName| {
            name == self.me() || self.does_hear(now, name, self.me()) == Some(true)
        };
        self.lease().is_none()
            && self.voters_on_disk().is_some_and(|voters| !voters.majority(is_connected))
    }

    /// When [`Self::presumes_other_voter_dead`] begins to hold, in a pair whose lease includes time
    /// for a push.
    fn other_voter_presumed_dead_at(&self, now: Instant) -> Option<Instant> {
        if !self.state.may_serve || !self.uses_ticket() || self.said_goodbye() {
            return None;
        }
        let name = self.other_voter()?;
        if !self.state.has_seen_lease || !self.accepted()?.members().contains_key(name) {
            return None;
        }
        let peer = self.peers().get(name)?;
        let rung = self.tuner.lease_without_push(now, self.timing());
        let time_for_push = self.silence_for(name).saturating_sub(self.silence_for_lease(rung));
        if time_for_push.is_zero() {
            return None;
        }
        // `counts_until` includes the stalls of this node, but stands still while a lease shrinks.
        let earliest = peer.heard_at? + self.silence_for_lease(rung);
        let silent_at = peer.counts_until.before(time_for_push).max(earliest);
        let after_stall = self.state.stalled_at + self.timing().alone_after();
        Some(silent_at.max(after_stall) + self.timing().retry)
    }

    /// When this node counts as alone, unless something other than time keeps it from that.
    fn may_be_alone_at(&self, now: Instant) -> Option<Instant> {
        // If no loaded generation declares this node, a peer with older manifests must not leave
        // VIPs to it.
        let declares_me = |it| self.declared_by(it).is_some_and(|names| names.contains(self.me()));
        let may_be_alone = self.state.may_serve
            && self.lease().is_none()
            && !self.said_goodbye()
            && self.knows_its_cluster()
            && self.loaded().iter().any(declares_me)
            && !self.lead().waits_for_lead(now);
        may_be_alone.then(|| self.alone_at())
    }

    /// When this node begins to count as alone.
    ///
    /// A node that has heard no lease since it booted first waits for as long as a majority takes
    /// for its first view. One of two waits only for the silence of the other, as no third node
    /// could have a lease.
    fn alone_at(&self) -> Instant {
        let is_silent = |peer: &Peer| peer.silent_since.is_some();
        if self.state.has_seen_lease
            && self.other_voter().is_some()
            && self.peers().values().all(is_silent)
        {
            return self.state.stalled_at + self.timing().alone_after();
        }
        let mut waits_from = self.state.lease_seen_at;
        if !self.state.has_seen_lease {
            let time_for_first_view = if self.voters_on_disk().is_some() {
                self.timing().join
            } else {
                self.timing().form
            };
            waits_from = waits_from.max(self.boot() + time_for_first_view);
        }
        waits_from + self.timing().alone_after()
    }

    /// All nodes that are alone and hear each other, this one included, with their eligibilities.
    pub fn alone_eligibilities(&self, now: Instant) -> BTreeMap<NodeName, Digest> {
        let lead = self.lead();
        let others =
            lead.others_alone(now).map(|(name, peer)| (name.clone(), self.notes(peer).eligibility));
        others
            .filter(|(_, eligibility)| self.knows_eligibility(eligibility))
            .chain([(self.me().clone(), self.reported_eligibility())])
            .collect()
    }

    /// Whether a node outside the view is about to stop the VIPs that it serves alone. It stops
    /// them when it hears of this node's new lease.
    pub(crate) fn awaits_yield(&self, now: Instant, view: &View) -> bool {
        now < self.offer().changed_at() + self.timing().heartbeat
            && self.lead().others_alone(now).any(|(name, _)| !view.members().contains_key(name))
    }

    /// Whether this node may serve alone and every majority needs it, as in a two-node cluster.
    pub(crate) fn is_in_every_majority(&self) -> bool {
        self.state.may_serve
            && self
                .voters_on_disk()
                .is_some_and(|voters| !voters.majority(|name| name != self.me()))
    }

    /// Whether a stall of this node has outlasted the other voter's lease, but not its own. That
    /// voter serves alone by now, and would lose all its VIPs to a node that returns with a lease.
    pub(crate) fn has_left_other_voter_alone(&self, now: Instant, stall: Duration) -> bool {
        if stall <= self.timing().lease || !self.state.may_serve || self.uses_ticket() {
            return false;
        }
        let Some(other_voter) = self.other_voter() else { return false };
        self.lease().is_some() && !self.is_expired(now) && stall > self.silence_for(other_voter)
    }

    /// Whether this node still has a lease and the other voter has lost its own, in a pair with
    /// `available` pools and without a ticket. Stalls can make one lease much longer than the
    /// other. This node then takes over late, or not at all if its peer restarts meanwhile.
    pub fn has_other_voter_lapsed(&self, now: Instant) -> bool {
        if !self.state.may_serve
            || self.uses_ticket()
            || self.lease().is_none()
            || self.said_goodbye()
        {
            return false;
        }
        let Some(name) = self.other_voter() else { return false };
        let Some(peer) = self.peers().get(name) else { return false };
        let Some(view) = self.own_view() else { return false };
        let Some(member) = view.members().get(name) else { return false };
        // A lease below the default one can still be renewed until that would end.
        let is_silent = self.is_silent(now, peer)
            && peer.heard_at.is_some_and(|at| now >= at + self.timing().silence);
        view.configuration().is_pair() && (is_silent || peer.epoch > member.epoch)
    }

    /// Whether this node keeps its `available` VIPs although its lease has just lapsed. It does if
    /// no view can have given them to a peer, unless it drains or has stalled. The loss of its
    /// peers should not interrupt its own VIPs.
    pub fn keeps_vips_after_lapse(&self, now: Instant) -> bool {
        // A stall in this step sets `lease_seen_at`, and so does a peer that reports a lease.
        let may_be_replaced = self.state.lease_seen_at == now;
        self.is_irreplaceable(now) && !self.is_draining() && !may_be_replaced
    }

    /// Whether this node has lost its lease, does not count as alone yet, and keeps its VIPs
    /// meanwhile. A peer with a lease in the same view does not take them, and no later view can be
    /// established without this node.
    pub fn awaits_serving_alone(&self, now: Instant) -> bool {
        let last = self.accepted_id();
        let mut leased = self.leased_peers(now);
        self.is_irreplaceable(now)
            && self.lease().is_none()
            && now < self.alone_at()
            && leased.all(|peer| peer.reported.accepted == last)
    }

    /// Whether this node has the only lease of a pair, and waits for a view. After a restart, the
    /// other voter accepts none until the lease on its disk has passed. That node yields to this
    /// node's lease meanwhile, so it would not take VIPs that this node stops.
    pub fn awaits_other_voter(&self, now: Instant) -> bool {
        let has_working_view = self.is_settled() && self.is_established(now);
        self.lease().is_some()
            && !has_working_view
            && self.other_voter().is_some_and(|name| !self.is_leased(name))
    }

    /// Whether this node must at once stop the VIPs that it serves alone. It must if a peer has a
    /// lease in a view without this node. A node that is being readmitted continues until the view
    /// names an owner.
    pub fn must_yield(&self, now: Instant) -> bool {
        if self.leased_peers(now).next().is_none() {
            return !self.is_member();
        }
        self.leased_peers(now).any(|peer| {
            let view = peer.reported.accepted.and_then(|id| self.view_body(&id));
            view.is_none_or(|view| !view.has(self.me(), self.epoch()))
        })
    }

    /// The eligibility in heartbeats: the present one, or the one that the node will have with a
    /// lease. Nodes that are alone place VIPs by it.
    pub(crate) fn reported_eligibility(&self) -> Digest {
        let awaits_lease = self.lease().is_none() && !self.is_draining() && !self.said_goodbye();
        if awaits_lease && !self.lead().stands_aside() {
            self.offer().digest()
        } else {
            self.effective_eligibility()
        }
    }

    /// A peer's epoch and the VIPs that it can serve now, which are none unless it has a lease or
    /// is alone. The inner `None` means that the body of its eligibility has not arrived.
    pub fn peer_now(&self, name: &NodeName) -> Option<(u64, Option<&'a Arc<NodeEligibility>>)> {
        let peer = self.peers().get(name).filter(|peer| peer.heard_at.is_some())?;
        let needs_no_lease = self.notes(peer).is_alone() || self.lead().shares_with(peer);
        let eligibility =
            if needs_no_lease { self.notes(peer).eligibility } else { self.eligibility_of(peer) };
        Some((peer.epoch, self.knowledge.eligibility_body(&eligibility)))
    }

    /// Whether the lease gets time for a reply after a stall of this length, before it lapses. After
    /// a longer one, a peer may serve this node's VIPs alone, or an operator may have formed the
    /// cluster again.
    pub(crate) fn may_keep_lease_after(&self, stall: Duration) -> bool {
        let longest = if self.state.may_serve { self.timing().lease } else { self.timing().join };
        stall <= longest && !self.is_in_every_majority()
    }
}
