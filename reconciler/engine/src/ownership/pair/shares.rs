//! Divides the VIPs of a pair in which one node lacks the later manifests, so that no view forms.
//!
//! The *leader* has these manifests, and places all VIPs by them. The *stale* node serves only its
//! *share*: the VIPs that the leader leaves to it, and that its own manifests declare too. A VIP
//! joins the share if the stale node already serves it, or if the leader cannot. It leaves the
//! share for a fault, for a failback, or because the later manifests rule the stale node out.
//!
//! The nodes exchange only addresses, as [`Terms`] beside their standings.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::standing::{MAX_VIPS, has_bit, listed, set_bit};
use rendezvip_manifest::desired::IfAllFail;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_placement::{Eligibility, Placement, eligibility, place};
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;

/// Maximum size of the addresses in a message: 54 IPv4 ranges, or 18 IPv6 ranges.
const MAX_RANGE_BYTES: usize = 324;

/// The facts that a node adds to its standing for a peer with other manifests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Terms {
    /// The VIPs that the sender could serve, by its own manifests and checks.
    pub able: BTreeSet<Vip>,
    /// The receiver's share. `None` unless the sender leads, and has decided it.
    pub left: Option<BTreeSet<Vip>>,
}

/// The form on the wire.
#[derive(Serialize, Deserialize)]
struct Message {
    /// The VIPs that the bits here and in the standing refer to, as first address and count.
    ranges: Vec<(IpAddr, u16)>,
    able: Vec<u8>,
    left: Option<Vec<u8>>,
}

impl Terms {
    /// Returns `None` if the generation does not allow shares.
    pub(crate) fn to_message(&self, generation: &Generation) -> Option<Vec<u8>> {
        let bits = |vips: &BTreeSet<Vip>| {
            let mut bits = Vec::new();
            for (index, _) in listed(generation).enumerate().filter(|(_, it)| vips.contains(it)) {
                set_bit(&mut bits, index);
            }
            bits
        };
        let message = Message {
            ranges: ranges_of(generation)?,
            able: bits(&self.able),
            left: self.left.as_ref().map(bits),
        };
        Some(Kind::Terms.message(&postcard::to_vec(&message).ok()?))
    }

    /// Reads the content of the extension. Also returns the sender's VIPs, in the order of its
    /// standing. Returns `None` if the content is malformed.
    pub(crate) fn parse(content: &[u8]) -> Option<(Self, Vec<Vip>)> {
        let message: Message = postcard::from_bytes(content).ok()?;
        let mut order = Vec::new();
        for (first, count) in message.ranges {
            if order.len() + usize::from(count) > MAX_VIPS {
                return None;
            }
            for offset in 0..count {
                order.push(Vip::new(add(first, offset)?).ok()?);
            }
        }
        let with_bit = |bits: &[u8]| {
            let set = order.iter().enumerate().filter(|(index, _)| has_bit(bits, *index));
            set.map(|(_, vip)| *vip).collect()
        };
        let terms =
            Self { able: with_bit(&message.able), left: message.left.as_deref().map(with_bit) };
        Some((terms, order))
    }
}

/// Whether a node with this generation exchanges terms. They must name each of its VIPs, because
/// the stale node could not take over any other.
pub(super) fn allows_shares(generation: &Generation) -> bool {
    ranges_of(generation).is_some()
}

fn ranges_of(generation: &Generation) -> Option<Vec<(IpAddr, u16)>> {
    if generation.desired.has_strict_pool() || generation.desired.vips() > MAX_VIPS {
        return None;
    }
    let mut ranges: Vec<(IpAddr, u16)> = Vec::new();
    let mut bytes = 0;
    for vip in listed(generation) {
        match ranges.last_mut() {
            Some((first, count)) if add(*first, *count) == Some(vip.address()) => *count += 1,
            _ => {
                ranges.push((vip.address(), 1));
                bytes += if vip.is_ipv4() { 6 } else { 18 };
            }
        }
    }
    (bytes <= MAX_RANGE_BYTES).then_some(ranges)
}

fn add(address: IpAddr, offset: u16) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits().checked_add(offset.into())?).into(),
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits().checked_add(offset.into())?).into(),
    })
}

/// The VIPs for [`Terms::able`]. The leader cannot tell, because its manifests may have other
/// checks.
pub(super) fn able_to_serve(
    generation: &Generation,
    (me, ours): (&NodeName, &NodeEligibility),
    theirs: Option<&NodeEligibility>,
) -> BTreeSet<Vip> {
    let mut able = BTreeSet::new();
    for (name, pool) in &generation.desired.pools {
        let fails_fewer = theirs
            .is_none_or(|it| it.is_empty() || ours.failing_checks(pool) < it.failing_checks(pool));
        for &vip in &pool.addresses {
            let found = eligibility(&generation.desired, Some(ours), me, name, vip);
            if found.is_able() || (fails_fewer && matches!(found, Eligibility::LastResort(_))) {
                able.insert(vip);
            }
        }
    }
    able
}

/// This node's knowledge about a peer with other manifests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    /// The VIPs that the peer could serve.
    pub able: BTreeSet<Vip>,
    /// The VIPs that the peer serves, without those that the arbiter gives to this node.
    pub kept: BTreeSet<Vip>,
    /// This node's share, if the peer leads.
    pub own: BTreeSet<Vip>,
}

