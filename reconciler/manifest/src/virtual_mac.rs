//! `spec.virtualMac` and `spec.virtualMacs` of a VipPool: MAC addresses that move with the VIPs.
//!
//! In: the two fields. Out: their values, or problems. Not here: the address of each VIP
//! (`mac_assignment`), using them (`engine`).

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::diagnostic::{Code, Location, quoted};
use super::reader::{Reader, place};
use super::tree::Node;
use rendezvip_types::digest::Digest;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Maximum number in a cluster. An owner sends from one each second, and switches forget an address
/// after 300 s.
pub const MAX_MACS: usize = 255;

/// The MAC address of each VIP that has one.
pub type Macs = BTreeMap<Vip, MacAddr>;

/// The two fields as the document has them.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// `virtualMac`, with `None` for `auto`.
    pub of_pool: Option<(Option<MacAddr>, Location)>,
    pub of_vips: Vec<(Vip, MacAddr, Location)>,
}

/// The locally administered address that `auto` gives a VIP. It depends on nothing else, so it is
/// the same in each build.
pub fn derived(vip: Vip) -> MacAddr {
    match vip.address() {
        IpAddr::V4(v4) => {
            let [a, b, c, d] = v4.octets();
            MacAddr([0x02, 0x76, a, b, c, d])
        }
        IpAddr::V6(v6) => {
            let [a, b, c, d, e, ..] = Digest::of(&v6.octets()).0;
            MacAddr([0x76, a, b, c, d, e])
        }
    }
}

/// The value of `virtualMac`.
pub(super) fn of_pool(r: &mut Reader<'_>, node: &Node) -> Option<(Option<MacAddr>, Location)> {
    let help = "write `auto` or a MAC address, or leave the key out";
    let mac =
        if r.word_text(node, "virtualMac", help)? == "auto" { None } else { Some(mac(r, node)?) };
    Some((mac, place(r, node.span)))
}

/// The value of `virtualMacs`.
pub(super) fn of_vips(r: &mut Reader<'_>, node: &Node) -> Vec<(Vip, MacAddr, Location)> {
    let mut all = Vec::new();
    let mut seen = BTreeMap::new();
    let fields = r.open_mapping(
        node,
        "virtualMacs",
        "addresses such as `10.99.0.100: \"00:00:5e:00:01:33\"`",
    );
    for (key, value) in fields.iter().flat_map(|fields| fields.entries()) {
        match key.text.parse::<Vip>() {
            Ok(vip) => {
                let mac =
                    r.once(&mut seen, vip, key.span, "virtualMacs").and_then(|_| mac(r, value));
                all.extend(mac.map(|mac| (vip, mac, place(r, key.span))));
            }
            Err(why) => {
                let message =
                    format!("{} cannot have a MAC address: it is {why}", quoted(&key.text));
                r.error(Code::BadAddress, key.span, message, "write a single address of the pool");
            }
        }
    }
    all
}

fn mac(r: &mut Reader<'_>, node: &Node) -> Option<MacAddr> {
    let text = r.spelled(node, "a MAC address")?;
    let mac = MacAddr::parse(text).filter(|mac| mac.is_unicast());
    if mac.is_none() {
        let message = format!("{} is not a unicast MAC address", quoted(text));
        r.error(
            Code::BadVirtualMac,
            node.span,
            message,
            "write six pairs of digits, such as \"00:00:5e:00:01:33\"",
        );
    }
    mac
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Routers keep these addresses in static entries.
    #[test]
    fn derived_addresses_never_change() {
        let of = |vip: &str| derived(vip.parse().unwrap()).to_string();
        assert_eq!(
            [of("10.99.0.100"), of("fd99::100")],
            ["02:76:0a:63:00:64", "76:7c:e6:77:b3:ae"]
        );
    }
}
