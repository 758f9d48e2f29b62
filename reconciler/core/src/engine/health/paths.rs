//! The paths to peers with `otherAddresses`: which are down, and whether this node is cut off from
//! its clients.
//!
//! The first path is the one between the `address` of two nodes. If the first path to every peer is
//! down, and the gateway on that interface is silent too, this node is cut off and gives its VIPs
//! away. Without a gateway it needs two peers to know that the fault is its own.

use std::collections::BTreeMap;
use std::time::Duration;

use super::gateways::{Gateways, Reach};
use super::links::Links;
use crate::engine::cluster::{Cluster, Received};
use crate::manifest::desired::MAX_OTHER_ADDRESSES;
use crate::name::NodeName;
use crate::note::{Note, Reason};
use crate::phrase::some;
use crate::time::Instant;
use crate::wire::extension::Kind;

const FIRST_PATH: usize = 0;

/// The first path is down after this number of heartbeats without a datagram.
const FIRST_PATH_DOWN_BEATS: u32 = 3;
/// Once all first paths are down, the gateway has this number of heartbeats to reply.
const GATEWAY_REPLY_BEATS: u32 = 2;
/// Number of heartbeats between two unicast requests to each peer. Multicast alone would test only
/// the first path.
const TEST_INTERVAL_BEATS: u32 = 10;
/// A note names a path after this number of heartbeats without a datagram.
const NOTE_AFTER_BEATS: u32 = 35;

/// The paths from one peer.
#[derive(Debug)]
struct PeerPaths {
    /// The last arrival on each path. All are reset when a peer returns that was silent on every
    /// path.
    heard_at: [Instant; MAX_OTHER_ADDRESSES + 1],
    /// When the peer last said that this node's heartbeats do not arrive on the first path.
    complained_at: Option<Instant>,
}

impl PeerPaths {
    const fn new(now: Instant) -> Self {
        Self { heard_at: [now; MAX_OTHER_ADDRESSES + 1], complained_at: None }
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
    /// Since when the first path to every peer is down.
    first_paths_down_since: Option<Instant>,
    is_cut_off: bool,
    /// Grows whenever `is_cut_off` changes.
    version: u64,
}

impl Paths {
    pub const fn are_first_paths_down(&self) -> bool {
        self.first_paths_down_since.is_some()
    }

    pub const fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Notes the path of a heartbeat, also of a copy that came second.
    pub fn receive(&mut self, now: Instant, cluster: &Cluster, received: Received<'_>) {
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
    }

    /// The message for a peer that this node hears only on other paths than the first.
    pub fn first_path_down_message(&self, to: &NodeName, beat: Duration) -> Option<Vec<u8>> {
        let is_down = self.peers.get(to)?.silence(FIRST_PATH) >= beat * FIRST_PATH_DOWN_BEATS;
        is_down.then(|| Kind::HeardAside.message(&[]))
    }

    /// Decides whether this node is cut off. Returns the peers whose paths are due for a test.
    pub fn judge(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        links: &Links,
        gateways: &Gateways,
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
        let are_all_down = heard.iter().all(|name| {
            self.peers.get(*name).is_some_and(|peer| peer.is_first_path_down(now, beat))
        });
        if heard.is_empty() || !are_all_down {
            self.first_paths_down_since = None;
            self.set_cut_off(false);
            return to_test;
        }
        let since = *self.first_paths_down_since.get_or_insert(now);
        let interface =
            cluster.newest().and_then(|newest| links.of_heartbeats(newest, cluster.me()));
        let is_own_fault = match gateways.reach(now, links, since, interface) {
            Reach::Replies => false,
            Reach::Silent => true,
            Reach::NoGateway => heard.len() > 1,
        };
        self.set_cut_off(is_own_fault && now >= since + beat * GATEWAY_REPLY_BEATS);
        to_test
    }

    const fn set_cut_off(&mut self, is_cut_off: bool) {
        if is_cut_off != self.is_cut_off {
            self.is_cut_off = is_cut_off;
            self.version += 1;
        }
    }

    /// Names the paths that are down. The text continues a sentence that begins with this node's
    /// name.
    pub fn note(&self, now: Instant, cluster: &Cluster) -> Option<Note> {
        if self.is_cut_off {
            let message = "reaches its peers only by `otherAddresses`: check its cable and its \
                           switch port; other nodes serve its VIPs";
            return Some(Note::new(Reason::PathDown, message));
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
    use crate::engine::fixture::at;

    #[test]
    fn silent_peer_has_no_path_down() {
        let beat = Duration::from_millis(100);
        let mut peer = PeerPaths::new(at(0));
        assert!(!peer.is_first_path_down(at(300), beat));
        peer.heard_at[1] = at(300);
        assert!(peer.is_first_path_down(at(300), beat), "the peer is alive on the second path");
    }
}
