//! Warns of a name server that listens on a VIP itself, and not on all addresses.
//!
//! Such a server closes its socket when the address leaves the interface. The local route of a
//! lingering VIP still keeps the host's own queries on the host, where nobody answers them.

use std::fs;
use std::net::IpAddr;

use crate::host::netlink::tlv::address;
use rendezvip_types::vip::Vip;

/// Logs a warning if a name server has bound one of these VIPs, which are about to linger.
pub(crate) fn warn_if_bound(vips: &[Vip]) {
    for (path, is_ipv4) in [("/proc/net/udp", true), ("/proc/net/udp6", false)] {
        if !vips.iter().any(|vip| vip.is_ipv4() == is_ipv4) {
            continue;
        }
        let sockets = fs::read_to_string(path).unwrap_or_default();
        let mut bound = sockets.lines().filter_map(name_server_address);
        if let Some(vip) = bound.find(|bound| vips.iter().any(|vip| vip.address() == *bound)) {
            tracing::warn!(
                %vip,
                "a name server has bound a VIP that moves away, so this host's own queries to the \
                 VIP may fail while it lingers; let the server listen on all addresses (dnsmasq: \
                 remove `bind-dynamic`), or let this host ask 127.0.0.1"
            );
        }
    }
}

/// The local address in a line of the kernel's list of UDP sockets, if its port is 53.
fn name_server_address(line: &str) -> Option<IpAddr> {
    let digits = line.split_whitespace().nth(1)?.strip_suffix(":0035")?;
    // The kernel prints every four bytes as one number in the host's byte order.
    let mut octets = Vec::new();
    for start in (0..digits.len()).step_by(8) {
        let word = u32::from_str_radix(digits.get(start..start + 8)?, 16).ok()?;
        octets.extend(word.to_ne_bytes());
    }
    address(&octets)
}
