//! Replaces the unicast heartbeats of each pair of nodes by one multicast datagram, where the
//! network allows it. This file decides which peers multicast reaches, and passes those facts to
//! the send schedule.
//!
//! Each node sends one datagram to all others every half heartbeat, and nobody answers it: a peer's
//! next one acknowledges it. That replaces the pairs of a node once it reaches two peers, and costs
//! no more datagrams. The nodes take turns at even distances. So half of the peers have sent a
//! quarter of a heartbeat after this node, and the acknowledgements of a majority are never older
//! than three quarters of a heartbeat. In a pair they get one heartbeat old. Three nodes that are
//! near each other send in `bursts` instead.
//!
//! Switches may drop multicast, some only after minutes (IGMP snooping without a querier, RFC
//! 4541), and earlier builds listen for it only from nine nodes on. So each node reports whose
//! multicast it receives, and two nodes that it does not connect in both directions continue with
//! unicast. Where it connects too few, the node probes it with exponential backoff.

use std::time::Duration;

use serde::Serialize;

use super::bursts::{self, Round};
use super::schedule::Turn;
use super::{Protocol, Tuning};
use crate::membership::heartbeat::{Flags, Heartbeat, Says};
use crate::membership::peer::Peer;
use crate::name::NodeName;
use crate::time::Instant;

/// Number of nodes from which multicast saves datagrams.
pub const MULTICAST_FROM: usize = 3;
/// Replaces [`MULTICAST_FROM`] if the repository declares a heartbeat, which is then the interval
/// between the datagrams of each pair.
const DECLARED_FROM: usize = 9;
/// Number of connected peers from which multicast costs no more datagrams than pairs.
const MIN_CONNECTED_PEERS: usize = 2;
/// Maximum size of all messages of foca in one datagram, so that it stays in one frame.
const MAX_GOSSIP_BYTES: usize = 900;

/// A datagram for all peers at once.
#[derive(Debug, Clone, Serialize)]
pub struct Multicast {
    /// The sender's epoch.
    pub epoch: u64,
    /// Grows with each datagram since boot, also with those to single peers.
    pub counter: u64,
    /// The content.
    pub heartbeat: Heartbeat,
}

impl Protocol {
    /// Returns the multicast datagram that is due now. Call this before [`Protocol::flush`], which
    /// then skips the peers that it reaches.
    pub fn multicast(&mut self, now: Instant) -> Option<Multicast> {
        let min_nodes =
            if self.ladder.tuning == Tuning::Declared { DECLARED_FROM } else { MULTICAST_FROM };
        if self.peers.len() + 1 < min_nodes {
            self.schedule.disable_multicast();
            self.adapt_lease(now);
            return None;
        }
        self.schedule.enable_multicast(now);
        if self.schedule.is_multicast_due(now) || !self.schedule.uses_multicast() {
            let connected = self
                .peers
                .values()
                .filter(|peer| self.is_connected(now, peer))
                .take(MIN_CONNECTED_PEERS)
                .count();
            self.schedule.set_multicast_works(now, connected == MIN_CONNECTED_PEERS);
            self.adapt_lease(now);
        }
        let mut turn = None;
        if self.schedule.is_multicast_due(now) {
            let are_peers_near = self
                .peers
                .values()
                .all(|peer| peer.round_trips.typical() <= bursts::MAX_ROUND_TRIP);
            turn = Some(self.schedule.take_turn(
                now,
                self.round(),
                self.position_of(&self.me),
                are_peers_near,
            ));
        }
        if let Some(due) = self.schedule.next_multicast() {
            self.wake(due);
        }
        // `flush` says goodbye for the last incarnation first. A datagram of the next one must not
        // overtake it.
        if self.incarnation.ended.is_some() {
            return None;
        }
        if turn.is_none()
            && !self
                .peers
                .values()
                .any(|peer| peer.owed.tell && self.is_served_by_multicast(now, peer))
        {
            return None;
        }
        let mut datagram = self.compose_for_all(now);
        if turn == Some(Turn::OpensBurst) {
            datagram.heartbeat.flags |= Flags::BEAT;
            // The peers reply at once, so their replies measure the round trips.
            for peer in self.peers.values_mut() {
                peer.round_trips.asked(now, datagram.counter);
            }
        }
        Some(datagram)
    }

