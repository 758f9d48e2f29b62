//! The rules that count the copies between this host and each peer. A counter exists only while a
//! rule uses it, so a count of zero means that nothing has arrived.

use std::collections::BTreeSet;

use super::{COPIES, ConnectionTable, Content, NextHop, OWNED, Original, PeerPath, TYPE_MAC};
use crate::host::nftables::messages::{META_L4PROTO, Set, TCP};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_wire::ethernet::MacAddr;

const COPIED: &str = "copied";
const ARRIVALS: &str = "arrivals";

/// A peer whose build verifies its paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CountedPeer {
    /// The peer's name.
    pub name: NodeName,
    /// All its MAC addresses.
    pub macs: BTreeSet<MacAddr>,
}

/// The counters of one peer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Counter {
    /// Copies to the peer, for VIPs that this node owns.
    Sent,
    /// Copies from the peer.
    Received,
}

impl Counter {
    /// The counter's name in the table. A node's own name may be too long for that.
    pub(crate) fn name(self, peer: &NodeName) -> String {
        let kind = match self {
            Self::Sent => "sent",
            Self::Received => "received",
        };
        let [a, b, c, d, e, f, g, h, ..] = Digest::of(peer.as_str().as_bytes()).0;
        format!("{kind}-{:016x}", u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }
}

impl Content {
    fn peer_at(&self, hop: &NextHop) -> Option<&CountedPeer> {
        self.counted.iter().find(|peer| peer.macs.contains(&hop.mac))
    }

    /// The name of the counter for the copies to a next hop, if they are counted.
    pub(super) fn sent_counter(&self, hop: &NextHop) -> Option<String> {
        Some(Counter::Sent.name(&self.peer_at(hop)?.name))
    }
}

impl ConnectionTable {
    /// Adds the rules that count the copies from each peer.
    pub(super) fn count_arrivals(&mut self, content: &Content) {
        self.add_vip_set(COPIED, &content.copied, None);
        self.batch.chain(ARRIVALS);
        self.batch.rule("before-routing", |e| e.destination().in_set(COPIED).jump(ARRIVALS));
        for (number, peer) in content.counted.iter().enumerate() {
            let name = &format!("sender-{number}");
            let macs = peer.macs.iter().map(|mac| mac.0);
            self.add_set(Set { name, key: (TYPE_MAC, 6), ..Set::default() }, macs);
            let counter = Counter::Received.name(&peer.name);
            self.batch.counter(&counter);
            self.batch.rule(ARRIVALS, |e| {
                e.is_ethernet(true)
                    .source_mac()
                    .in_set(name)
                    .count_in(&counter)
                    .return_from_chain();
            });
        }
    }

    /// Adds the rules that count the copies to a holder. `vips` names the set of its VIPs.
    pub(super) fn count_copies(&mut self, content: &Content, holder: &PeerPath, vips: &str) {
        let Some(peer) = holder.hops.first().and_then(|hop| content.peer_at(hop)) else { return };
        let chain = &format!("{vips}-counts");
        self.batch.chain(chain);
        self.batch.rule(COPIES, |e| {
            e.destination().in_set(vips).destination().in_set(OWNED).jump(chain);
        });
        // A holder gets no copies of its own packets.
        self.batch.rule(chain, |e| {
            e.is_ethernet(true).source_mac().in_set(&format!("{vips}-senders")).return_from_chain();
        });
        let sent = Counter::Sent.name(&peer.name);
        self.batch.counter(&sent);
        self.batch.rule(chain, |e| _ = e.protocol(TCP).count_in(&sent));
    }

    /// Returns a chain that counts a packet which has just been copied, and applies `original`. It
    /// skips ICMP, which many firewalls drop on a path that works.
    pub(super) fn counting_chain(&mut self, counter: &str, original: Original) -> String {
        let chain = format!("{counter}-{original:?}").to_lowercase();
        if !self.batch.added.chains.contains(&chain) {
            let icmp = self.family().icmp;
            self.batch.counter(counter);
            self.batch.chain(&chain);
            self.batch
                .rule(&chain, |e| _ = e.meta(META_L4PROTO).differs(&[icmp]).count_in(counter));
            if original != Original::Continues {
                self.batch.rule(&chain, |e| e.finish_original(original));
            }
        }
        chain
    }
}
