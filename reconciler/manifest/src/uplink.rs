//! `spec.uplink` of a VipPool: an interface on which the nodes have no address of their own.
//!
//! In: the fields of a pool, its addresses. Out: an [`Uplink`], and pools whose VIPs cannot be
//! attached as declared. Not here: the choice of the interface (`placement`), routes (`engine`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::diagnostic::{Code, quoted};
use super::reader::Reader;
use super::tree::Node;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

/// An interface on which nodes need no address of their own. The owner adds the routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uplink {
    /// The interface.
    pub interface: InterfaceName,
    /// Its subnets. It carries the pool's VIPs in these.
    pub subnets: BTreeSet<IpNet>,
    /// The default gateways, at most one of each family.
    pub gateways: BTreeSet<IpAddr>,
}

impl Uplink {
    /// Whether an address is in one of the subnets.
    pub fn holds(&self, address: IpAddr) -> bool {
        const LONGEST_PREFIX: u8 = 128;
        if self.subnets.len() <= usize::from(LONGEST_PREFIX) {
            return self.subnets.iter().any(|subnet| subnet.contains(&address));
        }
        // Among many subnets, one lookup for each prefix length is quicker.
        let mut around =
            (0..=LONGEST_PREFIX).rev().filter_map(|length| IpNet::new(address, length).ok());
        around.any(|subnet| self.subnets.contains(&subnet.trunc()))
    }

    /// The first mistake with its remedy, for a pool with these ascending VIPs in a cluster with
    /// these nodes.
    pub fn mistake(
        &self,
        vips: &[Vip],
        mut nodes: impl Iterator<Item = IpAddr>,
    ) -> Option<(String, &'static str)> {
        if self.subnets.is_empty() {
            return Some((
                "the uplink has no subnet".to_owned(),
                "add the subnet that the provider assigned",
            ));
        }
        if let Some(node) = nodes.find(|node| self.holds(*node)) {
            let help = "nodes have no address on an uplink: correct the subnet, or use `interfaces` instead";
            return Some((
                format!("a subnet of the uplink contains the node address `{node}`"),
                help,
            ));
        }
        for subnet in &self.subnets {
            let start = vips.partition_point(|vip| vip.address() < subnet.network());
            let mut inside = vips[start..]
                .iter()
                .map(|vip| vip.address())
                .take_while(|vip| subnet.contains(vip))
                .peekable();
            if inside.peek().is_none() {
                return Some((
                    format!("`{subnet}` contains no VIP of the pool"),
                    "add its address to `addresses`",
                ));
            }
            let has_ends = subnet.addr().is_ipv4() && subnet.prefix_len() < 31;
            let is_end =
                |vip: &IpAddr| has_ends && [subnet.network(), subnet.broadcast()].contains(vip);
            if let Some(vip) = inside.find(|vip| is_end(vip) || self.gateways.contains(vip)) {
                let message = format!(
                    "`{vip}` is the gateway, the network address or the broadcast address of `{subnet}`"
                );
                return Some((
                    message,
                    "list only the addresses that the provider assigned to you",
                ));
            }
        }
        self.gateway_mistake()
    }

    fn gateway_mistake(&self) -> Option<(String, &'static str)> {
        for gateway in &self.gateways {
            let is_alike = |address: IpAddr| address.is_ipv4() == gateway.is_ipv4();
            if self.gateways.iter().any(|other| other != gateway && is_alike(*other)) {
                return Some((
                    format!("`{gateway}` is one of two gateways of its family"),
                    "keep one for IPv4 and one for IPv6",
                ));
            }
            // Some providers route a single address to a gateway in another subnet.
            let is_link_local = Vip::new(*gateway).is_ok_and(Vip::is_link_local);
            let reaches = |net: &IpNet| {
                net.contains(gateway) || is_link_local || net.prefix_len() == net.max_prefix_len()
            };
            if !self.subnets.iter().any(|net| is_alike(net.addr()) && reaches(net)) {
                return Some((
                    format!("the gateway `{gateway}` is in no subnet of the uplink"),
                    "correct it, or add its subnet",
                ));
            }
        }
        None
    }
}

/// The value of `subnets`.
pub(super) fn subnets(r: &mut Reader<'_>, node: &Node) -> BTreeSet<IpNet> {
    let mut seen = BTreeMap::new();
    let items = r.list(node, "subnets").unwrap_or_default();
    let once = |item: &Node| {
        subnet(r, item).and_then(|subnet| r.once(&mut seen, subnet, item.span, "subnets"))
    };
    items.iter().filter_map(once).map(|(subnet, _)| subnet).collect()
}

fn subnet(r: &mut Reader<'_>, node: &Node) -> Option<IpNet> {
    let text = r.text(node, "a subnet")?;
    let Ok(subnet) = text.parse::<IpNet>() else {
        let message = format!("{} is not a subnet", quoted(text));
        r.error(
            Code::BadAddress,
            node.span,
            message,
            "write address/length, such as 203.0.113.0/30",
        );
        return None;
    };
    if subnet.trunc() != subnet {
        let message =
            format!("{} has host bits: it is not the first address of its network", quoted(text));
        r.error(Code::HostBits, node.span, message, format!("write `{}`", subnet.trunc()));
        return None;
    }
    Some(subnet)
}
