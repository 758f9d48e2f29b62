//! The rules for connections through a gateway that another node still routes.
//!
//! Packets through a gateway do not contain its VIP. So the rules ask connection tracking: a packet
//! from the middle of a connection that is new to this host belongs to one that another node
//! routes. Only that node knows how it translates the addresses, so this host drops the packet once
//! it has passed it on.
//!
//! If several nodes may know the connection, the packet visits them in a fixed order. The last one
//! routes the packet itself.
//!
//! ```text
//!  TCP   by name. If nobody knew the connection, the other end resets it.
//!  UDP   by name, and the owner last: the first packet of a new flow looks like any other, and comes back to the owner.
//!  ICMP  errors about a connection that this host does not know: as TCP.
//! ```
//!
//! A former owner returns a new UDP flow before it looks for a route. So the flow needs neither its
//! uplink nor its daemon.
//!
//! UDP answers to a VIP may belong to a flow that another node translates, or to a service on this
//! host. So this host accepts them, and the others get copies, which they drop unless they
//! translate the flow.

use super::{
    ANSWERS, ConnectionTable, Content, Family, OWNED, Original, PACKET_HOST, PEERS, PRE_ROUTING,
    Routers, VIPS,
};
use crate::host::nftables::messages::{
    Expressions, FIN, META_PKTTYPE, REGISTER, RST, SYN, TCP, TRANSPORT,
};
use crate::host::nftables::nfta;
use crate::host::nftables::reader::Rules;

const UDP: u8 = 17;

// include/uapi/linux/netfilter.h
pub(super) const LOCAL_IN: u32 = 1;
pub(super) const FORWARD: u32 = 2;
/// Before packet filters, which may drop what they do not know.
pub(super) const BEFORE_FILTERS: i32 = -160;
/// After destination NAT.
const AFTER_REDIRECTS: i32 = -90;

// States of connection tracking, NF_CT_STATE_INVALID_BIT and NF_CT_STATE_BIT
// (nf_conntrack_common.h).
const INVALID: u32 = 1 << 0;
const NEW: u32 = 1 << 3;
// IPS_CONFIRMED: an earlier packet of the flow passed this host. IPS_DST_NAT: this host has just
// translated the destination.
const CONFIRMED: u32 = 1 << 3;
const REDIRECTED: u32 = 1 << 5;

// NFT_CT_STATE and NFT_CT_STATUS
const STATE: u32 = 0;
const STATUS: u32 = 2;

const ELSEWHERE: &str = "elsewhere";
const FROM_PEERS: &str = "from-peers";
const GATEWAYS: &str = "gateways";

/// Whether the kernel accepted a table only without the rules for gateways.
pub(super) fn lacks_rules(family: &Family, content: &Content, rules: &Rules) -> bool {
    let has_chain = rules.contains_key(&(family.number, ELSEWHERE.to_owned()));
    content.routers.has_vips_of(family) && !rules.is_empty() && !has_chain
}

impl ConnectionTable {
    /// Passes packets of routed connections on to the node that may know them.
    pub(super) fn add_gateway_rules(&mut self, content: &Content) {
        let family = self.family();
        if !content.routers.has_vips_of(family) {
            return;
        }
        for chain in [ELSEWHERE, FROM_PEERS] {
            self.batch.chain(chain);
        }
        self.batch.rule(ELSEWHERE, |e| e.comes_from_peer().goto(FROM_PEERS));
        let Routers { tcp, udp } = &content.routers;
        for (protocol, routers) in [(TCP, tcp), (UDP, udp), (family.icmp, tcp)] {
            let mut of_family = routers.iter().filter(|router| family.has_any(&router.path.vips));
            if let Some(first) = of_family.clone().next() {
                self.add_copy_rules(
                    ELSEWHERE,
                    &first.path,
                    |e| _ = e.protocol(protocol),
                    Original::Dropped,
                );
            }
            if let Some(next) = of_family.find(|router| router.is_after) {
                self.add_copy_rules(
                    FROM_PEERS,
                    &next.path,
                    |e| _ = e.protocol(protocol),
                    Original::Dropped,
                );
            }
        }
        self.return_new_flows(content);
        self.batch.base_chain("before-forwarding", FORWARD, BEFORE_FILTERS, None);
        self.accept_bridged("before-forwarding", content);
        // A table that outlives its daemon only returns packets, because another program may
        // serve the VIP here next.
        if content.expires.is_some() {
            self.batch
                .rule("before-forwarding", |e| e.begins_flow().comes_from_peer().goto(FROM_PEERS));
            return;
        }
        self.batch.rule("before-forwarding", |e| {
            e.continues_connection().conntrack_has(STATE, NEW).goto(ELSEWHERE)
        });
        // Only FIN, SYN and RST count, because other packets are also invalid if they do not fit a
        // connection that this host knows.
        self.batch.rule("before-forwarding", |e| {
            e.tcp_flags(FIN | SYN | RST).differs(&[0]).conntrack_has(STATE, INVALID).goto(ELSEWHERE)
        });
        self.batch.rule("before-forwarding", |e| e.begins_flow().goto(ELSEWHERE));
        for error in family.errors {
            self.batch.rule("before-forwarding", |e| {
                e.icmp(*error).conntrack_has(STATE, INVALID).goto(ELSEWHERE)
            });
        }
        self.add_udp_reply_rules(content);
    }

