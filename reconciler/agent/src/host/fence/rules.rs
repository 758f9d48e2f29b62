//! Builds the sets, chains and rules of the fence, as the messages of one transaction. `Fence`
//! sends them to the kernel.
//!
//! ```text
//!  egress-IF    a frame that claims a VIP: accepted while the node holds the VIP and the lease lasts, else dropped
//!  ingress-IF   a packet that opens a connection to a held VIP: dropped once the lease is over, as another node may have
//!               the VIP by then. Open connections continue.
//!  egress-IF    the same for one that opens a connection from a held VIP: a daemon that hangs does not change the source address. Not on
//!               kernels without egress hooks.
//! ```
//!
//! A kernel without egress hooks ([`Coverage::OwnFrames`]) gets the first chain in another form.
//! Three tables share the lease:
//!
//! ```text
//!  arp, inet    output: claims of the kernel itself, by the same rules
//!  netdev       ingress of `lo`: claims of the daemon, which sends all its frames there. What the rules accept, they forward
//!               to the interface that the frame's mark names
//! ```

pub(crate) mod leases;
pub(crate) mod slots;
pub(crate) mod virtual_macs;

use std::net::Ipv6Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::host::netlink::device::Device;
use crate::host::nftables::messages::{
    DELCHAIN, DELRULE, Expressions, LINK, META_MARK, NETWORK, NEWSETELEM, REGISTER, Set, TRANSPORT,
    TYPE_INTEGER, Transaction, put_key,
};
use crate::host::nftables::names::FENCE;
use crate::host::nftables::nfta;
use leases::Lease;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

// Families of tables (include/uapi/linux/netfilter.h).
const FAMILY_INET: u8 = 1;
pub(crate) const FAMILY_ARP: u8 = 3;
pub(crate) const FAMILY_NETDEV: u8 = 5;

/// The outgoing frames that pass the fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Coverage {
    /// All frames, by the egress hook of each interface (Linux 5.16).
    AllFrames,
    /// The kernel's frames, by the output hooks of the families arp and inet, and those of the
    /// daemon, by the ingress hook of `lo`. Other programs' packet sockets are free.
    OwnFrames,
}

impl Coverage {
    /// Families of the tables that this needs.
    pub(crate) const fn families(self) -> &'static [u8] {
        match self {
            Self::AllFrames => &[FAMILY_NETDEV],
            Self::OwnFrames => &[FAMILY_NETDEV, FAMILY_ARP, FAMILY_INET],
        }
    }
}

/// How rules name the bytes of a frame that they rewrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rewrite {
    /// By their offset in the frame, as rules read them.
    ByFrame,
    /// By their offset in their own header. Linux 7.3 lets no rule write beyond the header that it
    /// names.
    ByHeader,
}

/// Whether a family's table has sets for IPv4 or for IPv6 addresses.
pub(crate) const fn has_sets_of(family: u8, ipv4: bool) -> bool {
    match family {
        FAMILY_ARP => ipv4,
        FAMILY_INET => !ipv4,
        _ => true,
    }
}

/// The sets that a family's table has out of a pair for IPv4 and IPv6. The flag is true for the
/// IPv4 set.
pub(crate) fn sets_of(family: u8, [ipv4, ipv6]: [&str; 2]) -> impl Iterator<Item = (&str, bool)> {
    [(ipv4, true), (ipv6, false)]
        .into_iter()
        .filter(move |(_, is_ipv4)| has_sets_of(family, *is_ipv4))
}

/// Mark of a frame that the daemon sends over `lo`. Its lower part is the index of the interface to
/// forward it to.
const OWN_FRAME: u32 = 0x7600_0000;
const OWN_FRAME_MASK: u32 = 0xff00_0000;

/// The mark that brings a frame from `lo` to this interface. None if the index does not fit.
pub(crate) const fn mark_of(interface: u32) -> Option<u32> {
    if interface & OWN_FRAME_MASK == 0 { Some(OWN_FRAME | interface) } else { None }
}

