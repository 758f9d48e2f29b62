//! Lends the protocol's knowledge of its peers to the parts that may only read it.

use std::collections::BTreeMap;

use super::peer::Peer;
use super::timing::{Timing, Tuning};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// This node and its peers at one instant.
pub(super) struct PeerTable<'a> {
    pub now: Instant,
    pub me: &'a NodeName,
    /// The epoch of this node.
    pub epoch: u64,
    /// When this node began to listen.
    pub boot: Instant,
    /// The times that the cluster declares.
    pub timing: &'a Timing,
    pub tuning: Tuning,
    pub peers: &'a BTreeMap<NodeName, Peer>,
}

impl PeerTable<'_> {
    /// The number of nodes, including this one.
    pub(crate) fn nodes(&self) -> usize {
        self.peers.len() + 1
    }

    /// The position of `name` among the sorted names of all nodes.
    pub(crate) fn position_of(&self, name: &NodeName) -> usize {
        self.peers.keys().take_while(|peer| *peer < name).count() + usize::from(self.me < name)
    }

    /// The peers that come before this node by name.
    pub(crate) fn earlier_peers(&self) -> impl Iterator<Item = (&NodeName, &Peer)> {
        self.peers.iter().take_while(|(name, _)| *name < self.me)
    }

    pub(crate) fn is_silent(&self, peer: &Peer) -> bool {
        peer.is_silent(self.now, self.boot, self.timing)
    }

    pub(crate) fn is_heard(&self, peer: &Peer) -> bool {
        peer.is_heard(self.now, self.boot, self.timing)
    }
}
