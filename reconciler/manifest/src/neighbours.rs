//! `spec.neighbours` of a VipPool: hosts on the segment to which a new owner sends requests.
//!
//! In: a list of addresses. Out: the addresses, or problems. Not here: the requests (`announce`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::diagnostic::{Code, quoted};
use super::reader::Reader;
use super::tree::Node;
use rendezvip_types::vip::{NotAVip, Vip};

/// Maximum number of addresses in a list. Each gets a request for each VIP that moves.
const MAX_NEIGHBOURS: usize = 64;

/// Reads a list of host addresses, and reports duplicates. `what` names the list in messages.
pub(super) fn hosts(r: &mut Reader<'_>, node: &Node, what: &str) -> BTreeSet<IpAddr> {
    let items = r.list(node, what).unwrap_or_default();
    if items.len() > MAX_NEIGHBOURS {
        let message = format!("{what} has more than {MAX_NEIGHBOURS} addresses");
        r.error(
            Code::OutOfRange,
            node.span,
            message,
            "name only routers and hosts that ignore announcements",
        );
    }
    let mut seen = BTreeMap::new();
    for item in items {
        if let Some(address) = host(r, item) {
            r.once(&mut seen, address, item.span, what);
        }
    }
    seen.into_keys().collect()
}

fn host(r: &mut Reader<'_>, node: &Node) -> Option<IpAddr> {
    let text = r.text(node, "an address")?;
    let host =
        text.parse().ok().filter(|host| matches!(Vip::new(*host), Ok(_) | Err(NotAVip::LinkLocal)));
    if host.is_none() {
        let message = format!("{} is not the address of a host", quoted(text));
        r.error(
            Code::BadAddress,
            node.span,
            message,
            "write one unicast address, such as 10.0.0.1 or \"fe80::1\"",
        );
    }
    host
}
