//! New incarnations: when this node begins one, because its last one holds up the others or could never get a lease.
//!
//! In: the accepted view, views of peers. Out: another epoch, for which no earlier acknowledgement counts. Not here:
//! lapsed leases (`Protocol::begin`).

use std::sync::Arc;
use std::time::Duration;

use super::Protocol;
use super::state::{Current, Waits};
use crate::membership::rule::Rule;
use crate::membership::view::{Configuration, View};
use crate::name::NodeName;
use crate::time::Instant;

/// How long this node leaves its name to another machine that uses it, at first and at most.
const SHORTEST_YIELD: Duration = Duration::from_secs(10);
const LONGEST_YIELD: Duration = Duration::from_secs(600);

impl Protocol {
    /// Ends this incarnation and begins the next one, for which no earlier acknowledgement counts.
    pub(super) fn begin_incarnation(&mut self, now: Instant) {
        // A node that serves VIPs alone keeps them in the next incarnation, so it says no goodbye.
        if !self.own.goodbye && !self.alone.is_alone && !self.is_needed_by_all() {
            self.incarnation.ended.get_or_insert(self.incarnation.epoch);
        }
        self.incarnation.epoch = self.epoch_after_this(now);
        self.disk.changed = true;
        if let Some(until) = self.lease.take() {
            self.pauses.leased_at = until.before(self.asked_lease()).min(now);
        }
        self.current.clean = None;
        self.own.goodbye = false;
        for peer in self.peers.values_mut() {
            (peer.ack_until, peer.acked_at) = (None, Instant::ZERO);
            peer.echo_until = None;
        }
        self.tell_all();
    }

    /// The epoch after this one. If the clock is behind, several incarnations may begin below the epoch that peers
    /// know, and end before anything is on disk. Each of them skips another distance, so that peers tell them apart.
    fn epoch_after_this(&self, now: Instant) -> u64 {
        const DISTANCES: u64 = 1 << 20;
        if self.incarnation.heard_epoch <= self.incarnation.epoch || now < self.incarnation.yields_until {
            return self.incarnation.epoch.saturating_add(1);
        }
        self.incarnation.heard_epoch.saturating_add(1 + self.incarnation.epoch % DISTANCES)
    }

    /// Peers know this node under a later epoch. If that incarnation is gone, this host's clock was behind at its start, and the
    /// node continues above it. Otherwise another machine uses the same name. A machine that had a lease takes the name back from
    /// one that had none. If both had one, each waits longer from turn to turn, so that one of them is a member meanwhile.
    pub(super) fn hear_of_later_epoch(&mut self, now: Instant, epoch: u64, is_gone: bool) {
        let incarnation = &mut self.incarnation;
        incarnation.heard_epoch = incarnation.heard_epoch.max(epoch);
        if is_gone {
            incarnation.yields_until = Instant::ZERO;
        } else if !incarnation.had_lease {
            incarnation.yields_until = now + SHORTEST_YIELD;
            return;
        } else if now < incarnation.yields_until {
            return;
        }
        self.begin_incarnation(now);
        if !is_gone {
            let incarnation = &mut self.incarnation;
            incarnation.yields_for = (incarnation.yields_for * 2).clamp(SHORTEST_YIELD, LONGEST_YIELD);
            incarnation.yields_until = now + incarnation.yields_for;
        }
    }

