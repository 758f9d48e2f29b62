//! Checks the `spec.source` of each pool against the pool's other fields, and against other pools.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::diagnostic::{Code, Diagnostic, Location, quoted};
use super::kinds::NodeDraft;
use super::kinds::vip_pool::{self, Attach, Spread};
use super::sender::ANY;
use rendezvip_types::name::NodeName;

/// Reports pools that cannot send from a VIP, and networks that two pools claim on one node. `has`:
/// whether a pool has VIPs of IPv4 and of IPv6.
pub(super) fn check(
    pools: &[vip_pool::Draft],
    has: &[[bool; 2]],
    nodes: &BTreeMap<&NodeName, &NodeDraft>,
    out: &mut Vec<Diagnostic>,
) {
    let report = |place: &Location, message: String| {
        Diagnostic::new(Code::BadSender, &place.file, place.span, message)
    };
    let mut claims: BTreeMap<IpNet, Vec<(&vip_pool::Draft, &Location)>> = BTreeMap::new();
    let mut reported = BTreeSet::new();
    for (pool, has) in pools.iter().zip(has) {
        let name = quoted(&pool.written_name);
        let elsewhere = match (pool.fields.spread, pool.fields.attach) {
            (Spread::None, Attach::None) => Some("`attach: none`"),
            (Spread::None, _) => None,
            _ => Some("`spread`"),
        };
        if let (Some(setting), Some((_, place))) = (elsewhere, pool.sends_to.first()) {
            let message =
                format!("pool {name} has {setting}, so its owner cannot send from its VIPs");
            out.push(report(place, message).help("give the sender a VIP in a pool of its own"));
            continue;
        }
        for (net, place) in &pool.sends_to {
            let (index, family) = if net.addr().is_ipv4() { (0, "IPv4") } else { (1, "IPv6") };
            if !has[index] {
                // `any` means all networks that the pool's VIPs can reach.
                if !ANY.contains(net) {
                    let message =
                        format!("pool {name} has no {family} address to send to `{net}` from");
                    out.push(
                        report(place, message)
                            .help(format!("add an {family} address, or leave the network out")),
                    );
                }
                continue;
            }
            let earlier = claims.entry(*net).or_default();
            let shared = earlier.iter().find_map(|(other, at)| {
                let node = nodes.values().find(|node| {
                    pool.can_be_owned_by(&node.fields) && other.can_be_owned_by(&node.fields)
                })?;
                Some((other, at, &node.name))
            });
            if let Some((other, at, node)) = shared
                && reported.insert(place)
            {
                let message = format!(
                    "pool {} sends to `{net}` as well, and node `{node}` can own both pools",
                    quoted(&other.written_name)
                );
                let help = "name a network in one pool only; a smaller one inside it may be in another pool, and goes first";
                out.push(report(place, message).label(format!("first at {at}")).help(help));
            }
            earlier.push((pool, place));
        }
    }
}
