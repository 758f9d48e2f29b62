//! Decides which views this node accepts, and computes its lease from the acknowledgements of the
//! view's voters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::state::AckStart;
use super::{Protocol, Tuning};
use crate::peer::Peer;
use crate::rule::Rule;
use crate::view::{Configuration, View, ViewId, is_majority};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The reason why a view cannot be accepted now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ViewRefusal {
    /// This node cannot vote in the view, or still lacks something that the view needs.
    Unfit,
    /// The view goes against what this node knows: it counts by outdated voters, or leaves out a
    /// member that is not gone.
    Contradicted,
}

impl Protocol {
    /// May this view be accepted now?
    pub(super) fn check_view(&self, now: Instant, view: &View) -> Result<(), ViewRefusal> {
        let voters = view.configuration();
        let members = view.members();
        if Some(view.id()) <= self.accepted_id() {
            return Err(ViewRefusal::Unfit);
        }
        // Before its boot, this node may have acknowledged a node that the view leaves out.
        if !self.has_outwaited_old_acks(now) {
            return Err(ViewRefusal::Unfit);
        }
        let has_vote = voters.contains(&self.me)
            && (self.voters_on_disk().is_some() || self.are_latest_voters(now, voters));
        let has_quorum = self.majority(voters, |name| members.contains_key(name))
            || self.is_view_of_tie_winner(now, view);
        if !has_vote || !has_quorum {
            return Err(ViewRefusal::Unfit);
        }
        if self.contradicts_disk(voters) || self.is_superseded(now, voters) {
            return Err(ViewRefusal::Contradicted);
        }
        if self.awaits_recorded(now) {
            return Err(ViewRefusal::Unfit);
        }
        // Without the generation, this node could not compute the owners.
        if !self.loaded.order.contains(&view.body().generation) {
            return Err(ViewRefusal::Unfit);
        }
        if self.omits_live_member(now, view) && self.enforces(Rule::LeftOutAreGone) {
            return Err(ViewRefusal::Contradicted);
        }
        if !self.knows_eligibilities_in(view) {
            return Err(ViewRefusal::Unfit);
        }
        Ok(())
    }

    /// A view has only the digests of its members' eligibilities. Their bodies may arrive later.
    pub(super) fn knows_eligibilities_in(&self, view: &View) -> bool {
        view.members().values().all(|member| self.eligibility_body(&member.eligibility).is_some())
    }

    /// Whether this node's disk has later voters, or different voters with the same number.
    fn contradicts_disk(&self, voters: &Configuration) -> bool {
        let Some(disk) = self.voters_on_disk() else { return false };
        if voters.number == disk.number {
            return disk != voters && self.enforces(Rule::OneConfigurationPerNumber);
        }
        voters.number < disk.number
    }

    /// Whether `view` leaves out a member of the accepted view that is not gone.
    fn omits_live_member(&self, now: Instant, view: &View) -> bool {
        let Some(accepted) = self.accepted() else { return false };
        accepted.members().iter().any(|(name, member)| {
            !view.has(name, member.epoch) && !self.is_gone(now, name, member.epoch)
        })
    }

    /// The highest view that a peer accepted or proposes, and that this node can accept too.
    pub(super) fn acceptable_view(&self, now: Instant) -> Option<Arc<View>> {
        let floor = self.accepted_id();
        let accepted =
            self.peers.values().filter_map(|peer| self.bodies.views.get(&peer.reported.accepted?));
        let held_back = self.reachable_peers(now).filter_map(|peer| peer.reported.views.first());
        let mut higher: Vec<_> =
            accepted.chain(held_back).filter(|view| Some(view.id()) > floor).collect();
        higher.sort_unstable_by_key(|view| view.id());
        higher.dedup_by_key(|view| view.id());
        for view in higher.into_iter().rev() {
            // A node that discarded an outdated view does not take it back from a peer that is
            // about to discard it too.
            let was_discarded = self.started_over && self.is_left_behind(now, view);
            if !was_discarded
                && !self.lacks_new_majority(now, view)
                && self.check_view(now, view).is_ok()
            {
                return Some(view.clone());
            }
        }
        None
    }

    /// Whether `view` begins a change to voters that have no majority yet, and has given no peer a
    /// lease. An old voter without a lease must then wait: the new voters may never get a majority,
    /// and a node that has written them cannot go back.
    pub(super) fn lacks_new_majority(&self, now: Instant, view: &View) -> bool {
        if self.lease.is_some() {
            return false;
        }
        let Some(new_voters) = view.configuration().completed() else { return false };
        let old_voters = &view.configuration().current;
        let has_written_change =
            !self.can_accept_configuration(&self.me, view.configuration().number - 1);
        if !old_voters.contains(&self.me) || has_written_change {
            return false;
        }
        if self.leased_peers(now).any(|peer| peer.has_reached(view)) {
            return false;
        }
        !self.majority(&new_voters, |name| {
            if old_voters.contains(name) {
                self.is_present(now, name)
            } else {
                self.peer_has_reached(now, name, view)
            }
        })
    }