/// The part that a node plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Stale,
}

impl Shares {
    /// The owners, as a node in this role sees them. `bodies` has the known eligibilities.
    pub(crate) fn place(
        &self,
        role: Role,
        generation: &Generation,
        [me, peer]: [&NodeName; 2],
        bodies: &BTreeMap<NodeName, Arc<NodeEligibility>>,
    ) -> Placement {
        let Generation { desired, ranking, .. } = generation;
        if role == Role::Stale {
            let mut placement = place(desired, ranking, &BTreeMap::new());
            assign(&mut placement, generation, &self.kept, peer);
            assign(&mut placement, generation, &self.own, me);
            return placement;
        }
        let Some(theirs) = bodies.get(peer) else {
            // The peer's eligibility is on its way, and nothing should move before it arrives.
            let mut placement = place(desired, ranking, bodies);
            assign(&mut placement, generation, &self.kept, peer);
            return placement;
        };
        let theirs = Arc::new(self.with_claims(generation, theirs));
        let mut bodies = bodies.clone();
        bodies.insert(peer.clone(), theirs.clone());
        let mut placement = place(desired, ranking, &bodies);
        let ours = bodies.get(me).map(Arc::as_ref);
        for (name, pool) in &desired.pools {
            let is_able = |node, body, vip| eligibility(desired, body, node, name, vip).is_able();
            let can_keep =
                |vip: Vip| self.kept.contains(&vip) && is_able(peer, Some(&*theirs), vip);
            let keeps_whole = pool.together && pool.addresses.iter().any(|vip| can_keep(*vip));
            let fails_here = ours.is_some_and(|ours| ours.failing_checks(pool) > 0);
            for &vip in &pool.addresses {
                let Some(index) = ranking.index_of(vip) else { continue };
                // If the checks fail on both nodes, old views may name this one as the last owner.
                if fails_here && (keeps_whole || can_keep(vip)) {
                    placement.keep(index, peer);
                }
                if placement.owner(index) != Some(peer) {
                    continue;
                }
                // No VIP fails back to the stale node.
                if !pool.together && !self.kept.contains(&vip) && is_able(me, ours, vip) {
                    placement.keep(index, me);
                } else if !self.able.contains(&vip) {
                    placement.vacate(index);
                }
            }
        }
        placement
    }

    /// The stale node's eligibility, with claims to the pools of the leader's generation.
    fn with_claims(&self, generation: &Generation, reported: &NodeEligibility) -> NodeEligibility {
        let mut theirs = reported.clone();
        theirs.spare.clear();
        for (name, pool) in &generation.desired.pools {
            let (able, unable): (Vec<Vip>, Vec<Vip>) =
                pool.addresses.iter().partition(|vip| self.able.contains(vip));
            if !able.iter().any(|vip| self.kept.contains(vip)) {
                theirs.spare.insert(name.clone());
            } else if pool.if_all_fail != IfAllFail::Release {
                // The stale node reports that it is unable as soon as the leader is healthier.
                theirs.despite.insert(name.clone());
            }
            // An added address must not pull the other VIPs of its pool away.
            if able.is_empty() || !pool.together {
                theirs.refused.extend(unable);
            }
        }
        theirs
    }
}

fn assign(placement: &mut Placement, generation: &Generation, vips: &BTreeSet<Vip>, to: &NodeName) {
    for index in vips.iter().filter_map(|vip| generation.ranking.index_of(*vip)) {
        placement.keep(index, to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{generation, vip};

    fn available(addresses: &str) -> Arc<Generation> {
        generation(&format!("addresses: [{addresses}], partition: available"))
    }

    #[test]
    fn terms_need_no_common_generation() {
        let generation = available("10.99.0.100-10.99.0.109, 10.99.1.7, 'fd99::1'");
        let terms = Terms {
            able: [vip("10.99.0.109"), vip("fd99::1")].into(),
            left: Some([vip("10.99.1.7")].into()),
        };
        let message = terms.to_message(&generation).unwrap();
        let read = Terms::parse(Kind::Terms.content(&message).unwrap());
        assert_eq!(read, Some((terms, listed(&generation).collect())));
    }

    #[test]
    fn terms_name_all_vips_or_none() {
        let scattered = |count: u8| {
            let addresses: Vec<_> = (1..=count).map(|it| format!("10.99.{it}.100")).collect();
            available(&addresses.join(", "))
        };
        assert!(allows_shares(&scattered(54)));
        assert!(!allows_shares(&scattered(55)));
        assert!(!allows_shares(&available("10.99.4.1-10.99.11.254")));
        assert!(!allows_shares(&generation("addresses: [10.99.0.100]")));
    }

    #[test]
    fn malformed_ranges_are_refused() {
        for (first, count) in [("10.0.0.1", u16::MAX), ("223.255.255.255", 2), ("::", 1)] {
            let ranges = vec![(first.parse().unwrap(), count)];
            let message = Message { ranges, able: Vec::new(), left: None };
            assert_eq!(Terms::parse(&postcard::to_vec(&message).unwrap()), None);
        }
    }
}
