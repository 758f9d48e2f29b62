//! Compares the fence in the kernel with the one that the engine wants, and describes the first
//! difference.
//!
//! The lease is not compared: the kernel confirms each renewal, and a refused one closes the fence.

use std::collections::BTreeSet;
use std::io;

use libc::NETLINK_NETFILTER;

use super::TABLE;
use super::rules::virtual_macs::{WITH_MAC, mac_sets};
use super::rules::{Batch, Coverage, FAMILY_NETDEV, GUARDED, HELD, MAY_BE_ALONE, sets_of};
use crate::host::netlink::device::Device;
use crate::host::netlink::tlv::Channel;
use crate::host::nftables::names::FENCE;
use crate::host::nftables::reader::{Reader, Rules, rules_of};
use rendezvip_engine::host::HostState;
use rendezvip_types::drift::Comparison;
use rendezvip_types::vip::Vip;

/// The fence as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedFence {
    state: HostState,
    interfaces: Vec<Device>,
    coverage: Coverage,
}

impl WantedFence {
    /// The fence for this state on these interfaces.
    pub fn new(state: &HostState, interfaces: Vec<Device>, coverage: Coverage) -> Self {
        Self {
            state: HostState { lease: None, alone: None, ..state.clone() },
            interfaces,
            coverage,
        }
    }

    /// Compares this fence with the kernel's. `verified` is the fence that the last comparison
    /// found in the kernel. If it equals this one, the sets of an owned table are not read again,
    /// because only this daemon can change them.
    pub fn compare(&self, verified: Option<&Self>) -> Comparison {
        match self.difference(verified == Some(self)) {
            Ok(None) => Ok(()),
            Ok(Some(difference)) => Err(difference),
            Err(error) => Err(format!("cannot read the nftables table {TABLE}: {error}")),
        }
    }

    /// Whether the kernel has accepted the rules that rewrite advertisements, and refuses the
    /// rewrite for most frames.
    pub(crate) fn skips_rewrites(&self) -> bool {
        // Reading the counters takes a dump of all rules, and only IPv6 has advertisements.
        if self.state.vips.served().all(|vip| vip.is_ipv4()) {
            return false;
        }
        let Ok(mut channel) = Channel::open(NETLINK_NETFILTER) else { return false };
        self.coverage.families().iter().any(|&family| {
            let counters = Reader { channel: &mut channel, family, table: FENCE.live }
                .counters()
                .unwrap_or_default();
            counters
                .chunks(2)
                .any(|pair| matches!(pair, [rewritten, unchanged] if unchanged > rewritten))
        })
    }

    fn difference(&self, is_verified: bool) -> io::Result<Option<String>> {
        let mut channel = Channel::open(NETLINK_NETFILTER)?;
        let rules = self.minimum_rules();
        for &family in self.coverage.families() {
            let mut reader = Reader { channel: &mut channel, family, table: FENCE.live };
            let present = reader.rules()?;
            for (key, wanted) in &rules {
                let (chain_family, chain) = key;
                if *chain_family == family && present.get(key).is_none_or(|count| count < wanted) {
                    return Ok(Some(format!(
                        "the chain {chain} of the nftables table {TABLE} lacks rules"
                    )));
                }
            }
            let are_sets_unchanged = is_verified && reader.is_owned()?;
            if !are_sets_unchanged && let Some(difference) = self.difference_of_sets(&mut reader)? {
                return Ok(Some(difference));
            }
        }
        Ok(None)
    }

    fn difference_of_sets(&self, reader: &mut Reader<'_>) -> io::Result<Option<String>> {
        let family = reader.family;
        let held: BTreeSet<Vip> = self.state.vips.served().collect();
        let sets = [
            (HELD, Some(&held)),
            (WITH_MAC, Some(&self.state.macs.vips)),
            (GUARDED, self.state.guarded.as_deref()),
            (MAY_BE_ALONE, Some(&*self.state.may_be_alone)),
        ];
        for (names, wanted) in sets {
            let Some(wanted) = wanted else { continue };
            for (name, ipv4) in sets_of(family, names) {
                let wanted: Vec<Vip> =
                    wanted.iter().copied().filter(|vip| vip.is_ipv4() == ipv4).collect();
                if !reader.vips(name)?.iter().eq(&wanted) {
                    return Ok(Some(format!(
                        "the set {name} of the nftables table {TABLE} has the wrong VIPs"
                    )));
                }
            }
        }
        if family != FAMILY_NETDEV {
            return Ok(None);
        }
        for (name, wanted) in mac_sets(&self.state.macs) {
            if reader.macs(name)? != wanted {
                return Ok(Some(format!(
                    "the set {name} of the nftables table {TABLE} has the wrong MAC addresses"
                )));
            }
        }
        Ok(None)
    }

    /// The rules of a kernel that allows neither rewrites nor renewals by frames. Others have more.
    fn minimum_rules(&self) -> Rules {
        let mut batch = Batch { coverage: self.coverage, rewrites: None, ..Batch::new() };
        batch.start(0);
        batch.skeleton(0);
        for (index, interface) in self.interfaces.iter().enumerate() {
            batch.interface_chains(index, interface);
        }
        batch.interface_rules(&self.interfaces);
        rules_of(&batch.transaction)
    }
}
