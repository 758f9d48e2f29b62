//! Connections through a gateway that another node routes.
//!
//! In: the nodes that may route some. Out: rules of the tables. Not here: connections to VIPs (`connection_table`).
//!
//! Packets through a gateway do not contain its VIP. So the rules ask connection tracking: a packet from the middle of a connection that
//! is new to this host belongs to one that another node routes. Only that node knows how it translates the addresses, so this host drops
//! the packet once it has passed it on.
//!
//! If several nodes may know it, they ask each other in a fixed order. The last one routes the packet itself.
//!
//! ```text
//!  TCP   by name. If nobody knew the connection, the other end resets it.
//!  UDP   by name, and the owner last: the first packet of a new flow looks like any other, and comes back to the owner.
//!  ICMP  errors about a connection that this host does not know: as TCP.
//! ```
//!
//! A former owner returns a new UDP flow before it looks for a route. So the flow needs neither its uplink nor its daemon.
//!
//! UDP answers to a VIP may belong to a flow that another node translates, or to a service on this host. So this host accepts them, and
//! the others get copies, which they drop unless they translate the flow.

use super::super::nft_messages::{ACK, DROP, Expressions, GOTO, META_PKTTYPE, REGISTER, RST, SYN, TCP, TRANSPORT};
use super::super::nft_reader::Rules;
use super::super::nfta;
use super::{ANSWERS, ConnectionTable, Content, Family, IPV4, OWNED, PACKET_HOST, PEERS, PRE_ROUTING, Router, VIPS};

const UDP: u8 = 17;

// include/uapi/linux/netfilter.h
const LOCAL_IN: u32 = 1;
pub(super) const FORWARD: u32 = 2;
/// Before packet filters, which may drop what they do not know.
pub(super) const BEFORE_FILTERS: i32 = -160;
/// After destination NAT.
const AFTER_REDIRECTS: i32 = -90;

/// The flag of a TCP segment that ends a connection (RFC 9293).
const FIN: u8 = 0x01;
// States of connection tracking, NF_CT_STATE_INVALID_BIT and NF_CT_STATE_BIT (nf_conntrack_common.h).
const INVALID: u32 = 1 << 0;
const NEW: u32 = 1 << 3;
// IPS_CONFIRMED: an earlier packet of the flow passed this host. IPS_DST_NAT: this host has just translated the destination.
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
    let mut vips = content.routers.iter().flatten().flat_map(|router| &router.reached.vips);
    vips.any(|vip| family.has(*vip)) && !rules.is_empty() && !rules.contains_key(&(family.number, ELSEWHERE.to_owned()))
}

impl ConnectionTable {
    /// Passes packets of routed connections on to the node that may know them.
    pub(super) fn routing(&mut self, content: &Content) {
        let family = self.family();
        let is_its = |router: &&Router| router.reached.vips.iter().any(|vip| family.has(*vip));
        if !content.routers.iter().flatten().any(|router| is_its(&router)) {
            return;
        }
        for chain in [ELSEWHERE, FROM_PEERS] {
            self.batch.chain(chain);
        }
        self.batch.rule(ELSEWHERE, |e| e.comes_from_peer().verdict(GOTO, Some(FROM_PEERS)));
        let [tcp, udp] = &content.routers;
        for (protocol, routers) in [(TCP, tcp), (UDP, udp), (family.icmp, tcp)] {
            let mut its = routers.iter().filter(is_its);
            if let Some(first) = its.clone().next() {
                self.copies_to(ELSEWHERE, &first.reached, |e| _ = e.protocol(protocol), Some(DROP));
            }
            if let Some(next) = its.find(|router| router.is_after) {
                self.copies_to(FROM_PEERS, &next.reached, |e| _ = e.protocol(protocol), Some(DROP));
            }
        }
        self.return_new_flows(content);
        self.batch.base_chain("before-forwarding", FORWARD, BEFORE_FILTERS, None);
        self.accept_bridged("before-forwarding", content);
        // A table that outlives its daemon only returns packets: this host may be the owner again under an earlier release.
        if content.expires.is_some() {
            self.batch.rule("before-forwarding", |e| e.begins_flow().comes_from_peer().verdict(GOTO, Some(FROM_PEERS)));
            return;
        }
        let mut ask = |matches: &dyn Fn(&mut Expressions<'_>)| {
            self.batch.rule("before-forwarding", |e| {
                matches(e);
                e.verdict(GOTO, Some(ELSEWHERE));
            });
        };
        ask(&|e| _ = e.tcp_flags(SYN | ACK, SYN, false).tracking(STATE, NEW, true));
        // Other packets are also invalid if they do not fit a connection that this host knows.
        ask(&|e| _ = e.tcp_flags(FIN | SYN | RST, 0, false).tracking(STATE, INVALID, true));
        ask(&|e| _ = e.begins_flow());
        for error in family.errors {
            ask(&|e| _ = e.icmp(*error).tracking(STATE, INVALID, true));
        }
        self.answers_to_gateways(content);
    }

