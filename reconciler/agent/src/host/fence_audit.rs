//! Compares the fence in the kernel with the one that the engine wants.
//!
//! In: the host's state, the interfaces with the fence. Out: the first difference. Not here: the repair (`nft`), when to compare
//! (`auditor`).
//!
//! The lease is not compared: the kernel confirms each renewal, and a refused one closes the fence.

use std::collections::BTreeSet;
use std::io;

use netlink_sys::protocols::NETLINK_NETFILTER;

use super::device::Device;
use super::fence_rules::virtual_macs::{WITH_MAC, mac_sets};
use super::fence_rules::{Batch, Coverage, FAMILY_NETDEV, GUARDED, HELD, MAY_BE_ALONE, has_sets_of};
use super::nft::TABLE;
use super::nft_reader::{Reader, Rules, rules_of};
use super::tlv::Channel;
use rendezvip_core::drift::Comparison;
use rendezvip_core::engine::host::HostState;
use rendezvip_core::vip::Vip;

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
        Self { state: HostState { lease: None, alone: None, ..state.clone() }, interfaces, coverage }
    }

    /// Compares it with the kernel's. `verified`: the fence that the last comparison found there. If that is the same one, the sets of an
    /// owned table are not read again, because only this daemon can change them.
    pub fn compare(&self, verified: Option<&Self>) -> Comparison {
        match self.difference(verified == Some(self)) {
            Ok(difference) => difference.map_or(Ok(()), Err),
            Err(error) => Err(format!("cannot read the nftables table {TABLE}: {error}")),
        }
    }

    /// Whether the kernel has accepted the rules that rewrite advertisements, and refuses the rewrite for most frames.
    pub fn skips_rewrites(&self) -> bool {
        let Ok(mut channel) = Channel::open(NETLINK_NETFILTER) else { return false };
        self.coverage.families().iter().any(|&family| {
            let counters = Reader { channel: &mut channel, family, table: TABLE }.counters().unwrap_or_default();
            counters.chunks(2).any(|pair| matches!(pair, [rewritten, unchanged] if unchanged > rewritten))
        })
    }

    fn difference(&self, is_verified: bool) -> io::Result<Option<String>> {
        let mut channel = Channel::open(NETLINK_NETFILTER)?;
        let rules = self.least_rules();
        for &family in self.coverage.families() {
            let mut reader = Reader { channel: &mut channel, family, table: TABLE };
            let present = reader.rules()?;
            let mut its = rules.iter().filter(|((of, _), _)| *of == family);
            if let Some(((_, chain), _)) = its.find(|(chain, count)| present.get(*chain).is_none_or(|it| it < *count)) {
                return Ok(Some(format!("the chain {chain} of the nftables table {TABLE} lacks rules")));
            }
            if !(is_verified && reader.is_owned()?)
                && let Some(difference) = self.difference_of_sets(&mut reader)?
            {
                return Ok(Some(difference));
            }
        }
        Ok(None)
    }

    fn difference_of_sets(&self, reader: &mut Reader<'_>) -> io::Result<Option<String>> {
        let (family, held) = (reader.family, self.state.vips.served().collect::<BTreeSet<Vip>>());
        let sets = [
            (HELD, Some(&held)),
            (WITH_MAC, Some(&self.state.macs.vips)),
            (GUARDED, self.state.guarded.as_deref()),
            (MAY_BE_ALONE, Some(&*self.state.may_be_alone)),
        ];
        for (names, wanted) in sets.iter().filter_map(|(names, wanted)| Some((names, (*wanted)?))) {
            for (name, ipv4) in names.iter().zip([true, false]).filter(|(_, ipv4)| has_sets_of(family, *ipv4)) {
                let wanted: Vec<Vip> = wanted.iter().copied().filter(|vip| vip.is_ipv4() == ipv4).collect();
                if !reader.vips(name)?.iter().eq(&wanted) {
                    return Ok(Some(format!("the set {name} of the nftables table {TABLE} has the wrong VIPs")));
                }
            }
        }
        for (name, wanted) in mac_sets(&self.state.macs).into_iter().filter(|_| family == FAMILY_NETDEV) {
            if reader.macs(name)? != wanted {
                return Ok(Some(format!("the set {name} of the nftables table {TABLE} has the wrong MAC addresses")));
            }
        }
        Ok(None)
    }

    /// The rules of a kernel that allows neither rewrites nor renewals by frames. Others have more.
    fn least_rules(&self) -> Rules {
        let mut batch = Batch { coverage: self.coverage, rewrites: None, ..Batch::new() };
        batch.start(0);
        batch.skeleton(0);
        self.interfaces.iter().enumerate().for_each(|(index, interface)| batch.interface_chains(index, interface));
        batch.interface_rules(&self.interfaces);
        rules_of(&batch.transaction)
    }
}
