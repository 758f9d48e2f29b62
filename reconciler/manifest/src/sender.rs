//! `spec.source` of a VipPool: the networks to which hosts send from the pool's VIPs.
//!
//! In: the value of `to`, all pools. Out: networks, and pools that cannot send as their authors
//! want. Not here: which VIP a host sends from (`placement::senders`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::diagnostic::{Code, Diagnostic, Location, quoted};
use super::kinds::vip_pool::{self, Attach, Spread};
use super::kinds::{NodeDraft, place};
use super::reader::Reader;
use super::tree::{Node, Value};
use rendezvip_types::name::NodeName;

/// Addresses that hosts always reach from their own: link-local ones, such as a cloud's metadata
/// service, and groups.
pub const NEVER: [IpNet; 4] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0), 8)),
];

const ANY: [IpNet; 2] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 0)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::UNSPECIFIED, 0)),
];

/// The value of `to`: `any`, a network, or a list of them.
pub(super) fn networks(r: &mut Reader<'_>, node: &Node) -> Vec<(IpNet, Location)> {
    let items =
        if let Value::List(items) = &node.value { items } else { std::slice::from_ref(node) };
    if items.is_empty() {
        r.error(
            Code::BadSender,
            node.span,
            "`to` names no network",
            "write `to: any`, or leave `source` out",
        );
    }
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for item in items {
        let place = place(r, item.span);
        for net in network(r, item) {
            if !seen.insert(net) {
                r.error(
                    Code::TwiceInList,
                    item.span,
                    format!("`{net}` is twice in to"),
                    "leave one out",
                );
                break;
            }
            found.push((net, place.clone()));
        }
    }
    found
}

fn network(r: &mut Reader<'_>, node: &Node) -> Vec<IpNet> {
    let Some(text) = r.text(node, "a network") else { return Vec::new() };
    if text == "any" {
        return ANY.to_vec();
    }
    let Ok(net) = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) else {
        let help = "write `any`, or address/length such as 198.51.100.0/24 or \"2001:db8::/32\"";
        r.error(Code::BadAddress, node.span, format!("{} is not a network", quoted(text)), help);
        return Vec::new();
    };
    if net.trunc() != net {
        let message =
            format!("{} has host bits: it is not the first address of its network", quoted(text));
        r.error(Code::HostBits, node.span, message, format!("write `{}`", net.trunc()));
        return Vec::new();
    }
    if let Some(never) = NEVER.iter().find(|never| never.contains(&net)) {
        let message =
            format!("no VIP sends to `{net}`: a host reaches {never} from its own address");
        r.error(Code::BadSender, node.span, message, "leave it out");
        return Vec::new();
    }
    vec![net]
}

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

#[cfg(test)]
mod tests {
    use crate::{SourceFile, load};

    /// The errors for two pools with these fields. Nodes edge-a and edge-b have the labels
    /// `rack: a` and `rack: b`.
    fn errors(first: &str, second: &str) -> Vec<String> {
        let node = |name: &str, last: u8| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: edge-{name}, labels: {{rack: {name}}}}}\n\
                 spec: {{address: 10.99.0.{last}}}\n"
            )
        };
        let pool = |name: &str, fields: &str| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {{{fields}}}\n"
            )
        };
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n{}{}{}{}",
            node("a", 10),
            node("b", 11),
            pool("mail", &format!("addresses: [10.99.0.100], {first}")),
            pool("web", &format!("addresses: [10.99.0.101, \"fd99::1\"], {second}")),
        );
        let loaded = load(&[SourceFile { path: "all.yaml".into(), text: text.into() }]);
        loaded.diagnostics.iter().filter(|it| it.is_error()).map(|it| it.message.clone()).collect()
    }

    #[test]
    fn one_network_has_one_sender_on_a_node() {
        let fine: [(&str, &str); 5] = [
            ("source: {to: any}", "partition: strict"),
            ("source: {to: any}", "source: {to: [198.51.100.0/24, \"2001:db8::/32\"]}"),
            ("source: {to: 198.51.100.0/24}", "source: {to: [198.51.100.0/25, 203.0.113.7]}"),
            // The first pool has no IPv6 address.
            ("source: {to: any}", "source: {to: \"::/0\"}"),
            (
                "source: {to: any}, nodeSelector: {matchLabels: {rack: a}}",
                "source: {to: any}, nodeSelector: {matchLabels: {rack: b}}",
            ),
        ];
        for (first, second) in fine {
            assert_eq!(errors(first, second), [""; 0], "{first} and {second}");
        }
        assert_eq!(
            errors("source: {to: any}", "source: {to: [any]}"),
            ["pool `mail` sends to `0.0.0.0/0` as well, and node `edge-a` can own both pools"]
        );
        assert_eq!(
            errors(
                "source: {to: [198.51.100.0/24]}, nodeSelector: {matchLabels: {rack: b}}",
                "source: {to: 198.51.100.0/24}"
            ),
            [
                "pool `mail` sends to `198.51.100.0/24` as well, and node `edge-b` can own both pools"
            ]
        );
    }

    #[test]
    fn senders_that_cannot_work_are_refused() {
        for (fields, error) in [
            ("source: {to: []}", "`to` names no network"),
            (
                "source: {to: 198.51.100.7/24}",
                "`198.51.100.7/24` has host bits: it is not the first address of its network",
            ),
            ("source: {to: [all]}", "`all` is not a network"),
            ("source: {to: [any, 0.0.0.0/0]}", "`0.0.0.0/0` is twice in to"),
            (
                "source: {to: 169.254.169.254}",
                "no VIP sends to `169.254.169.254/32`: a host reaches 169.254.0.0/16 from its own address",
            ),
            (
                "source: {to: \"2001:db8::/32\"}",
                "pool `mail` has no IPv6 address to send to `2001:db8::/32` from",
            ),
            (
                "source: {to: any}, spread: flows",
                "pool `mail` has `spread`, so its owner cannot send from its VIPs",
            ),
            (
                "source: {to: any}, attach: none",
                "pool `mail` has `attach: none`, so its owner cannot send from its VIPs",
            ),
        ] {
            assert_eq!(errors(fields, "partition: strict"), [error], "{fields}");
        }
    }
}
