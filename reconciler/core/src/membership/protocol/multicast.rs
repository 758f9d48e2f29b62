//! One heartbeat for all: a multicast datagram takes the place of the pairs.
//!
//! In: the peers whose multicast arrives, time. Out: [`Multicast`] datagrams, and the pairs that need no heartbeat of
//! their own. Not here: the content of a heartbeat (`pace`), the leases that it allows (`ladder`), groups and sockets
//! (`agent`).
//!
//! Each node sends one datagram to all others every half heartbeat, and nobody answers it: a peer's next one acknowledges
//! it. That replaces the pairs of a node once it reaches two peers, and costs no more datagrams. The nodes take turns at
//! even distances. So half of the peers have sent a quarter of a heartbeat after this node, and the acknowledgements of a
//! majority are never older than three quarters of a heartbeat. In a pair they get one heartbeat old. Three nodes that are near each
//! other send in `bursts` instead.
//!
//! Switches may drop multicast, some only after minutes (IGMP snooping without a querier, RFC 4541), and earlier builds
//! listen for it only from nine nodes on. So each node reports whose multicast it receives, and two nodes that it does not
//! connect in both directions go on as a pair. Where it connects too few, it is tried ever more seldom.

use serde::Serialize;

use super::pace::drawn;
use super::state::GroupPace;
use super::{Protocol, Tuning};
use crate::membership::heartbeat::{Flags, Heartbeat, Says};
use crate::membership::peer::Peer;
use crate::name::NodeName;
use crate::time::Instant;

