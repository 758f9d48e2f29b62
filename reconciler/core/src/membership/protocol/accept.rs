//! Accepting a view, and the lease that follows from it.
//!
//! In: views that peers accepted, acknowledgements. Out: the accepted view, the lease. Not here: proposing
//! (`propose`), knowledge about the accepted view (`start`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Protocol;
use crate::membership::peer::Peer;
use crate::membership::rule::Rule;
use crate::membership::view::{Configuration, View, ViewId, is_majority};
use crate::name::NodeName;
use crate::time::Instant;

/// The reason why a view cannot be accepted now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The node has no part in it, or lacks something yet.
    Unfit,
    /// The view goes against what this node knows: it counts by outdated voters, or leaves out a member that is not gone.
    Contradicted,
}

impl Protocol {
    /// May this view be accepted now?
    pub(super) fn check(&self, now: Instant, view: &View) -> Result<(), Refusal> {
        let require = |holds: bool, refusal: Refusal| if holds { Ok(()) } else { Err(refusal) };
        let (voters, members) = (view.configuration(), view.members());
        require(Some(view.id()) > self.accepted_id() && self.up_for_silence(now), Refusal::Unfit)?;
        let has_vote = voters.contains(&self.me) && (self.disk().is_some() || self.are_latest(now, voters));
        let has_quorum = self.majority(voters, |name| members.contains_key(name)) || self.is_winners(now, view);
        require(has_vote && has_quorum, Refusal::Unfit)?;
        let is_rival = |disk: &Configuration| disk != voters && self.keeps(Rule::OneConfigurationPerNumber);
        let follows =
            |disk: &Configuration| voters.number > disk.number || (voters.number == disk.number && !is_rival(disk));
        require(self.disk().is_none_or(follows) && !self.is_superseded(now, voters), Refusal::Contradicted)?;
        require(!self.awaits_recorded(now) && self.loaded.order.contains(&view.body().generation), Refusal::Unfit)?;
        let mut present = self.accepted().into_iter().flat_map(|accepted| accepted.members());
        let are_gone = present.all(|(name, it)| view.has(name, it.epoch) || self.is_gone(now, name, it.epoch));
        require(are_gone || !self.keeps(Rule::LeftOutAreGone), Refusal::Contradicted)?;
        require(members.values().all(|member| self.eligibility_body(&member.eligibility).is_some()), Refusal::Unfit)
    }

    /// The highest view that a peer accepted or proposes, and that this node can accept too.
    pub(super) fn acceptable_view(&self, now: Instant) -> Option<Arc<View>> {
        let floor = self.accepted_id();
        let accepted = self.peers.values().filter_map(|peer| self.bodies.views.get(&peer.reported.accepted?));
        let held_back = self.heard(now).filter_map(|peer| peer.reported.views.first());
        let mut higher: Vec<_> = accepted.chain(held_back).filter(|view| Some(view.id()) > floor).collect();
        higher.sort_unstable_by_key(|view| view.id());
        higher.dedup_by_key(|view| view.id());
        // A node that forgot such a view does not take it back from another that is about to forget it.
        let forgotten = |view: &Arc<View>| self.started_over && self.is_left_behind(now, view);
        let mut views = higher.into_iter().rev().filter(|view| !forgotten(view) && !self.lacks_new_majority(now, view));
        views.find(|view| self.check(now, view).is_ok()).cloned()
    }

    /// Would an old voter without a lease write next voters although nobody has a lease by them yet, and the new ones
    /// have no majority? They may never get one, and the node could not go back to the others.
    pub(super) fn lacks_new_majority(&self, now: Instant, view: &View) -> bool {
        let Some(alone) = view.configuration().completed().filter(|_| self.lease.is_none()) else { return false };
        if !view.configuration().current.contains(&self.me) || !self.takes(&self.me, view.configuration().number - 1) {
            return false;
        }
        let went = |peer: &Peer| self.is_heard(now, peer) && peer.has_reached(view);
        let comes = |name: &NodeName| {
            let is_old = view.configuration().current.contains(name);
            if is_old { self.is_there(now, name) } else { self.peers.get(name).is_some_and(went) }
        };
        !self.peers.values().any(|peer| peer.is_leased() && went(peer)) && !self.majority(&alone, comes)
    }

    /// Would a member that accepts this view now lose its lease? A majority by new voters may need the new ones, and
    /// they acknowledge nobody before they have accepted a view, so they go first. Once too few nodes stay for a
    /// majority of the old voters, this node follows anyway.
    pub(super) fn costs_the_lease(&self, now: Instant, view: &View) -> bool {
        let old = self.accepted().map(|accepted| accepted.configuration());
        let Some(old) = old.filter(|old| *old != view.configuration()) else { return false };
        if self.lease.is_none() || self.majority_ack(view.configuration()) > now + self.times().slack() {
            return false;
        }
        let has_it = |name: &NodeName| self.peers.get(name).is_some_and(|peer| peer.has_reached(view));
        let patient = self.waits.held_back_since.is_none_or(|since| now < since + self.timing.heartbeat * 2);
        patient || old.majority(|name| *name == self.me || (self.is_there(now, name) && !has_it(name)))
    }

