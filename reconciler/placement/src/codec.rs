//! Encodes a node's eligibility for heartbeats and for its digest.
//!
//! The layout of an eligibility is frozen, so offers travel in the map of `pinned`. The key of a
//! pinned block ends in a zero byte, and the key of an offered block in the number of its
//! offer.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::node_eligibility::NodeEligibility;
use super::offers::OfferedBlock;

/// The last byte of the key of a pinned block.
const PINNED: u8 = 0;

const fn last_byte(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(v4) => v4.octets()[3],
        IpAddr::V6(v6) => v6.octets()[15],
    }
}

fn with_last_byte(address: IpAddr, byte: u8) -> IpAddr {
    match address {
        IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits() & !0xff | u32::from(byte)).into(),
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & !0xff | u128::from(byte)).into(),
    }
}

// With `remote = "Self"`, serde derives inherent functions, which these implementations call.
impl Serialize for NodeEligibility {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.offers.0.is_empty() {
            return Self::serialize(self, serializer);
        }
        let mut merged = self.clone();
        for (block, bits) in &self.offers.0 {
            merged.pinned.0.insert(with_last_byte(block.first, block.kind), bits.clone());
        }
        Self::serialize(&merged, serializer)
    }
}

impl<'de> Deserialize<'de> for NodeEligibility {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut eligibility = Self::deserialize(deserializer)?;
        for (key, bits) in std::mem::take(&mut eligibility.pinned.0) {
            let first = with_last_byte(key, 0);
            match last_byte(key) {
                PINNED => eligibility.pinned.0.insert(first, bits),
                kind => eligibility.offers.0.insert(OfferedBlock { first, kind }, bits),
            };
        }
        Ok(eligibility)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offers::{Offer, Offers};
    use crate::pinned::Pinned;
    use rendezvip_types::vip::Vip;

    fn vip(text: &str) -> Vip {
        text.parse().unwrap()
    }

    /// The frozen layout has eight other fields, which are empty here, and then `Pinned`.
    #[test]
    fn offers_keep_the_frozen_layout() {
        let offers = Offers::from_iter([(vip("10.0.0.1"), Offer::Ready)]);
        let mut report = NodeEligibility { offers, ..NodeEligibility::default() };
        report.pinned.insert(vip("10.0.0.2"));
        report.pinned.insert(vip("10.0.1.2"));
        let bytes = postcard::to_vec(&report).unwrap();
        assert_eq!(postcard::from_bytes::<NodeEligibility>(&bytes).unwrap(), report);

        let earlier: ([u8; 8], Pinned) = postcard::from_bytes(&bytes).unwrap();
        assert!(earlier.1.contains(vip("10.0.0.2")));
        assert!(!earlier.1.contains(vip("10.0.0.1")));
        assert_eq!(postcard::to_vec(&earlier).unwrap(), bytes);
    }

    #[test]
    fn each_kind_keeps_its_bytes() {
        for (kind, offer) in
            [(0, None), (1, Some(Offer::Ready)), (2, Some(Offer::Finishing)), (3, None)]
        {
            // Eight empty fields, and one IPv4 block with the bit of its second address.
            let bytes = [[0; 8], [1, 0, 10, 0, 0, kind, 1, 0b10]].concat();
            let report: NodeEligibility = postcard::from_bytes(&bytes).unwrap();
            assert_eq!(report.offers.get(vip("10.0.0.1")), offer);
            assert_eq!(report.pinned.contains(vip("10.0.0.1")), kind == PINNED);
            assert_eq!(postcard::to_vec(&report).unwrap(), bytes);
        }
    }
}