// Names of the sets.
const GUARDED4: &str = "guarded4";
const GUARDED6: &str = "guarded6";
pub(crate) const GUARDED: [&str; 2] = [GUARDED4, GUARDED6];
const HELD4: &str = "held4";
const HELD6: &str = "held6";
pub(crate) const HELD: [&str; 2] = [HELD4, HELD6];
/// VIPs that may be served without a majority.
const MAY_BE_ALONE4: &str = "loose4";
const MAY_BE_ALONE6: &str = "loose6";
pub(crate) const MAY_BE_ALONE: [&str; 2] = [MAY_BE_ALONE4, MAY_BE_ALONE6];

/// Number of nft's type for IPv4 addresses.
const TYPE_IPV4: u32 = 7;
/// Maximum number of VIPs in a repository. A set of known size gets its hash table at once (0.7
/// MiB). A growing set took 40 ms instead of 5 ms for 10,000 elements, and the lease cannot be
/// renewed meanwhile.
const MAX_VIPS: u32 = 65_536;

/// Chains for ARP, for neighbour discovery, and for packets that open a connection. Their names
/// must not be keywords of nft's language. Otherwise nft could not load a saved ruleset
/// (`nft list ruleset > /etc/nftables.conf`), and the host would boot without a firewall.
const ARP: &str = "arp-frames";
const ND: &str = "nd-frames";
const OPENINGS: &str = "openings";
const OWN_OPENINGS: &str = "own-openings";
/// Chains of a kernel without egress hooks: the kernel's own frames, its solicitations, and the
/// frames of the daemon.
const KERNEL_FRAMES: &str = "kernel-frames";
const SOLICITATIONS: &str = "solicitations";
const LOOPBACK_FRAMES: &str = "loopback-frames";
const DAEMON_FRAMES: &str = "daemon-frames";
/// Prefix of an egress chain's name, before the name of its interface.
const EGRESS: &str = "egress-";
/// Prefix of an ingress chain's name, before the name of its interface.
const INGRESS: &str = "ingress-";

/// Maximum number of elements in one attribute, which ends at 64 KiB.
pub(crate) const MAX_ELEMENTS: usize = 800;

/// Purpose of a message in a transaction, named when the kernel refuses it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    Table,
    Set,
    Chain(usize),
    Rule,
    /// A rule that the fence needs only to rewrite frames.
    Rewrite,
    /// A chain or rule that the fence needs only to renew leases by frames.
    Renewal,
    Elements,
    Lease,
}

/// User data that nft stores for `typeof @ll,OFFSET,LENGTH` or `@nh`: a key in network byte order,
/// and the expression that looks it up. The fence matches frames by raw offsets, which nft treats
/// as integers. It refuses to load a set of addresses for them.
fn address_udata(family: u8, offset: u32, length: u32) -> Vec<u8> {
    let mut udata = vec![0, 4, 2, 0, 0, 0, 3, 38, 0, 4, 7, 0, 0, 0, 1, 30];
    // PROTO_BASE_LL_HDR or PROTO_BASE_NETWORK_HDR.
    let (header, offset) = if family == FAMILY_NETDEV { (1, offset) } else { (2, offset - PACKET) };
    // Attributes of a payload expression: description, type, base, offset and length in bits.
    for (kind, value) in [(0, 0), (1, 0), (2, header), (3, offset * 8), (4, length * 8)] {
        udata.extend([kind, 4]);
        udata.extend(u32::to_ne_bytes(value));
    }
    udata
}

/// The key type and the user data of a set of IPv4 addresses. Only in the family arp does nft know
/// the sender's address by name.
fn ipv4_key(family: u8) -> (u32, Vec<u8>) {
    if family == FAMILY_ARP {
        (TYPE_IPV4, Vec::new())
    } else {
        (TYPE_INTEGER, address_udata(family, ARP_SENDER, 4))
    }
}

/// User data with the VIP as a comment (NFTNL_UDATA_SET_ELEM_COMMENT), because `nft list` prints
/// the key as a number.
fn comment_udata(vip: Vip) -> Vec<u8> {
    let comment = vip.to_string();
    let mut udata = vec![0, comment.len() as u8 + 1];
    udata.extend(comment.as_bytes());
    udata.push(0);
    udata
}

