//! Answers which peers are there, since when, and what they run.

use std::sync::Arc;
use std::time::Duration;

use super::Knowledge;
use rendezvip_lease::{Peer, Says, View};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Knowledge {
    /// The peers that this node exchanges heartbeats with.
    pub fn peer_names(&self) -> impl Iterator<Item = &NodeName> {
        self.peers().keys()
    }

    /// Whether the name is that of this node or of a peer.
    pub fn knows(&self, name: &NodeName) -> bool {
        name == self.me() || self.peers().contains_key(name)
    }

    /// Is the present incarnation a member of the accepted view?
    pub fn is_member(&self) -> bool {
        self.own_view().is_some()
    }

    /// Did the peer say goodbye, and not come back since?
    pub fn has_left(&self, name: &NodeName) -> bool {
        self.peers().get(name).is_some_and(|peer| peer.goodbye)
    }

    /// The epoch of a peer's latest incarnation.
    pub fn epoch_of(&self, name: &NodeName) -> Option<u64> {
        self.peers().get(name).map(|peer| peer.epoch)
    }

    /// When the last datagram of a peer arrived.
    pub fn heard_at(&self, name: &NodeName) -> Option<Instant> {
        self.peers().get(name).and_then(|peer| peer.heard_at)
    }

    /// Is a peer reachable?
    pub fn hears(&self, now: Instant, name: &NodeName) -> bool {
        self.reachable_peer(now, name).is_some()
    }

    /// The nodes that a reachable peer does not hear, by its last heartbeat.
    pub fn unheard_by(&self, now: Instant, name: &NodeName) -> Vec<&NodeName> {
        let Some(peer) = self.reachable_peer(now, name) else { return Vec::new() };
        let reports = peer.reported.peers.iter();
        reports
            .filter(|report| report.echo().is_none() || report.says.contains(Says::GONE))
            .map(|report| &report.name)
            .collect()
    }

    /// Did the peer have a lease by its last report?
    pub fn is_leased(&self, name: &NodeName) -> bool {
        self.peers().get(name).is_some_and(|peer| peer.is_leased())
    }

    /// Whether this member is known to be clean in the accepted view.
    pub fn is_known_clean(&self, name: &NodeName) -> bool {
        self.known_clean().contains(name)
    }

    /// The reachable peers in order, and whether each is alone.
    pub fn peers_heard(&self, now: Instant) -> impl Iterator<Item = (&NodeName, bool)> {
        let heard = self.peers().iter().filter(move |(_, peer)| self.is_heard(now, peer));
        heard.map(|(name, peer)| (name, self.notes(peer).is_alone() && !peer.goodbye))
    }

    /// Whether a peer's heartbeat is late, and a request for it has had no reply.
    pub fn is_overdue(&self, now: Instant, name: &NodeName) -> bool {
        let heard_at = self.heard_at(name).unwrap_or(self.boot());
        now >= heard_at + self.timing().overdue()
    }

    /// The latest time at which this node heard a peer that is overdue now.
    pub fn overdue_since(&self, now: Instant) -> Option<Instant> {
        let heard_at = self.peers().values().map(|peer| peer.heard_at.unwrap_or(self.boot()));
        heard_at.filter(|at| now >= *at + self.timing().overdue()).max()
    }

    /// The views of reachable peers that are higher than the accepted one.
    pub(crate) fn higher_views(&self, now: Instant) -> impl Iterator<Item = &Arc<View>> {
        let higher = self
            .reachable_peers(now)
            .map(|peer| peer.reported.accepted)
            .filter(|id| *id > self.accepted_id());
        higher.filter_map(|id| self.view_body(&id?))
    }

    /// Reachable peers that had a lease under their last report.
    pub(crate) fn leased_peers(&self, now: Instant) -> impl Iterator<Item = &Peer> {
        self.reachable_peers(now).filter(|peer| peer.is_leased())
    }

    /// The generation that the cluster runs, as far as nodes with a lease report it.
    pub fn generation_of_leased(&self, now: Instant) -> Option<Digest> {
        if self.lease().is_some()
            && let Some(view) = self.accepted()
        {
            return Some(view.body().generation);
        }
        let of_peers =
            self.leased_peers(now).filter_map(|peer| self.view_body(&peer.reported.accepted?));
        let highest = of_peers.max_by_key(|view| view.id())?;
        Some(highest.body().generation)
    }

    /// The time after which a peer is silent.
    pub fn silence_for(&self, name: &NodeName) -> Duration {
        let lease = self.peers().get(name).and_then(|peer| peer.asked_lease);
        lease.map_or(self.timing().silence, |lease| self.silence_for_lease(lease))
    }

    /// Whether the peer `name` is reachable and has accepted `view` or a higher one.
    pub(crate) fn peer_has_reached(&self, now: Instant, name: &NodeName, view: &View) -> bool {
        self.reachable_peer(now, name).is_some_and(|peer| peer.has_reached(view))
    }

    /// The flags [`Says::STEADY`] and [`Says::THERE`], which say for how long this node has heard
    /// the peer without a gap.
    pub(crate) fn steadiness(&self, now: Instant, peer: &Peer) -> Says {
        let heard_for = self.heard_without_gap(now, peer);
        let mut says = Says::empty();
        says.set(Says::STEADY, heard_for >= self.timing().join);
        says.set(Says::THERE, heard_for >= self.timing().urgent_join());
        says
    }

    fn heard_without_gap(&self, now: Instant, peer: &Peer) -> Duration {
        let Some(since) = self.notes(peer).steady_since else { return Duration::ZERO };
        if !self.is_heard(now, peer) || peer.goodbye {
            return Duration::ZERO;
        }
        let has_only_paused = self
            .notes(peer)
            .trusted
            .is_some_and(|trust| peer.epoch > trust.after_epoch && now < trust.until);
        // A daemon that has just started has no view, and knows no owners yet.
        if has_only_paused && peer.reported.accepted.is_some() {
            return self.timing().join;
        }
        now.since(since)
    }

    /// The time of a peer's recent return. The peer needs D and a heartbeat to count as alone, and
    /// another heartbeat to report that.
    pub fn just_returned_at(&self, now: Instant, name: &NodeName) -> Option<Instant> {
        let peer = self.peers().get(name).filter(|peer| self.is_heard(now, peer))?;
        self.notes(peer)
            .steady_since
            .filter(|since| now < *since + self.timing().alone_after() + self.timing().heartbeat)
    }

    /// Maximum time from the return of a peer until a view has its eligibility. The peer is
    /// acknowledged only after the longest lease in use.
    pub fn return_time(&self) -> Duration {
        self.timing().readmission() + self.longest_lease()
    }

    /// Like [`Self::return_time`], for a peer that must first prove that it is steady.
    pub fn rejoin_time(&self) -> Duration {
        self.timing().join + self.return_time()
    }

    /// Did the peer say goodbye because its daemon stops? After a lapse it says goodbye too, and
    /// still reports what it could serve.
    pub fn has_stopped(&self, name: &NodeName) -> bool {
        self.peers().get(name).is_some_and(|peer| {
            peer.goodbye && self.notes(peer).eligibility == self.empty_eligibility()
        })
    }

    /// The reachable peers that have moved from `view` to a later view without this node's
    /// incarnation.
    pub fn peers_that_moved_on<'a>(
        &'a self,
        now: Instant,
        view: &'a View,
    ) -> impl Iterator<Item = &'a NodeName> {
        let epoch = view.members().get(self.me()).map_or(0, |member| member.epoch);
        let has_gone_on = move |peer: &Peer| {
            let later = peer
                .reported
                .accepted
                .filter(|id| *id > view.id())
                .and_then(|id| self.view_body(&id));
            self.is_heard(now, peer)
                && !peer.goodbye
                && later.is_some_and(|later| !later.has(self.me(), epoch))
        };
        self.peers().iter().filter(move |(_, peer)| has_gone_on(peer)).map(|(name, _)| name)
    }
}
