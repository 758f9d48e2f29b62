//! Reads `spec.source` of a VipPool: the networks to which hosts send from the pool's VIPs.
//!
//! `sender_conflicts` compares the pools, and `placement::senders` chooses the VIP that a host
//! sends from.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::diagnostic::{Code, Location, quoted};
use super::reader::{Reader, place};
use super::tree::{Node, Value};

/// Addresses that hosts always reach from their own: link-local ones, such as a cloud's metadata
/// service, and groups.
pub const NEVER: [IpNet; 4] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0), 8)),
];

/// The networks of `to: any`.
pub(super) const ANY: [IpNet; 2] = [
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