/// Name of an interface's chain. Chain names allow fewer characters than interface names, so any
/// other byte becomes `/` and its hexadecimal number. No interface has a slash in its name.
fn chain_name(prefix: &str, interface: &InterfaceName) -> String {
    let mut chain = prefix.to_owned();
    for byte in interface.as_str().bytes() {
        match byte {
            b'-' | b'_' | b'.' | b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => chain.push(byte.into()),
            _ => chain += &format!("/{byte:02x}"),
        }
    }
    chain
}

/// Interface of an egress chain. Release e5d2ed3 wrote the interface's name without escapes.
pub(crate) fn interface_of_chain(chain: &str) -> Option<InterfaceName> {
    let mut parts = chain.strip_prefix(EGRESS)?.split('/');
    let mut name = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (byte, rest) = part.split_at_checked(2)?;
        name.push(u8::from_str_radix(byte, 16).ok()?);
        name.extend(rest.bytes());
    }
    InterfaceName::new(&String::from_utf8(name).ok()?).ok()
}

/// The messages of one transaction.
#[derive(Debug)]
pub(crate) struct Batch {
    pub transaction: Transaction,
    /// The purpose of each command.
    pub steps: Vec<Step>,
    /// The frames that the rules are for.
    pub coverage: Coverage,
    /// How rules rewrite frames, if they may.
    pub rewrites: Option<Rewrite>,
    /// When the kernel stops guarding VIPs by itself. Only a daemon that stops sets this.
    pub expires: Option<Duration>,
    /// The quorum's lease and the self-granted one.
    pub leases: [Lease; 2],
}

/// The header of nfnetlink in a request to a family's tables.
pub(crate) const fn header(family: u8) -> [u8; 4] {
    [family, 0, 0, 0]
}

impl Batch {
    /// An empty batch for a kernel with egress hooks.
    pub(crate) fn new() -> Self {
        Self {
            transaction: Transaction::new(FENCE.live, FAMILY_NETDEV),
            steps: Vec::with_capacity(64),
            coverage: Coverage::AllFrames,
            rewrites: Some(Rewrite::ByFrame),
            expires: None,
            leases: Lease::INTERVALS,
        }
    }

    pub(crate) fn start(&mut self, sequence: u32) {
        self.steps.clear();
        self.transaction.begin(sequence);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Adds the same commands for each table.
    fn in_each_table(&mut self, mut write: impl FnMut(&mut Self)) {
        for family in self.coverage.families() {
            self.transaction.family = *family;
            write(self);
        }
        self.transaction.family = FAMILY_NETDEV;
    }

    /// The transaction, for a command with this purpose.
    fn for_step(&mut self, step: Step) -> &mut Transaction {
        self.steps.push(step);
        &mut self.transaction
    }

    /// Deletes the tables with this name, if there are any.
    pub(crate) fn remove_tables(&mut self, name: &'static str) {
        self.in_each_table(|batch| {
            batch.steps.extend([Step::Table; 2]);
            batch.transaction.remove_table(name);
        });
    }

    /// Adds the empty tables: their sets, and the chains that all interfaces share.
    pub(crate) fn skeleton(&mut self, flags: u32) {
        self.in_each_table(|batch| batch.for_step(Step::Table).table(flags));
        self.in_each_table(|batch| {
            let family = batch.transaction.family;
            if has_sets_of(family, true) {
                let (kind, user_data) = ipv4_key(family);
                for name in [GUARDED4, HELD4, MAY_BE_ALONE4] {
                    batch.set(name, 0, (kind, 4), &user_data);
                }
            }
            if has_sets_of(family, false) {
                for name in [GUARDED6, HELD6, MAY_BE_ALONE6] {
                    batch.set(name, 0, (TYPE_INTEGER, 16), &address_udata(family, ND_TARGET, 16));
                }
            }
            batch.lease_skeleton();
            batch.mac_skeleton();
            match family {
                FAMILY_ARP => batch.kernel_arp(),
                FAMILY_INET => batch.kernel_nd(),
                _ => batch.shared_chains(),
            }
        });
    }

    fn set(&mut self, name: &str, flags: u32, key: (u32, u32), user_data: &[u8]) {
        let expires = if GUARDED.contains(&name) { self.expires } else { None };
        // One transaction may hold both the old elements and their replacements.
        let size = if flags == 0 && expires.is_none() { Some(2 * MAX_VIPS) } else { None };
        self.for_step(Step::Set).set(&Set { name, flags, key, size, expires, user_data });
    }

    /// Adds or deletes addresses in a pair of sets, one for IPv4 and one for IPv6, in pieces that
    /// fit an attribute.
    pub(crate) fn elements<'a>(
        &mut self,
        message: u16,
        sets: [&str; 2],
        vips: impl Iterator<Item = &'a Vip> + Clone,
    ) {
        self.in_each_table(|batch| batch.elements_of_table(message, sets, vips.clone()));
    }

