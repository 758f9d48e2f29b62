//! The feature level of each peer, and that of the cluster.
//!
//! In: the level in each heartbeat. Out: the level whose features this node may use. Not here: what each level added
//! (`wire::level`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Engine;
use crate::membership::view::{Member, View};
use crate::name::NodeName;
use crate::time::Instant;
use crate::wire::extension::Kind;
use crate::wire::level::Level;

/// The content of the extension.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Named {
    /// The level of the sender's build.
    own: Level,
    /// The lowest level among the sender and the nodes that it hears.
    heard: Level,
}

/// The levels that each peer named last, and its epoch at that time.
#[derive(Debug, Default)]
pub(super) struct Levels(BTreeMap<NodeName, (u64, Named)>);

impl Levels {
    /// A peer named its levels. A later build may append more.
    pub fn receive(&mut self, from: &NodeName, epoch: u64, content: &[u8]) {
        if let Ok(named) = postcard::from_bytes::<Named>(content) {
            self.0.insert(from.clone(), (epoch, named));
        }
    }
}

impl Engine {
    /// The levels of the peers that this node hears. They count for one incarnation, because the next one may run an earlier
    /// build.
    fn named_levels(&self, now: Instant) -> impl Iterator<Item = (&NodeName, Named)> {
        self.protocol.peers_heard(now).map(|(name, _)| {
            let named = self.levels.0.get(name).filter(|(epoch, _)| Some(*epoch) == self.protocol.epoch_of(name));
            (name, named.map_or(Named { own: Level::FIRST, heard: Level::FIRST }, |(_, named)| *named))
        })
    }

    /// The message that names the levels.
    pub(super) fn level_message(&self, now: Instant) -> Vec<u8> {
        let heard = self.named_levels(now).map(|(_, named)| named.own).fold(Level::OWN, Level::min);
        Kind::Level.message(&postcard::to_allocvec(&Named { own: Level::OWN, heard }).unwrap_or_default())
    }

    /// The levels of the running peers.
    pub(super) fn peer_levels(&self, now: Instant) -> impl Iterator<Item = (&NodeName, Level)> {
        let running = self.named_levels(now).filter(|(name, _)| !self.protocol.has_left(name));
        running.map(|(name, named)| (name, named.own.max(Level::FIRST)))
    }

    /// The level of the cluster: the lowest one of this node and its running peers.
    pub(super) fn level(&self, now: Instant) -> Level {
        self.peer_levels(now).map(|(_, level)| level).fold(Level::OWN, Level::min)
    }

    /// The lowest level among the members of a view, whether this node hears them or not.
    pub(super) fn level_of(&self, view: &View) -> Level {
        let peers = view.members().iter().filter(|(name, _)| *name != self.protocol.me());
        let level = |(name, member): (&NodeName, &Member)| {
            self.levels.0.get(name).filter(|(epoch, _)| *epoch >= member.epoch).map_or(Level::FIRST, |(_, it)| it.own)
        };
        peers.map(level).fold(Level::OWN, Level::min)
    }

    /// The level for a feature on which all members must agree. It also counts the nodes that only a peer hears, and those that
    /// have said goodbye: a node that leaves the voters must still accept the view that completes the change.
    pub(super) fn common_level(&self, now: Instant) -> Level {
        self.named_levels(now).map(|(_, named)| named.heard).fold(Level::OWN, Level::min)
    }
}