    fn compose_for_all(&mut self, now: Instant) -> Multicast {
        let reached: Vec<NodeName> = self
            .peers
            .iter()
            .filter(|(_, peer)| self.is_served_by_multicast(now, peer))
            .map(|(name, _)| name.clone())
            .collect();
        let mut heartbeat = self.common_heartbeat(now);
        heartbeat.flags |= Flags::MULTICAST;
        let spreading = self.timing.heartbeat * 3;
        if now < self.current.accepted_at + spreading {
            heartbeat.views.extend(self.current.view.clone());
        }
        heartbeat.views.extend(self.waits.held_back.clone());
        if now < self.own.changed_at + spreading {
            heartbeat
                .eligibilities
                .extend(self.bodies.eligibilities.get(&heartbeat.eligibility).cloned());
        }
        let mut room = MAX_GOSSIP_BYTES;
        for name in &reached {
            // foca drops messages to other nodes.
            if let Some(waiting) = self.gossip.get_mut(name) {
                while waiting.first().is_some_and(|message| message.len() <= room) {
                    let message = waiting.remove(0);
                    room -= message.len();
                    heartbeat.gossip.push(message);
                }
            }
            let peer = self.peers.get_mut(name).expect("a peer");
            if std::mem::take(&mut peer.owed.record) {
                heartbeat.record = Some(self.record.clone());
            }
            if std::mem::take(&mut peer.owed.tell) {
                // The peer has a moment to react to the news before it is asked.
                peer.asked_at = Some(now);
            }
        }
        Multicast { epoch: self.incarnation.epoch, counter: self.next_counter(now), heartbeat }
    }

    /// Sets whether all peers support bursts. Earlier builds would not reply to one.
    pub const fn allow_bursts(&mut self, are_supported: bool) {
        self.schedule.allow_bursts(are_supported);
    }

    /// Whether this cluster may send in bursts.
    pub(super) fn has_bursts(&self) -> bool {
        self.schedule.allows_bursts()
            && self.peers.len() + 1 == bursts::NODES
            && matches!(self.ladder.tuning, Tuning::UpTo(_))
    }

    fn round(&self) -> Round {
        Round {
            heartbeat: self.timing.heartbeat,
            retry: self.timing.retry,
            has_bursts: self.has_bursts(),
        }
    }

    /// The longest regular interval between two multicast datagrams of a node.
    pub(super) fn multicast_interval(&self) -> Duration {
        self.round().interval()
    }

    /// Does the peer's multicast arrive?
    pub(super) fn hears_multicast(&self, now: Instant, peer: &Peer) -> bool {
        now >= peer.unicast_until
            && peer.contact.multicast_at.is_some_and(|at| now < at + self.timing.heartbeat * 3)
    }

    /// Uses unicast with a peer until `until`, because its multicast arrives only in part.
    pub fn prefer_unicast(&mut self, name: &NodeName, until: Instant) {
        if let Some(peer) = self.peers.get_mut(name) {
            peer.unicast_until = until;
        }
    }

    /// Tries multicast with all peers now, despite earlier losses.
    pub fn retry_multicast(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.unicast_until = Instant::ZERO;
        }
        self.schedule.restart_probes(now);
    }

    /// Does multicast connect both nodes in both directions?
    pub(super) fn is_connected(&self, now: Instant, peer: &Peer) -> bool {
        self.hears_multicast(now, peer)
            && self.is_heard(now, peer)
            && peer.says(&self.me, self.incarnation.epoch, Says::MULTICAST)
    }

    /// Whether multicast replaces the unicast heartbeats to this peer.
    pub(super) fn is_served_by_multicast(&self, now: Instant, peer: &Peer) -> bool {
        self.schedule.uses_multicast() && self.is_connected(now, peer)
    }

    /// Whether multicast replaces the unicast heartbeats to the peer `name`.
    pub fn receives_multicast(&self, now: Instant, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| self.is_served_by_multicast(now, peer))
    }

    /// Whether this node's heartbeats use multicast. `None` if the cluster is too small for it.
    pub fn uses_multicast(&self) -> Option<bool> {
        self.schedule.next_multicast()?;
        Some(self.schedule.uses_multicast())
    }

    /// Adjusts the send schedule to a peer's multicast heartbeat.
    pub(super) fn follow_multicast(&mut self, now: Instant, from: &NodeName, opens_burst: bool) {
        let round = self.round();
        if round.has_bursts {
            if opens_burst {
                self.schedule.handle_burst_opening(now, round, self.position_of(from));
            } else if let Some(echoed_at) = self.peers.values().map(|peer| peer.echoed_at).min() {
                self.schedule.handle_plain_datagram(now, round, self.position_of(from));
                self.schedule.handle_burst_reply(now, round, echoed_at);
            }
        }
        // Outside of bursts the nodes take turns, beginning with the first node by name whose
        // multicast arrives.
        let mut earlier = self.peers.iter().take_while(|(name, _)| **name < self.me);
        let leader = earlier.find(|(_, peer)| self.hears_multicast(now, peer));
        if leader.is_some_and(|(name, _)| name == from) {
            let turns_behind = self.position_of(&self.me) - self.position_of(from);
            self.schedule.align_turn(now, round, turns_behind, self.peers.len() + 1);
        }
    }
}
