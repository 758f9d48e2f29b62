//! Determines whether a node is eligible for a VIP, the reason if it is not, and the interface that
//! would carry the VIP.

use std::collections::BTreeSet;
use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::node_eligibility::NodeEligibility;
use crate::offers::Offer;
use rendezvip_manifest::desired::{Desired, IfAllFail, Node, Pool};
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// Whether a node is eligible for a VIP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Eligibility {
    /// The node can own the VIP.
    Eligible,
    /// The node owns the VIP only while no other node is fully eligible.
    Spare,
    /// The named check fails on the node. It owns the VIP only while the pool's checks pass nowhere
    /// (`ifAllFail: takeOver`).
    LastResort(CheckName),
    /// The node cannot own the VIP.
    No(Reason),
    /// The node can still serve the on-demand VIP but is not ready, as while its endpoints
    /// terminate. It owns the VIP only while no other node is ready for it.
    Finishing,
}

impl Eligibility {
    /// Whether the node can have the VIP, at least as a spare, and all checks of the pool pass
    /// there.
    pub const fn is_able(&self) -> bool {
        matches!(self, Self::Eligible | Self::Spare | Self::Finishing)
    }
}

/// The reason why a node is not eligible for a VIP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The repository declares no such node, pool or VIP in this pool.
    NotDeclared,
    /// The node has weight 0.
    Witness,
    /// The node lacks a label of the pool's selector, or has it with another value.
    NotSelected {
        /// The label's key.
        key: String,
        /// The value that the pool selects.
        wanted: String,
        /// The value that the node has.
        has: Option<String>,
    },
    /// The node has `cordon: true`.
    Cordoned,
    /// The node is dead, has left, or has not joined yet.
    NotMember,
    /// The member is eligible for nothing: it drains, or has just joined.
    EligibleForNothing,
    /// A check of the pool's `health` fails on the node.
    CheckFails(CheckName),
    /// The node reports that it cannot have this address.
    Refused(Vip),
    /// The node configuration does not allow the address.
    NotAllowed(Vip),
    /// The node leaves the pool to its last owner or to a replica, or would refuse too many of its VIPs.
    LeftOut,
    /// None of the interfaces that the pool names is usable.
    NoInterface(Vec<InterfaceName>),
    /// The usable interfaces that the pool names have no address of the VIP's family.
    NoFamily {
        /// The first usable interface that the pool names.
        interface: InterfaceName,
        /// The VIP.
        vip: Vip,
    },
    /// No usable interface has a subnet that holds the VIP.
    NoSubnet(Vip),
    /// The node does not offer this address of an on-demand pool.
    NoOffer,
}

impl Reason {
    /// The reason in words, with the target of a check that `pool` declares instead of its name.
    pub fn in_pool(&self, pool: &Pool) -> String {
        match self {
            Self::CheckFails(check) => format!("check {} fails", pool.check_label(check)),
            reason => reason.to_string(),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotDeclared => f.write_str("not declared"),
            Self::Witness => f.write_str("weight 0: a witness owns nothing"),
            Self::NotSelected { key, wanted, has: None } => {
                write!(f, "not selected: label {key}={wanted} wanted")
            }
            Self::NotSelected { key, wanted, has: Some(has) } => {
                write!(f, "not selected: label {key}={wanted} wanted, it has {key}={has}")
            }
            Self::NoOffer => f.write_str(
                "does not offer the address: it has no usable endpoint, or Kubernetes excludes it",
            ),
            Self::Cordoned => f.write_str("cordoned"),
            Self::NotMember => f.write_str("down, unreachable, or still joining"),
            Self::EligibleForNothing => f.write_str("takes no VIPs at the moment"),
            Self::CheckFails(check) => write!(f, "check {check} fails"),
            Self::Refused(vip) => {
                write!(
                    f,
                    "the node cannot have {vip}: its kernel refuses it, or another program has it"
                )
            }
            Self::NotAllowed(vip) => {
                write!(f, "{vip} is outside allow.prefixes of the node configuration")
            }
            Self::LeftOut => f.write_str(
                "leaves the pool to other nodes for now, or cannot have many of its VIPs",
            ),
            Self::NoInterface(wanted) => {
                let wanted: Vec<&str> = wanted.iter().map(InterfaceName::as_str).collect();
                write!(
                    f,
                    "no usable interface: {} wanted, with a link, and with a subnet or as `uplink`",
                    wanted.join(" or ")
                )
            }
            Self::NoFamily { interface, vip } => {
                let family = if vip.is_ipv4() { "IPv4" } else { "IPv6" };
                write!(
                    f,
                    "{interface} has no {family} subnet, so it cannot carry {vip}: add an address that is not link-local, or declare it as `uplink`"
                )
            }
            Self::NoSubnet(vip) => {
                write!(f, "no usable interface has a subnet that contains {vip}")
            }
        }
    }
}

/// How readily a node takes a pool. The owner comes from the first tier that has any node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    Full,
    Spare,
    /// This tier applies to individual VIPs, and never to a whole pool.
    Finishing,
    /// The number of the pool's checks that fail on the node.
    LastResort(usize),
}

