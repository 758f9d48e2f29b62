//! Alone: this node has no view and hears no node with a lease. It may then serve VIPs of `available` pools.
//!
//! In: the lease, which peers report a lease, the eligibilities of other such nodes. Out: whether this node is
//! alone, and with whom. Not here: which VIPs these are, and serving them (`engine`). Nothing here touches views,
//! acknowledgements or the lease: for everything else, a node that is alone is one without a lease, which is eligible for nothing.

use std::collections::BTreeMap;

use super::{Forming, Protocol};
use crate::digest::Digest;
use crate::membership::heartbeat::Flags;
use crate::membership::peer::Peer;
use crate::membership::view::View;
use crate::name::NodeName;
use crate::time::Instant;

impl Protocol {
    /// Are there VIPs that a node may serve alone?
    pub const fn allow_alone(&mut self, allowed: bool) {
        self.alone.may_serve = allowed;
    }

    /// Has this node been without a lease, and heard no node with one, for D and a heartbeat?
    pub const fn is_alone(&self) -> bool {
        self.alone.is_alone
    }

    /// Has this node been alone for long enough to hear of others that lost their lease at the same moment? Before that
    /// it takes nothing, or both would.
    pub fn takes_alone(&self, now: Instant) -> bool {
        self.alone.is_alone && now >= self.alone.since + self.timing.retry
    }

    /// Notes whether this node is alone, and tells all peers when that changes.
    pub(super) fn notice_company(&mut self, now: Instant) {
        if self.lease.is_some() {
            self.alone.company_at = now;
            self.alone.had_company = true;
        }
        let may = self.alone.may_serve && self.lease.is_none() && !self.own.goodbye && self.may_do_without();
        let at = self.alone_at();
        let alone = may && now >= at;
        if alone != self.alone.is_alone {
            self.alone.is_alone = alone;
            self.alone.since = now;
            self.own.changed_at = now;
            self.tell_all();
        }
        if may && !self.takes_alone(now) {
            self.wake(if alone { self.alone.since + self.timing.retry } else { at });
        }
    }

    /// A node that has heard no lease since it booted first waits for as long as a majority takes for its first view. One of two
    /// waits only for the silence of the other, as no third node could have a lease.
    fn alone_at(&self) -> Instant {
        let is_silent = |peer: &Peer| peer.contact.silent_since.is_some();
        if self.alone.had_company && self.partner().is_some() && self.peers.values().all(is_silent) {
            return self.alone.stalled_at + self.timing.silence + self.timing.heartbeat;
        }
        let first = if self.disk.configuration.is_some() { self.timing.join } else { self.timing.form };
        let earliest = if self.alone.had_company { Instant::ZERO } else { self.incarnation.boot + first };
        self.alone.company_at.max(earliest) + self.timing.silence + self.timing.heartbeat
    }

    /// A node that was never in a view cannot know whether its cluster runs under other names. The history decides.
    fn may_do_without(&self) -> bool {
        self.disk.configuration.is_some() || self.loaded.forming().is_some_and(|forming| forming != Forming::ByHand)
    }

    /// All nodes that are alone and hear each other, this one included, with their eligibilities.
    pub fn alone_eligibilities(&self, now: Instant) -> BTreeMap<NodeName, Digest> {
        let others = self.others_alone(now).map(|(name, peer)| (name.clone(), peer.reported.eligibility));
        others
            .filter(|(_, eligibility)| self.bodies.eligibilities.contains_key(eligibility))
            .chain([(self.me.clone(), self.reported_eligibility())])
            .collect()
    }

    /// The generation by which nodes that are alone place VIPs: the newest that all of them have loaded.
    pub fn alone_generation(&self, now: Instant) -> Option<Digest> {
        let others: Vec<&Vec<Digest>> = self.others_alone(now).map(|(_, peer)| &peer.reported.loaded).collect();
        // If they disagree on the newest, all take the one that is newest for most.
        let age = |generation: &Digest| {
            let place = |loaded: &Vec<Digest>| loaded.iter().position(|known| known == generation);
            others.iter().copied().chain([&self.loaded.order]).map(place).sum::<Option<usize>>()
        };
        let common = self.loaded.order.iter().filter_map(|generation| Some((age(generation)?, *generation))).min();
        common.map(|(_, generation)| generation).or_else(|| self.loaded.order.first().copied())
    }

    fn others_alone(&self, now: Instant) -> impl Iterator<Item = (&NodeName, &Peer)> {
        let is_alone = |peer: &Peer| peer.reported.flags.contains(Flags::ALONE) && !peer.goodbye;
        self.peers.iter().filter(move |(_, peer)| is_alone(peer) && self.is_heard(now, peer))
    }

