//! Notices that this node has lost the clients' network, although heartbeats still arrive through
//! `otherAddresses`. Its lease then continues, so it has to give its VIPs away by itself.
//!
//! The *first path* connects the `address` of two nodes. This node is *cut off* if all of these
//! hold:
//!
//! - The first path to every reachable peer is down.
//! - No gateway or client replies there. With none to probe, the node needs two such peers, or one
//!   that reaches a neighbour.
//! - Some peer has no sign of a fault. Otherwise the switch has failed, and a move would not help.

use std::collections::BTreeMap;
use std::time::Duration;

use super::gateways::Reach;
use crate::cluster::{Cluster, Received};
use rendezvip_manifest::desired::MAX_OTHER_ADDRESSES;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

const FIRST_PATH: usize = 0;

/// The first path is down after this number of heartbeats without a datagram.
const FIRST_PATH_DOWN_BEATS: u32 = 3;
/// Once all first paths are down, neighbours have this number of heartbeats to reply, and peers to
/// report that they reach nobody either.
const REPLY_BEATS: u32 = 4;
/// Number of heartbeats between two unicast requests to each peer. Multicast alone would test only
/// the first path.
const TEST_INTERVAL_BEATS: u32 = 10;
/// A note names a path after this number of heartbeats without a datagram.
const NOTE_AFTER_BEATS: u32 = 35;

/// A node's verdict on the switch port of its first path. The numbers are those of the extension.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum FirstPort {
    /// The node has no sign of a fault of its own, and sends no message.
    #[default]
    Sound = 0,
    /// The node reaches nobody.
    Silent = 1,
    /// The node reaches nobody while a peer does, so it gives its VIPs away.
    CutOff = 2,
    /// The first paths are down, but a neighbour replies to the node.
    Reaching = 3,
}

/// The paths from one peer.
#[derive(Debug)]
struct PeerPaths {
    /// The last arrival on each path. All are reset when a peer returns that was silent on every
    /// path.
    heard_at: [Instant; MAX_OTHER_ADDRESSES + 1],
    /// When the peer last said that this node's heartbeats do not arrive on the first path.
    complained_at: Option<Instant>,
    port: FirstPort,
    /// The epoch and the counter of the heartbeat that reported `port`.
    reported_in: (u64, u64),
}

impl PeerPaths {
    const fn new(now: Instant) -> Self {
        Self {
            heard_at: [now; MAX_OTHER_ADDRESSES + 1],
            complained_at: None,
            port: FirstPort::Sound,
            reported_in: (0, 0),
        }
    }

    fn last_heard_at(&self) -> Instant {
        self.heard_at.into_iter().max().unwrap_or_default()
    }

    /// For how long a path has been silent while another one was not.
    fn silence(&self, path: usize) -> Duration {
        self.last_heard_at().since(self.heard_at[path])
    }

    /// Whether the first path is down in either direction.
    fn is_first_path_down(&self, now: Instant, beat: Duration) -> bool {
        let limit = beat * FIRST_PATH_DOWN_BEATS;
        self.silence(FIRST_PATH) >= limit || self.complained_at.is_some_and(|at| now < at + limit)
    }
}

#[derive(Debug, Default)]
pub(super) struct Paths {
    /// The peers that have several paths.
    peers: BTreeMap<NodeName, PeerPaths>,
    next_test: Instant,
    /// Present while the first path to every peer is down: the earliest time at which this node may
    /// count as cut off.
    verdict_at: Option<Instant>,
    port: FirstPort,
    /// Grows whenever the port of this node or of a peer changes.
    version: u64,
}

impl Paths {
    pub(crate) const fn are_first_paths_down(&self) -> bool {
        self.verdict_at.is_some()
    }

    pub(crate) fn is_first_path_down(&self, now: Instant, name: &NodeName, beat: Duration) -> bool {
        self.peers.get(name).is_some_and(|peer| peer.is_first_path_down(now, beat))
    }

    pub(crate) fn next_test(&self) -> Instant {
        if self.peers.is_empty() { Instant::NEVER } else { self.next_test }
    }

    pub(crate) const fn is_cut_off(&self) -> bool {
        matches!(self.port, FirstPort::CutOff)
    }