    fn elements_of_table<'a>(
        &mut self,
        message: u16,
        sets: [&str; 2],
        vips: impl Iterator<Item = &'a Vip> + Clone,
    ) {
        let family = self.transaction.family;
        for (set, ipv4) in sets_of(family, sets) {
            let mut rest = vips.clone().filter(|vip| vip.is_ipv4() == ipv4).peekable();
            while rest.peek().is_some() {
                self.for_step(Step::Elements).command(message, |w| {
                    w.put_str(nfta::SET_ELEM_LIST_SET, set);
                    w.nest(nfta::SET_ELEM_LIST_ELEMENTS, |w| {
                        for vip in rest.by_ref().take(MAX_ELEMENTS) {
                            w.nest(nfta::LIST_ELEM, |w| {
                                put_key(w, vip.address());
                                if message == NEWSETELEM {
                                    w.put(nfta::SET_ELEM_USERDATA, &comment_udata(*vip));
                                }
                            });
                        }
                    });
                });
            }
        }
    }

    /// Ends these leases in the table of one family. With `flags`, this process becomes its owner
    /// first.
    pub(crate) fn close_table(&mut self, family: u8, flags: Option<u32>, leases: &[&str]) {
        self.transaction.family = family;
        if let Some(flags) = flags {
            self.for_step(Step::Table).table(flags);
        }
        for lease in leases {
            self.empty_lease_set(lease);
        }
        self.transaction.family = FAMILY_NETDEV;
    }

    /// Replaces all rules that depend on the length of a lease's slots.
    pub(crate) fn replace_lease_rules(&mut self, interfaces: &[Device]) {
        self.shared_chains();
        for interface in interfaces {
            self.replace_egress_rules(interface);
        }
    }

    /// Adds the chains of an interface. `index` is its position in the list of interfaces.
    pub(crate) fn interface_chains(&mut self, index: usize, interface: &Device) {
        let device = Some(interface.name.as_str());
        let ingress = chain_name(INGRESS, &interface.name);
        self.for_step(Step::Chain(index)).base_chain(&ingress, NETDEV_INGRESS, 0, device);
        if self.coverage == Coverage::AllFrames {
            self.for_step(Step::Chain(index)).base_chain(
                &chain_name(EGRESS, &interface.name),
                NETDEV_EGRESS,
                0,
                device,
            );
        }
        self.accept_macs(&ingress);
        self.rule(&ingress, |e| e.opens_connection().goto(OPENINGS));
        if self.coverage == Coverage::AllFrames {
            self.egress_rules(interface);
        }
    }

    /// Adds a chain, or empties it if it exists.
    fn chain(&mut self, name: &str) {
        self.for_step(Step::Rule).chain(name);
        self.delete_rules(name);
    }

    /// Replaces the rules in shared chains that name an interface. Only a kernel without egress
    /// hooks has such rules.
    pub(crate) fn interface_rules(&mut self, interfaces: &[Device]) {
        if self.coverage == Coverage::AllFrames {
            return;
        }
        self.delete_rules(DAEMON_FRAMES);
        self.guard_macs(DAEMON_FRAMES);
        for (kind, chain) in [(FrameKind::Arp, ARP), (FrameKind::Nd, ND)] {
            self.rule(DAEMON_FRAMES, |e| e.is(kind).jump(chain));
        }
        for interface in interfaces {
            let Some(mark) = mark_of(interface.index) else { continue };
            // Nothing else may leave `lo`.
            for kind in [FrameKind::Arp, FrameKind::Nd, FrameKind::Icmp] {
                self.rule(DAEMON_FRAMES, |e| {
                    e.meta(META_MARK)
                        .equals(&mark.to_ne_bytes())
                        .is(kind)
                        .constant(&interface.index.to_ne_bytes())
                        .numbers("fwd", &[(nfta::FWD_SREG_DEV, REGISTER)]);
                });
            }
        }
        self.transaction.family = FAMILY_INET;
        self.delete_rules(SOLICITATIONS);
        for interface in interfaces {
            self.solicitation_rules(SOLICITATIONS, interface);
        }
        self.transaction.family = FAMILY_NETDEV;
    }

    /// Replaces the rules that contain the interface's own address.
    pub(crate) fn replace_egress_rules(&mut self, interface: &Device) {
        if self.coverage == Coverage::AllFrames {
            self.delete_rules(&chain_name(EGRESS, &interface.name));
            self.egress_rules(interface);
        }
    }

    /// Deletes the chains of an interface.
    pub(crate) fn delete_interface_chains(&mut self, interface: &Device) {
        let prefixes =
            if self.coverage == Coverage::AllFrames { &[INGRESS, EGRESS][..] } else { &[INGRESS] };
        for prefix in prefixes {
            let chain = chain_name(prefix, &interface.name);
            self.delete_rules(&chain);
            self.for_step(Step::Rule).command(DELCHAIN, |w| w.put_str(nfta::CHAIN_NAME, &chain));
        }
    }

    fn delete_rules(&mut self, chain: &str) {
        self.for_step(Step::Rule).command(DELRULE, |w| w.put_str(nfta::RULE_CHAIN, chain));
    }

    fn egress_rules(&mut self, interface: &Device) {
        let chain = chain_name(EGRESS, &interface.name);
        self.guard_macs(&chain);
        self.rule(&chain, |e| e.arp().goto(ARP));
        self.solicitation_rules(&chain, interface);
        self.rule(&chain, |e| e.icmpv6().goto(ND));
        self.rule(&chain, |e| {
            e.opens_connection();
            e.goto(OWN_OPENINGS);
        });
    }

    /// Adds the rules that give solicitations from VIPs without a lease the interface's own address
    /// as their source.
    fn solicitation_rules(&mut self, chain: &str, interface: &Device) {
        let Some(own) = interface.own6 else { return };
        let Some(rewrite) = self.rewrites else { return };
        // In the family inet all interfaces share one chain, so each rule must name its interface.
        let oif = if self.transaction.family == FAMILY_INET { Some(&interface.name) } else { None };
        let [lease, alone] = self.leases;
        self.rule(chain, |e| e.leaves_by(oif).solicitation_from(HELD6).within(lease).accept());
        self.rule(chain, |e| {
            e.leaves_by(oif).solicitation_from(HELD6).in_set(MAY_BE_ALONE6).within(alone).accept()
        });
        self.for_step(Step::Rewrite).rule(chain, |e| {
            e.leaves_by(oif).solicitation_from(GUARDED6).set_ipv6_source(own, rewrite).accept()
        });
    }

    /// Adds the chains that all interfaces share. They let claims of held VIPs pass within the
    /// lease, and drop other claims of guarded VIPs. A packet that opens a connection to a held VIP
    /// needs the lease as well.
    fn shared_chains(&mut self) {
        for lease in self.leases {
            self.renewal_rules(lease);
        }
        self.mac_chains();
        self.chain(ARP);
        self.arp_rules();
        self.chain(ND);
        self.nd_rules();
        for (chain, addresses) in [(OPENINGS, DESTINATIONS), (OWN_OPENINGS, SOURCES)] {
            self.chain(chain);
            self.opening_rules(chain, addresses);
        }
        if self.coverage == Coverage::OwnFrames {
            self.chain(DAEMON_FRAMES);
            self.for_step(Step::Rule).base_chain(LOOPBACK_FRAMES, NETDEV_INGRESS, 0, Some("lo"));
            self.rule(LOOPBACK_FRAMES, |e| {
                e.meta(META_MARK)
                    .bits(&OWN_FRAME_MASK.to_ne_bytes(), &[0; 4])
                    .equals(&OWN_FRAME.to_ne_bytes())
                    .goto(DAEMON_FRAMES)
            });
        }
    }

    /// Adds the chains for ARP that the kernel sends by itself.
    fn kernel_arp(&mut self) {
        self.chain(ARP);
        self.arp_rules();
        self.for_step(Step::Rule).base_chain(KERNEL_FRAMES, ARP_OUTPUT, 0, None);
        self.rule(KERNEL_FRAMES, |e| e.goto(ARP));
    }

    /// Adds the chains for neighbour discovery that the kernel sends by itself.
    fn kernel_nd(&mut self) {
        for chain in [ND, SOLICITATIONS] {
            self.chain(chain);
        }
        self.nd_rules();
        self.for_step(Step::Rule).base_chain(KERNEL_FRAMES, INET_OUTPUT, 0, None);
        self.rule(KERNEL_FRAMES, |e| {
            e.icmpv6().frame(ICMPV6_TYPE, 1).equals(&[SOLICITATION]).jump(SOLICITATIONS)
        });
        self.rule(KERNEL_FRAMES, |e| e.icmpv6().goto(ND));
    }

    fn arp_rules(&mut self) {
        let [lease, alone] = self.leases;
        self.drop_kernel_arp_replies();
        self.rule(ARP, |e| e.arp_sender_in(HELD4).within(lease).return_from_chain());
        self.rule(ARP, |e| {
            e.arp_sender_in(HELD4).in_set(MAY_BE_ALONE4).within(alone).return_from_chain()
        });
        self.rule(ARP, |e| e.arp_sender_in(GUARDED4).drop_packet());
    }

    fn nd_rules(&mut self) {
        let [lease, alone] = self.leases;
        self.drop_kernel_advertisements();
        self.advertisement_rules(|e| _ = e.advertisement_of(HELD6).within(lease));
        self.advertisement_rules(|e| {
            _ = e.advertisement_of(HELD6).in_set(MAY_BE_ALONE6).within(alone)
        });
        self.rule(ND, |e| e.advertisement_of(GUARDED6).drop_packet());
        // Hosts learn the sender's MAC address from a router advertisement, too.
        for kind in [SOLICITATION, ROUTER_ADVERTISEMENT] {
            self.rule(ND, |e| e.sent_from(kind, HELD6).within(lease).return_from_chain());
            self.rule(ND, |e| {
                e.sent_from(kind, HELD6).in_set(MAY_BE_ALONE6).within(alone).return_from_chain()
            });
            self.rule(ND, |e| e.sent_from(kind, GUARDED6).drop_packet());
        }
    }

    /// Lets advertisements pass that match. A rewrite that the kernel refuses for a frame ends its
    /// rule, so a second rule passes that frame unchanged. Each counts its frames, for
    /// `fence::audit`.
    fn advertisement_rules(&mut self, matches: impl Fn(&mut Expressions<'_>)) {
        let Some(rewrite) = self.rewrites else {
            self.rule(ND, |e| {
                matches(e);
                e.return_from_chain();
            });
            return;
        };
        for rewrite in [Some(rewrite), None] {
            self.for_step(Step::Rewrite).rule(ND, |e| {
                matches(e);
                e.set_override_flag(rewrite).numbers("counter", &[]).return_from_chain();
            });
        }
    }

    /// Adds the rules for packets that open a connection. `addresses` are the offsets of the VIP in
    /// IPv4 and IPv6 frames.
    fn opening_rules(&mut self, chain: &str, addresses: [u32; 2]) {
        let [lease, alone] = self.leases;
        for (ether_type, held, may_be_alone) in
            [(IPV4, HELD4, MAY_BE_ALONE4), (IPV6, HELD6, MAY_BE_ALONE6)]
        {
            self.rule(chain, |e| e.address_in(ether_type, addresses, held).within(lease).accept());
            self.rule(chain, |e| {
                e.address_in(ether_type, addresses, held)
                    .in_set(may_be_alone)
                    .within(alone)
                    .accept()
            });
            self.rule(chain, |e| e.address_in(ether_type, addresses, held).drop_packet());
        }
    }

    fn rule(&mut self, chain: &str, write: impl FnOnce(&mut Expressions<'_>)) {
        self.for_step(Step::Rule).rule(chain, write);
    }
}

// Numbers of hooks (include/uapi/linux/netfilter.h, netfilter_arp.h).
const NETDEV_INGRESS: u32 = 0;
pub(crate) const NETDEV_EGRESS: u32 = 1;
const ARP_OUTPUT: u32 = 1;
const INET_OUTPUT: u32 = 3;

// enum nft_meta_keys.
const META_OIFNAME: u32 = 7;

// Offsets from the first byte of the frame (NFT_PAYLOAD_LL_HEADER). Kernels before late 2026 place
// the network header four bytes too late in one case: a packet socket sends through a VLAN
// interface over a card without VLAN offload.

/// Offset of the network header, after the Ethernet header.
const PACKET: u32 = 14;
/// Sender protocol address of ARP for Ethernet and IPv4 (RFC 826).
const ARP_SENDER: u32 = PACKET + 14;
/// Protocol and source address (RFC 791).
const IPV4_PROTOCOL: u32 = PACKET + 9;
const IPV4_SOURCE: u32 = PACKET + 12;
/// Next header and addresses (RFC 8200).
const NEXT_HEADER: u32 = PACKET + 6;
const IPV6_SOURCE: u32 = PACKET + 8;
const SOURCES: [u32; 2] = [IPV4_SOURCE, IPV6_SOURCE];
const DESTINATIONS: [u32; 2] = [PACKET + 16, PACKET + 24];
/// Type, checksum, flags and target, after the 40 bytes of the IPv6 header (RFC 4861, 4.3 and 4.4).
const ICMPV6_TYPE: u32 = PACKET + 40;
const ICMPV6_CHECKSUM: u32 = PACKET + 42;
const ND_FLAGS: u32 = PACKET + 44;
const ND_TARGET: u32 = PACKET + 48;
/// The override flag of an advertisement.
const OVERRIDE: u32 = 1 << 29;

// EtherTypes.
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;

/// Types of ICMPv6 (RFC 4861).
const ROUTER_ADVERTISEMENT: u8 = 134;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;

/// Kinds of frames that the daemon sends. The first two claim addresses.
#[derive(Debug, Clone, Copy)]
enum FrameKind {
    Arp,
    Nd,
    Icmp,
}

impl Expressions<'_> {
    /// Converts an offset in the frame to a header and an offset in that header. The output hooks
    /// have no Ethernet header yet.
    const fn locate(&self, offset: u32) -> (u32, u32) {
        if self.family == FAMILY_NETDEV { (LINK, offset) } else { (NETWORK, offset - PACKET) }
    }

    /// Converts an offset as [`Self::locate`] does, for bytes that a rule rewrites in a neighbour
    /// discovery packet.
    const fn locate_for_write(&self, offset: u32, rewrite: Rewrite) -> (u32, u32) {
        match rewrite {
            Rewrite::ByFrame => self.locate(offset),
            Rewrite::ByHeader if offset < ICMPV6_TYPE => (NETWORK, offset - PACKET),
            Rewrite::ByHeader => (TRANSPORT, offset - ICMPV6_TYPE),
        }
    }

    fn frame(&mut self, offset: u32, length: u32) -> &mut Self {
        let (base, offset) = self.locate(offset);
        self.load(base, offset, length, 0)
    }

    /// Matches the frame's own EtherType. A packet socket may declare another protocol. On the
    /// output hooks, the version of IP takes its place.
    fn ether_type(&mut self, value: u16) -> &mut Self {
        match self.family {
            FAMILY_NETDEV => self.frame(12, 2).equals(&value.to_be_bytes()),
            _ => self.frame(PACKET, 1).bits(&[0xf0], &[0]).equals(&[if value == IPV6 {
                0x60
            } else {
                0x40
            }]),
        }
    }

    fn is(&mut self, kind: FrameKind) -> &mut Self {
        match kind {
            FrameKind::Arp => self.arp(),
            FrameKind::Nd => self.icmpv6(),
            FrameKind::Icmp => self.ether_type(IPV4).frame(IPV4_PROTOCOL, 1).equals(&[1]),
        }
    }

    fn leaves_by(&mut self, interface: Option<&InterfaceName>) -> &mut Self {
        let Some(interface) = interface else { return self };
        let mut name = [0; libc::IFNAMSIZ];
        name[..interface.as_str().len()].copy_from_slice(interface.as_str().as_bytes());
        self.meta(META_OIFNAME).equals(&name)
    }

    fn arp(&mut self) -> &mut Self {
        self.ether_type(0x0806)
    }

    fn icmpv6(&mut self) -> &mut Self {
        self.ether_type(IPV6).frame(NEXT_HEADER, 1).equals(&[58])
    }

    fn arp_sender_in(&mut self, set: &str) -> &mut Self {
        self.frame(ARP_SENDER, 4).in_set(set)
    }

    fn advertisement_of(&mut self, set: &str) -> &mut Self {
        self.frame(ICMPV6_TYPE, 1).equals(&[ADVERTISEMENT]).frame(ND_TARGET, 16).in_set(set)
    }

    fn solicitation_from(&mut self, set: &str) -> &mut Self {
        self.sent_from(SOLICITATION, set)
    }

    fn sent_from(&mut self, kind: u8, set: &str) -> &mut Self {
        self.icmpv6().frame(ICMPV6_TYPE, 1).equals(&[kind]).frame(IPV6_SOURCE, 16).in_set(set)
    }

    fn address_in(&mut self, ether_type: u16, [ipv4, ipv6]: [u32; 2], set: &str) -> &mut Self {
        let (offset, length) = if ether_type == IPV4 { (ipv4, 4) } else { (ipv6, 16) };
        self.ether_type(ether_type).frame(offset, length).in_set(set)
    }

    fn set_ipv6_source(&mut self, source: Ipv6Addr, rewrite: Rewrite) -> &mut Self {
        self.constant(&source.octets());
        let (base, offset) = self.locate_for_write(IPV6_SOURCE, rewrite);
        // NFT_PAYLOAD_L4CSUM_PSEUDOHDR updates the ICMPv6 checksum.
        self.numbers(
            "payload",
            &[
                (nfta::PAYLOAD_SREG, REGISTER),
                (nfta::PAYLOAD_BASE, base),
                (nfta::PAYLOAD_OFFSET, offset),
                (nfta::PAYLOAD_LEN, 16),
                (nfta::PAYLOAD_CSUM_FLAGS, 1),
            ],
        )
    }

    /// Sets the override flag of an advertisement (RFC 4861, 4.4). A VIP has one owner, so the
    /// receiver must replace any other MAC address that it knows. Linux omits the flag in answers
    /// to unicast solicitations (`ndisc_recv_ns`).
    fn set_override_flag(&mut self, rewrite: Option<Rewrite>) -> &mut Self {
        let Some(rewrite) = rewrite else { return self };
        self.frame(ND_FLAGS, 4).bits(&(!OVERRIDE).to_be_bytes(), &OVERRIDE.to_be_bytes());
        let (base, offset) = self.locate_for_write(ND_FLAGS, rewrite);
        let (_, checksum) = self.locate_for_write(ICMPV6_CHECKSUM, rewrite);
        // NFT_PAYLOAD_CSUM_INET updates the checksum at the last offset.
        self.numbers(
            "payload",
            &[
                (nfta::PAYLOAD_SREG, REGISTER),
                (nfta::PAYLOAD_BASE, base),
                (nfta::PAYLOAD_OFFSET, offset),
                (nfta::PAYLOAD_LEN, 4),
                (nfta::PAYLOAD_CSUM_TYPE, 1),
                (nfta::PAYLOAD_CSUM_OFFSET, checksum),
            ],
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_interface_names_its_chain() {
        for (interface, chain) in
            [("eth0.100", "egress-eth0.100"), ("lan+", "egress-lan/2b"), ("é", "egress-/c3/a9")]
        {
            let interface = InterfaceName::new(interface).unwrap();
            assert_eq!(chain_name(EGRESS, &interface), chain);
            assert_eq!(interface_of_chain(chain), Some(interface));
        }
        assert_eq!(interface_of_chain("egress-lan+").unwrap().as_str(), "lan+");
        assert_eq!(interface_of_chain("ingress-eth0"), None);
        assert_eq!(interface_of_chain(ARP), None);
        assert_eq!(interface_of_chain("egress-a/2"), None);
    }
}
