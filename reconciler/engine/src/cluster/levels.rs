//! The feature level of each peer's build. A node uses a feature only if its peers have it too;
//! `wire::level` lists the features.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use rendezvip_membership::protocol::Protocol;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::level::Level;

/// The content of the extension.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct LevelMessage {
    /// The level of the sender's build.
    own: Level,
    /// The lowest level among the sender and the nodes that it hears. Only builds before 0.6.0 read
    /// this field.
    heard: Level,
}

/// Until an incarnation has named its level, this node assumes none of the later features.
const WITHOUT_MESSAGE: LevelMessage = LevelMessage { own: Level::FIRST, heard: Level::FIRST };

#[derive(Debug, Default)]
pub(super) struct Levels {
    /// The epoch of each peer at its last message, and that message.
    by_peer: BTreeMap<NodeName, (u64, LevelMessage)>,
}

impl Levels {
    /// Reads a peer's message. A later build may append fields.
    pub fn receive(&mut self, from: &NodeName, epoch: u64, content: &[u8]) {
        if let Ok(message) = postcard::from_bytes::<LevelMessage>(content) {
            self.by_peer.insert(from.clone(), (epoch, message));
        }
    }

    /// The messages of the peers that this node hears. A message counts for one incarnation,
    /// because the next one may run an earlier build.
    fn of_heard_peers<'a>(
        &self,
        now: Instant,
        protocol: &'a Protocol,
    ) -> impl Iterator<Item = (&'a NodeName, LevelMessage)> {
        protocol.peers_heard(now).map(|(name, _)| match self.by_peer.get(name) {
            Some((epoch, message)) if Some(*epoch) == protocol.epoch_of(name) => (name, *message),
            _ => (name, WITHOUT_MESSAGE),
        })
    }

    /// This node's message.
    pub fn message(&self, now: Instant, protocol: &Protocol) -> Vec<u8> {
        let heard = self
            .of_heard_peers(now, protocol)
            .map(|(_, message)| message.own)
            .fold(Level::OWN, Level::min);
        let message = LevelMessage { own: Level::OWN, heard };
        Kind::Level.message(&postcard::to_vec(&message).unwrap_or_default())
    }

    pub fn of_running_peers<'a>(
        &self,
        now: Instant,
        protocol: &'a Protocol,
    ) -> impl Iterator<Item = (&'a NodeName, Level)> {
        let running =
            self.of_heard_peers(now, protocol).filter(|(name, _)| !protocol.has_left(name));
        running.map(|(name, message)| (name, message.own.max(Level::FIRST)))
    }

    /// The level in a peer's last message, whether this node still hears the peer or not.
    pub fn last_of(&self, peer: &NodeName) -> Level {
        self.by_peer.get(peer).map_or(Level::FIRST, |(_, message)| message.own)
    }

    /// Forgets nodes that are no longer peers.
    pub fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.by_peer.retain(|name, _| is_peer(name));
    }
}
