//! Defines a node's report of what it can serve now. Heartbeats carry the whole report, and a view
//! refers to it by its digest.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::offers::{Offer, Offers};
use crate::pinned::Pinned;
use rendezvip_manifest::desired::{Desired, Pool};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, InterfaceName, PoolName};
use rendezvip_types::vip::Vip;

/// The facts that decide which VIPs a node can carry. Without an interface the node is eligible for
/// nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct NodeEligibility {
    /// Usable interfaces (up, with carrier, allowed) and the subnets on each.
    pub interfaces: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    /// Interfaces that pools name and that have no link or are gone, with their subnets. No other
    /// interface carries a VIP of these.
    pub down: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    /// Prefixes that the node configuration allows; `None` allows all.
    pub allowed: Option<BTreeSet<IpNet>>,
    /// Checks that fail.
    pub failing: BTreeSet<CheckName>,
    /// Pools that the node keeps although a check fails, as no other node could take them.
    pub despite: BTreeSet<PoolName>,
    /// Pools that the node takes only while no other node is fully eligible (failback, damping,
    /// suspend).
    pub spare: BTreeSet<PoolName>,
    /// VIPs that the node cannot have: a foreign host uses them, or the kernel refuses them.
    pub refused: BTreeSet<Vip>,
    /// Pools that the node leaves to their last owner or to a replica, or that have too many
    /// refused VIPs to list.
    pub left_out: BTreeSet<PoolName>,
    /// VIPs of suspended pools that the node owns. It keeps them, whatever rank and `prefer` say.
    pub pinned: Pinned,
    /// The addresses of on-demand pools that the node can serve. `codec` encodes them.
    #[serde(skip)]
    pub offers: Offers,
}

impl NodeEligibility {
    /// Whether the node is eligible for nothing.
    pub fn is_empty(&self) -> bool {
        self.interfaces.is_empty()
    }

    /// Adds interfaces that the node has withheld to prevent a failback.
    pub fn restore(&mut self, withheld: &BTreeMap<InterfaceName, BTreeSet<IpNet>>) {
        self.interfaces.extend(withheld.clone());
        self.down.retain(|name, _| !withheld.contains_key(name));
    }

    /// The number of the pool's checks that fail on the node.
    pub fn failing_checks(&self, pool: &Pool) -> usize {
        pool.health.iter().filter(|check| self.failing.contains(*check)).count()
    }

    /// Whether this eligibility allows nothing that `other` does not.
    pub fn is_within(&self, other: &Self) -> bool {
        if self.is_empty() {
            return true;
        }
        let has_no_further_link = are_subnets_within(&self.interfaces, &other.interfaces)
            && are_subnets_within(&other.down, &self.down);
        let is_no_healthier = other.failing.is_subset(&self.failing)
            && (self.despite.is_subset(&other.despite) || other.failing.is_empty());
        let has_all_restrictions = other.refused.is_subset(&self.refused)
            && other.left_out.is_subset(&self.left_out)
            && (other.allowed.is_none() || other.allowed == self.allowed);
        let claims_no_more = other.spare.is_subset(&self.spare)
            && self.pinned.is_subset(&other.pinned)
            && self.offers.is_within(&other.offers);
        has_no_further_link && is_no_healthier && has_all_restrictions && claims_no_more
    }

    /// A node on which all works: each interface that a pool names is usable, and its subnet holds
    /// any address. For plans without a cluster.
    pub fn ideal(desired: &Desired) -> Self {
        let nets: BTreeSet<IpNet> =
            [IpNet::V4(Ipv4Net::default()), IpNet::V6(Ipv6Net::default())].into();
        let named = desired.pools.values().flat_map(|pool| pool.named_interfaces().cloned());
        let any = InterfaceName::new("any").ok();
        let interfaces = named.chain(any).map(|name| (name, nets.clone())).collect();
        let on_demand = desired.pools.values().filter(|pool| pool.is_on_demand());
        let offers =
            on_demand.flat_map(|pool| &pool.addresses).map(|vip| (*vip, Offer::Ready)).collect();
        Self { interfaces, offers, ..Self::default() }
    }

    /// The encoded size in a heartbeat, in bytes.
    pub fn size(&self) -> usize {
        postcard::serialized_size(self).unwrap_or(usize::MAX)
    }

    /// The digest by which a view refers to this eligibility.
    ///
    /// # Panics
    /// Never: plain values always serialize.
    pub fn digest(&self) -> Digest {
        Digest::of(&postcard::to_vec(self).expect("plain values serialize"))
    }
}

/// Whether `outer` has each interface of `inner`, with all its subnets.
fn are_subnets_within(
    inner: &BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    outer: &BTreeMap<InterfaceName, BTreeSet<IpNet>>,
) -> bool {
    inner.iter().all(|(name, subnets)| outer.get(name).is_some_and(|all| subnets.is_subset(all)))
}