    /// The reachable peers in order, and whether each is alone.
    pub fn peers_heard(&self, now: Instant) -> impl Iterator<Item = (&NodeName, bool)> {
        let heard = self.peers.iter().filter(move |(_, peer)| self.is_heard(now, peer));
        heard.map(|(name, peer)| (name, peer.reported.flags.contains(Flags::ALONE) && !peer.goodbye))
    }

    /// Did any reachable peer report that it is alone?
    pub fn hears_one_alone(&self, now: Instant) -> bool {
        self.others_alone(now).next().is_some()
    }

    /// Is a node outside the view about to stop what it serves alone? It does when it hears of this node's new lease.
    pub(super) fn awaits_yield(&self, now: Instant, view: &View) -> bool {
        now < self.own.changed_at + self.timing.heartbeat
            && self.others_alone(now).any(|(name, _)| !view.members().contains_key(name))
    }

    /// The latest time at which this node heard a peer that is overdue now.
    pub fn overdue_since(&self, now: Instant) -> Option<Instant> {
        let heard_at = self.peers.values().map(|peer| peer.contact.heard_at.unwrap_or(self.incarnation.boot));
        heard_at.filter(|at| now >= *at + self.timing.late + self.timing.retry).max()
    }

    /// Does every majority need this node, as with two?
    pub(super) fn is_needed_by_all(&self) -> bool {
        self.alone.may_serve && self.disk().is_some_and(|voters| !voters.majority(|name| *name != self.me))
    }

    /// The lease has just lapsed. Does this node keep its VIPs? One of two does, unless it stood still: nobody can
    /// have a lease without it, and the death of the other node should not interrupt its own VIPs.
    pub fn goes_on(&self, now: Instant) -> bool {
        self.is_needed_by_all() && !self.own.draining && self.alone.company_at != now
    }

    /// Is this node between its lapse and the time at which it counts as alone? A peer that has a lease by the
    /// same view leaves it the VIPs that it owned there until the next view, which cannot be established without it.
    pub fn waits_alone(&self, now: Instant) -> bool {
        let last = self.accepted_id();
        let mut leased = self.leased(now);
        self.is_needed_by_all()
            && self.lease.is_none()
            && now < self.alone_at()
            && leased.all(|peer| peer.reported.accepted == last)
    }

    /// Must this node give up at once what it serves alone? So it must if it hears a node with a lease by a view
    /// without it. A node that is being readmitted goes on until the view names an owner.
    pub fn must_yield(&self, now: Instant) -> bool {
        let mut leased = self.leased(now).peekable();
        let outside = leased.peek().is_none() && !self.is_member();
        let names_me = |peer: &Peer| {
            let view = peer.reported.accepted.and_then(|id| self.bodies.views.get(&id));
            view.is_some_and(|view| view.has(&self.me, self.epoch()))
        };
        outside || leased.any(|peer| !names_me(peer))
    }

    /// The eligibility in heartbeats: the present one, or the one that the node will have with a lease. Nodes
    /// that are alone go by that.
    pub(super) fn reported_eligibility(&self) -> Digest {
        let could = self.lease.is_none() && !self.own.draining && !self.own.goodbye;
        if could { self.own.digest } else { self.effective_eligibility() }
    }

    /// The flags that every datagram of this node carries.
    pub(super) fn standing_flags(&self) -> Flags {
        let mut flags = Flags::empty();
        flags.set(Flags::GOODBYE, self.own.goodbye);
        flags.set(Flags::LEASED, self.lease.is_some());
        flags.set(Flags::CONFIGURATION_STAYS, self.knows_that_its_configuration_stays());
        flags.set(Flags::ALONE, self.alone.is_alone);
        flags
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::protocol::tests::{at, name, names, node};
    use crate::membership::view::Configuration;

    /// It serves until a view gives its VIPs to others, and reports that it is no longer alone as soon as it hears
    /// of a lease, before it has its own (seed 0x386 of five nodes, after 4 h).
    #[test]
    fn readmitted_node_keeps_its_vips() {
        let disk = Configuration::first(names("a b"));
        let mut here = node("a", Some(&disk), "a b");
        here.allow_alone(true);
        let company = node("b", Some(&disk), "a b").common(at(0));
        let mut alone = company.clone();
        alone.flags |= Flags::ALONE;
        let mut takes = |millis: u64, heartbeat| {
            here.begin(at(millis));
            here.hear(at(millis), &name("b"), 7, millis, heartbeat).unwrap();
            here.notice_company(at(millis));
            here.takes_alone(at(millis))
        };
        assert!((1..5_000).step_by(10).any(|millis| takes(millis, &alone)));
        assert!(takes(5_001, &alone));
        assert!(!takes(5_002, &company), "it may serve yet");
        assert!(takes(5_102, &company));
    }
}
