//! The rules that reset a connection only if no node knows it.
//!
//! A host that gets a packet of a connection that it does not know answers with a reset without
//! ACK. If other nodes got the packet as well, one of them may know the connection. So a host sends
//! its resets to the owner of the VIP, and the owner notes them. It resets the client once each
//! node that gets copies has reset the connection, and its own kernel as well.

use std::time::Duration;

use super::routing::{BEFORE_FILTERS, LOCAL_IN};
use super::spread::{BucketKey, Client};
use super::{
    BEFORE_CONNTRACK, ConnectionTable, Content, LOCAL_CONNECTIONS, LOOPBACK, NOT_HERE, NextHop,
    OWNED, PRE_ROUTING, Spread, UNATTACHED, VIPS,
};
use crate::host::nftables::messages::{Expressions, META_IIF, META_OIF, NETWORK, REGISTER};
use crate::host::nftables::nfta;

/// How long the reset of one node waits for those of the others. A client repeats its packet after
/// 200 ms at the earliest.
const AGREEMENT_TIMEOUT: Duration = Duration::from_millis(100);
/// TTL of a reset on its way to the owner. No node forwards it to the client.
const TTL_TO_OWNER: u8 = 1;
/// TTL of a reset that the owner sends on, before the kernel counts it down.
const TTL_TO_CLIENT: u8 = 64;

const NFT_REJECT_TCP_RST: u32 = 1;

const RESET_BEFORE: &str = "reset-before";
const WITHOUT_ADDRESS: &str = "without-address";
const RESETS: &str = "resets";
const PEERS_RESETS: &str = "peers-resets";
const AGREED: &str = "agreed";
/// Connections that this host does not know; `unknown-1` and so on are those of other nodes.
const UNKNOWN: &str = "unknown-0";

/// The name of the set with the connections that a node has just reset.
fn unknown_set(node: usize) -> String {
    format!("unknown-{node}")
}

impl ConnectionTable {
    /// Adds the rule that catches the resets that other nodes send to the owner.
    pub(super) fn catch_peer_resets(&mut self) {
        self.batch.chain(PEERS_RESETS);
        self.batch.rule("before-routing", |e| {
            // Resets from this host's kernel to its own programs arrive on `lo`.
            e.meta(META_IIF).differs(&LOOPBACK.to_ne_bytes()).resets_unknown_connection();
            e.source().in_set(OWNED).goto(PEERS_RESETS);
        });
    }

    /// Adds the rule that catches the resets of this host's kernel.
    pub(super) fn catch_own_resets(&mut self, chain: &str) {
        self.batch.rule(chain, |e| {
            // This host's own programs and containers get the reset: no other node can answer them.
            e.resets_unknown_connection().meta(META_OIF).differs(&LOOPBACK.to_ne_bytes());
            e.goto(RESETS);
        });
    }

    /// Adds the rules that keep a connection from this host's firewall and sockets once the kernel
    /// has reset it. They agree to a reset in the kernel's place. They follow the routing decision,
    /// because conntrackd may still teach this host a connection that it translates.
    fn repeat_own_resets(&mut self, content: &Content, spread: &[(usize, &Spread)]) {
        if content.holders.is_empty() || content.owned.is_empty() {
            return;
        }
        self.batch.base_chain(RESET_BEFORE, LOCAL_IN, BEFORE_FILTERS, None);
        // Some buckets have no other node whose reset could go to the client.
        for (number, _) in spread {
            let vips = format!("spread-{number}-vips");
            self.batch.rule(RESET_BEFORE, |e| e.destination().in_set(&vips).accept());
        }
        self.batch.rule(RESET_BEFORE, |e| {
            e.destination().in_set(OWNED).continues_connection().request_key().in_set(NOT_HERE);
            e.request_key().remember_in(NOT_HERE).request_key().remember_in(UNKNOWN).drop_packet();
        });
    }

    /// Adds the rules that reset the owner's copies once a VIP has left a host without a daemon.
    /// The owner does not learn of that, so it still waits for this host's resets.
    pub(super) fn reset_without_address(&mut self, content: &Content) {
        let has_unattached = content.has_unattached(self.family());
        self.batch.base_chain(WITHOUT_ADDRESS, PRE_ROUTING, BEFORE_CONNTRACK - 1, None);
        self.batch.rule(WITHOUT_ADDRESS, |e| e.destination().not_in_set(VIPS).accept());
        self.accept_bridged(WITHOUT_ADDRESS, content);
        if has_unattached {
            self.batch.rule(WITHOUT_ADDRESS, |e| e.interface_and_vip().in_set(UNATTACHED).accept());
        }
        for hop in content.owners.iter().flat_map(|owner| &owner.hops) {
            self.batch.rule(WITHOUT_ADDRESS, |e| {
                e.is_ethernet(true).source_mac().equals(&hop.mac.0);
                e.continues_connection().is_for_others();
                e.numbers("reject", &[(nfta::REJECT_TYPE, NFT_REJECT_TCP_RST)]);
            });
        }
    }

