//! The rules that keep a client's packet from looping between the nodes.
//!
//! The first node that gets a packet copies it to every node that may know its connection, so no
//! receiver needs to copy it again.
//!
//! A VIP with `attach: none` is no address of the host. If no program claims a packet for such a
//! VIP, a host that forwards would route the packet to the VIP's owner, directly or through its
//! default gateway. The rules drop the packet instead. Other routes for the VIP, such as one to a
//! container, keep working.

use super::routing::{BEFORE_FILTERS, FORWARD};
use super::{ConnectionTable, Content, OWNED, TYPE_MAC, UNATTACHED, octets};
use crate::host::nftables::messages::{Expressions, META_OIF, REGISTER, Set};
use rendezvip_wire::ethernet::MacAddr;

const ANNOUNCED: &str = "announced";
const UNCLAIMED: &str = "unclaimed";
const RETURNING: &str = "returning";

/// The ICMPv6 types of neighbour solicitations and advertisements.
const DISCOVERY: [u8; 2] = [135, 136];

// include/uapi/linux/netfilter/nf_tables.h
const NFTA_RT_DREG: u16 = 1;
const NFTA_RT_KEY: u16 = 2;
const NFT_RT_NEXTHOP4: u32 = 1;
const NFT_RT_NEXTHOP6: u32 = 2;

impl ConnectionTable {
    /// Ends the chain for packets that come from one of `senders` and go to a VIP in the set
    /// `vips`. The senders serve these VIPs or have connections of them, so they have passed the
    /// packet on to all other nodes that need it.
    pub(super) fn accept_copies(
        &mut self,
        chain: &str,
        vips: &str,
        senders: impl Iterator<Item = MacAddr>,
    ) {
        let name = &format!("{vips}-senders");
        self.add_set(Set { name, key: (TYPE_MAC, 6), ..Set::default() }, senders.map(|mac| mac.0));
        self.batch.rule(chain, |e| {
            e.is_ethernet(true).source_mac().in_set(name).destination().in_set(vips);
            e.was_forwarded().accept();
        });
        // A copy can have the TTL of a new packet by chance. The programs of a peer send only to
        // the owner.
        self.batch.rule(chain, |e| {
            e.is_ethernet(true).source_mac().in_set(name).destination().in_set(vips);
            e.destination().not_in_set(OWNED).accept();
        });
    }

    /// Drops neighbour discovery that a host has routed, which is invalid (RFC 4861, section
    /// 7.1). Neighbours send such packets to the VIP, and its owner routes them if the VIP is not
    /// attached. After a move there and back, two hosts would pass each one back and forth.
    pub(super) fn drop_routed_discovery(&mut self, chain: &str) {
        if self.family().is_ipv4() {
            return;
        }
        for kind in DISCOVERY {
            self.batch.rule(chain, |e| e.icmp(kind).ttl().differs(&[255]).drop_packet());
        }
    }

    /// Drops packets that this host would route back to the owner of their VIP.
    pub(super) fn drop_returning(&mut self, content: &Content) {
        let family = self.family();
        if !content.has_unattached(family) {
            return;
        }
        self.add_interface_vip_set(UNATTACHED, &content.unattached);
        self.batch.chain(RETURNING);
        self.batch
            .rule(RETURNING, |e| e.meta(META_OIF).next_hop(1).in_set(UNATTACHED).drop_packet());
        for gateway in &content.default_gateways {
            if gateway.is_ipv4() == family.is_ipv4() {
                self.batch
                    .rule(RETURNING, |e| e.next_hop(0).equals(&octets(*gateway)).drop_packet());
            }
        }

        self.batch.base_chain(UNCLAIMED, FORWARD, BEFORE_FILTERS - 1, None);
        self.accept_bridged(UNCLAIMED, content);
        self.batch.rule(UNCLAIMED, |e| e.destination().in_set(OWNED).goto(RETURNING));
        // kube-proxy claims only a Service's ports. The kernel would route other packets to a former
        // or a second owner, which routes them back.
        if family.has_any(&content.announced) {
            self.add_vip_set(ANNOUNCED, &content.announced, None);
            self.batch.rule(UNCLAIMED, |e| e.destination().in_set(ANNOUNCED).goto(RETURNING));
        }
        // A former owner has sent the owner a copy already.
        for number in 0..content.holders.len() {
            self.batch.rule(UNCLAIMED, |e| {
                e.continues_connection().destination().in_set(&format!("holder-{number}"));
                e.interface_and_vip().in_set(UNATTACHED).goto(RETURNING);
            });
        }
        // Only packets from peers are copies. Clients may use this host as their router to the
        // owner.
        self.batch.rule(UNCLAIMED, |e| {
            e.interface_and_vip().in_set(UNATTACHED).comes_from_peer().goto(RETURNING)
        });
    }
}

impl Expressions<'_> {
    /// Matches packets whose TTL is none of those that hosts give their own packets.
    pub(super) fn was_forwarded(&mut self) -> &mut Self {
        for ttl in [64, 128, 255] {
            self.ttl().differs(&[ttl]);
        }
        self
    }

    /// Loads the address of the neighbour to which the host routes the packet, `register_offset`
    /// words into the registers.
    pub(super) fn next_hop(&mut self, register_offset: u32) -> &mut Self {
        let key = if self.ip().is_ipv4() { NFT_RT_NEXTHOP4 } else { NFT_RT_NEXTHOP6 };
        self.numbers("rt", &[(NFTA_RT_DREG, REGISTER + register_offset), (NFTA_RT_KEY, key)])
    }
}
