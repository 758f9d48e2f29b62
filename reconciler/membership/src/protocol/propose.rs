//! Proposes the next view: who leaves, who joins, whose eligibility changed, and which generation
//! and voters apply.
//!
//! Safety does not depend on this file. Any view may be proposed, and `accept` checks it.
//!
//! An *urgent* proposal only takes away members or eligibility, and every node makes it at once.
//! All other changes are *deferred*: the nodes take turns, so that usually only one proposes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::accept::ViewRefusal;
use super::{Forming, Protocol};
use crate::heartbeat::Says;
use crate::peer::Peer;
use crate::rule::Rule;
use crate::tag::{Tag, are_rivals, tag_of};
use crate::view::{Configuration, Member, View, ViewBody};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Protocol {
    /// The view that this node would accept next by its own proposal.
    pub(super) fn proposal(&mut self, now: Instant) -> Option<View> {
        if !self.has_outwaited_old_acks(now) {
            self.wake(self.incarnation.boot + self.silence_outlasting(self.disk.longest));
            return None;
        }
        if self.awaits_recorded(now) {
            // With an empty disk, only an event ends the wait.
            self.wake_if_ahead(now, self.recorded_due());
            return None;
        }
        if self.own.goodbye || self.is_behind(now) {
            return None;
        }
        if self.lost_quorum_recently(now) && self.accepted().is_some() {
            // Silent members stay in the view until this time (see `may_return`).
            self.wake(self.pauses.unsure_until());
            if self.may_have_stale_reports(now) {
                return None;
            }
        }
        let next = match self.proposal_base() {
            None => self.first_proposal(now),
            Some(view) if self.needs_no_change(now, &view) => {
                self.waits.calm_since = None;
                self.waits.lost_since = None;
                self.waits.blocked_since = None;
                debug_assert!(self.change_of(now, &view).is_none(), "nothing is to change");
                return None;
            }
            Some(view) => self.change_of(now, &view),
        }?;
        let view = View::new(self.lead().follow_lead(now, next));
        self.check_view(now, &view).is_ok().then_some(view)
    }

    /// Whether the peers' reports may be stale. After a pause, old datagrams wait in the socket, so
    /// a quorum must first echo a new one.
    fn may_have_stale_reports(&self, now: Instant) -> bool {
        let Some(view) = self.accepted() else { return false };
        now >= self.majority_until(view.configuration(), |peer| peer.echo_until.unwrap_or_default())
    }

    /// Returns the held-back view if `proposal` only repeats it, and no peer has a higher view.
    /// Otherwise each peer that accepts the view would cause the same proposal with the next
    /// number.
    pub(super) fn unless_repeated(
        &self,
        now: Instant,
        proposal: View,
        held_back: Option<Arc<View>>,
    ) -> Arc<View> {
        if let Some(view) = held_back {
            let renumbered = ViewBody { number: view.id().number, ..proposal.body().clone() };
            let is_highest = self.accepted_id() < Some(view.id())
                && self.reachable_peers(now).all(|peer| peer.reported.accepted <= Some(view.id()));
            if renumbered == *view.body() && is_highest {
                return view;
            }
        }
        Arc::new(proposal)
    }

    /// The most pressing change to `view` that is due now.
    fn change_of(&mut self, now: Instant, view: &Arc<View>) -> Option<ViewBody> {
        let remaining = self.remaining_members(now, view);
        self.urgent_proposal(now, view, &remaining)
            .or_else(|| self.deferred_proposal(now, view, &remaining))
            .or_else(|| self.outbid(now, view, &remaining))
    }

    /// Whether the view needs no change, as in most steps: all members are present with the same
    /// eligibility, no other node is present, and the newest generation is in force.
    pub(super) fn needs_no_change(&self, now: Instant, view: &View) -> bool {
        let configuration = view.configuration();
        let generation = &view.body().generation;
        let has_newest_generation = self.loaded.order.first() == Some(generation);
        let has_final_voters = self.disk.configuration.as_ref() == Some(configuration)
            && configuration.next.is_none()
            && self
                .loaded
                .declared
                .get(generation)
                .is_some_and(|declared| configuration.current.is_subset(declared));
        let me =
            Member { epoch: self.incarnation.epoch, eligibility: self.effective_eligibility() };
        has_newest_generation
            && has_final_voters
            && self.is_settled()
            && view.members().get(&self.me) == Some(&me)
            && self.peers.iter().all(|(name, peer)| self.peer_matches_view(now, view, name, peer))
    }

    /// Whether `view` describes the peer as it is now, and the peer knows of no later view or
    /// voters.
    fn peer_matches_view(&self, now: Instant, view: &View, name: &NodeName, peer: &Peer) -> bool {
        let has_later_voters = peer
            .reported
            .configuration
            .as_ref()
            .is_some_and(|voters| voters.number > view.configuration().number);
        if has_later_voters || peer.reported.accepted > Some(view.id()) {
            return false;
        }
        let is_present = self.is_heard(now, peer) && !peer.goodbye;
        let Some(member) = view.members().get(name) else { return !is_present };
        is_present
            && member.epoch == peer.epoch
            && member.eligibility == self.eligibility_of(peer)
            && peer.reported.loaded.contains(&view.body().generation)
    }

    /// Whether peers run a later view, of which this node lacks the generation or an eligibility.
    /// They admit the node once it has caught up. A proposal of its own would start from its old
    /// view, and so take them back to an earlier generation or to earlier owners.
    fn is_behind(&self, now: Instant) -> bool {
        if self.is_member() {
            return false;
        }
        self.leased_peers(now).filter_map(|peer| peer.reported.accepted).any(|id| {
            let is_known = self.bodies.views.get(&id).is_some_and(|view| {
                self.loaded.order.contains(&view.body().generation)
                    && self.knows_eligibilities_in(view)
            });
            Some(id) > self.accepted_id() && !is_known
        })
    }

    /// The body of a view whose number is above all that this node has heard of.
    fn next_body(
        &self,
        configuration: Configuration,
        generation: Digest,
        members: BTreeMap<NodeName, Member>,
    ) -> ViewBody {
        ViewBody {
            number: self.bodies.highest.saturating_add(1),
            configuration,
            generation,
            members,
        }
    }

    /// The members of `view` that stay in the next view.
    fn remaining_members(&self, now: Instant, view: &View) -> BTreeMap<NodeName, Member> {
        let mut members = view.members().clone();
        members.retain(|name, member| {
            self.stays_for_voter_change(now, view, name, member)
                || self.may_return(now, name)
                || !self.is_gone_for_majority(now, view, name, member.epoch)
        });
        members
    }

    /// Whether a retiring voter that serves nothing stays a member until all retiring voters are
    /// out. Without it, a view with both sets of voters might have no majority that each member
    /// hears. While the view is not settled, only members that can still accept it stay.
    fn stays_for_voter_change(
        &self,
        now: Instant,
        view: &View,
        name: &NodeName,
        member: &Member,
    ) -> bool {
        let voters = view.configuration();
        let is_retiring = voters.next.as_ref().is_some_and(|next| !next.contains(name));
        if !is_retiring {
            return false;
        }
        if self.current.settled.contains(&view.id())
            && member.eligibility == self.bodies.empty_eligibility
        {
            return true;
        }
        let Some(peer) = self.reachable_peer(now, name) else { return false };
        peer.epoch == member.epoch
            && peer.goodbye
            && peer.reported.disk.is_some_and(|tag| tag.number == voters.number)
    }

    /// Whether this peer may be silent only because of the fault that has just kept the quorum from
    /// this node.
    fn may_return(&self, now: Instant, name: &NodeName) -> bool {
        self.lost_quorum_recently(now)
            && *name != self.me
            && !self.hears(now, name)
            && !self.has_left(name)
    }

    /// Whether both this node and a majority declare this incarnation gone.
    pub(super) fn is_gone_for_majority(
        &self,
        now: Instant,
        view: &View,
        name: &NodeName,
        epoch: u64,
    ) -> bool {
        let calls_gone = |voter: &NodeName| self.calls_gone(now, voter, name, epoch);
        calls_gone(&self.me) && self.majority(view.configuration(), calls_gone)
    }

    /// Whether `voter` declares this incarnation of `name` gone. A node says so of its own earlier
    /// incarnations, and after its goodbye.
    pub(super) fn calls_gone(
        &self,
        now: Instant,
        voter: &NodeName,
        name: &NodeName,
        epoch: u64,
    ) -> bool {
        if *voter == self.me {
            return self.is_gone(now, name, epoch);
        }
        let Some(peer) = self.peers.get(voter).filter(|peer| !self.is_silent(now, peer)) else {
            return false;
        };
        if voter == name { peer.epoch > epoch || peer.goodbye } else { peer.says_gone(name, epoch) }
    }

    /// The eligibility that a member reports now. If the report is unusable or its body is unknown,
    /// the one in the view remains.
    fn eligibility_now(&self, now: Instant, name: &NodeName, member: Member) -> Digest {
        let reported = if *name == self.me {
            if self.incarnation.epoch != member.epoch {
                return member.eligibility;
            }
            self.effective_eligibility()
        } else {
            let Some(peer) = self.reachable_peer(now, name) else { return member.eligibility };
            // A report from before the accepted view is older than what the view says.
            let is_current =
                peer.epoch == member.epoch && peer.reported.accepted >= self.accepted_id();
            // After a lapse the member keeps its eligibility, which tells the peers what VIPs may
            // wait for its return.
            let has_lapsed = peer.goodbye && !self.has_stopped(name);
            if !is_current || has_lapsed {
                return member.eligibility;
            }
            self.eligibility_of(peer)
        };
        if self.bodies.eligibilities.contains_key(&reported) {
            reported
        } else {
            member.eligibility
        }
    }

    /// Proposes to drop members that are gone, and to apply eligibilities that shrank. Every node
    /// does so at once.
    fn urgent_proposal(
        &self,
        now: Instant,
        view: &View,
        remaining: &BTreeMap<NodeName, Member>,
    ) -> Option<ViewBody> {
        let mut members = remaining.clone();
        for (name, member) in &mut members {
            let reported = self.eligibility_now(now, name, *member);
            let bodies =
                self.eligibility_body(&reported).zip(self.eligibility_body(&member.eligibility));
            if reported != member.eligibility
                && bodies.is_some_and(|(after, before)| after.is_within(before))
            {
                member.eligibility = reported;
            }
        }
        if members == *view.members() {
            return None;
        }
        // If later voters are on disk, the view counts by them: no view of the configuration before
        // is accepted any more.
        let voters = match self.voters_on_disk() {
            Some(later) if self.has_later_voters_than(view) => later,
            _ => view.configuration(),
        };
        let body = self.next_body(voters.clone(), view.body().generation, members);
        self.can_be_established(&body).then_some(body)
    }

    /// Whether the members that can still accept the view are a majority of its voters.
    fn can_be_established(&self, body: &ViewBody) -> bool {
        self.majority(&body.configuration, |name| {
            body.members.get(name).is_some_and(|member| !self.has_later_incarnation(name, member))
        })
    }

    /// Whether a member's node runs under a later epoch. The member is then gone within D.
    fn has_later_incarnation(&self, name: &NodeName, member: &Member) -> bool {
        self.present_epoch(name) > member.epoch
    }

    /// Proposes changes that can wait: new members, larger eligibilities, another generation or
    /// other voters. The nodes do so once the view is settled, in the order of their rank.
    fn deferred_proposal(
        &mut self,
        now: Instant,
        view: &Arc<View>,
        remaining: &BTreeMap<NodeName, Member>,
    ) -> Option<ViewBody> {
        let lost = self.track_lost_majority(now, view, remaining);
        let candidates = self.candidate_voters(now, view, remaining);
        let mut bodies = candidates
            .into_iter()
            .map(|voters| self.deferred_body(now, view, voters, remaining.clone(), lost));
        let Some(body) = bodies.find(|body| self.is_viable_change(body)) else {
            self.waits.calm_since = None;
            return None;
        };
        // A view whose members have just lapsed never settles.
        let has_lapsed = lost.is_some() && self.lost_quorum_recently(now);
        let may_settle = !self.is_settled() && !has_lapsed;
        if may_settle && !self.poll_deadline(now, self.current.accepted_at + self.timing.settle) {
            return None;
        }
        let since = *self.waits.calm_since.get_or_insert(now);
        // A change of the voters waits one more turn, so that the VIPs which `view` moves can start
        // first. They would otherwise wait for the slowest disk.
        let changes_voters = body.configuration != *view.configuration();
        let rank = self.rank(now, view.configuration()) + u32::from(changes_voters);
        let awaits_voters = lost.is_some()
            && (self.omits_a_voter(now, &body)
                || remaining.keys().any(|name| self.may_return(now, name)));
        let patience = if awaits_voters { self.timing.settle } else { Duration::ZERO };
        self.poll_deadline(now, since + patience + self.timing.rank_step * rank).then_some(body)
    }

    /// The voters that a deferred proposal may have, in order of preference.
    ///
    /// Changes under the present voters come first. A view with other voters settles only when the
    /// slowest disk has written them, and would hold up those changes. But the present voters come
    /// last once a member has written later ones, because it accepts no view with the present ones.
    fn candidate_voters(
        &self,
        now: Instant,
        view: &View,
        remaining: &BTreeMap<NodeName, Member>,
    ) -> Vec<Configuration> {
        let mut candidates = vec![view.configuration().clone()];
        candidates.extend(self.configuration_ahead(now, view.configuration()));
        candidates.extend(self.next_configuration(now, view, remaining));
        let is_member_ahead = self.has_later_voters_than(view)
            || remaining.keys().any(|name| self.is_ahead(now, view, name));
        if is_member_ahead {
            candidates.rotate_left(1);
        }
        candidates
    }

    /// Whether `body` differs from the accepted view, and can be established.
    fn is_viable_change(&self, body: &ViewBody) -> bool {
        let is_unchanged = self.accepted().is_some_and(|view| {
            *view.configuration() == body.configuration
                && view.body().generation == body.generation
                && *view.members() == body.members
        });
        !is_unchanged && self.can_be_established(body)
    }

    /// Does this view leave out a voter that is present? After a lost majority the nodes find each
    /// other within a few heartbeats. One that misses the first view has to wait for `join`, and
    /// loses its VIPs meanwhile.
    fn omits_a_voter(&self, now: Instant, body: &ViewBody) -> bool {
        body.configuration.sets().flatten().any(|name| {
            self.is_present(now, name)
                && self.has_loaded(name, &body.generation)
                && body
                    .members
                    .get(name)
                    .is_none_or(|member| member.epoch < self.present_epoch(name))
        })
    }

    /// Does this node have later voters on disk, or on their way there, than those of the view?
    pub(super) fn has_later_voters_than(&self, view: &View) -> bool {
        self.voters_on_disk().is_some_and(|disk| disk.number > view.configuration().number)
    }

    /// For how long the view has had no majority; `None` if it has one. The view also loses its
    /// majority once this node has written later voters. Members that fail to write the view's
    /// voters in time do not count.
    fn track_lost_majority(
        &mut self,
        now: Instant,
        view: &View,
        remaining: &BTreeMap<NodeName, Member>,
    ) -> Option<Duration> {
        let is_complete = view.configuration().next.is_none();
        let had_time = is_complete && now >= self.current.accepted_at + self.timing.join;
        let can_accept = |name: &NodeName| {
            let has_written =
                self.disk_tag_of(name).is_none_or(|tag| tag.number >= view.configuration().number);
            remaining.contains_key(name) && (!had_time || has_written)
        };
        if !self.has_later_voters_than(view) && self.majority(view.configuration(), can_accept) {
            self.waits.lost_since = None;
            return None;
        }
        let since = *self.waits.lost_since.get_or_insert(now);
        self.wake_if_ahead(now, since + self.timing.join);
        Some(now.since(since))
    }

    /// Builds the next view for the voters `configuration`. `lost` is the time for which `view` has
    /// had no majority.
    fn deferred_body(
        &self,
        now: Instant,
        view: &View,
        configuration: Configuration,
        mut members: BTreeMap<NodeName, Member>,
        lost: Option<Duration>,
    ) -> ViewBody {
        if configuration != *view.configuration() {
            members.retain(|name, member| {
                configuration.contains(name)
                    || !self.is_gone_for_majority(now, view, name, member.epoch)
            });
        }
        let in_force = view.body().generation;
        // After `join` without a majority, the nodes fall back to a generation that more of them
        // have. Until then, a node that is only restarting may return with the one in force.
        let falls_back = lost.is_some_and(|lost| lost >= self.timing.join);
        let common = if falls_back {
            self.generation_of_most(now, &configuration, &members, in_force)
        } else {
            in_force
        };
        let mut joined = members.clone();
        self.admit_members(now, view, &configuration, &mut joined, lost.is_some(), &common);
        // New members may bring a commit into force, and no VIP should move in the same view as a
        // change of the voters. So that change comes first if possible.
        let voters_change_first = configuration != *view.configuration()
            && self.majority(&configuration, |name| joined.contains_key(name));
        if !falls_back
            && !voters_change_first
            && let Some(with_successors) = self.with_successors(now, view, &configuration, &members)
        {
            joined = with_successors;
        }
        let mut members = joined;
        // Nobody may start a VIP before the view is settled. A VIP that moved now would have no
        // owner until then, and a view with other voters is settled only once they are on the
        // slowest disk.
        let may_move_vips = self.is_settled() && configuration == *view.configuration();
        for (name, member) in &mut members {
            if !view.has(name, member.epoch) {
                member.eligibility = self.bodies.empty_eligibility;
            } else if may_move_vips {
                member.eligibility = self.eligibility_now(now, name, *member);
            }
        }
        let generation = if falls_back {
            common
        } else {
            self.next_generation(now, view, &members, may_move_vips)
        };
        self.next_body(configuration, generation, members)
    }

    /// Adds nodes of the next `configuration` that a majority of the view has heard steadily, that
    /// exchange heartbeats with a majority, and that have loaded this generation.
    pub(super) fn admit_members(
        &self,
        now: Instant,
        view: &View,
        configuration: &Configuration,
        members: &mut BTreeMap<NodeName, Member>,
        has_lost_majority: bool,
        generation: &Digest,
    ) {
        let tag = match self.disk.tag {
            Some(cached) if self.voters_on_disk() == Some(configuration) => cached,
            _ => tag_of(configuration),
        };
        for name in configuration.sets().flatten() {
            let epoch = self.present_epoch(name);
            let is_new = members.get(name).is_none_or(|member| member.epoch < epoch);
            if !is_new
                || self.has_rival_voters(name, tag)
                || !self.can_be_member(now, name, configuration, generation)
            {
                continue;
            }
            let is_needed = has_lost_majority || self.has_sole_offer(view, name);
            let enough = if is_needed { Says::THERE } else { Says::STEADY };
            let heard = self.majority(view.configuration(), |voter| {
                self.finds_steady(now, voter, name, epoch, enough)
            });
            if self.finds_steady(now, &self.me, name, epoch, enough) && heard {
                members.insert(
                    name.clone(),
                    Member { epoch, eligibility: self.bodies.empty_eligibility },
                );
            }
        }
    }

    /// Whether a peer offers an address that no other member offers. Nobody answers for that
    /// address until the peer has joined.
    fn has_sole_offer(&self, view: &View, name: &NodeName) -> bool {
        let Some(reported) = self.reported_eligibility_of(name) else { return false };
        let mut others = Vec::new();
        for (_, member) in view.members().iter().filter(|(other, _)| *other != name) {
            others.extend(self.eligibility_body(&member.eligibility).map(|body| &body.offers));
        }
        reported.offers.has_more_than(&others)
    }

    /// Does this peer have other voters for that configuration on disk? Then it cannot accept the
    /// view before it gives way.
    pub(super) fn has_rival_voters(&self, name: &NodeName, tag: Tag) -> bool {
        let disk = self.peers.get(name).and_then(|peer| peer.reported.disk);
        disk.is_some_and(|disk| are_rivals(disk, tag))
            && self.enforces(Rule::OneConfigurationPerNumber)
    }

    /// Whether `voter` has heard this incarnation as steadily as `what` demands. Each node counts
    /// itself as steady.
    fn finds_steady(
        &self,
        now: Instant,
        voter: &NodeName,
        name: &NodeName,
        epoch: u64,
        what: Says,
    ) -> bool {
        if voter == name || !self.enforces(Rule::NamedWhenSteady) {
            return true;
        }
        if *voter == self.me {
            return self
                .peers
                .get(name)
                .is_some_and(|peer| self.steadiness(now, peer).contains(what));
        }
        self.peers
            .get(voter)
            .is_some_and(|peer| !self.is_silent(now, peer) && peer.says(name, epoch, what))
    }

    /// Whether the node `name` exchanges heartbeats with a majority that has loaded `generation`.
    /// Otherwise it would never see a view established. A view with that node would never settle,
    /// and could not leave it out either, because it is not silent.
    pub(super) fn hears_majority(
        &self,
        now: Instant,
        name: &NodeName,
        configuration: &Configuration,
        generation: &Digest,
    ) -> bool {
        if !self.enforces(Rule::NamedWhenSteady) {
            return true;
        }
        self.majority(configuration, |other| {
            if other == name {
                return true;
            }
            let can_accept = !self.has_left(other) && self.has_loaded(other, generation);
            can_accept
                && self.does_hear(now, name, other) == Some(true)
                && self.does_hear(now, other, name) != Some(false)
        })
    }

    /// Whether `one` reports that it hears `other`. `None` if this node does not hear `one`.
    pub fn does_hear(&self, now: Instant, one: &NodeName, other: &NodeName) -> Option<bool> {
        if *one == self.me {
            return Some(self.hears(now, other));
        }
        Some(self.reachable_peer(now, one)?.says_heard(other, self.present_epoch(other)))
    }

    /// Is the node present, and able to take part in a view with this generation? An empty disk has
    /// no vote.
    pub(super) fn can_be_member(
        &self,
        now: Instant,
        name: &NodeName,
        configuration: &Configuration,
        generation: &Digest,
    ) -> bool {
        self.disk_tag_of(name).is_some()
            && self.can_be_founder(now, name, configuration, generation)
    }

    /// Like [`Self::can_be_member`], but the node's disk may still be empty.
    fn can_be_founder(
        &self,
        now: Instant,
        name: &NodeName,
        configuration: &Configuration,
        generation: &Digest,
    ) -> bool {
        self.is_present(now, name)
            && self.can_accept_configuration(name, configuration.number)
            && self.has_loaded(name, generation)
            && self.hears_majority(now, name, configuration, generation)
    }

    /// The generations that a node has loaded, newest first.
    fn loaded_of(&self, name: &NodeName) -> Option<&Vec<Digest>> {
        if *name == self.me {
            Some(&self.loaded.order)
        } else {
            self.peers.get(name).map(|peer| &peer.reported.loaded)
        }
    }

    pub(super) fn has_loaded(&self, name: &NodeName, generation: &Digest) -> bool {
        self.loaded_of(name).is_some_and(|loaded| loaded.contains(generation))
    }

    /// Have all present members loaded this generation?
    pub(super) fn have_present_loaded(
        &self,
        now: Instant,
        members: &BTreeMap<NodeName, Member>,
        generation: &Digest,
    ) -> bool {
        members.keys().all(|name| !self.is_present(now, name) || self.has_loaded(name, generation))
    }

    /// The newest generation that a node has loaded.
    pub fn newest_of(&self, name: &NodeName) -> Option<&Digest> {
        self.loaded_of(name)?.first()
    }

    /// Chooses the generation of the next view, which is the first of these that applies:
    ///
    /// 1. The newest one, if it is the newest of all members, VIPs may move, and no pool waits.
    /// 2. The one in force, unless a present member has lost it in a restart.
    /// 3. The newest one that all members have, or else all present members.
    /// 4. The one in force.
    fn next_generation(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        may_move_vips: bool,
    ) -> Digest {
        let in_force = view.body().generation;
        if may_move_vips
            && let Some(&newest) = self.loaded.order.first()
            && self.is_newest_of_all(now, view, members, newest)
            && self.missing_successors(now, view, members, &newest).is_empty()
        {
            return newest;
        }
        if self.have_present_loaded(now, members, &in_force) {
            return in_force;
        }
        for generation in &self.loaded.order {
            if members.keys().all(|name| self.has_loaded(name, generation)) {
                return *generation;
            }
        }
        let of_present = self
            .loaded
            .order
            .iter()
            .find(|generation| self.have_present_loaded(now, members, generation));
        of_present.copied().unwrap_or(in_force)
    }

    /// Whether `newest` is the newest generation of every member. Members that this node and a
    /// majority declare gone do not count. An absent owner counts while its VIPs wait for it,
    /// because it could not return to a view whose generation it lacks.
    pub(super) fn is_newest_of_all(
        &self,
        now: Instant,
        view: &View,
        members: &BTreeMap<NodeName, Member>,
        newest: Digest,
    ) -> bool {
        let has_newest = |name| self.newest_of(name) == Some(&newest);
        self.waits.awaited_owners.iter().all(has_newest)
            && members.iter().all(|(name, member)| {
                has_newest(name) || self.is_gone_for_majority(now, view, name, member.epoch)
            })
    }

    /// Chooses among the generations that all present members have loaded the one that most voters
    /// can run. Ties go to the one in force, then to the newest.
    fn generation_of_most(
        &self,
        now: Instant,
        configuration: &Configuration,
        members: &BTreeMap<NodeName, Member>,
        in_force: Digest,
    ) -> Digest {
        let names = configuration.names();
        let fit = |generation| {
            names
                .iter()
                .filter(|name| self.can_be_member(now, name, configuration, generation))
                .count()
        };
        let common = self
            .loaded
            .order
            .iter()
            .rev()
            .filter(|generation| self.have_present_loaded(now, members, generation));
        common
            .max_by_key(|generation| (fit(generation), **generation == in_force))
            .copied()
            .unwrap_or(in_force)
    }

    /// Proposes a view above a peer's higher view, if this node has been unable to accept that one
    /// for some time.
    fn outbid(
        &mut self,
        now: Instant,
        view: &Arc<View>,
        remaining: &BTreeMap<NodeName, Member>,
    ) -> Option<ViewBody> {
        let is_blocked =
            |other: &&Arc<View>| self.check_view(now, other) == Err(ViewRefusal::Contradicted);
        let Some(other) =
            self.higher_views(now).max_by_key(|other| other.id()).filter(is_blocked).cloned()
        else {
            self.waits.blocked_since = None;
            return None;
        };
        if self.is_undecided(now) {
            return None;
        }
        let since = *self.waits.blocked_since.get_or_insert(now);
        let at = since
            + self.timing.blocked
            + self.timing.blocked_rank * self.rank(now, view.configuration());
        if !self.poll_deadline(now, at) {
            return None;
        }
        // The proposal has the live members of both views, because no node may accept a view that
        // drops one. A member without a vote in the proposal begins a new incarnation by itself.
        let mut members = self.remaining_members(now, &other);
        let live = remaining.iter().filter(|(name, member)| !self.is_gone(now, name, member.epoch));
        for (name, member) in live {
            // This member soon stops blocking the other view. Naming it again would end its node's
            // later incarnation, which would block the next view in turn.
            if self.has_later_incarnation(name, member) {
                return None;
            }
            members.insert(name.clone(), *member);
        }
        // Among equal numbers, `max_by_key` takes the last. So the voters on disk go before those
        // of the other view, and those before the voters of `view`.
        let known = [view.configuration(), other.configuration()]
            .into_iter()
            .chain(&self.disk.configuration);
        let highest = known.max_by_key(|configuration| configuration.number);
        let configuration = highest.expect("each view has voters").clone();
        self.waits.blocked_since = None;
        // The generation may advance here too. Two nodes that keep outbidding each other never get
        // to a deferred proposal, and a third node may have only the newest generation.
        let may_move_vips = true;
        let generation = self.next_generation(now, &other, &members, may_move_vips);
        Some(self.next_body(configuration, generation, members))
    }

    /// The proposal of a node without an accepted view: after a restart, or when the cluster forms.
    fn first_proposal(&mut self, now: Instant) -> Option<ViewBody> {
        let floor = self.voters_on_disk().map_or(0, |disk| disk.number);
        let has_next_view = |peer: &Peer| {
            let has_usable_voters = peer
                .reported
                .disk
                .is_some_and(|disk| disk.number >= floor && !self.is_losing_rival(disk));
            !peer.reported.views.is_empty()
                || (peer.reported.accepted.is_some() && has_usable_voters)
        };
        let ahead = self
            .reachable_peers(now)
            .filter_map(|peer| peer.reported.disk)
            .map(|tag| tag.number)
            .max();
        if self.reachable_peers(now).any(has_next_view) || ahead > Some(floor) {
            // Peers have a view or later voters, so this node waits to be admitted. The wait is
            // limited, because a peer that receives nothing, or whose generation no other node has,
            // never gets a lease.
            let patience = self.alone.lease_seen_at.max(self.incarnation.boot)
                + self.timing.admission_timeout();
            if self.disk.configuration.is_none() || !self.poll_deadline(now, patience) {
                return None;
            }
        }
        match self.disk.configuration.clone() {
            Some(configuration) => self.proposal_after_restart(now, &configuration),
            None => self.founding_proposal(now),
        }
    }

    /// Proposes the first view after a restart. Its members are all voters on disk, or after `join`
    /// those that are present.
    fn proposal_after_restart(
        &mut self,
        now: Instant,
        configuration: &Configuration,
    ) -> Option<ViewBody> {
        let names = configuration.names();
        let join =
            if self.enforces(Rule::NamedWhenSteady) { self.timing.join } else { Duration::ZERO };
        let patience =
            self.incarnation.boot + join + self.timing.rank_step * self.rank(now, configuration);
        // A newer generation may wait for nodes that are not there yet.
        let last = self.loaded.in_force.filter(|generation| self.loaded.order.contains(generation));
        let last = last.or_else(|| self.loaded.order.first().copied())?;
        let generation = self.generation_of_most(now, configuration, &BTreeMap::new(), last);
        let tag = self.disk.tag?;
        let fits = |name: &NodeName| {
            !self.has_rival_voters(name, tag)
                && self.can_be_member(now, name, configuration, &generation)
        };
        let members = self.members_of(&names, fits);
        if members.len() < names.len() && !self.poll_deadline(now, patience) {
            return None;
        }
        Some(self.next_body(configuration.clone(), generation, members))
    }

    /// The nodes that satisfy `fits`, as new members. These can serve nothing until they have a
    /// lease.
    fn members_of(
        &self,
        names: &BTreeSet<NodeName>,
        fits: impl Fn(&NodeName) -> bool,
    ) -> BTreeMap<NodeName, Member> {
        let member = |name| Member {
            epoch: self.present_epoch(name),
            eligibility: self.bodies.empty_eligibility,
        };
        names.iter().filter(|name| fits(name)).map(|name| (name.clone(), member(name))).collect()
    }

    /// The cluster forms when all declared nodes are reachable, or later a majority of them if no
    /// other nodes were ever declared.
    fn founding_proposal(&mut self, now: Instant) -> Option<ViewBody> {
        let generation = *self.loaded.order.first()?;
        let names = self.loaded.declared.get(&generation)?.clone();
        if !names.contains(&self.me) {
            return None;
        }
        let forming = self.loaded.forming();
        // Another node may have begun with the same voters.
        let written = |peer: &Peer| {
            peer.reported
                .configuration
                .clone()
                .filter(|voters| *voters.current == *names && voters.next.is_none())
        };
        let epoch = names.iter().map(|name| self.present_epoch(name)).max()?;
        let begun = self
            .peers
            .values()
            .filter_map(written)
            .max_by_key(|configuration| configuration.number);
        let recorded = self.recorded.voters.as_ref().map(|voters| voters.number);
        let configuration =
            begun.unwrap_or_else(|| Configuration::formed((*names).clone(), epoch, recorded));
        // A peer with other voters on disk belongs to an existing cluster.
        let has_other_voters =
            self.peers.values().any(|peer| peer.reported.disk.is_some() && written(peer).is_none());
        if has_other_voters || !matches!(forming, Some(Forming::All | Forming::Majority)) {
            return None;
        }
        let members = self.members_of(&names, |name| {
            // Each member must have heard that this node's disk was empty, or it would take the
            // node for one of an older cluster.
            let hears_me = *name == self.me || self.does_hear(now, name, &self.me) == Some(true);
            hears_me
                && self.newest_of(name) == Some(&generation)
                && self.can_be_founder(now, name, &configuration, &generation)
        });
        let at = self.incarnation.boot
            + self.timing.form
            + self.timing.rank_step * self.rank(now, &configuration);
        let are_all_ready = members.len() == names.len();
        let may_form =
            are_all_ready || (forming == Some(Forming::Majority) && self.poll_deadline(now, at));
        if !may_form {
            return None;
        }
        Some(self.next_body(configuration, generation, members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixture::{name, names, node, view};

    /// The next voters of two nodes crossed. The one that may not yield proposed a higher view
    /// without a node that the other's view names, and nobody ever accepted it (seed 0x1e84c1 with
    /// 12 VIPs, after 4 h).
    #[test]
    fn higher_view_keeps_reachable_members() {
        // In a configuration in which b's has the higher tag.
        let mut even = Configuration::first(names("a b"));
        let (own, other) = loop {
            let own = even.towards(names("b"));
            let other = even.towards(names("a b c"));
            if tag_of(&own) > tag_of(&other) {
                break (own, other);
            }
            even = even.towards(names("a b")).completed().unwrap();
        };
        let says = |from: &str, disk: &Configuration, view: &Arc<View>| {
            node(from, Some(disk), "a b c").accepting(view)
        };
        let before = says("a", &own, &view(48, &own, "one", "a b"));
        let [now, third] =
            ["a", "c"].map(|from| says(from, &other, &view(49, &other, "one", "a b c")));
        let mut here = node("b", Some(&own), "a b c");
        for millis in (500..3_000).step_by(10) {
            here.step(
                millis,
                &[("a", 7, if millis < 510 { &before } else { &now }), ("c", 7, &third)],
            );
        }
        let accepted = here.accepted().unwrap();
        assert!(accepted.id().number > 49 && *accepted.configuration() == own, "{accepted:?}");
        assert!(accepted.has(&name("c"), 7), "{accepted:?}");
    }
}