/// Number of nodes from which multicast saves datagrams.
pub const MULTICAST_FROM: usize = 3;
/// The same if the repository declares a heartbeat, which is then the interval between the datagrams of each pair.
const DECLARED_FROM: usize = 9;
/// Number of connected peers from which multicast costs no more datagrams than pairs.
const PAYS_FROM: usize = 2;
/// The longest interval between two tries is this power of two, in heartbeats.
const SELDOM: u32 = 8;
/// Minimum number of heartbeats between two times that a node joins in the tries of others.
const AGAIN: u32 = 200;
/// Maximum size of all messages of foca in one datagram, so that it stays in one frame.
const GOSSIP: usize = 900;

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
    /// Comes before [`Protocol::flush`]: the datagram for all peers that is due now. Peers that it reaches get no
    /// other one for the same news.
    pub fn multicast(&mut self, now: Instant) -> Option<Multicast> {
        let from = if self.ladder.tuning == Tuning::Declared { DECLARED_FROM } else { MULTICAST_FROM };
        if self.peers.len() + 1 < from {
            (self.pace.group.due, self.pace.group.is_used) = (Instant::NEVER, false);
            self.climb(now);
            return None;
        }
        if self.pace.group.due == Instant::NEVER {
            self.pace.group.due = now;
        }
        if now >= self.pace.group.due || !self.pace.group.is_used {
            let connected = self.peers.values().filter(|peer| self.is_connected(now, peer)).take(PAYS_FROM).count();
            self.use_group(now, connected == PAYS_FROM);
            self.climb(now);
        }
        let beats = now >= self.pace.group.due;
        let in_burst = beats.then(|| self.send_in_burst(now)).flatten();
        if let Some((due, _)) = in_burst {
            self.pace.group.due = due.max(now + self.timing.retry);
        } else if beats {
            let group = &mut self.pace.group;
            let interval =
                if group.is_used { self.timing.heartbeat / 2 } else { self.timing.heartbeat * (1 << group.tries) };
            group.tries = if group.is_used { 0 } else { SELDOM.min(group.tries + 1) };
            group.due = if now.since(group.due) < interval { group.due + interval } else { now + interval };
        }
        self.wake(self.pace.group.due);
        // `flush` says goodbye for the last incarnation first. A datagram of the next one must not overtake it.
        if self.incarnation.ended.is_some() {
            return None;
        }
        if !beats && !self.peers.values().any(|peer| peer.owed.tell && self.is_reached(now, peer)) {
            return None;
        }
        let mut datagram = self.compose_for_all(now);
        if in_burst.is_some_and(|(_, opens)| opens) {
            self.open_burst(now, &mut datagram);
        }
        Some(datagram)
    }

    fn compose_for_all(&mut self, now: Instant) -> Multicast {
        let reached: Vec<NodeName> =
            self.peers.iter().filter(|(_, peer)| self.is_reached(now, peer)).map(|(name, _)| name.clone()).collect();
        let mut heartbeat = self.common(now);
        heartbeat.flags |= Flags::MULTICAST;
        let spreading = self.timing.heartbeat * 3;
        heartbeat.views.extend(self.current.view.clone().filter(|_| now < self.current.accepted_at + spreading));
        heartbeat.views.extend(self.waits.held_back.clone());
        if now < self.own.changed_at + spreading {
            heartbeat.eligibilities.extend(self.bodies.eligibilities.get(&heartbeat.eligibility).cloned());
        }
        let mut room = GOSSIP;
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
        Multicast { epoch: self.incarnation.epoch, counter: self.count(now), heartbeat }
    }

    fn use_group(&mut self, now: Instant, pays: bool) {
        if pays != self.pace.group.is_used {
            // The others learn at once that this node takes part.
            self.pace.group = GroupPace { is_used: pays, due: now, tried_since: now, ..GroupPace::default() };
        }
    }

    /// There is a reason to try multicast again. Each node has to hear the others within the same heartbeats, so whoever hears a try
    /// after a while joins in.
    pub(super) fn try_group(&mut self, now: Instant, is_asked: bool) {
        let group = &mut self.pace.group;
        let is_new = !is_asked || now >= group.tried_since + self.timing.heartbeat * AGAIN;
        if !group.is_used && group.due != Instant::NEVER && is_new {
            (group.due, group.tried_since, group.tries) = (now, now, 0);
        }
    }

    /// Does the peer's multicast arrive?
    pub(super) fn hears_multicast(&self, now: Instant, peer: &Peer) -> bool {
        now >= peer.unicast_until && peer.contact.multicast_at.is_some_and(|at| now < at + self.timing.heartbeat * 3)
    }

    /// The peer's multicast arrives only in part, so both nodes go on as a pair until then.
    pub fn prefer_unicast(&mut self, name: &NodeName, until: Instant) {
        self.peers.get_mut(name).into_iter().for_each(|peer| peer.unicast_until = until);
    }

    /// Tries multicast with all peers now, despite earlier losses.
    pub fn retry_multicast(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.unicast_until = Instant::ZERO;
        }
        self.try_group(now, false);
    }

    /// Does multicast connect both nodes in both directions?
    pub(super) fn is_connected(&self, now: Instant, peer: &Peer) -> bool {
        self.hears_multicast(now, peer)
            && self.is_heard(now, peer)
            && peer.says(&self.me, self.incarnation.epoch, Says::MULTICAST)
    }

    /// Does the pair need no heartbeat of its own?
    pub(super) fn is_reached(&self, now: Instant, peer: &Peer) -> bool {
        self.pace.group.is_used && self.is_connected(now, peer)
    }

    /// The same for the peer of this name.
    pub fn receives_multicast(&self, now: Instant, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| self.is_reached(now, peer))
    }

    /// Whether this node's heartbeats use multicast. `None` if the cluster is too small for it.
    pub fn uses_multicast(&self) -> Option<bool> {
        (self.pace.group.due != Instant::NEVER).then_some(self.pace.group.is_used)
    }

    /// Moves this node's multicast towards its place in the round, which the first node by name begins.
    pub(super) fn keep_distance(&mut self, now: Instant, from: &NodeName) {
        if self.follows_bursts(now) {
            return;
        }
        let lower: Vec<&NodeName> = self.peers.range(..self.me.clone()).map(|(name, _)| name).collect();
        let first = lower.iter().position(|name| self.hears_multicast(now, &self.peers[*name]));
        let Some(first) = first.filter(|first| lower[*first] == from && self.pace.group.is_used) else {
            return;
        };
        let round = self.timing.heartbeat / 2;
        let [behind, nodes] =
            [lower.len() - first, self.peers.len() + 1].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        self.pace.group.due = drawn(self.pace.group.due, now, round * behind / nodes, round);
    }
}
