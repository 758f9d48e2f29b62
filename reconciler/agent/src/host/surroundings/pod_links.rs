//! Recognises the host's end of a link to a single container.
//!
//! Such a link leads to no segment, so it needs neither the fence nor a packet socket. The kind of
//! device proves nothing: a node that is itself a container reaches its segment by a veth, and the
//! kernel answers ARP there even without an address. So only generated names count.

use super::host_watch::is_link_local;
use crate::host::netlink::Interface;

/// The names of Calico, of Cilium, and of Docker and the CNI plugins `ptp` and `bridge`.
const PREFIXES: [&str; 3] = ["cali", "lxc", "veth"];
/// Docker appends the fewest hexadecimal digits.
const MIN_DIGITS: usize = 7;

/// Whether the interface has a generated name, and no subnet with room for a VIP.
pub(crate) fn is_pod_link(interface: &Interface) -> bool {
    let mut subnets = interface.host_addresses().filter_map(|address| address.with_prefix());
    is_generated(interface.name.as_str())
        && subnets.all(|net| is_link_local(net.addr()) || net.prefix_len() == net.max_prefix_len())
}

fn is_generated(name: &str) -> bool {
    let Some(digits) = PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)) else {
        return false;
    };
    digits.len() >= MIN_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}
