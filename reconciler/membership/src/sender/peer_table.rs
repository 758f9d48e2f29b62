//! Lends the peers and their links to the parts of the sender that choose times.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::link::Link;
use crate::knowledge::Knowledge;
use crate::timing::{Timing, Tuning};
use rendezvip_lease::Peer;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// This node and its peers at one instant.
pub(super) struct PeerTable<'a> {
    pub now: Instant,
    pub me: &'a NodeName,
    /// The times that the cluster declares.
    pub timing: &'a Timing,
    pub tuning: Tuning,
    pub peers: &'a BTreeMap<NodeName, Peer>,
    pub knowledge: &'a Knowledge,
    links: &'a BTreeMap<NodeName, Link>,
}

impl<'a> PeerTable<'a> {
    pub(super) fn new(
        now: Instant,
        knowledge: &'a Knowledge,
        links: &'a BTreeMap<NodeName, Link>,
    ) -> Self {
        let (timing, tuning) = (knowledge.timing(), knowledge.tuning());
        Self { now, me: knowledge.me(), timing, tuning, peers: knowledge.peers(), knowledge, links }
    }

    pub(super) fn link(&self, peer: &Peer) -> &'a Link {
        static NEW: LazyLock<Link> = LazyLock::new(Link::default);
        self.links.get(&peer.name).unwrap_or_else(|| &NEW)
    }

    pub(super) fn links(&self) -> impl Iterator<Item = &'a Link> {
        self.links.values()
    }

    /// The number of nodes, including this one.
    pub(super) fn nodes(&self) -> usize {
        self.peers.len() + 1
    }

    /// The position of `name` among the sorted names of all nodes.
    pub(super) fn position_of(&self, name: &NodeName) -> usize {
        self.peers.keys().take_while(|peer| *peer < name).count() + usize::from(self.me < name)
    }

    /// The peers that come before this node by name.
    pub(super) fn earlier_peers(&self) -> impl Iterator<Item = (&NodeName, &Peer)> {
        self.peers.iter().take_while(|(name, _)| *name < self.me)
    }

    pub(super) fn is_silent(&self, peer: &Peer) -> bool {
        self.knowledge.is_silent(self.now, peer)
    }

    pub(super) fn is_heard(&self, peer: &Peer) -> bool {
        self.knowledge.is_heard(self.now, peer)
    }
}
