//! The sets and rules of the fence for virtual MAC addresses. `mac_filter` makes the network cards
//! receive their frames.
//!
//! ```text
//!  egress    a frame from a guarded address: accepted while the node holds it and the lease lasts, else dropped
//!            a reply or an announcement of the kernel for a VIP with such an address: dropped, as it names the host's own.
//!            The daemon sends these instead.
//!  ingress   a frame to an accepted address: counts as one to this host while a lease lasts
//! ```
//!
//! No rule rewrites a frame, and the host gets no further interface. So firewalls and routes see
//! the traffic where they did before.

use std::collections::BTreeSet;

use super::{
    ARP, Batch, FAMILY_NETDEV, ND, ND_TARGET, PACKET, Step, address_udata, has_sets_of, ipv4_key,
};
use crate::host::nftables::messages::{
    DELSETELEM, Expressions, META_PKTTYPE, NEWSETELEM, REGISTER, Set, TYPE_INTEGER, put_elements,
};
use crate::host::nftables::nfta;
use rendezvip_engine::host::VirtualMacs;
use rendezvip_wire::ethernet::MacAddr;

/// The sets of VIPs with a virtual MAC address.
pub(crate) const WITH_MAC: [&str; 2] = [WITH_MAC4, WITH_MAC6];
const WITH_MAC4: &str = "virtual4";
const WITH_MAC6: &str = "virtual6";
const GUARDED: &str = "guarded-macs";
const HELD: &str = "held-macs";
const MAY_BE_ALONE: &str = "loose-macs";
const ACCEPTED: &str = "accepted-macs";

const FROM_MACS: &str = "from-macs";
const TO_MACS: &str = "to-macs";

/// PACKET_HOST and PACKET_OTHERHOST: a frame is for this host, or for another one.
const FOR_HOST: u8 = 0;
const FOR_OTHERS: u8 = 3;
/// Offsets in a frame.
const DESTINATION: u32 = 0;
const SOURCE: u32 = 6;
const ARP_OPERATION: u32 = PACKET + 6;
const ARP_TARGET: u32 = PACKET + 24;
const ARP_REPLY: u16 = 2;

/// Each set of MAC addresses with its elements.
pub(crate) fn mac_sets(macs: &VirtualMacs) -> [(&'static str, BTreeSet<MacAddr>); 4] {
    [
        (GUARDED, macs.guarded.clone()),
        (HELD, macs.held.clone()),
        (MAY_BE_ALONE, macs.may_be_alone.clone()),
        (ACCEPTED, macs.accepted.iter().map(|(_, mac)| *mac).collect()),
    ]
}

impl Batch {
    /// Adds the empty sets of the present table.
    pub(super) fn mac_skeleton(&mut self) {
        let family = self.transaction.family;
        if has_sets_of(family, true) {
            let (kind, user_data) = ipv4_key(family);
            self.for_step(Step::Set).set(&Set {
                name: WITH_MAC4,
                key: (kind, 4),
                user_data: &user_data,
                ..Set::default()
            });
        }
        if has_sets_of(family, false) {
            let user_data = &address_udata(family, ND_TARGET, 16);
            self.for_step(Step::Set).set(&Set {
                name: WITH_MAC6,
                key: (TYPE_INTEGER, 16),
                user_data,
                ..Set::default()
            });
        }
        if family != FAMILY_NETDEV {
            return;
        }
        // nft prints the rules with raw offsets, and loads these only with sets of integers.
        let user_data = &address_udata(family, SOURCE, 6);
        for name in [GUARDED, HELD, MAY_BE_ALONE, ACCEPTED] {
            self.for_step(Step::Set).set(&Set {
                name,
                key: (TYPE_INTEGER, 6),
                user_data,
                ..Set::default()
            });
        }
    }

    /// Adds the chains that all interfaces share.
    pub(super) fn mac_chains(&mut self) {
        let [lease, alone] = self.leases;
        self.chain(FROM_MACS);
        self.rule(FROM_MACS, |e| e.frame(SOURCE, 6).in_set(HELD).within(lease).return_from_chain());
        self.rule(FROM_MACS, |e| {
            e.frame(SOURCE, 6).in_set(MAY_BE_ALONE).within(alone).return_from_chain()
        });
        self.rule(FROM_MACS, |e| e.drop_packet());
        self.chain(TO_MACS);
        for lease in self.leases {
            self.rule(TO_MACS, |e| {
                e.frame(DESTINATION, 6).in_set(ACCEPTED).within(lease).constant(&[FOR_HOST]);
                e.numbers("meta", &[(nfta::META_KEY, META_PKTTYPE), (nfta::META_SREG, REGISTER)]);
            });
        }
    }

    /// Adds the rule for frames that leave by this chain.
    pub(super) fn guard_macs(&mut self, chain: &str) {
        self.rule(chain, |e| e.frame(SOURCE, 6).in_set(GUARDED).jump(FROM_MACS));
    }

    /// Adds the rule for frames that arrive by this chain.
    pub(super) fn accept_macs(&mut self, chain: &str) {
        self.rule(chain, |e| e.meta(META_PKTTYPE).equals(&[FOR_OTHERS]).jump(TO_MACS));
    }

    pub(super) fn drop_kernel_arp_replies(&mut self) {
        self.rule(ARP, |e| {
            e.frame(ARP_OPERATION, 2).equals(&ARP_REPLY.to_be_bytes()).arp_sender_in(WITH_MAC4);
            e.is_from_host().drop_packet();
        });
        // After a bond's failover or a migration, the kernel announces each address in a request
        // for the address itself.
        self.rule(ARP, |e| {
            e.arp_sender_in(WITH_MAC4).frame(ARP_TARGET, 4).in_set(WITH_MAC4);
            e.is_from_host().drop_packet();
        });
    }

    pub(super) fn drop_kernel_advertisements(&mut self) {
        self.rule(ND, |e| e.advertisement_of(WITH_MAC6).is_from_host().drop_packet());
    }

    /// Changes the sets of MAC addresses from one state to another.
    pub(crate) fn change_macs(&mut self, before: &VirtualMacs, now: &VirtualMacs) {
        for ((set, old), (_, new)) in mac_sets(before).into_iter().zip(mac_sets(now)) {
            for (message, macs) in [(DELSETELEM, &old - &new), (NEWSETELEM, &new - &old)] {
                if macs.is_empty() {
                    continue;
                }
                self.for_step(Step::Elements).command(message, |w| {
                    w.put_str(nfta::SET_ELEM_LIST_SET, set);
                    put_elements(w, macs.iter().map(|mac| mac.0));
                });
            }
        }
    }
}

impl Expressions<'_> {
    /// Matches frames without a virtual source address. The output hooks see only those of the
    /// kernel.
    fn is_from_host(&mut self) -> &mut Self {
        if self.family == FAMILY_NETDEV { self.frame(SOURCE, 6).not_in_set(HELD) } else { self }
    }
}
