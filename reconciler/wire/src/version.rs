//! Chooses the protocol version for each peer, and detects builds that are too far apart.
//!
//! A build supports its newest version and the one before it. Of two successive builds the newer
//! one uses the older version with the other, so a cluster can be upgraded node by node. A node
//! uses its newest version with peers from which it has received nothing yet. The envelope names
//! the newest version of its sender and is the same in all versions, so that an incompatible peer
//! can be named.

use std::collections::BTreeMap;
use std::fmt;

use crate::level::Level;
use rendezvip_types::name::NodeName;

/// The newest version of this build. Every change to the meaning of a heartbeat's bytes increases
/// it.
pub const NEWEST: u8 = 1;

/// The versions that a node supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    newest: u8,
}

impl Versions {
    /// The versions of this build.
    pub const fn of_this_build() -> Self {
        Self { newest: NEWEST }
    }

    /// The versions of a build with this newest version; 0 counts as 1.
    pub const fn up_to(newest: u8) -> Self {
        Self { newest: if newest == 0 { 1 } else { newest } }
    }

    /// The oldest supported version.
    pub(crate) const fn oldest(self) -> u8 {
        if self.newest > 1 { self.newest - 1 } else { 1 }
    }

    /// Whether datagrams of this version are supported.
    pub(crate) const fn supports(self, version: u8) -> bool {
        self.oldest() <= version && version <= self.newest
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest() == self.newest {
            write!(f, "version {}", self.newest)
        } else {
            write!(f, "versions {} and {}", self.oldest(), self.newest)
        }
    }
}

/// Two incompatible builds, RV0710.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skew {
    /// The other node.
    pub peer: NodeName,
    /// The versions of the other node.
    pub theirs: Versions,
    /// The versions of this node.
    pub ours: Versions,
}

impl Skew {
    /// The stable error code.
    pub(crate) const CODE: &'static str = "RV0710";
}

impl fmt::Display for Skew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { peer, theirs, ours } = self;
        let behind = if theirs.newest < ours.newest { "that node" } else { "this one" };
        write!(
            f,
            "error[{}]: {peer} speaks {theirs} of the protocol and this node {ours}: upgrade {behind} first, by way of \
             the version between",
            Self::CODE
        )
    }
}

/// The message about a peer below [`Level::PREVIOUS`].
pub fn outdated_peer(peer: &NodeName) -> String {
    let previous = Level::PREVIOUS.version();
    format!(
        "error[{}]: {peer} runs a version before {previous}, so this node ignores it, and serves \
         nothing without a quorum: upgrade all nodes to {previous} first (docs/upgrade.md)",
        Skew::CODE
    )
}

/// The versions of the peers, from their datagrams.
#[derive(Debug)]
pub struct PeerVersions {
    ours: Versions,
    peers: BTreeMap<NodeName, Versions>,
    skewed: BTreeMap<NodeName, Skew>,
    changed: bool,
}

impl PeerVersions {
    /// No peer is known yet.
    pub const fn new(ours: Versions) -> Self {
        Self { ours, peers: BTreeMap::new(), skewed: BTreeMap::new(), changed: false }
    }

    /// Handles an authentic datagram of a peer, which supports versions up to `newest`. Returns
    /// whether this node supports the datagram's `version`.
    pub fn received(&mut self, peer: &NodeName, version: u8, newest: u8) -> bool {
        let theirs = Versions::up_to(newest);
        self.peers.insert(peer.clone(), theirs);
        let apart = theirs.oldest() > self.ours.newest || theirs.newest < self.ours.oldest();
        if apart {
            self.begin_skew(peer, theirs);
        } else {
            self.end_skew(peer);
        }
        // A peer that knows nothing of this node yet may begin with a version too new. It learns
        // better from the next datagram.
        self.ours.supports(version)
    }

    fn begin_skew(&mut self, peer: &NodeName, theirs: Versions) {
        let skew = Skew { peer: peer.clone(), theirs, ours: self.ours };
        self.changed |= self.skewed.insert(peer.clone(), skew).is_none();
    }

