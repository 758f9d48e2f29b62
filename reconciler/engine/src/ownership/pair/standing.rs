//! The heartbeat extension in which a node of a pair lists its `available` VIPs during a
//! `meeting`.
//!
//! The lists have one bit for each VIP, in the order of the newest generation. So a node reads them
//! only if its peer has loaded the same generation last, or names its addresses (`shares`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::arbiter::Contender;
use rendezvip_manifest::desired::{Partition, Pool};
use rendezvip_placement::generation::Generation;
use rendezvip_types::vip::Vip;
use rendezvip_wire::beacon::Seniority;
use rendezvip_wire::extension::Kind;

/// Maximum number of VIPs in the lists, which then take 250 bytes of a heartbeat.
pub(super) const MAX_VIPS: usize = 1_000;

/// How a node has come to serve a VIP. The later variant is the stronger claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tenure {
    /// The node has started the VIP since the nodes parted.
    Taken,
    /// The node has served the VIP without a gap since before the nodes parted.
    Held,
}

/// The facts that one node brings to a meeting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Standing {
    pub seniority: Seniority,
    pub has_lease: bool,
    /// The node knows its peer's standing, so its claims take that into account.
    pub is_informed: bool,
    /// The VIPs that the node serves.
    pub vips: BTreeMap<Vip, Tenure>,
}

/// The form on the wire.
#[derive(Serialize, Deserialize)]
struct Message {
    seniority: Seniority,
    has_lease: bool,
    is_informed: bool,
    served: Vec<u8>,
    held: Vec<u8>,
}

/// The VIPs that the lists cover, in their order.
pub(super) fn listed(generation: &Generation) -> impl Iterator<Item = Vip> {
    let pools = generation.desired.pools.values();
    let available = pools.filter(|pool| pool.partition == Partition::Available);
    available.flat_map(|pool| pool.addresses.iter().copied()).take(MAX_VIPS)
}

impl Standing {
    /// The node as the arbiter sees it, given its tenure of a VIP or pool. Nodes that hear each
    /// other leave checks, the tie and a draw to the placement, so a standing has none of these.
    pub(crate) fn contender(&self, tenure: Option<Tenure>) -> Contender {
        Contender {
            failing_checks: 0,
            serves: tenure.is_some(),
            insists: false,
            seniority: self.seniority,
            is_incumbent: tenure == Some(Tenure::Held),
            is_first_by_name: false,
        }
    }

    /// Returns `None` if the node serves no VIP of the pool.
    pub(crate) fn best_tenure(&self, pool: &Pool) -> Option<Tenure> {
        pool.addresses.iter().filter_map(|vip| self.vips.get(vip)).max().copied()
    }

    pub(crate) fn serves_all_of(&self, pool: &Pool) -> bool {
        pool.addresses.iter().all(|vip| self.vips.contains_key(vip))
    }

    /// Whether a view may give a pool that this node serves to its peer: the node has taken VIPs
    /// of it, or has them all and no lease.
    pub(crate) fn outdates_views(&self, pool: &Pool) -> bool {
        let has_taken = pool.addresses.iter().any(|vip| self.vips.get(vip) == Some(&Tenure::Taken));
        has_taken || (!self.has_lease && self.serves_all_of(pool))
    }

    pub(crate) fn to_message(&self, generation: &Generation) -> Vec<u8> {
        let mut message = Message {
            seniority: self.seniority,
            has_lease: self.has_lease,
            is_informed: self.is_informed,
            served: Vec::new(),
            held: Vec::new(),
        };
        for (index, vip) in listed(generation).enumerate() {
            let Some(tenure) = self.vips.get(&vip) else { continue };
            set_bit(&mut message.served, index);
            if *tenure == Tenure::Held {
                set_bit(&mut message.held, index);
            }
        }
        Kind::Standing.message(&postcard::to_vec(&message).unwrap_or_default())
    }

    /// Reads the content of the extension, whose lists have this order. Returns `None` if it is
    /// malformed.
    pub(crate) fn parse(content: &[u8], order: impl IntoIterator<Item = Vip>) -> Option<Self> {
        let message: Message = postcard::from_bytes(content).ok()?;
        let mut vips = BTreeMap::new();
        for (index, vip) in order.into_iter().enumerate() {
            if has_bit(&message.served, index) {
                let is_held = has_bit(&message.held, index);
                vips.insert(vip, if is_held { Tenure::Held } else { Tenure::Taken });
            }
        }
        let Message { seniority, has_lease, is_informed, .. } = message;
        Some(Self { seniority, has_lease, is_informed, vips })
    }
}

pub(super) fn set_bit(bytes: &mut Vec<u8>, index: usize) {
    bytes.resize(bytes.len().max(index / 8 + 1), 0);
    bytes[index / 8] |= 1 << (index % 8);
}

pub(super) fn has_bit(bytes: &[u8], index: usize) -> bool {
    bytes.get(index / 8).is_some_and(|byte| byte & (1 << (index % 8)) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::generation;
    use rendezvip_wire::extension::Message as Extension;

    fn round_trip(standing: &Standing, generation: &Generation) -> (Standing, usize) {
        let message = standing.to_message(generation);
        let Extension::Known(Kind::Standing, content) = Extension::of(&message) else {
            panic!("the message has another kind");
        };
        (Standing::parse(content, listed(generation)).unwrap(), message.len())
    }

    #[test]
    fn first_thousand_vips_fit_a_heartbeat() {
        let generation = generation("addresses: [10.99.4.1-10.99.11.254], partition: available");
        let addresses = &generation.desired.pools.values().next().unwrap().addresses;
        let mut vips = BTreeMap::new();
        for (index, vip) in addresses.iter().enumerate().filter(|(index, _)| index % 7 != 0) {
            vips.insert(*vip, if index % 3 == 0 { Tenure::Held } else { Tenure::Taken });
        }
        let mut standing = Standing {
            seniority: Seniority::LinkReturned,
            has_lease: false,
            is_informed: true,
            vips,
        };
        let (read, bytes) = round_trip(&standing, &generation);
        standing.vips.retain(|vip, _| addresses[..MAX_VIPS].contains(vip));
        assert_eq!(read, standing);
        assert!(bytes < 270, "{bytes}");
    }

    /// The peer's lease may last longer. Its next view then lacks this node's eligibility.
    #[test]
    fn incumbent_without_a_lease_outdates_views() {
        let generation = generation("addresses: [10.99.0.100-10.99.0.101], partition: available");
        let pool = generation.desired.pools.values().next().unwrap();
        let incumbent = |held: usize, has_lease| Standing {
            seniority: Seniority::LinkReturned,
            has_lease,
            is_informed: true,
            vips: pool.addresses[..held].iter().map(|vip| (*vip, Tenure::Held)).collect(),
        };
        assert!(incumbent(2, false).outdates_views(pool));
        assert!(!incumbent(2, true).outdates_views(pool));
        assert!(!incumbent(1, false).outdates_views(pool));
    }

    #[test]
    fn strict_vips_are_not_listed() {
        let generation = generation("addresses: [10.99.0.100]");
        assert_eq!(listed(&generation).count(), 0);
    }
}