    pub(crate) fn is_peer_cut_off(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| peer.port == FirstPort::CutOff)
    }

    /// The message that tells peers whether this node reaches anybody on the first path.
    pub(crate) fn port_message(&self) -> Option<Vec<u8>> {
        (self.port != FirstPort::Sound).then(|| Kind::Port.message(&[self.port as u8]))
    }

    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Notes the path of a heartbeat, also of a copy that came second.
    pub(crate) fn receive(&mut self, now: Instant, cluster: &Cluster, received: Received<'_>) {
        if !cluster.has_several_paths_to(received.from) {
            self.peers.remove(received.from);
            return;
        }
        let peer = self.peers.entry(received.from.clone()).or_insert(PeerPaths::new(now));
        if now > peer.last_heard_at() + cluster.timing().heartbeat * FIRST_PATH_DOWN_BEATS {
            peer.heard_at.fill(now);
        }
        if let Some(heard_at) = peer.heard_at.get_mut(usize::from(received.heartbeat.path())) {
            *heard_at = now;
        }
        if received.messages(Kind::HeardAside).next().is_some() {
            peer.complained_at = Some(now);
        }
        // A heartbeat may overtake the copy of an earlier one on another path.
        let (epoch, counter) = peer.reported_in;
        if received.epoch == epoch && received.counter < counter {
            return;
        }
        peer.reported_in = (received.epoch, received.counter);
        let port = match received.messages(Kind::Port).next() {
            Some([1, ..]) => FirstPort::Silent,
            Some([2, ..]) => FirstPort::CutOff,
            Some([3, ..]) => FirstPort::Reaching,
            _ => FirstPort::Sound,
        };
        if port != peer.port {
            peer.port = port;
            self.version += 1;
        }
    }

    /// The message for a peer that this node hears only on other paths than the first.
    pub(crate) fn first_path_down_message(&self, to: &NodeName, beat: Duration) -> Option<Vec<u8>> {
        let is_down = self.peers.get(to)?.silence(FIRST_PATH) >= beat * FIRST_PATH_DOWN_BEATS;
        is_down.then(|| Kind::HeardAside.message(&[]))
    }

    /// Decides whether this node is cut off. Returns the peers whose paths are due for a test.
    pub(crate) fn judge(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        neighbours: Reach,
    ) -> Vec<NodeName> {
        let mut to_test = Vec::new();
        if self.peers.is_empty() && !self.are_first_paths_down() {
            return to_test;
        }
        let beat = cluster.timing().heartbeat;
        if now >= self.next_test {
            self.next_test = now + beat * TEST_INTERVAL_BEATS;
            self.peers.retain(|name, _| cluster.protocol().epoch_of(name).is_some());
            to_test.extend(self.peers.keys().cloned());
        }
        let heard: Vec<&NodeName> =
            cluster.protocol().peers_heard(now).map(|(name, _)| name).collect();
        let are_all_down = heard.iter().all(|name| self.is_first_path_down(now, name, beat));
        if heard.is_empty() || !are_all_down {
            self.verdict_at = None;
            self.set_port(FirstPort::Sound);
            return to_test;
        }
        let ports_of_peers: Vec<FirstPort> =
            heard.iter().filter_map(|name| Some(self.peers.get(*name)?.port)).collect();
        let has_reaching_peer = ports_of_peers.contains(&FirstPort::Reaching);
        let reaches_nobody = match neighbours {
            Reach::Replies => false,
            Reach::Silent => true,
            Reach::NoTarget => heard.len() > 1 || has_reaching_peer,
        };
        let has_sound_peer = has_reaching_peer || ports_of_peers.contains(&FirstPort::Sound);
        let verdict_at = self.verdict_at.get_or_insert(now + beat * REPLY_BEATS);
        if !has_sound_peer {
            // The ports of a switch do not all return at the same instant.
            *verdict_at = now + beat * REPLY_BEATS;
        }
        let port = if neighbours == Reach::Replies {
            FirstPort::Reaching
        } else if !reaches_nobody {
            FirstPort::Sound
        } else if now < *verdict_at {
            FirstPort::Silent
        } else {
            FirstPort::CutOff
        };
        self.set_port(port);
        to_test
    }

    fn set_port(&mut self, port: FirstPort) {
        if port != self.port {
            self.port = port;
            self.version += 1;
        }
    }

    /// Names the paths that are down. The text continues a sentence that begins with this node's
    /// name.
    pub(crate) fn note(&self, now: Instant, cluster: &Cluster) -> Option<Note> {
        if self.is_cut_off() {
            return Some(Note::cut_off());
        }
        let nodes = &cluster.newest()?.desired.nodes;
        let mut down = Vec::new();
        for (name, peer) in
            self.peers.iter().filter(|(name, _)| cluster.protocol().hears(now, name))
        {
            let Some(node) = nodes.get(name) else { continue };
            for (path, address) in node.addresses().take(peer.heard_at.len()).enumerate() {
                if peer.silence(path) >= cluster.timing().heartbeat * NOTE_AFTER_BEATS {
                    down.push(format!("{name} at {address}"));
                }
            }
        }
        if down.is_empty() {
            return None;
        }
        let message =
            format!("does not hear {}: that path is down, and another one works", some(&down, 3));
        Some(Note::new(Reason::PathDown, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    #[test]
    fn silent_peer_has_no_path_down() {
        let beat = Duration::from_millis(100);
        let mut peer = PeerPaths::new(at(0));
        assert!(!peer.is_first_path_down(at(300), beat));
        peer.heard_at[1] = at(300);
        assert!(peer.is_first_path_down(at(300), beat), "the peer is alive on the second path");
    }
}