    /// Decides about resets for connections that a host does not know, its own and those of peers.
    pub(super) fn add_reset_rules(&mut self, content: &Content, spread: &[(usize, &Spread)]) {
        // Each node has a set of the connections that it has reset. Node 0 is this host, which
        // needs no next hop.
        let holders = content.holders.iter().map(|holder| holder.hops.clone());
        let mut nodes: Vec<Vec<NextHop>> = std::iter::once(Vec::new()).chain(holders).collect();
        for hop in spread.iter().flat_map(|(_, spread)| spread.servers()).flatten() {
            if nodes.iter().all(|hops| !hops.contains(&hop)) {
                nodes.push(vec![hop]);
            }
        }
        for node in 0..nodes.len() {
            self.add_connection_set(&unknown_set(node), AGREEMENT_TIMEOUT);
        }
        for chain in [AGREED, RESETS] {
            self.batch.chain(chain);
        }

        // A table that only prevents loops must also load where the kernel cannot copy packets.
        let has_connections = self.family().has_any(&content.vips) || !spread.is_empty();
        self.record_peer_resets(&nodes, has_connections);
        self.add_agreement_rules(content, spread, &nodes);
        self.send_resets_to_owners(content);
        self.repeat_own_resets(content, spread);
    }

    /// Adds the rules that record a peer's reset, and forward it to the client once all nodes
    /// agree.
    fn record_peer_resets(&mut self, nodes: &[Vec<NextHop>], has_connections: bool) {
        for (node, hops) in nodes.iter().enumerate() {
            for hop in hops {
                self.batch.rule(PEERS_RESETS, |e| {
                    e.is_ethernet(true)
                        .source_mac()
                        .equals(&hop.mac.0)
                        .reply_key()
                        .remember_in(&unknown_set(node));
                });
            }
        }
        self.batch.rule(PEERS_RESETS, |e| e.jump(AGREED));
        if self.rewrites && has_connections {
            self.batch.rule(PEERS_RESETS, |e| _ = e.set_ttl(TTL_TO_CLIENT).destination().copy());
        }
        self.batch.rule(PEERS_RESETS, |e| e.drop_packet());
    }

    /// Adds the rules that drop a reset until every node that may know the connection has sent one.
    fn add_agreement_rules(
        &mut self,
        content: &Content,
        spread: &[(usize, &Spread)],
        nodes: &[Vec<NextHop>],
    ) {
        for (number, spread) in spread {
            let chain = format!("agreed-{number}");
            self.batch.chain(&chain);
            self.batch
                .rule(AGREED, |e| e.source().in_set(&format!("spread-{number}-vips")).goto(&chain));
            for (node, hops) in nodes.iter().enumerate() {
                let is_node = |hop: Option<NextHop>| match hop {
                    Some(hop) => hops.contains(&hop),
                    None => node == 0,
                };
                let buckets =
                    (0..spread.to.len()).filter(|bucket| spread.of_bucket(*bucket).any(is_node));
                let Some(buckets) = self.add_bucket_set(buckets) else { continue };
                self.batch.rule(&chain, |e| {
                    e.bucket(BucketKey { client: Client::Destination, by_port: spread.by_port })
                        .in_anonymous_set(buckets)
                        .reply_key()
                        .not_in_set(&unknown_set(node))
                        .drop_packet()
                });
            }
        }
        self.batch.rule(AGREED, |e| e.reply_key().not_in_set(UNKNOWN).drop_packet());
        for number in 0..content.holders.len() {
            self.batch.rule(AGREED, |e| {
                e.source()
                    .in_set(&format!("holder-{number}"))
                    .reply_key()
                    .not_in_set(&unknown_set(number + 1))
                    .drop_packet()
            });
        }
    }

    /// Adds the rules that send this host's resets to the VIP's owner, or record them if this node
    /// is the owner.
    fn send_resets_to_owners(&mut self, content: &Content) {
        let family = self.family();
        let rewrites = self.rewrites;
        // The copy to the owner comes through this chain, too.
        self.batch.rule(RESETS, |e| e.ttl().equals(&[TTL_TO_OWNER]).accept());
        for (number, owner) in content.owners.iter().enumerate() {
            let vips = format!("owner-{number}");
            self.add_vip_set(&vips, &owner.vips, None);
            let Some(hop) = owner.hops.first() else { continue };
            self.batch.rule(RESETS, |e| {
                e.source();
                e.in_set(&vips);
                if rewrites {
                    e.set_ttl(TTL_TO_OWNER);
                    e.copy_to(family.address_of(hop));
                }
                e.drop_packet();
            });
        }
        self.batch.rule(RESETS, |e| e.source().not_in_set(OWNED).drop_packet());
        self.batch.rule(RESETS, |e| _ = e.reply_key().remember_in(UNKNOWN));
        self.batch.rule(RESETS, |e| _ = e.reply_key().remember_in(NOT_HERE));
        // The kernel has forgotten the connection, so its next packet goes to the other nodes as
        // well.
        self.batch.rule(RESETS, |e| _ = e.reply_key().forget_in(LOCAL_CONNECTIONS));
        self.batch.rule(RESETS, |e| e.jump(AGREED));
        self.batch.rule(RESETS, |e| e.accept());
    }
}

impl Expressions<'_> {
    fn set_ttl(&mut self, ttl: u8) -> &mut Self {
        let family = self.ip();
        self.constant(&[ttl]).expression("payload", |w| {
            w.put_be32(nfta::PAYLOAD_BASE, NETWORK);
            w.put_be32(nfta::PAYLOAD_OFFSET, family.ttl);
            w.put_be32(nfta::PAYLOAD_LEN, 1);
            w.put_be32(nfta::PAYLOAD_SREG, REGISTER);
            if family.is_ipv4() {
                w.put_be32(nfta::PAYLOAD_CSUM_TYPE, 1); // NFT_PAYLOAD_CSUM_INET
                w.put_be32(nfta::PAYLOAD_CSUM_OFFSET, 10); // the offset of the header's checksum
            }
        })
    }
}
