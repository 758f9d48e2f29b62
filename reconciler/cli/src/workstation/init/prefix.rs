//! Chooses a pool inside an IPv6 prefix that is too large to be one, such as a /64.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::Ipv6Net;

/// The distance from the start of the prefix. Routers, servers and DHCPv6 use lower addresses.
const OFFSET: u128 = 0x1_0000;
const SIZE: u128 = 256;

/// The prefix, if `text` is one with more addresses than a repository can have.
pub(super) fn large(text: &str) -> Option<Ipv6Net> {
    text.parse().ok().filter(|prefix: &Ipv6Net| prefix.prefix_len() < 112)
}

/// The first range in a large prefix that has no `taken` address.
pub(super) fn free_range(prefix: Ipv6Net, taken: &[IpAddr]) -> Option<String> {
    let address = |offset| IpAddr::V6(Ipv6Addr::from_bits(prefix.network().to_bits() + offset));
    for start in (OFFSET..2 * OFFSET).step_by(SIZE as usize) {
        let range = address(start)..=address(start + SIZE - 1);
        if !taken.iter().any(|address| range.contains(address)) {
            return Some(format!("{}-{}", range.start(), range.end()));
        }
    }
    None
}
