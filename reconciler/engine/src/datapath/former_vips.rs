//! Tells peers which VIPs have moved away from this node while connections stayed here, and reads
//! their lists. The new owners forward those connections' packets accordingly.
//!
//! A list is a bitmap, in blocks of 256 addresses. A long list is split into messages that each
//! cover a range of blocks. Heartbeats carry these in turn, so a lost message only causes a delay.
//!
//! Heartbeats also have the flag [`Says::HOLDS_CONNECTIONS`]. Until its list has arrived, a
//! peer with the flag may have connections of any VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use rendezvip_lease::Says;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;

/// Number of blocks in one message. The heartbeat still has room for a message of the history.
const BLOCKS: usize = 5;

/// A block by the first bytes of its addresses, and a bit for each last byte.
type Blocks = BTreeMap<Vec<u8>, [u8; 32]>;

/// The VIPs in a range of addresses.
#[derive(Debug, Serialize, Deserialize)]
struct Range {
    /// The first block of the range. An empty one comes before all addresses.
    from: Vec<u8>,
    /// The first block after the range; `None` if there is none.
    to: Option<Vec<u8>>,
    blocks: Blocks,
}

/// The block of a VIP, and the VIP's last byte.
fn place_of(vip: Vip) -> (Vec<u8>, u8) {
    let mut bytes = match vip.address() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let last = bytes.pop().unwrap_or_default();
    (bytes, last)
}

/// The messages that list these VIPs. Without VIPs there is none.
///
/// # Panics
/// Never: bytes always serialize.
fn messages(vips: &BTreeSet<Vip>) -> Vec<Vec<u8>> {
    let mut blocks = Blocks::new();
    for (block, last) in vips.iter().copied().map(place_of) {
        blocks.entry(block).or_default()[usize::from(last / 8)] |= 1 << (last % 8);
    }
    let mut messages = Vec::new();
    let mut from = Vec::new();
    while !blocks.is_empty() {
        let to = blocks.keys().nth(BLOCKS).cloned();
        let rest = to.as_ref().map(|to| blocks.split_off(to)).unwrap_or_default();
        let range = Range { from, to: to.clone(), blocks: std::mem::replace(&mut blocks, rest) };
        messages.push(postcard::to_vec(&range).expect("bytes serialize"));
        from = to.unwrap_or_default();
    }
    messages
}

/// The lists of this node and of its peers.
#[derive(Debug, Default)]
pub(super) struct FormerVips {
    messages: Vec<Vec<u8>>,
    /// Number of messages sent to each peer. The key `None` stands for multicast.
    sent: BTreeMap<Option<NodeName>, usize>,
    of_peers: BTreeMap<NodeName, OfPeer>,
}

impl FormerVips {
    /// From now on, heartbeats report that these VIPs moved away from this node and have
    /// connections here.
    pub(crate) fn set(&mut self, vips: &BTreeSet<Vip>) {
        self.messages = messages(vips);
    }

    /// Adds the report to a heartbeat to one peer, or to all.
    pub(crate) fn add_to(&mut self, to: Option<&NodeName>, heartbeat: &mut Heartbeat) {
        if self.messages.is_empty() {
            return;
        }
        for report in &mut heartbeat.peers {
            report.says |= Says::HOLDS_CONNECTIONS;
        }
        let sent = self.sent.entry(to.cloned()).or_default();
        heartbeat
            .gossip
            .push(Kind::FormerVips.message(&self.messages[*sent % self.messages.len()]));
        *sent += 1;
    }

    /// A new heartbeat of a peer arrived.
    pub(crate) fn hear(&mut self, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) {
        let peer = self.of_peers.entry(from.clone()).or_default();
        if peer.epoch < epoch {
            *peer = OfPeer { epoch, ..OfPeer::default() };
        }
        peer.has_any =
            heartbeat.peers.iter().any(|report| report.says.contains(Says::HOLDS_CONNECTIONS));
    }

    /// Reads a message of the heartbeat that was last passed to [`Self::hear`].
    pub(crate) fn receive(&mut self, from: &NodeName, content: &[u8]) {
        if let Some(peer) = self.of_peers.get_mut(from) {
            peer.receive(content);
        }
    }

    /// A number that changes with the VIPs that this peer reports; `None` while it reports none.
    pub(crate) fn version(&self, name: &NodeName) -> Option<(u64, u64)> {
        self.of_peers.get(name).filter(|peer| peer.has_any).map(|peer| (peer.epoch, peer.changes))
    }

    /// Those of these VIPs of which the peer may have connections. `has_left`: no further report
    /// will arrive.
    pub(crate) fn among(
        &self,
        name: &NodeName,
        vips: &BTreeSet<Vip>,
        has_left: bool,
    ) -> BTreeSet<Vip> {
        let Some(peer) = self.of_peers.get(name).filter(|peer| peer.has_any) else {
            return BTreeSet::new();
        };
        vips.iter().copied().filter(|vip| peer.may_include(*vip, has_left)).collect()
    }

