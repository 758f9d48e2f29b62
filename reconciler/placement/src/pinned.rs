//! Stores the VIPs of suspended pools that a node owns, as a bitmap that is small enough for a
//! heartbeat.
//!
//! Most addresses are neighbours, so 256 of them share an entry: the first address of their block,
//! and one bit each.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use rendezvip_types::vip::Vip;

/// A bitmap for each block of addresses.
pub(super) type Blocks = BTreeMap<IpAddr, Vec<u8>>;

/// VIPs, by blocks of 256 addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Pinned(pub(super) Blocks);

/// The block of an address, and its bit there.
pub(super) fn block_and_bit(vip: Vip) -> (IpAddr, usize) {
    match vip.address() {
        IpAddr::V4(v4) => {
            (Ipv4Addr::from_bits(v4.to_bits() & !0xff).into(), usize::from(v4.octets()[3]))
        }
        IpAddr::V6(v6) => {
            (Ipv6Addr::from_bits(v6.to_bits() & !0xff).into(), usize::from(v6.octets()[15]))
        }
    }
}

impl Pinned {
    /// Adds a VIP if there is room. Otherwise the node does not keep it, and it follows the usual
    /// order.
    pub fn insert(&mut self, vip: Vip) {
        /// Maximum size. A node's eligibility has 1 KiB.
        const BYTES: usize = 600;
        let (block, bit) = block_and_bit(vip);
        // Each block has a tag, its address and a length.
        let entry =
            |block: &IpAddr, bits: usize| if block.is_ipv4() { 6 + bits } else { 18 + bits };
        let others = self.0.iter().filter(|(other, _)| **other != block);
        let others: usize = others.map(|(other, bits)| entry(other, bits.len())).sum();
        let length = self.0.get(&block).map_or(0, Vec::len).max(bit / 8 + 1);
        if others + entry(&block, length) > BYTES {
            return;
        }
        let bits = self.0.entry(block).or_default();
        if bits.len() <= bit / 8 {
            bits.resize(bit / 8 + 1, 0);
        }
        bits[bit / 8] |= 1 << (bit % 8);
    }

    /// Whether the set contains this VIP.
    pub fn contains(&self, vip: Vip) -> bool {
        let (block, bit) = block_and_bit(vip);
        self.0
            .get(&block)
            .and_then(|bits| bits.get(bit / 8))
            .is_some_and(|byte| byte & (1 << (bit % 8)) != 0)
    }

    /// Whether `other` contains every VIP of this set.
    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        self.0.iter().all(|(block, bits)| {
            let theirs = other.0.get(block).map_or(&[][..], Vec::as_slice);
            bits.iter()
                .enumerate()
                .all(|(index, byte)| byte & !theirs.get(index).copied().unwrap_or(0) == 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pinned(vips: &[&str]) -> Pinned {
        let mut pinned = Pinned::default();
        for vip in vips.iter() {
            pinned.insert(vip.parse().unwrap());
        }
        pinned
    }

    #[test]
    fn contains_exactly_inserted_vips() {
        let all = ["10.99.0.1", "10.99.0.255", "10.99.1.0", "fd99::1ff"];
        let pinned = pinned(&all);
        assert!(all.iter().all(|vip| pinned.contains(vip.parse().unwrap())));
        for other in ["10.99.0.2", "10.99.1.1", "10.99.2.1", "fd99::ff", "fd99::1fe"] {
            assert!(!pinned.contains(other.parse().unwrap()), "{other}");
        }
    }

    #[test]
    fn subset_compares_every_vip() {
        let few = pinned(&["10.99.0.1"]);
        let many = pinned(&["10.99.0.1", "10.99.0.200", "fd99::1"]);
        assert!(few.is_subset(&many) && Pinned::default().is_subset(&few) && many.is_subset(&many));
        assert!(!many.is_subset(&few));
    }

    /// Three thousand neighbouring addresses fit. Of scattered ones only the first blocks do.
    #[test]
    fn scattered_vips_stay_within_limit() {
        let vip = |number: u32| Vip::new(Ipv4Addr::from_bits(0x0a63_0000 + number).into()).unwrap();
        let size = |pinned: &Pinned| postcard::to_vec(pinned).unwrap().len();
        let mut dense = Pinned::default();
        let mut scattered = Pinned::default();
        for number in 0..3_000 {
            dense.insert(vip(number));
        }
        assert!((0..3_000).all(|number| dense.contains(vip(number))) && size(&dense) < 500);
        for number in 0..100 {
            scattered.insert(vip(number * 256 + 255));
        }
        assert!(
            scattered.contains(vip(255))
                && !scattered.contains(vip(99 * 256 + 255))
                && size(&scattered) < 620
        );
    }
}