    fn end_skew(&mut self, peer: &NodeName) {
        self.changed |= self.skewed.remove(peer).is_some();
    }

    /// The version of the next datagram to this peer.
    pub fn version_for(&self, peer: &NodeName) -> u8 {
        let theirs = self.peers.get(peer).map_or(self.ours.newest, |theirs| theirs.newest);
        theirs.clamp(self.ours.oldest(), self.ours.newest)
    }

    /// Number of peers whose versions are known.
    pub fn count(&self) -> usize {
        self.peers.len()
    }

    /// Forgets all other peers until their next datagram.
    pub fn retain(&mut self, is_kept: impl Fn(&NodeName) -> bool) {
        self.changed |= !self.skewed.keys().all(&is_kept);
        self.peers.retain(|name, _| is_kept(name));
        self.skewed.retain(|name, _| is_kept(name));
    }

    /// The newest version of this node.
    pub const fn newest(&self) -> u8 {
        self.ours.newest
    }

    /// All incompatible peers, if they changed since the last call.
    pub fn changed_skews(&mut self) -> Option<&BTreeMap<NodeName, Skew>> {
        std::mem::take(&mut self.changed).then_some(&self.skewed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    /// Two builds exchange four datagrams. Returns the version of the last one in each direction,
    /// if the receiver supports it.
    fn talk(a: u8, b: u8) -> [Option<u8>; 2] {
        let names = [node("a"), node("b")];
        let mut builds =
            [PeerVersions::new(Versions::up_to(a)), PeerVersions::new(Versions::up_to(b))];
        let mut understood = [None; 2];
        for turn in 0..4 {
            let from = turn % 2;
            let to = 1 - turn % 2;
            let version = builds[from].version_for(&names[to]);
            let newest = builds[from].newest();
            understood[from] =
                builds[to].received(&names[from], version, newest).then_some(version);
        }
        understood
    }

    #[test]
    fn neighbouring_versions_use_the_older() {
        for newest in 1..10 {
            assert_eq!(talk(newest, newest), [Some(newest); 2]);
            assert_eq!(talk(newest, newest + 1), [Some(newest); 2]);
            assert_eq!(talk(newest + 1, newest), [Some(newest); 2]);
        }
    }

    #[test]
    fn upgraded_peer_gets_the_new_version() {
        let old = Versions::up_to(4);
        let new = Versions::up_to(5);
        let peer = node("b");
        let mut here = PeerVersions::new(new);
        here.received(&peer, 4, old.newest);
        assert_eq!(here.version_for(&peer), 4);
        here.received(&peer, 5, new.newest);
        assert_eq!(here.version_for(&peer), 5);
        assert!(here.changed_skews().is_none());
    }

    /// The report names the remedy, and ends when the versions are compatible again.
    #[test]
    fn incompatible_versions_are_reported_once() {
        assert_eq!(talk(1, 3), [None; 2].map(|_: Option<u8>| None));
        let peer = node("edge-c");
        let mut here = PeerVersions::new(Versions::up_to(1));
        assert!(!here.received(&peer, 2, 3));
        let skewed = here.changed_skews().expect("news").clone();
        insta::assert_snapshot!(
            skewed[&peer],
            @"error[RV0710]: edge-c speaks versions 2 and 3 of the protocol and this node version 1: upgrade this one first, by way of the version between"
        );
        assert!(!here.received(&peer, 2, 3) && here.changed_skews().is_none(), "reported once");
        assert!(here.received(&peer, 1, 2));
        assert_eq!(here.changed_skews().map(BTreeMap::len), Some(0));
    }

    #[test]
    fn any_peer_version_is_safe() {
        for ours in [0, 1, 2, 254, 255] {
            for theirs in [0, 1, 2, 254, 255] {
                let mut here = PeerVersions::new(Versions::up_to(ours));
                here.received(&node("a"), theirs, theirs);
                assert!(here.ours.supports(here.version_for(&node("a"))));
            }
        }
    }
}