    /// Whether the peer's last list has any of these VIPs, even if it no longer reports them.
    pub(crate) fn has_listed(&self, name: &NodeName, vips: &[Vip]) -> bool {
        let Some(peer) = self.of_peers.get(name) else { return false };
        let has_left = false;
        vips.iter().any(|vip| peer.may_include(*vip, has_left))
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.sent.retain(|to, _| to.as_ref().is_none_or(&is_peer));
        self.of_peers.retain(|name, _| is_peer(name));
    }
}

/// The VIPs of a peer, as far as its messages have arrived.
#[derive(Debug, Default)]
struct OfPeer {
    epoch: u64,
    /// The peer's last heartbeat had [`Says::HOLDS_CONNECTIONS`].
    has_any: bool,
    blocks: Blocks,
    /// The end of the ranges that arrived without a gap since the first. `None` while the node
    /// waits for a first range, as after a gap or after the last one.
    arrived_to: Option<Vec<u8>>,
    /// Ranges of all addresses have arrived.
    is_complete: bool,
    /// Grows with each change.
    changes: u64,
}

impl OfPeer {
    /// Processes a message of the peer.
    fn receive(&mut self, bytes: &[u8]) {
        let Ok((range, [])) = postcard::take_from_bytes::<Range>(bytes) else { return };
        let follows = range.from.is_empty() || Some(&range.from) == self.arrived_to.as_ref();
        let is_complete = self.is_complete || (follows && range.to.is_none());
        let covers =
            |block: &Vec<u8>| *block >= range.from && range.to.as_ref().is_none_or(|to| block < to);
        let mut blocks = self.blocks.clone();
        blocks.retain(|block, _| !covers(block));
        blocks.extend(range.blocks.into_iter().filter(|(block, _)| covers(block)));
        self.arrived_to = if follows { range.to } else { None };
        if blocks != self.blocks || is_complete != self.is_complete {
            self.blocks = blocks;
            self.is_complete = is_complete;
            self.changes += 1;
        }
    }

    /// Whether the peer may have connections of this VIP.
    fn may_include(&self, vip: Vip, has_left: bool) -> bool {
        // Without the list, any VIP is possible. A peer that has left sends no more, so a partial
        // list has to do.
        let is_list_known = self.is_complete || (has_left && self.changes > 0);
        if !is_list_known {
            return true;
        }
        let (block, last) = place_of(vip);
        self.blocks
            .get(&block)
            .is_some_and(|lasts| lasts[usize::from(last / 8)] & 1 << (last % 8) != 0)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use proptest::prelude::*;

    use super::*;

    fn vip(address: impl Into<IpAddr>) -> Vip {
        Vip::new(address.into()).unwrap()
    }

    /// VIPs from `count` blocks of each family, every `step`th address.
    fn some(count: u8, step: usize) -> BTreeSet<Vip> {
        let lasts = || (1..=254_u8).step_by(step);
        let v4 = (0..count)
            .flat_map(|block| lasts().map(move |last| vip(Ipv4Addr::new(10, 1, block, last))));
        let v6 = |block: u8, last: u8| {
            vip(Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, block.into(), last.into()))
        };
        v4.chain((0..count).flat_map(|block| lasts().map(move |last| v6(block, last)))).collect()
    }

    fn received(messages: &[Vec<u8>]) -> OfPeer {
        let mut known = OfPeer::default();
        messages.iter().for_each(|message| known.receive(message));
        known
    }

    #[test]
    fn messages_carry_exactly_their_vips() {
        let all = some(40, 1);
        for vips in [some(1, 100), some(40, 1), some(40, 3), some(3, 9)] {
            let messages = messages(&vips);
            assert!(messages.iter().all(|message| message.len() < 330));
            let known = received(&messages);
            let listed: BTreeSet<Vip> =
                all.iter().copied().filter(|vip| known.may_include(*vip, false)).collect();
            assert_eq!(listed, vips);
        }
        assert_eq!(messages(&some(1, 100)).len(), 1);
        assert_eq!(messages(&BTreeSet::new()).len(), 0);
    }

    #[test]
    fn unlisted_vip_counts_until_the_list_is_whole() {
        let (messages, other) = (messages(&some(40, 1)), vip(Ipv4Addr::new(10, 9, 9, 9)));
        assert!(OfPeer::default().may_include(other, false), "a build that sends no list");
        assert!(OfPeer::default().may_include(other, true));
        let mut known = received(&messages[1..]);
        assert!(known.may_include(other, false), "the first message was lost");
        assert!(!known.may_include(other, true), "no other one follows");
        messages.iter().for_each(|message| known.receive(message));
        assert!(!known.may_include(other, false));
    }

    #[test]
    fn later_messages_replace_earlier_ones() {
        let mut known = received(&messages(&some(40, 1)));
        let changes = known.changes;
        messages(&some(40, 1)).iter().for_each(|message| known.receive(message));
        assert_eq!(known.changes, changes);
        messages(&some(1, 100)).iter().for_each(|message| known.receive(message));
        let count = some(40, 1).into_iter().filter(|vip| known.may_include(*vip, false)).count();
        assert_eq!((count, known.changes), (some(1, 100).len(), changes + 1));
    }

    proptest! {
        #[test]
        fn arbitrary_messages_are_harmless(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let mut known = received(&messages(&some(2, 7)));
            known.receive(&bytes);
            some(2, 1).into_iter().for_each(|vip| _ = known.may_include(vip, false));
        }
    }
}