    /// Passes new UDP flows from a peer on before the routing decision, which fails without an uplink.
    fn return_new_flows(&mut self, content: &Content) {
        if !self.has_fib {
            return;
        }
        self.batch.base_chain("after-redirects", PRE_ROUTING, AFTER_REDIRECTS, None);
        self.accept_bridged("after-redirects", content);
        self.batch.rule("after-redirects", |e| {
            e.begins_flow().comes_from_peer().meta(META_PKTTYPE).equals(&[PACKET_HOST]);
            e.destination().not_in_set(VIPS).is_for_others().verdict(GOTO, Some(FROM_PEERS));
        });
    }

    /// UDP packets for a gateway's VIPs. The outside one is where answers to translated flows arrive.
    fn answers_to_gateways(&mut self, content: &Content) {
        let [_, routers] = &content.routers;
        let vips = routers.iter().flat_map(|router| &router.reached.vips).copied().collect();
        self.vips(GATEWAYS, &vips, None);
        self.batch.base_chain("before-delivery", LOCAL_IN, BEFORE_FILTERS, None);
        self.batch.rule("before-delivery", |e| {
            e.protocol(UDP).comes_from_peer().destination().in_set(GATEWAYS).not_in_set(OWNED).verdict(DROP, None)
        });
        let senders = routers.iter().flat_map(|router| &router.reached.hops).map(|hop| hop.mac);
        self.accept_copies("before-delivery", GATEWAYS, senders);
        for router in routers {
            let is_unknown = |e: &mut Expressions<'_>| {
                e.protocol(UDP).tracking(STATE, NEW, true).destination().in_set(GATEWAYS);
            };
            self.copies_to("before-delivery", &router.reached, is_unknown, None);
        }
        // No program of this host waits for such an answer, and the kernel would tell the sender so.
        let family = self.family();
        let unreachable = if family.number == IPV4.number { [3, 3] } else { [1, 4] };
        self.batch.rule(ANSWERS, |e| {
            e.source()
                .in_set(GATEWAYS)
                .protocol(family.icmp)
                .load(TRANSPORT, 0, 2, 0)
                .equals(&unreachable)
                .verdict(DROP, None)
        });
    }
}

impl Expressions<'_> {
    /// Matches packets of which connection tracking has one of these bits, or none.
    fn tracking(&mut self, key: u32, bits: u32, has_any: bool) -> &mut Self {
        let bits = bits.to_ne_bytes();
        self.numbers("ct", &[(nfta::CT_DREG, REGISTER), (nfta::CT_KEY, key)])
            .bits(&bits, &[0; 4])
            .compare(u32::from(has_any), &[0; 4])
    }

    /// Matches UDP packets of a flow that this host does not know.
    fn begins_flow(&mut self) -> &mut Self {
        self.protocol(UDP).tracking(STATE, NEW, true).tracking(STATUS, CONFIRMED | REDIRECTED, false)
    }

    /// Matches packets whose destination is no address of this host.
    fn is_for_others(&mut self) -> &mut Self {
        // NFT_FIB_RESULT_ADDRTYPE and NFTA_FIB_F_DADDR.
        self.numbers("fib", &[(nfta::FIB_DREG, REGISTER), (nfta::FIB_RESULT, 3), (nfta::FIB_FLAGS, 2)]);
        for kind in [libc::RTN_LOCAL, libc::RTN_ANYCAST] {
            self.differs(&u32::from(kind).to_ne_bytes());
        }
        self
    }

    pub(super) fn comes_from_peer(&mut self) -> &mut Self {
        self.is_ethernet(true).source_mac().in_set(PEERS)
    }
}
