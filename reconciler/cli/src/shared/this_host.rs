//! Finds the declared node on which a command runs.

use std::net::IpAddr;

use rendezvip_manifest::desired::Desired;
use rendezvip_types::name::NodeName;

/// The declared nodes whose address this host has.
pub(crate) fn nodes(desired: &Desired) -> Vec<&NodeName> {
    let addresses = addresses();
    let own = desired.nodes.iter().filter(|(_, node)| addresses.contains(&node.address.ip()));
    own.map(|(name, _)| name).collect()
}

/// The addresses of all interfaces.
pub(crate) fn addresses() -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for address in nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|it| it.address) {
        addresses.extend(address.as_sockaddr_in().map(|it| IpAddr::from(it.ip())));
        addresses.extend(address.as_sockaddr_in6().map(|it| IpAddr::from(it.ip())));
    }
    addresses
}
