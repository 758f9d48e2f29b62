//! The paths to peers with `otherAddresses`: which are down, and whether this node is cut off from its clients.
//!
//! In: the path of each heartbeat, answers of the gateway. Out: notes, and whether this node is only a spare. Not here: sending the
//! copies (`agent`), the VIPs of a spare (`cable`).
//!
//! The first path is the one between the `address` of two nodes. A node whose first path to every peer is down is at fault if its
//! gateway there is silent too. Without a gateway, that takes two peers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Engine;
use super::timer::Timer;
use crate::manifest::desired::MAX_OTHER_ADDRESSES;
use crate::membership::heartbeat::Heartbeat;
use crate::name::NodeName;
use crate::note::{Note, Reason};
use crate::phrase::some;
use crate::time::Instant;
use crate::wire::extension::Kind;

/// In heartbeats: the silence after which the first path is down, and the time that the gateway then has for an answer.
const FIRST_PATH: (u32, u32) = (3, 2);

/// In heartbeats: the interval between questions on all paths, because multicast uses only the first, and the silence after which a note
/// names a path.
const ALL_PATHS: (u32, u32) = (10, 35);

/// The paths from one peer.
#[derive(Debug, Default)]
struct Peer {
    /// The last arrival on each path. All are reset after a peer was silent on every path.
    heard_at: [Instant; MAX_OTHER_ADDRESSES + 1],
    /// The peer last said that it misses this node on the first path.
    missed_at: Option<Instant>,
}

impl Peer {
    fn last(&self) -> Instant {
        self.heard_at.into_iter().max().unwrap_or_default()
    }

    /// For how long a path has been silent while another one was not.
    fn lag(&self, path: usize) -> Duration {
        self.last().since(self.heard_at[path])
    }
}

/// The paths of all peers that have several.
#[derive(Debug, Default)]
pub(super) struct Paths {
    peers: BTreeMap<NodeName, Peer>,
    ask_at: Instant,
    /// Since when the first path to every peer is down.
    doubt_since: Option<Instant>,
    pub is_cut_off: bool,
}

impl Paths {
    pub const fn is_doubtful(&self) -> bool {
        self.doubt_since.is_some()
    }
}

impl Engine {
    /// The number of further paths to a peer.
    fn other_paths(&self, peer: &NodeName) -> usize {
        let count = |name| self.newest().and_then(|it| it.desired.nodes.get(name)).map_or(0, |it| it.others.len());
        count(self.protocol.me()).min(1) * count(peer)
    }

    /// Notes the path of a heartbeat, also of a copy that came second. False if there is only one path to its sender.
    pub(super) fn hear_on_path(&mut self, now: Instant, from: &NodeName, heartbeat: &Heartbeat) -> bool {
        if self.other_paths(from) == 0 {
            self.paths.peers.remove(from);
            return false;
        }
        let (peer, beat) = (self.paths.peers.entry(from.clone()).or_default(), self.protocol.timing().heartbeat);
        if now > peer.last() + beat * FIRST_PATH.0 || peer.last() == Instant::ZERO {
            peer.heard_at.fill(now);
        }
        peer.heard_at.get_mut(usize::from(heartbeat.path())).into_iter().for_each(|at| *at = now);
        if heartbeat.gossip.iter().any(|message| Kind::HeardAside.content(message).is_some()) {
            peer.missed_at = Some(now);
        }
        true
    }

    /// The message for a peer that this node hears only on other paths.
    pub(super) fn aside_message(&self, to: Option<&NodeName>) -> Option<Vec<u8>> {
        let lag = self.paths.peers.get(to?)?.lag(0);
        (lag >= self.protocol.timing().heartbeat * FIRST_PATH.0).then(|| Kind::HeardAside.message(&[]))
    }

    /// Decides whether this node is cut off.
    pub(super) fn judge_paths(&mut self, now: Instant) {
        if self.paths.peers.is_empty() && !self.paths.is_doubtful() {
            return;
        }
        let beat = self.protocol.timing().heartbeat;
        if now >= self.paths.ask_at {
            self.paths.ask_at = now + beat * ALL_PATHS.0;
            self.paths.peers.retain(|name, _| self.protocol.epoch_of(name).is_some());
            self.paths.peers.keys().for_each(|name| self.protocol.ask(name));
        }
        let is_down = |name: &NodeName| {
            let is_missed = |peer: &Peer| peer.missed_at.is_some_and(|at| now < at + beat * FIRST_PATH.0);
            self.paths.peers.get(name).is_some_and(|peer| peer.lag(0) >= beat * FIRST_PATH.0 || is_missed(peer))
        };
        let down = self.protocol.peers_heard(now).try_fold(0, |count, (name, _)| is_down(name).then_some(count + 1));
        self.paths.doubt_since = (down > Some(0)).then(|| self.paths.doubt_since.unwrap_or(now));
        let is_cut_off = self.paths.doubt_since.is_some_and(|since| {
            let interface = self.newest().and_then(|newest| self.own_interface(newest));
            now >= since + beat * FIRST_PATH.1
                && self.reaches_gateway(now, since, interface).map_or(down > Some(1), |it| !it)
        });
        if std::mem::replace(&mut self.paths.is_cut_off, is_cut_off) != is_cut_off {
            self.timers.set(Timer::Eligibility, Instant::ZERO);
            self.record.not_before = Instant::ZERO;
        }
    }

    /// The paths that are down. The text continues a sentence that begins with this node's name.
    pub(super) fn note_of_paths(&self, now: Instant) -> Option<Note> {
        if self.paths.is_cut_off {
            let message = "reaches its peers only by `otherAddresses`: check its cable and its switch port; other nodes serve its VIPs";
            return Some(Note::new(Reason::PathDown, message));
        }
        let (nodes, longest) = (&self.newest()?.desired.nodes, self.protocol.timing().heartbeat * ALL_PATHS.1);
        let heard = self.paths.peers.iter().filter(|(name, _)| self.protocol.hears(now, name));
        let down = heard.flat_map(|(name, peer)| {
            let addresses = nodes.get(name).into_iter().flat_map(|node| node.addresses()).take(peer.heard_at.len());
            let down = addresses.enumerate().filter(move |(path, _)| peer.lag(*path) >= longest);
            down.map(move |(_, address)| format!("{name} at {address}"))
        });
        let down: Vec<String> = down.collect();
        let message = || format!("does not hear {}: that path is down, and another one works", some(&down, 3));
        (!down.is_empty()).then(|| Note::new(Reason::PathDown, message()))
    }
}
