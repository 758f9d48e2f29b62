//! New incarnations: when this node begins one, because its last one holds up the others or could never get a lease.
//!
//! In: the accepted view, views of peers. Out: another epoch, for which no earlier acknowledgement counts. Not here:
//! lapsed leases (`Protocol::begin`).

use std::sync::Arc;
use std::time::Duration;

use super::state::{Disk, Incarnation, Isolation, Loaded, OwnEligibility};
use super::{Birth, Protocol};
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
        self.note_end();
        self.incarnation.epoch = self.epoch_after_this(now);
        self.disk.changed = true;
        self.lease = None;
        self.may_be_named_by.clear();
        self.current.clean = None;
        self.own.goodbye = false;
        for peer in self.peers.values_mut() {
            peer.ack_until = None;
            peer.echo_until = None;
        }
        self.tell_all();
    }

    /// The epoch after this one. If the clock is behind, several incarnations may begin below the epoch that peers
    /// know, and end before anything is on disk. Each of them skips another distance, so that peers tell them apart.
    pub(super) fn epoch_after_this(&self, now: Instant) -> u64 {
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

    /// Prepares the goodbye of the present incarnation. A node that serves VIPs alone keeps them in the next one, so it says none.
    pub(super) fn note_end(&mut self) {
        if !self.own.goodbye && !self.isolation.is_alone && !self.is_needed_by_all() {
            self.incarnation.ended.get_or_insert(self.incarnation.epoch);
        }
    }

    /// Begins a new incarnation if this one was left out of a higher view and has no lease, or if a view names it
    /// that it can never accept: that view would never be settled.
    pub(super) fn outlive_exclusion(&mut self, now: Instant) {
        // The view's voters do not include this node: others went over to a later configuration, and could not leave this
        // incarnation out.
        let stranded =
            |view: &Arc<View>| !view.configuration().contains(&self.me) && view.has(&self.me, self.incarnation.epoch);
        if !self.own.goodbye
            && self.peers.values().filter_map(|peer| self.bodies.views.get(&peer.reported.accepted?)).any(stranded)
        {
            return self.begin_incarnation(now);
        }
        let Some(accepted) = &self.current.view else { return };
        if self.lease.is_some() || !accepted.has(&self.me, self.incarnation.epoch) {
            return;
        }
        // A view of a node that is no longer reachable may date from before a restart of all nodes.
        let left_out = self.heard(now).filter_map(|peer| peer.reported.accepted).any(|id| {
            id > accepted.id()
                && self.bodies.views.get(&id).is_some_and(|view| !view.has(&self.me, self.incarnation.epoch))
        });
        if left_out {
            self.begin_incarnation(now);
        }
    }

    /// Others may name this node in a view because it reported to hear a majority. If it loses that majority before
    /// it has a lease, it never accepts the view. If the view counts by other voters, the node never sees it
    /// established. In both cases the view would never be settled. So the node begins a new incarnation, which is
    /// named only once it exchanges heartbeats with a majority.
    pub(super) fn outlive_deafness(&mut self, now: Instant) {
        if self.lease.is_some() || self.own.goodbye {
            return;
        }
        let hears = |configuration: &Configuration| {
            self.majority(configuration, |other| *other == self.me || self.hears(now, other))
        };
        let waits = self.is_member() && !self.is_settled() && now >= self.current.accepted_at + self.timing.settle;
        let in_vain = self.accepted().zip(self.disk.configuration.as_ref()).filter(|_| waits).is_some_and(
            |(view, configuration)| !self.hears_majority(now, &self.me, configuration, &view.body().generation),
        );
        let mut named_by = self.may_be_named_by.clone();
        named_by.retain(|configuration| self.disk().is_none_or(|disk| configuration.number >= disk.number));
        if (in_vain || !named_by.iter().all(hears)) && self.keeps(Rule::LapseIsFinal) {
            return self.begin_incarnation(now);
        }
        // The others may have completed a change of which this node knows only the beginning, or have begun one.
        let known = self.disk.configuration.iter().chain(&self.led_by);
        for configuration in
            known.flat_map(|configuration| [Some(configuration.clone()), configuration.completed()]).flatten()
        {
            if !named_by.contains(&configuration) && hears(&configuration) {
                named_by.push(configuration);
            }
        }
        self.may_be_named_by = named_by;
    }

    /// After restarts the other nodes may have only later generations, and go on by one of them with this node as a
    /// member, because they may not leave out a reachable node. Until this node has loaded that generation, the view
    /// is not settled, and nobody starts a VIP. So this node begins a new incarnation, which is named only when it
    /// can take part.
    pub(super) fn make_room(&mut self, now: Instant) {
        let mine = self.accepted_id();
        let lacks = |view: &View| {
            let is_named = view.has(&self.me, self.incarnation.epoch) && Some(view.id()) > mine;
            is_named && !self.loaded.order.contains(&view.body().generation)
        };
        let went = |view: &View, name: &NodeName| {
            self.peers
                .get(name)
                .is_some_and(|peer| self.is_heard(now, peer) && peer.reported.accepted == Some(view.id()))
        };
        let waited_for = |view: &Arc<View>| lacks(view) && self.majority(view.configuration(), |name| went(view, name));
        if !self.bodies.views.values().any(waited_for) {
            self.waits.lacking_since = None;
            return;
        }
        let at = *self.waits.lacking_since.get_or_insert(now) + self.timing.join * 2;
        if self.waited_until(now, at) {
            self.begin_incarnation(now);
        }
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
    /// Forgetting is as safe as a restart of the host, and costs the same wait.
    pub(super) fn start_over_if_outlived(&mut self, now: Instant) {
        let is_superseded = self.accepted().is_some_and(|view| self.is_superseded(now, view.configuration()));
        let is_outlived = is_superseded || self.is_outlived(now);
        let is_over = self.gave_up_its_configuration() || (is_outlived && !self.isolation.is_alone);
        if self.lease.is_some() || !is_over {
            self.waits.outlived_since = None;
            return;
        }
        let at = *self.waits.outlived_since.get_or_insert(now) + self.timing.join;
        if !self.waited_until(now, at) {
            return;
        }
        self.note_end();
        let epoch = self.epoch_after_this(now);
        let birth = Birth {
            me: self.me.clone(),
            epoch,
            on_disk: self.disk.stored.clone(),
            at: now,
            without: self.without.clone(),
        };
        let old = std::mem::replace(self, Self::new(birth, self.timing));
        // The knowledge that does not depend on views.
        self.loaded = Loaded { owned_at: Default::default(), ..old.loaded };
        self.own = OwnEligibility { changed_at: now, goodbye: false, ..old.own };
        self.bodies.eligibilities.insert(self.own.digest, self.own.body.clone());
        self.disk = Disk { changed: true, ..old.disk };
        self.recorded = old.recorded;
        self.incarnation = Incarnation { epoch: self.incarnation.epoch, boot: now, heard_epoch: 0, ..old.incarnation };
        (self.pace.counter, self.pace.strain) = (old.pace.counter, old.pace.strain);
        self.closeness = old.closeness;
        self.isolation = Isolation { is_alone: false, since: Instant::ZERO, ..old.isolation };
        self.record = old.record;
        self.started_over = true;
        self.track_peers();
        self.tell_all();
    }
}
