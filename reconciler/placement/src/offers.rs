//! Stores the addresses of on-demand pools that a node offers to serve.
//!
//! An on-demand pool has the addresses of Kubernetes Services. A node may own such an address only
//! while it *offers* it, because it has a usable endpoint. Offers travel in heartbeats as part of
//! the eligibility, so they are stored as bitmaps.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::pinned::block_and_bit;
use rendezvip_types::vip::Vip;

/// How readily a node serves an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// The node wants new clients.
    Ready = 1,
    /// The node serves the address only while no other node is ready.
    Finishing = 2,
}

/// The offers of one node, as bitmaps of 256 addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Offers(pub(super) BTreeMap<OfferedBlock, Vec<u8>>);

/// Names the bitmap with one kind of offer for one block of addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OfferedBlock {
    /// The first address of the block.
    pub first: IpAddr,
    /// The number of an [`Offer`]. A later build may send other numbers.
    pub kind: u8,
}

const fn key(first: IpAddr, offer: Offer) -> OfferedBlock {
    OfferedBlock { first, kind: offer as u8 }
}

impl Offers {
    /// The offer for an address, if there is one.
    pub fn get(&self, vip: Vip) -> Option<Offer> {
        let (first, bit) = block_and_bit(vip);
        [Offer::Ready, Offer::Finishing]
            .into_iter()
            .find(|offer| self.byte(key(first, *offer), bit / 8) & (1 << (bit % 8)) != 0)
    }

    fn byte(&self, key: OfferedBlock, index: usize) -> u8 {
        self.0.get(&key).and_then(|bits| bits.get(index)).copied().unwrap_or(0)
    }

    /// Whether `other` offers each of these addresses at least as readily.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        for (block, bits) in &self.0 {
            for (index, byte) in bits.iter().enumerate() {
                let ready = other.byte(key(block.first, Offer::Ready), index);
                if byte & !(ready | other.byte(*block, index)) != 0 {
                    return false;
                }
            }
        }
        true
    }

    /// Whether one of these addresses is in none of the `others`.
    pub fn has_more_than(&self, others: &[&Self]) -> bool {
        for (block, bits) in &self.0 {
            for (index, byte) in bits.iter().enumerate() {
                let mut covered = 0;
                for other in others {
                    covered |= other.byte(key(block.first, Offer::Ready), index);
                    covered |= other.byte(key(block.first, Offer::Finishing), index);
                }
                if byte & !covered != 0 {
                    return true;
                }
            }
        }
        false
    }
}

impl FromIterator<(Vip, Offer)> for Offers {
    fn from_iter<I: IntoIterator<Item = (Vip, Offer)>>(offers: I) -> Self {
        let mut blocks: BTreeMap<OfferedBlock, Vec<u8>> = BTreeMap::new();
        for (vip, offer) in offers {
            let (first, bit) = block_and_bit(vip);
            let bits = blocks.entry(key(first, offer)).or_default();
            bits.resize(bits.len().max(bit / 8 + 1), 0);
            bits[bit / 8] |= 1 << (bit % 8);
        }
        Self(blocks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vip(text: &str) -> Vip {
        text.parse().unwrap()
    }

    #[test]
    fn finishing_is_less_than_ready() {
        let ready = Offers::from_iter([(vip("fd99::1ff"), Offer::Ready)]);
        let finishing = Offers::from_iter([(vip("fd99::1ff"), Offer::Finishing)]);
        assert_eq!(finishing.get(vip("fd99::1ff")), Some(Offer::Finishing));
        assert_eq!(finishing.get(vip("fd99::ff")), None);
        assert!(finishing.is_within(&ready));
        assert!(!ready.is_within(&finishing));
        assert!(!finishing.is_within(&Offers::default()));
    }
}