impl fmt::Display for Eligibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Eligible => f.write_str("eligible"),
            Self::Spare => {
                f.write_str("awaits its failback, and takes over only if no other node can")
            }
            Self::LastResort(check) => {
                write!(f, "check {check} fails: only while the pool's checks pass nowhere")
            }
            Self::Finishing => f.write_str("finishing: only while no other node is ready"),
            Self::No(reason) => reason.fmt(f),
        }
    }
}

/// Whether `node` is eligible for `vip` of `pool`. `member` is its own report, if it is a member of
/// the view.
pub fn eligibility(
    desired: &Desired,
    member: Option<&NodeEligibility>,
    node: &NodeName,
    pool: &PoolName,
    vip: Vip,
) -> Eligibility {
    let Some(declared) = desired.nodes.get(node) else {
        return Eligibility::No(Reason::NotDeclared);
    };
    let Some(declared_pool) = desired.pools.get(pool) else {
        return Eligibility::No(Reason::NotDeclared);
    };
    if declared_pool.addresses.binary_search(&vip).is_err() {
        return Eligibility::No(Reason::NotDeclared);
    }
    let (member, tier) = match admit(declared, declared_pool, pool, member) {
        Ok(admitted) => admitted,
        Err(reason) => return Eligibility::No(reason),
    };
    if let Err(reason) = carries(declared_pool, member, vip) {
        return Eligibility::No(reason);
    }
    let Some(tier) = tier_by_offer(declared_pool, member, tier, vip) else {
        return Eligibility::No(Reason::NoOffer);
    };
    match tier {
        Tier::Finishing => Eligibility::Finishing,
        Tier::Full => Eligibility::Eligible,
        Tier::Spare => Eligibility::Spare,
        Tier::LastResort(_) => {
            // A node has this tier only while a check fails, so the fallback is never used.
            let failing = failing(declared_pool, pool, member).next().cloned();
            failing.map_or(Eligibility::Eligible, Eligibility::LastResort)
        }
    }
}

/// Whether `node` passes all checks of `pool`, and could own any of its VIPs, at least as a spare.
/// Its offers do not matter.
pub fn can_own_pool(
    desired: &Desired,
    member: &NodeEligibility,
    node: &NodeName,
    pool: &PoolName,
) -> bool {
    let Some(declared) = desired.nodes.get(node) else { return false };
    let Some(declared_pool) = desired.pools.get(pool) else { return false };
    admit(declared, declared_pool, pool, Some(member)).is_ok_and(|(member, tier)| {
        tier <= Tier::Spare
            && declared_pool
                .addresses
                .iter()
                .any(|vip| carries(declared_pool, member, *vip).is_ok())
    })
}

/// The number of the pool's checks that fail on `node`, whether it keeps the pool or not. `None` if
/// it could own no VIP of the pool even with all checks passing.
pub fn failing_count(
    desired: &Desired,
    member: &NodeEligibility,
    node: &NodeName,
    pool: &PoolName,
) -> Option<usize> {
    let declared = desired.nodes.get(node)?;
    let declared_pool = desired.pools.get(pool)?;
    let is_admitted = matches!(
        admit(declared, declared_pool, pool, Some(member)),
        Ok(_) | Err(Reason::CheckFails(_))
    );
    if !is_admitted
        || declared_pool.addresses.iter().all(|vip| carries(declared_pool, member, *vip).is_err())
    {
        return None;
    }
    Some(member.failing_checks(declared_pool))
}

/// Whether a node with `failing` checks displaces a last owner on which `at_owner` checks of the
/// pool fail.
pub fn is_healthier(pool: &Pool, failing: usize, at_owner: usize) -> bool {
    failing < at_owner && (failing == 0 || pool.if_all_fail == IfAllFail::TakeOver)
}

/// The checks of a pool that fail on a node, unless it keeps the pool nevertheless.
fn failing<'a>(
    pool: &'a Pool,
    name: &PoolName,
    member: &'a NodeEligibility,
) -> impl Iterator<Item = &'a CheckName> {
    let keeps = member.despite.contains(name);
    pool.health.iter().filter(move |check| !keeps && member.failing.contains(*check))
}

/// Tests the conditions that are the same for all VIPs of a pool. Returns the node's report, and
/// how readily the node takes the pool.
pub(super) fn admit<'a>(
    node: &Node,
    pool: &Pool,
    name: &PoolName,
    member: Option<&'a NodeEligibility>,
) -> Result<(&'a NodeEligibility, Tier), Reason> {
    if node.weight == 0 {
        return Err(Reason::Witness);
    }
    for (key, wanted) in &pool.selector {
        let has = node.labels.get(key);
        if has != Some(wanted) {
            return Err(Reason::NotSelected {
                key: key.clone(),
                wanted: wanted.clone(),
                has: has.cloned(),
            });
        }
    }
    if node.cordon {
        return Err(Reason::Cordoned);
    }
    let member = member.ok_or(Reason::NotMember)?;
    if member.is_empty() {
        return Err(Reason::EligibleForNothing);
    }
    if member.left_out.contains(name) {
        return Err(Reason::LeftOut);
    }
    match failing(pool, name, member).next() {
        None if member.spare.contains(name) => Ok((member, Tier::Spare)),
        None => Ok((member, Tier::Full)),
        Some(_) if pool.if_all_fail == IfAllFail::TakeOver => {
            Ok((member, Tier::LastResort(failing(pool, name, member).count())))
        }
        Some(check) => Err(Reason::CheckFails(check.clone())),
    }
}