    /// Accepts a view for good. The checks must still hold, and the voters must be on disk.
    pub(super) fn accept(&mut self, now: Instant, view: Arc<View>) {
        // Before its first view since boot, a node has acknowledged nobody, so it acknowledges the members at once,
        // and continues to do so in later views. Afterwards, an acknowledgement in the last view counts until the
        // peer's lease is over. In a pair, no third node relies on what this one said before.
        let counts = self.peers.values().map(|peer| peer.contact.counts_until).max().unwrap_or(now);
        let is_pair =
            |before: &Arc<View>| before.configuration() == view.configuration() && view.configuration().is_pair();
        let new =
            if self.accepted().is_none_or(is_pair) { Instant::ZERO } else { counts.max(now + self.timing.silence) };
        let earlier = std::mem::take(&mut self.current.acked_from);
        for (name, member) in view.members() {
            let kept = earlier.get(name).filter(|(epoch, _)| *epoch == member.epoch);
            self.current.acked_from.insert(name.clone(), kept.copied().unwrap_or((member.epoch, new)));
        }
        if self.accepted().is_none_or(|before| before.configuration() != view.configuration()) {
            self.forget_confirmation();
        }
        self.note_owned(now);
        self.loaded.in_force = Some(view.body().generation);
        self.led_by = self.led_by.take().filter(|configuration| configuration.number > view.configuration().number);
        self.bodies.highest = self.bodies.highest.max(view.id().number);
        self.current.before = self.current.view.replace(view.clone());
        self.current.accepted_at = now;
        self.started_over = false;
        self.second_cluster.end_yield();
        self.current.clean = None;
        self.current.known_clean.clear();
        self.waits.calm_since = None;
        self.waits.blocked_since = None;
        self.bodies.views.insert(view.id(), view);
        self.track_peers();
        self.forget();
        self.renew_lease(now);
        self.tell_all();
        self.hear_of_clean_again();
    }

    /// Does this node, or a peer's accepted view, refer to this view?
    pub(super) fn is_in_use(&self, id: &ViewId) -> bool {
        self.accepted().into_iter().chain(self.before()).any(|view| view.id() == *id)
            || self.peers.values().any(|peer| peer.reported.accepted == Some(*id))
    }

    /// Drops bodies and facts that nothing refers to any more.
    pub(super) fn forget(&mut self) {
        let mut views = std::mem::take(&mut self.bodies.views);
        views.retain(|id, _| self.is_in_use(id));
        let members = views.values().flat_map(|view| view.members().values());
        let mut named: BTreeSet<_> = members.map(|member| member.eligibility).collect();
        self.bodies.views = views;
        self.current.settled = self.current.settled.iter().copied().filter(|id| self.is_in_use(id)).collect();
        named.extend(self.peers.values().map(|peer| peer.reported.eligibility));
        named.extend([self.own.digest, self.bodies.empty_eligibility]);
        self.bodies.eligibilities.retain(|digest, _| named.contains(digest));
    }

    /// Computes the lease from the acknowledgements that count for the accepted view.
    pub(super) fn renew_lease(&mut self, now: Instant) {
        let Some(view) = self.own_view() else {
            self.lease = None;
            return;
        };
        // A single voter needs no acknowledgement. It renews its lease with its own heartbeat.
        let until = self.majority_ack(view.configuration()).min(now + self.timing.lease.max(self.asked_lease()));
        let until = if self.keeps(Rule::LeaseFollowsVoters) { until } else { until.max(self.lease.unwrap_or(until)) };
        // Renewing an expired lease restarts all VIPs, so it needs the same proof as a start.
        let may_resume = || until > now && self.is_settled() && self.is_established(now);
        if (self.lease.is_none() && until <= now) || (self.is_expired(now) && !may_resume()) {
            return;
        }
        if self.lease.is_none() {
            self.recorded.voters = None;
            self.incarnation.had_lease = true;
            self.second_cluster.note_new_lease(now);
            self.own.changed_at = now;
            self.tell_all();
        }
        // A short lease stops the answers early, but lapses only when the long one would.
        let lapses_at = until + self.timing.lease.saturating_sub(self.asked_lease()).min(self.lapse_delay());
        let is_shorter = self.lease.replace(until) > Some(until);
        self.lapses_at = if is_shorter { lapses_at } else { lapses_at.max(self.lapses_at) };
        self.wake(until);
    }

    /// Until when does a majority of each set acknowledge this node?
    pub(super) fn majority_ack(&self, configuration: &Configuration) -> Instant {
        self.majority_until(configuration, |peer| peer.ack_until.unwrap_or(Instant::ZERO))
    }

    /// The latest instant that `until` reaches for a majority of each set. This node always counts.
    pub(super) fn majority_until(&self, configuration: &Configuration, until: impl Fn(&Peer) -> Instant) -> Instant {
        /// Sets of up to this size need no allocation. Each datagram leads here several times.
        const FEW: usize = 8;
        if self.has_won(configuration) {
            return Instant::NEVER;
        }
        let of_voter = |name: &NodeName| match self.peers.get(name) {
            Some(peer) => until(peer),
            None if *name == self.me => Instant::NEVER,
            None => Instant::ZERO,
        };
        let of_set = |set: &BTreeSet<NodeName>| {
            let (mut few, mut many) = ([Instant::ZERO; FEW], Vec::new());
            let all = few.get_mut(..set.len()).unwrap_or_else(|| {
                many.resize(set.len(), Instant::ZERO);
                &mut many
            });
            all.iter_mut().zip(set).for_each(|(slot, name)| *slot = of_voter(name));
            *all.select_nth_unstable((set.len() - 1) / 2).1
        };
        self.sets_of(configuration).map(of_set).fold(Instant::NEVER, Instant::min)
    }

    /// Do more than half of each set satisfy `holds`? The winner of a tie is a majority by itself.
    pub(super) fn majority(&self, configuration: &Configuration, mut holds: impl FnMut(&NodeName) -> bool) -> bool {
        if self.has_won(configuration) {
            return holds(&self.me);
        }
        self.sets_of(configuration).all(|set| is_majority(set, &mut holds))
    }

    fn sets_of<'a>(&self, configuration: &'a Configuration) -> impl Iterator<Item = &'a BTreeSet<NodeName>> {
        configuration.sets().take(if self.keeps(Rule::BothMajorities) { 2 } else { 1 })
    }
}