    /// Whether the peer `name` is reachable and has accepted `view` or a higher one.
    pub(super) fn peer_has_reached(&self, now: Instant, name: &NodeName, view: &View) -> bool {
        self.reachable_peer(now, name).is_some_and(|peer| peer.has_reached(view))
    }

    /// Whether this node holds back a view with other voters, because accepting it now would end
    /// its lease.
    ///
    /// The lease would then need a majority of the new voters. New nodes acknowledge nobody before
    /// they have accepted a view, so they must accept first.
    pub(super) fn costs_the_lease(&self, now: Instant, view: &View) -> bool {
        let Some(accepted) = self.accepted() else { return false };
        let old_voters = accepted.configuration();
        let new_voters = view.configuration();
        if self.lease.is_none() || old_voters == new_voters {
            return false;
        }
        let has_fresh_acks = self.majority_ack(new_voters) > now + self.own_times().slack();
        if has_fresh_acks {
            return false;
        }
        let has_waited =
            self.waits.held_back_since.is_some_and(|since| now >= since + self.timing.hold_back());
        if !has_waited {
            return true;
        }
        // A longer wait helps only while a majority of the old voters waits too.
        old_voters.majority(|name| {
            let has_accepted = self.peers.get(name).is_some_and(|peer| peer.has_reached(view));
            *name == self.me || (self.is_present(now, name) && !has_accepted)
        })
    }

    /// Accepts a view for good. The checks must still hold, and the voters must be on disk.
    pub(super) fn accept(&mut self, now: Instant, view: Arc<View>) {
        debug_assert!(Some(view.id()) > self.accepted_id(), "accepted views only rise");
        debug_assert_eq!(
            self.voters_on_disk(),
            Some(view.configuration()),
            "the voters are written first"
        );
        let first_ack_at = self.first_ack_at(now, &view);
        let earlier = std::mem::take(&mut self.current.acked_from);
        for (name, member) in view.members() {
            let start = match earlier.get(name) {
                Some(start) if start.epoch == member.epoch => *start,
                _ => AckStart { epoch: member.epoch, after: first_ack_at },
            };
            self.current.acked_from.insert(name.clone(), start);
        }
        if self.accepted().is_none_or(|before| before.configuration() != view.configuration()) {
            self.pauses.forget_confirmation();
        }
        self.note_owned(now);
        self.loaded.in_force = Some(view.body().generation);
        self.later_voters = self
            .later_voters
            .take()
            .filter(|configuration| configuration.number > view.configuration().number);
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
        self.prune_bodies();
        self.renew_lease(now);
        self.tell_all();
        self.replay_clean_reports();
    }

    /// The time after which this node acknowledges the members that `view` adds, or `None` if it
    /// does so at once.
    ///
    /// For up to a lease, a peer may rely on this node's report of the previous view, and conclude
    /// that nodes outside that view have no lease. So new members wait until that report expires.
    fn first_ack_at(&self, now: Instant, view: &View) -> Option<Instant> {
        // Reports from before the boot have expired, or `check_view` would have refused the view.
        let previous = self.accepted()?;
        // A pair has no third node that could rely on the report.
        if previous.configuration() == view.configuration() && view.configuration().is_pair() {
            return None;
        }
        let report_expires_at =
            self.peers.values().map(|peer| peer.contact.counts_until).max().unwrap_or(now);
        Some(report_expires_at.max(now + self.timing.silence))
    }

    /// Does this node, or a peer's accepted view, refer to this view?
    pub(super) fn is_in_use(&self, id: &ViewId) -> bool {
        self.accepted().into_iter().chain(self.before()).any(|view| view.id() == *id)
            || self.peers.values().any(|peer| peer.reported.accepted == Some(*id))
    }

    /// Drops bodies and facts that nothing refers to any more.
    pub(super) fn prune_bodies(&mut self) {
        let mut views = std::mem::take(&mut self.bodies.views);
        views.retain(|id, _| self.is_in_use(id));
        let members = views.values().flat_map(|view| view.members().values());
        let mut named: BTreeSet<_> = members.map(|member| member.eligibility).collect();
        self.bodies.views = views;
        self.current.settled =
            self.current.settled.iter().copied().filter(|id| self.is_in_use(id)).collect();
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
        // A node that is a majority by itself needs no acknowledgement, so only the duration of a
        // lease limits `until`.
        let until = self
            .majority_ack(view.configuration())
            .min(now + self.timing.lease.max(self.asked_lease()));
        let until = if self.enforces(Rule::LeaseFollowsVoters) {
            until
        } else {
            until.max(self.lease.unwrap_or(until))
        };
        if self.lease.is_none() {
            if until <= now {
                return;
            }
            self.note_first_lease(now);
        } else if self.is_expired(now) {
            // Renewing an expired lease restarts all VIPs, so it needs the same proof as a start.
            let may_resume = until > now && self.is_settled() && self.is_established(now);
            if !may_resume {
                return;
            }
        }
        self.set_lease_end(until);
    }