    /// Have peers accepted a view that this incarnation keeps from being settled, or that has left it out for good? They may not leave
    /// out a reachable member, whether it can accept their view or not.
    pub(super) fn is_in_the_way(&mut self, now: Instant) -> bool {
        let names_me = |view: &View| view.has(&self.me, self.epoch());
        let is_out = |view: &Arc<View>| {
            let has_no_vote = !view.configuration().contains(&self.me) && !self.own.goodbye;
            if names_me(view) { has_no_vote } else { self.lease.is_none() && self.is_member() }
        };
        if self.higher_views(now).any(is_out) {
            return true;
        }
        // After restarts the others may have only later generations. This node gets some time to load theirs.
        let lacks = |view: &Arc<View>| {
            let went = |name: &NodeName| self.reachable(now, name).is_some_and(|peer| peer.has_reached(view));
            names_me(view)
                && !self.has_loaded(&self.me, &view.body().generation)
                && self.majority(view.configuration(), went)
        };
        let is_awaited = self.higher_views(now).any(lacks);
        self.waits.lacking_since = is_awaited.then(|| self.waits.lacking_since.unwrap_or(now));
        self.waits.lacking_since.is_some_and(|since| self.waited_until(now, since + self.timing.join * 2))
    }

    /// Has this node lost a majority before it got a lease? Others may have named it in a view because it reported one. It would
    /// never see that view established, so the view would never be settled. The next incarnation is named only once it exchanges
    /// heartbeats with a majority.
    pub(super) fn is_cut_off(&self, now: Instant, lost: &[NodeName]) -> bool {
        if self.lease.is_some() || self.own.goodbye || !self.keeps(Rule::LapseIsFinal) {
            return false;
        }
        let is_lost = |voters: &Configuration| {
            lost.iter().any(|name| voters.contains(name))
                && !self.majority(voters, |name| *name == self.me || self.hears(now, name))
        };
        // The others may have completed a change of which this node knows only the beginning, or have begun one.
        let mut known = self.disk().into_iter().chain(&self.led_by);
        let is_late = !self.is_settled() && now >= self.current.accepted_at + self.timing.settle;
        let waits = self.own_view().filter(|_| is_late).zip(self.disk());
        known.any(|voters| is_lost(voters) || voters.completed().is_some_and(|next| is_lost(&next)))
            || waits.is_some_and(|(view, voters)| !self.hears_majority(now, &self.me, voters, &view.body().generation))
    }

    /// Does a reachable peer have voters of a later configuration than the accepted view's?
    pub fn is_outlived(&self, now: Instant) -> bool {
        self.accepted().is_some_and(|view| self.is_left_behind(now, view))
    }

    /// A later configuration counts only once a majority of the view's own voters has gone over to it.
    pub(super) fn is_left_behind(&self, now: Instant, view: &View) -> bool {
        self.peers.keys().any(|name| self.is_ahead(now, view, name))
            && !self.can_have_majority(now, view.configuration())
    }

    /// Forgets the accepted view of a node that serves nothing, if others have left its configuration behind or may have
    /// done so out of reach, or if this node gave up its voters. Such a view can name members that are reachable and that
    /// the present views leave out, so the node could never go on from it, and its proposals would disturb the others.
    pub(super) fn start_over_if_outlived(&mut self, now: Instant) {
        let is_superseded = self.accepted().is_some_and(|view| self.is_superseded(now, view.configuration()));
        let is_outlived = is_superseded || self.is_outlived(now);
        let is_over = self.gave_up_its_configuration() || (is_outlived && !self.alone.is_alone);
        let is_due = is_over && self.lease.is_none();
        self.waits.outlived_since = is_due.then(|| self.waits.outlived_since.unwrap_or(now));
        if self.waits.outlived_since.is_some_and(|since| self.waited_until(now, since + self.timing.join)) {
            self.start_over(now);
            self.started_over = true;
        }
    }

    /// Forgets all views and peers. That is as safe as a restart of the host, and costs the same wait.
    pub(super) fn start_over(&mut self, now: Instant) {
        self.peers.clear();
        self.forget_confirmation();
        self.led_by = None;
        self.current = Current { accepted_at: now, ..Current::default() };
        self.waits = Waits::default();
        self.loaded.owned_at.clear();
        self.incarnation.boot = now;
        self.own.changed_at = now;
        self.forget();
        self.track_peers();
        self.begin_incarnation(now);
        self.alone.is_alone = false;
    }
}
