//! Decides when this node is *alone*: it has no lease and hears no node with one. It may then serve
//! the VIPs of `available` pools without a quorum, and shares them with the other nodes that are
//! alone.
//!
//! Nothing here changes views, acknowledgements or the lease. To the rest of the protocol, a node
//! that is alone simply has no lease.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Forming, Protocol};
use crate::heartbeat::Flags;
use crate::peer::Peer;
use crate::view::View;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Protocol {
    /// Sets whether the cluster has VIPs that a node may serve without a quorum.
    pub const fn allow_alone(&mut self, allowed: bool) {
        self.alone.may_serve = allowed;
    }

    /// Has this node been without a lease, and heard no node with one, for D and a heartbeat?
    pub const fn is_alone(&self) -> bool {
        self.alone.is_alone
    }

    /// Whether this node may take VIPs without a quorum.
    pub fn may_take_alone(&self, now: Instant) -> bool {
        let has_waited = self.alone.is_alone && now >= self.takes_alone_at(now);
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
        self.alone.since + if awaits_peer { self.timing.late } else { self.timing.retry }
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
        self.alone.may_serve
            && !self.tie.is_in_use()
            && !self.own.goodbye
            && self.lease.is_some()
            && self.is_last_running()
            && !self.is_established(now)
    }

    /// Whether all other voters have stopped as planned.
    fn is_last_running(&self) -> bool {
        match self.other_voter() {
            Some(name) => self.has_stopped(name),
            None => self.has_quorum_stopped() && self.peers().all(|name| self.has_stopped(name)),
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
        self.alone.quorum_stopped_at.is_some_and(|at| now < at + self.timing.join)
    }

    /// Whether no view can have given this node's `available` VIPs to a peer when its lease ends.
    pub(super) fn is_irreplaceable(&self, now: Instant) -> bool {
        self.is_in_every_majority() || self.has_quorum_just_stopped(now)
    }

    /// Whether this node has no lease, and exchanges heartbeats with too few voters to get one.
    pub fn is_apart(&self, now: Instant) -> bool {
        let is_connected =
            |name: &NodeName| *name == self.me || self.does_hear(now, name, &self.me) == Some(true);
        self.lease.is_none()
            && self.voters_on_disk().is_some_and(|voters| !voters.majority(is_connected))
    }

    /// When [`Self::presumes_other_voter_dead`] begins to hold, in a pair whose lease includes time
    /// for a push.
    fn other_voter_presumed_dead_at(&self, now: Instant) -> Option<Instant> {
        if !self.alone.may_serve || !self.tie.is_in_use() || self.own.goodbye {
            return None;
        }
        let name = self.other_voter()?;
        if !self.alone.has_seen_lease || !self.accepted()?.members().contains_key(name) {
            return None;
        }
        let contact = &self.peers.get(name)?.contact;
        let rung = self.lease_without_push(now);
        let time_for_push = self.silence_for(name).saturating_sub(self.silence_for_lease(rung));
        if time_for_push.is_zero() {
            return None;
        }
        // `counts_until` includes the stalls of this node, but stands still while a lease shrinks.
        let earliest = contact.heard_at? + self.silence_for_lease(rung);
        let silent_at = contact.counts_until.before(time_for_push).max(earliest);
        let after_stall = self.alone.stalled_at + self.timing.alone_after();
        Some(silent_at.max(after_stall) + self.timing.retry)
    }

    /// Notes whether this node is alone, and tells all peers when that changes.
    pub(super) fn update_alone(&mut self, now: Instant) {
        if self.lease.is_some() {
            self.alone.lease_seen_at = now;
            self.alone.has_seen_lease = true;
        }
        if self.alone.may_serve && self.has_quorum_stopped() {
            self.alone.quorum_stopped_at = Some(now);
        }
        let may_be_alone = self.alone.may_serve
            && self.lease.is_none()
            && !self.own.goodbye
            && self.knows_its_cluster()
            && self.could_have_share()
            && !self.lead().waits_for_lead(now);
        let at = self.alone_at();
        let alone = may_be_alone && now >= at;
        if alone != self.alone.is_alone {
            self.alone.is_alone = alone;
            self.alone.since = now;
            self.own.changed_at = now;
            self.tell_all();
        }
        if may_be_alone {
            self.wake_if_ahead(now, if alone { self.takes_alone_at(now) } else { at });
        }
        if let Some(at) = self.other_voter_presumed_dead_at(now) {
            self.wake_if_ahead(now, at);
        }
    }

    /// When this node begins to count as alone.
    ///
    /// A node that has heard no lease since it booted first waits for as long as a majority takes
    /// for its first view. One of two waits only for the silence of the other, as no third node
    /// could have a lease.
    fn alone_at(&self) -> Instant {
        let is_silent = |peer: &Peer| peer.contact.silent_since.is_some();
        if self.alone.has_seen_lease
            && self.other_voter().is_some()
            && self.peers.values().all(is_silent)
        {
            return self.alone.stalled_at + self.timing.alone_after();
        }
        let mut waits_from = self.alone.lease_seen_at;
        if !self.alone.has_seen_lease {
            let time_for_first_view =
                if self.disk.configuration.is_some() { self.timing.join } else { self.timing.form };
            waits_from = waits_from.max(self.incarnation.boot + time_for_first_view);
        }
        waits_from + self.timing.alone_after()
    }

    /// Whether this node can rule out that its cluster runs under other names. If it was never in a
    /// view, the git history decides.
    pub(super) fn knows_its_cluster(&self) -> bool {
        self.disk.configuration.is_some()
            || self.loaded.forming().is_some_and(|forming| forming != Forming::ByHand)
    }

    /// Whether any loaded generation declares this node. If none does, a peer with older manifests
    /// must not leave VIPs to it.
    fn could_have_share(&self) -> bool {
        self.loaded.declared.values().any(|names| names.contains(&self.me))
    }

    /// All nodes that are alone and hear each other, this one included, with their eligibilities.
    pub fn alone_eligibilities(&self, now: Instant) -> BTreeMap<NodeName, Digest> {
        let others =
            self.others_alone(now).map(|(name, peer)| (name.clone(), peer.reported.eligibility));
        others
            .filter(|(_, eligibility)| self.bodies.eligibilities.contains_key(eligibility))
            .chain([(self.me.clone(), self.reported_eligibility())])
            .collect()
    }

    /// The generation by which nodes that are alone place VIPs: the newest that all of them have
    /// loaded.
    pub fn alone_generation(&self, now: Instant) -> Option<Digest> {
        if let Some(generation) = self.lead().own_lead() {
            return Some(generation);
        }
        let mut lists: Vec<&Vec<Digest>> =
            self.others_alone(now).map(|(_, peer)| &peer.reported.loaded).collect();
        lists.push(&self.loaded.order);
        // If the nodes disagree on the newest, all take the one with the lowest sum of positions in
        // their lists.
        let mut common = Vec::new();
        for generation in &self.loaded.order {
            let positions =
                lists.iter().map(|loaded| loaded.iter().position(|known| known == generation));
            if let Some(age) = positions.sum::<Option<usize>>() {
                common.push((age, *generation));
            }
        }
        match common.into_iter().min() {
            Some((_, generation)) => Some(generation),
            None => self.loaded.order.first().copied(),
        }
    }

    pub(super) fn others_alone(&self, now: Instant) -> impl Iterator<Item = (&NodeName, &Peer)> {
        let is_alone = |peer: &Peer| peer.reported.flags.contains(Flags::ALONE) && !peer.goodbye;
        self.peers.iter().filter(move |(_, peer)| {
            is_alone(peer) && self.is_heard(now, peer) && !self.lead().lacks_own_lead(peer)
        })
    }

    /// The reachable peers in order, and whether each is alone.
    pub fn peers_heard(&self, now: Instant) -> impl Iterator<Item = (&NodeName, bool)> {
        let heard = self.peers.iter().filter(move |(_, peer)| self.is_heard(now, peer));
        heard
            .map(|(name, peer)| (name, peer.reported.flags.contains(Flags::ALONE) && !peer.goodbye))
    }

    /// Did any reachable peer report that it is alone?
    pub fn hears_peer_alone(&self, now: Instant) -> bool {
        self.others_alone(now).next().is_some()
    }

    /// Whether a node outside the view is about to stop the VIPs that it serves alone. It stops
    /// them when it hears of this node's new lease.
    pub(super) fn awaits_yield(&self, now: Instant, view: &View) -> bool {
        now < self.own.changed_at + self.timing.heartbeat
            && self.others_alone(now).any(|(name, _)| !view.members().contains_key(name))
    }

    /// Whether a peer's heartbeat is late, and a request for it has had no reply.
    pub fn is_overdue(&self, now: Instant, name: &NodeName) -> bool {
        let heard_at = self.heard_at(name).unwrap_or(self.incarnation.boot);
        now >= heard_at + self.timing.overdue()
    }

    /// The latest time at which this node heard a peer that is overdue now.
    pub fn overdue_since(&self, now: Instant) -> Option<Instant> {
        let heard_at =
            self.peers.values().map(|peer| peer.contact.heard_at.unwrap_or(self.incarnation.boot));
        heard_at.filter(|at| now >= *at + self.timing.overdue()).max()
    }

    /// Whether this node may serve alone and every majority needs it, as in a two-node cluster.
    pub(super) fn is_in_every_majority(&self) -> bool {
        self.alone.may_serve
            && self.voters_on_disk().is_some_and(|voters| !voters.majority(|name| *name != self.me))
    }

    /// Whether a stall of this node has outlasted the other voter's lease, but not its own. That
    /// voter serves alone by now, and would lose all its VIPs to a node that returns with a lease.
    pub(super) fn has_left_other_voter_alone(&self, now: Instant, stall: Duration) -> bool {
        if stall <= self.timing.lease || !self.alone.may_serve || self.tie.is_in_use() {
            return false;
        }
        let Some(other_voter) = self.other_voter() else { return false };
        self.lease.is_some() && !self.is_expired(now) && stall > self.silence_for(other_voter)
    }

    /// Ends the lease for good, whether or not it is still valid, and begins the next incarnation.
    pub fn lapse(&mut self, now: Instant) {
        self.begin_incarnation(now);
        self.incarnation.lapses += 1;
    }

    /// Whether this node still has a lease and the other voter has lost its own, in a pair with
    /// `available` pools and without a ticket. Stalls can make one lease much longer than the
    /// other. This node then takes over late, or not at all if its peer restarts meanwhile.
    pub fn has_other_voter_lapsed(&self, now: Instant) -> bool {
        if !self.alone.may_serve || self.tie.is_in_use() || self.lease.is_none() || self.own.goodbye
        {
            return false;
        }
        let Some(name) = self.other_voter() else { return false };
        let Some(peer) = self.peers.get(name) else { return false };
        let Some(view) = self.own_view() else { return false };
        let Some(member) = view.members().get(name) else { return false };
        // A lease below the default one can still be renewed until that would end.
        let is_silent = self.is_silent(now, peer)
            && peer.contact.heard_at.is_some_and(|at| now >= at + self.timing.silence);
        view.configuration().is_pair() && (is_silent || peer.epoch > member.epoch)
    }

    /// Whether this node keeps its `available` VIPs although its lease has just lapsed. It does if
    /// no view can have given them to a peer, unless it drains or has stalled. The loss of its
    /// peers should not interrupt its own VIPs.
    pub fn keeps_vips_after_lapse(&self, now: Instant) -> bool {
        // A stall in this step sets `lease_seen_at`, and so does a peer that reports a lease.
        let may_be_replaced = self.alone.lease_seen_at == now;
        self.is_irreplaceable(now) && !self.own.draining && !may_be_replaced
    }

    /// Whether this node has lost its lease, does not count as alone yet, and keeps its VIPs
    /// meanwhile. A peer with a lease in the same view does not take them, and no later view can be
    /// established without this node.
    pub fn awaits_serving_alone(&self, now: Instant) -> bool {
        let last = self.accepted_id();
        let mut leased = self.leased_peers(now);
        self.is_irreplaceable(now)
            && self.lease.is_none()
            && now < self.alone_at()
            && leased.all(|peer| peer.reported.accepted == last)
    }

    /// Whether this node has the only lease of a pair, and waits for a view. After a restart, the
    /// other voter accepts none until the lease on its disk has passed. That node yields to this
    /// node's lease meanwhile, so it would not take VIPs that this node stops.
    pub fn awaits_other_voter(&self, now: Instant) -> bool {
        let has_working_view = self.is_settled() && self.is_established(now);
        self.lease.is_some()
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
            let view = peer.reported.accepted.and_then(|id| self.bodies.views.get(&id));
            view.is_none_or(|view| !view.has(&self.me, self.epoch()))
        })
    }

    /// The eligibility in heartbeats: the present one, or the one that the node will have with a
    /// lease. Nodes that are alone place VIPs by it.
    pub(super) fn reported_eligibility(&self) -> Digest {
        let awaits_lease = self.lease.is_none() && !self.own.draining && !self.own.goodbye;
        if awaits_lease && !self.lead().stands_aside() {
            self.own.digest
        } else {
            self.effective_eligibility()
        }
    }

    /// The flags that every datagram of this node carries.
    pub(super) fn state_flags(&self) -> Flags {
        let mut flags = Flags::empty();
        flags.set(Flags::GOODBYE, self.own.goodbye);
        flags.set(Flags::LEASED, self.lease.is_some());
        flags.set(Flags::CONFIGURATION_STAYS, self.has_final_next_voters());
        flags.set(Flags::ALONE, self.alone.is_alone);
        flags
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixture::{at, name, names, node};
    use crate::view::Configuration;

    /// It serves until a view gives its VIPs to others, and reports that it is no longer alone as
    /// soon as it hears of a lease, before it has its own (seed 0x386 of five nodes, after 4 h).
    #[test]
    fn readmitted_node_keeps_its_vips() {
        let disk = Configuration::first(names("a b"));
        let mut here = node("a", Some(&disk), "a b");
        here.allow_alone(true);
        let company = node("b", Some(&disk), "a b").common_heartbeat(at(0));
        let mut alone = company.clone();
        alone.flags |= Flags::ALONE;
        let mut takes = |millis: u64, heartbeat| {
            here.begin(at(millis));
            here.hear(at(millis), &name("b"), 7, millis, heartbeat).unwrap();
            here.update_alone(at(millis));
            here.may_take_alone(at(millis))
        };
        assert!((1..5_000).step_by(10).any(|millis| takes(millis, &alone)));
        assert!(takes(5_001, &alone));
        assert!(!takes(5_002, &company), "it may serve yet");
        assert!(takes(5_102, &company));
    }
}
