//! Tells peers that stopped from peers that paused, and says when a returning one is back.
//!
//! Safety does not depend on this file. It only delays or advances proposals and takeovers.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Protocol;
use crate::peer::{Peer, Trust};
use crate::view::View;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Protocol {
    /// Sets the absent peers for which VIPs wait. A new generation waits for these peers too.
    pub fn set_awaited_owners(&mut self, peers: &BTreeSet<NodeName>) {
        self.waits.awaited_owners.clone_from(peers);
    }

    /// When this node last heard a peer that had a lease or was alone.
    pub fn heard_serving_at(&self, name: &NodeName) -> Option<Instant> {
        self.peers.get(name)?.serving_at
    }

    /// The time of a peer's recent return. The peer needs D and a heartbeat to count as alone, and
    /// another heartbeat to report that.
    pub fn just_returned_at(&self, now: Instant, name: &NodeName) -> Option<Instant> {
        let peer = self.peers.get(name).filter(|peer| self.is_heard(now, peer))?;
        peer.contact
            .steady_since
            .filter(|since| now < *since + self.timing.alone_after() + self.timing.heartbeat)
    }

    /// Maximum time from the return of a peer until a view has its eligibility. The peer is
    /// acknowledged only after the longest lease in use.
    pub fn return_time(&self) -> Duration {
        self.timing.readmission() + self.disk.longest
    }

    /// Like [`Self::return_time`], for a peer that must first prove that it is steady.
    pub fn rejoin_time(&self) -> Duration {
        self.timing.join + self.return_time()
    }

    /// Did the peer say goodbye because its daemon stops? After a lapse it says goodbye too, and
    /// still reports what it could serve.
    pub fn has_stopped(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| {
            peer.goodbye && peer.reported.eligibility == self.bodies.empty_eligibility
        })
    }

    /// Whether this node exchanges heartbeats with an incarnation of the peer after `epoch`. Just
    /// after a lost quorum, hearing the peer is enough.
    pub fn is_back(&self, now: Instant, name: &NodeName, epoch: u64) -> bool {
        self.present_epoch(name) > epoch
            && self
                .does_hear(now, name, &self.me)
                .is_some_and(|hears| hears || self.lost_quorum_recently(now))
    }

    /// The reachable peers that have moved from `view` to a later view without this node's
    /// incarnation.
    pub fn peers_that_moved_on<'a>(
        &'a self,
        now: Instant,
        view: &'a View,
    ) -> impl Iterator<Item = &'a NodeName> {
        let epoch = view.members().get(&self.me).map_or(0, |member| member.epoch);
        let has_gone_on = move |peer: &Peer| {
            let later = peer
                .reported
                .accepted
                .filter(|id| *id > view.id())
                .and_then(|id| self.bodies.views.get(&id));
            self.is_heard(now, peer)
                && !peer.goodbye
                && later.is_some_and(|later| !later.has(&self.me, epoch))
        };
        self.peers.iter().filter(move |(_, peer)| has_gone_on(peer)).map(|(name, _)| name)
    }

    /// Handles the return of a peer. If it was steady before and has only paused, its next
    /// incarnation need not prove that again.
    pub(super) fn handle_peer_return(&mut self, now: Instant, name: &NodeName) {
        let join = self.timing.join;
        if !self.pauses.has_patience() || self.has_stopped(name) {
            return;
        }
        let Some(peer) = self.peers.get_mut(name) else { return };
        let Some(since) = peer.contact.steady_since else { return };
        let Some(last) = peer.contact.heard_at else { return };
        if last >= since + join && self.pauses.is_within_patience(now, last) {
            peer.trusted = Some(Trust { after_epoch: peer.epoch, until: now + join });
        }
        if peer.trusted.is_some_and(|trust| now < trust.until) {
            self.tell_all();
        }
    }
}
