//! The feature level of each peer's build. A node uses a feature only if its peers have it too.
//!
//! A peer below [`Level::PREVIOUS`] is *outdated*, and its heartbeats are ignored. To both nodes
//! that is a split network, which strict pools survive. Pools with `partition: available` would
//! get two owners, so this node serves nothing without a quorum while it hears such a peer. The
//! peer does the same while it hears a node with a lease.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Received;
use crate::release_0_7;
use rendezvip_membership::heartbeat::Flags;
use rendezvip_membership::protocol::Protocol;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::level::Level;

/// An outdated peer counts for at least this long after a heartbeat, because it sends few to a
/// node that never replies.
const OUTDATED_FOR: Duration = Duration::from_secs(3);

/// The content of this node's extension.
pub(crate) fn message() -> Vec<u8> {
    let content = postcard::to_vec(&(Level::OWN, release_0_7::HEARD_LEVEL));
    Kind::Level.message(&content.unwrap_or_default())
}

/// The last heartbeat of an outdated peer.
#[derive(Debug)]
struct Outdated {
    /// Its epoch and counter. An earlier heartbeat is a replay.
    position: (u64, u64),
    /// `None` once the peer is silent, or has said goodbye.
    runs_until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Levels {
    /// The epoch of each peer at its last message, and the level in that message.
    by_peer: BTreeMap<NodeName, (u64, Level)>,
    outdated: BTreeMap<NodeName, Outdated>,
}

/// A later build may append fields.
fn level_in(content: &[u8]) -> Option<Level> {
    postcard::from_bytes(content).ok()
}

impl Levels {
    /// Whether a heartbeat comes from an outdated peer. Notes that such a peer runs.
    pub(crate) fn refuses(
        &mut self,
        now: Instant,
        protocol: &Protocol,
        received: Received<'_>,
    ) -> bool {
        let Received { from, epoch, counter, heartbeat } = received;
        let is_goodbye = heartbeat.flags.contains(Flags::GOODBYE);
        let last = self.outdated.get(from).map(|peer| peer.position);
        let is_outdated = match heartbeat.extension(Kind::Level).and_then(level_in) {
            Some(level) => level < Level::PREVIOUS,
            // The goodbye of the cleanup helper names no level in any release.
            None => !is_goodbye || last.is_some(),
        };
        let is_news = last < Some((epoch, counter));
        if !is_outdated {
            if is_news {
                self.outdated.remove(from);
            }
        } else if is_news && protocol.knows(from) && protocol.epoch_of(from) <= Some(epoch) {
            let until = now + OUTDATED_FOR.max(protocol.timing().silence);
            let runs_until = (!is_goodbye).then_some(until);
            self.outdated.insert(from.clone(), Outdated { position: (epoch, counter), runs_until });
        }
        is_outdated
    }

    /// The outdated peers that run.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = &NodeName> {
        self.outdated.iter().filter(|(_, peer)| peer.runs_until.is_some()).map(|(name, _)| name)
    }

    /// Notes the outdated peers that have fallen silent.
    pub(crate) fn expire(&mut self, now: Instant) {
        for peer in self.outdated.values_mut() {
            peer.runs_until.take_if(|until| now >= *until);
        }
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        crate::timer::earliest(self.outdated.values().filter_map(|peer| peer.runs_until))
    }

    /// Reads the message of a peer.
    pub(crate) fn receive(&mut self, from: &NodeName, epoch: u64, content: &[u8]) {
        if let Some(level) = level_in(content) {
            self.by_peer.insert(from.clone(), (epoch, level));
        }
    }

    /// The levels of the peers that run. A message counts for one incarnation, because the next
    /// one may have the previous release.
    pub(crate) fn of_running_peers<'a>(
        &self,
        now: Instant,
        protocol: &'a Protocol,
    ) -> impl Iterator<Item = (&'a NodeName, Level)> {
        let running = protocol.peers_heard(now).filter(|(name, _)| !protocol.has_left(name));
        running.map(|(name, _)| match self.by_peer.get(name) {
            Some((epoch, level)) if Some(*epoch) == protocol.epoch_of(name) => (name, *level),
            _ => (name, Level::PREVIOUS),
        })
    }

    /// The level that each peer had when it last ran, if this node has heard it.
    pub(crate) fn last_known(&self) -> impl Iterator<Item = Level> {
        self.by_peer.values().map(|(_, level)| *level)
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.by_peer.retain(|name, _| is_peer(name));
        self.outdated.retain(|name, _| is_peer(name));
    }
}
