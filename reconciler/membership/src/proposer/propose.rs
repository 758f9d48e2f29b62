//! Proposes the next view: who leaves, who joins, whose eligibility changed, and which generation
//! and voters apply.
//!
//! An *urgent* proposal only takes away members or eligibility, and every node makes it at once.
//! All other changes are *deferred*: the nodes take turns, so that usually only one proposes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::outlook::{Outlook, Turn};
use rendezvip_lease::{Configuration, Member, Peer, View, ViewBody};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Turn<'_> {
    /// The view that this node would accept next by its own proposal.
    pub(super) fn proposal(&mut self, now: Instant) -> Option<View> {
        if !self.poll(now, self.old_acks_end()) {
            return None;
        }
        if let Some(until) = self.recorded_awaited_until(now) {
            // With an empty disk, only an event ends the wait.
            self.poll(now, until);
            return None;
        }
        if self.said_goodbye() || self.is_behind(now) {
            return None;
        }
        if self.tuner.lost_quorum_recently(now) && self.accepted().is_some() {
            // Silent members stay in the view until this time (see `may_return`).
            self.poll(now, self.tuner.unsure_until());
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
        let view = View::new(self.isolation.lead(self).follow_lead(now, next));
        self.can_accept(now, &view).then_some(view)
    }

    /// The most pressing change to `view` that is due now.
    fn change_of(&mut self, now: Instant, view: &Arc<View>) -> Option<ViewBody> {
        let remaining = self.remaining_members(now, view);
        self.urgent_proposal(now, view, &remaining)
            .or_else(|| self.deferred_proposal(now, view, &remaining))
            .or_else(|| self.outbid(now, view, &remaining))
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
        let has_lapsed = lost.is_some() && self.tuner.lost_quorum_recently(now);
        let may_settle = !self.is_settled() && !has_lapsed;
        if may_settle && !self.poll(now, self.accepted_at() + self.timing().settle) {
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
        let patience = if awaits_voters { self.timing().settle } else { Duration::ZERO };
        self.poll(now, since + patience + self.timing().rank_step * rank).then_some(body)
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
        let had_time = is_complete && now >= self.accepted_at() + self.timing().join;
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
        self.poll(now, since + self.timing().join);
        Some(now.since(since))
    }

    /// Proposes a view above a peer's higher view, if this node has been unable to accept that one
    /// for some time.
    fn outbid(
        &mut self,
        now: Instant,
        view: &Arc<View>,
        remaining: &BTreeMap<NodeName, Member>,
    ) -> Option<ViewBody> {
        let is_blocked = |other: &&Arc<View>| self.contradicts(now, other);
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
            + self.timing().blocked
            + self.timing().blocked_rank * self.rank(now, view.configuration());
        if !self.poll(now, at) {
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
        let known =
            [view.configuration(), other.configuration()].into_iter().chain(self.voters_on_disk());
        let highest = known.max_by_key(|configuration| configuration.number);
        let configuration = highest.expect("each view has voters").clone();
        self.waits.blocked_since = None;
        // The generation may advance here too. Two nodes that keep outbidding each other never get
        // to a deferred proposal, and a third node may have only the newest generation.
        let may_move_vips = true;
        let generation = self.next_generation(now, &other, &members, may_move_vips);
        Some(self.next_body(configuration, generation, members))
    }
}

impl Outlook<'_> {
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

    /// Whether the view needs no change, as in most steps: all members are present with the same
    /// eligibility, no other node is present, and the newest generation is in force.
    pub(super) fn needs_no_change(&self, now: Instant, view: &View) -> bool {
        let configuration = view.configuration();
        let generation = &view.body().generation;
        let has_newest_generation = self.loaded().first() == Some(generation);
        let has_final_voters = self.voters_on_disk() == Some(configuration)
            && configuration.next.is_none()
            && self
                .declared_by(generation)
                .is_some_and(|declared| configuration.current.is_subset(declared));
        let me = Member { epoch: self.epoch(), eligibility: self.effective_eligibility() };
        has_newest_generation
            && has_final_voters
            && self.is_settled()
            && view.members().get(self.me()) == Some(&me)
            && self.peers().iter().all(|(name, peer)| self.peer_matches_view(now, view, name, peer))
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
            && self.notes(peer).loaded.contains(&view.body().generation)
    }

    /// Whether peers run a later view, of which this node lacks the generation or an eligibility.
    /// They admit the node once it has caught up. A proposal of its own would start from its old
    /// view, and so take them back to an earlier generation or to earlier owners.
    fn is_behind(&self, now: Instant) -> bool {
        if self.is_member() {
            return false;
        }
        self.leased_peers(now).filter_map(|peer| peer.reported.accepted).any(|id| {
            let is_known = self.view_body(&id).is_some_and(|view| {
                self.loaded().contains(&view.body().generation) && self.knows_eligibilities_in(view)
            });
            Some(id) > self.accepted_id() && !is_known
        })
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
        let falls_back = lost.is_some_and(|lost| lost >= self.timing().join);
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
                member.eligibility = self.empty_eligibility();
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
}