    /// Records that this incarnation is getting its lease.
    fn note_first_lease(&mut self, now: Instant) {
        self.recorded.voters = None;
        self.incarnation.had_lease = true;
        self.second_cluster.note_new_lease(now);
        self.own.changed_at = now;
        self.tell_all();
    }

    /// Sets when the lease expires, and when it lapses.
    fn set_lease_end(&mut self, until: Instant) {
        // If the node asks for less than the declared lease, the kernel stops answering at `until`.
        // The lease can still be renewed until the declared one would end.
        let grace = self.timing.lease.saturating_sub(self.asked_lease()).min(self.lapse_delay());
        let lapses_at = until + grace;
        let is_shorter = self.lease.is_some_and(|previous| until < previous);
        self.lease = Some(until);
        self.lapses_at = if is_shorter { lapses_at } else { lapses_at.max(self.lapses_at) };
        self.wake(until);
    }

    /// The longest time from the end of a lease to its lapse.
    pub fn lapse_delay(&self) -> Duration {
        let is_fixed = self.ladder.tuning() == Tuning::Declared;
        if is_fixed {
            Duration::ZERO
        } else {
            self.timing.lease - self.timing.with_multicast().lease
        }
    }

    /// Limits earlier acknowledgements to a shorter lease. Peers learn of that lease now, and may
    /// then forget the longer one.
    pub(super) fn shorten_acks(&mut self, now: Instant, lease: Duration) {
        if !self.enforces(Rule::ShorterFromNowOn) {
            return;
        }
        for peer in self.peers.values_mut() {
            peer.ack_until = peer.ack_until.map(|until| until.min(now + lease));
            peer.echo_until = peer.echo_until.map(|until| until.min(now + lease));
        }
        self.sent_log.shorten(lease);
    }

    /// The time until which a majority of each set of voters acknowledges this node.
    pub(super) fn majority_ack(&self, configuration: &Configuration) -> Instant {
        self.majority_until(configuration, |peer| peer.ack_until.unwrap_or(Instant::ZERO))
    }

    /// The time until which a majority of each set of voters is valid, if each peer is valid up to
    /// `until(peer)`.
    ///
    /// This node always counts, so the result is [`Instant::NEVER`] if it is a majority by itself.
    pub(super) fn majority_until(
        &self,
        configuration: &Configuration,
        until: impl Fn(&Peer) -> Instant,
    ) -> Instant {
        if self.has_deciding_vote(configuration) {
            return Instant::NEVER;
        }
        let mut earliest = Instant::NEVER;
        for set in self.sets_of(configuration) {
            let times = set.iter().map(|name| match self.peers.get(name) {
                Some(peer) => until(peer),
                None if *name == self.me => Instant::NEVER,
                None => Instant::ZERO,
            });
            earliest = earliest.min(lower_median(times));
        }
        earliest
    }

    /// Whether more than half of each set of voters satisfy `holds`. Unlike
    /// [`Configuration::majority`], this counts the ticket or a borrowed vote, with which this node
    /// is a majority by itself.
    pub(super) fn majority(
        &self,
        configuration: &Configuration,
        mut holds: impl FnMut(&NodeName) -> bool,
    ) -> bool {
        if self.has_deciding_vote(configuration) {
            return holds(&self.me);
        }
        self.sets_of(configuration).all(|set| is_majority(set, &mut holds))
    }

    fn sets_of<'a>(
        &self,
        configuration: &'a Configuration,
    ) -> impl Iterator<Item = &'a BTreeSet<NodeName>> {
        configuration.sets().take(if self.enforces(Rule::BothMajorities) { 2 } else { 1 })
    }
}

/// The latest instant that more than half of `times` reach.
fn lower_median(times: impl ExactSizeIterator<Item = Instant>) -> Instant {
    /// Up to this many times need no allocation. Each datagram leads here several times.
    const ON_STACK: usize = 8;
    let count = times.len();
    debug_assert!(count > 0, "no set of voters is empty");
    let middle = (count - 1) / 2;
    if count > ON_STACK {
        let mut all: Vec<Instant> = times.collect();
        return *all.select_nth_unstable(middle).1;
    }
    let mut all = [Instant::ZERO; ON_STACK];
    for (slot, time) in all.iter_mut().zip(times) {
        *slot = time;
    }
    *all[..count].select_nth_unstable(middle).1
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::fixture::{at, name, names, node, view};

    /// After a stall, the node has some time to ask for its lease. An old ack that waited in the
    /// socket must not take that time away.
    #[test]
    fn late_ack_hastens_no_lapse() {
        let voters = Configuration::first(names("a b c"));
        let mut here = node("a", Some(&voters), "a b c");
        let heartbeat = here.accepting(&view(1, &voters, "one", "a b c"));
        here.step(500, &[("b", 7, &heartbeat)]);
        for (now, until) in [(500, 600), (599, 601)] {
            here.compensate_stall(at(now), Duration::from_millis(50));
            here.peers.get_mut(&name("b")).unwrap().ack_until = Some(at(until));
            here.renew_lease(at(now));
        }
        assert_eq!(
            (here.lease(), here.lapses_at),
            (Some(at(601)), at(599) + here.timing.retry * 3)
        );
    }
}