    /// Passes new UDP flows from a peer on before the routing decision, which fails without an
    /// uplink.
    fn return_new_flows(&mut self, content: &Content) {
        if !self.has_fib {
            return;
        }
        self.batch.base_chain("after-redirects", PRE_ROUTING, AFTER_REDIRECTS, None);
        self.accept_bridged("after-redirects", content);
        self.batch.rule("after-redirects", |e| {
            e.begins_flow().comes_from_peer().meta(META_PKTTYPE).equals(&[PACKET_HOST]);
            e.destination().not_in_set(VIPS).is_for_others().goto(FROM_PEERS);
        });
    }

    /// Adds the rules for UDP packets to a gateway's VIPs. Replies to translated flows arrive at
    /// the external VIP.
    fn add_udp_reply_rules(&mut self, content: &Content) {
        let routers = &content.routers.udp;
        let vips = routers.iter().flat_map(|router| &router.path.vips).copied().collect();
        self.add_vip_set(GATEWAYS, &vips, None);
        self.batch.base_chain("before-delivery", LOCAL_IN, BEFORE_FILTERS, None);
        self.batch.rule("before-delivery", |e| {
            e.protocol(UDP)
                .comes_from_peer()
                .destination()
                .in_set(GATEWAYS)
                .not_in_set(OWNED)
                .drop_packet()
        });
        let senders = routers.iter().flat_map(|router| &router.path.hops).map(|hop| hop.mac);
        self.accept_copies("before-delivery", GATEWAYS, senders);
        for router in routers {
            let is_unknown = |e: &mut Expressions<'_>| {
                e.protocol(UDP).conntrack_has(STATE, NEW).destination().in_set(GATEWAYS);
            };
            self.add_copy_rules("before-delivery", &router.path, is_unknown, Original::Continues);
        }
        // No program of this host waits for a reply that another node translates, so the kernel
        // would send "port unreachable".
        let family = self.family();
        let unreachable = if family.is_ipv4() { [3, 3] } else { [1, 4] };
        self.batch.rule(ANSWERS, |e| {
            e.source()
                .in_set(GATEWAYS)
                .protocol(family.icmp)
                .load(TRANSPORT, 0, 2, 0)
                .equals(&unreachable)
                .drop_packet()
        });
    }
}

impl Expressions<'_> {
    /// Loads these bits of the packet's state or status in connection tracking.
    fn conntrack_bits(&mut self, key: u32, bits: u32) -> &mut Self {
        self.numbers("ct", &[(nfta::CT_DREG, REGISTER), (nfta::CT_KEY, key)])
            .bits(&bits.to_ne_bytes(), &[0; 4])
    }

    /// Matches packets that have any of these bits in connection tracking.
    fn conntrack_has(&mut self, key: u32, bits: u32) -> &mut Self {
        self.conntrack_bits(key, bits).differs(&[0; 4])
    }

    /// Matches UDP packets of a flow that this host does not know.
    fn begins_flow(&mut self) -> &mut Self {
        self.protocol(UDP)
            .conntrack_has(STATE, NEW)
            .conntrack_bits(STATUS, CONFIRMED | REDIRECTED)
            .equals(&[0; 4])
    }

    /// Matches packets whose destination is no address of this host.
    pub(super) fn is_for_others(&mut self) -> &mut Self {
        // NFT_FIB_RESULT_ADDRTYPE and NFTA_FIB_F_DADDR.
        self.numbers(
            "fib",
            &[(nfta::FIB_DREG, REGISTER), (nfta::FIB_RESULT, 3), (nfta::FIB_FLAGS, 2)],
        );
        for kind in [libc::RTN_LOCAL, libc::RTN_ANYCAST] {
            self.differs(&u32::from(kind).to_ne_bytes());
        }
        self
    }

    pub(super) fn comes_from_peer(&mut self) -> &mut Self {
        self.is_ethernet(true).source_mac().in_set(PEERS)
    }
}