/// A node's tier for one VIP, given its tier for the pool. `None` if the VIP needs an offer that
/// the node does not make.
pub(super) fn tier_by_offer(
    pool: &Pool,
    member: &NodeEligibility,
    tier: Tier,
    vip: Vip,
) -> Option<Tier> {
    if !pool.is_on_demand() {
        return Some(tier);
    }
    match member.offers.get(vip)? {
        Offer::Ready => Some(tier),
        Offer::Finishing => Some(tier.max(Tier::Finishing)),
    }
}

/// Tests the conditions that differ from VIP to VIP: whether the node may have the address, and has
/// an interface for it.
pub(super) fn carries(pool: &Pool, member: &NodeEligibility, vip: Vip) -> Result<(), Reason> {
    if member.refused.contains(&vip) {
        return Err(Reason::Refused(vip));
    }
    let holds = |nets: &BTreeSet<IpNet>| nets.iter().any(|net| net.contains(&vip.address()));
    if member.allowed.as_ref().is_some_and(|allowed| !holds(allowed)) {
        return Err(Reason::NotAllowed(vip));
    }
    if interface_for(pool, member, vip).is_some() {
        return Ok(());
    }
    if let Some(uplink) = pool.uplink_of(vip) {
        return Err(Reason::NoInterface(vec![uplink.interface.clone()]));
    }
    if vip.is_link_local() {
        return Err(Reason::NoInterface(pool.interfaces.iter().take(1).cloned().collect()));
    }
    if belongs_elsewhere(pool, member, vip) {
        return Err(Reason::NoSubnet(vip));
    }
    Err(match pool.interfaces.iter().find(|name| member.interfaces.contains_key(*name)) {
        Some(interface) => Reason::NoFamily { interface: interface.clone(), vip },
        None if pool.interfaces.is_empty() => Reason::NoSubnet(vip),
        None => Reason::NoInterface(pool.interfaces.clone()),
    })
}

/// Whether the VIP is in a subnet of an interface that the pool names and that has no link.
fn belongs_elsewhere(pool: &Pool, member: &NodeEligibility, vip: Vip) -> bool {
    let mut down = pool.interfaces.iter().filter_map(|name| member.down.get(name)).flatten();
    down.any(|net| net.contains(&vip.address()))
}

/// The interface that carries a VIP.
///
/// If the pool names interfaces: the first usable one whose subnet holds the VIP, or else the first
/// that has any prefix of the VIP's family. A link-local address is not enough: replies need a
/// route. A VIP in the subnet of a named interface without a link goes to no other interface.
///
/// If the pool names none: the interface with the longest prefix that holds the VIP, and of equals
/// the first by name.
///
/// A VIP of the pool's uplink goes to the uplink's interface. A link-local VIP goes to the first
/// named interface that the node has, and never to a later one.
pub fn interface_for<'a>(
    pool: &Pool,
    member: &'a NodeEligibility,
    vip: Vip,
) -> Option<&'a InterfaceName> {
    let holds = |net: &IpNet| net.contains(&vip.address());
    let usable = |name: &InterfaceName| member.interfaces.get_key_value(name).map(|(name, _)| name);
    if let Some(uplink) = pool.uplink_of(vip) {
        return usable(&uplink.interface);
    }
    if vip.is_link_local() {
        let first = pool.interfaces.iter().find(|name| {
            member.interfaces.contains_key(*name) || member.down.contains_key(*name)
        })?;
        return usable(first);
    }
    if pool.interfaces.is_empty() {
        let mut best: Option<(u8, &InterfaceName)> = None;
        for (name, nets) in &member.interfaces {
            if let Some(length) = nets.iter().filter(|net| holds(net)).map(IpNet::prefix_len).max()
                && best.is_none_or(|(longest, _)| length > longest)
            {
                best = Some((length, name));
            }
        }
        return best.map(|(_, name)| name);
    }
    let mut named = pool.interfaces.iter().filter_map(|name| member.interfaces.get_key_value(name));
    if let Some((name, _)) = named.clone().find(|(_, nets)| nets.iter().any(holds)) {
        return Some(name);
    }
    if belongs_elsewhere(pool, member, vip) {
        return None;
    }
    let (name, _) =
        named.find(|(_, nets)| nets.iter().any(|net| net.addr().is_ipv4() == vip.is_ipv4()))?;
    Some(name)
}
