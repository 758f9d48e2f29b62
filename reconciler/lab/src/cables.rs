//! Connects hosts to the bridges of a switch.

use std::fs;
use std::io;

use ipnet::IpNet;

use crate::link::{Links, Mac};
use crate::namespace::Host;

/// Limits the packets that wait on an interface for a neighbour's MAC address.
///
/// Linux sends the ICMP replies of all network namespaces through one socket per CPU. One full
/// queue of the default size uses up that socket's buffer of 128 KiB. Every other host on this
/// machine then loses replies, even in another lab.
pub fn shorten_neighbour_queues(interface: &str) -> io::Result<()> {
    for family in ["ipv4", "ipv6"] {
        fs::write(format!("/proc/sys/net/{family}/neigh/{interface}/unres_qlen_bytes"), "16384")?;
    }
    Ok(())
}

/// Connects a new `interface` of a host to a new `port` of a bridge.
pub fn connect(
    switch: &Host,
    host: &Host,
    bridge: &str,
    port: &str,
    interface: &str,
    mac: Mac,
    addresses: Vec<IpNet>,
) -> io::Result<()> {
    let bridge = bridge.to_owned();
    let port = port.to_owned();
    let network = host.network().try_clone()?;
    let [outside, inside] = [interface.to_owned(), interface.to_owned()];
    switch.run(move || {
        let mut links = Links::open()?;
        links.veth(&port, &outside, mac, &network)?;
        links.enslave(&port, &bridge)?;
        links.up(&port)
    })?;
    host.run(move || {
        let mut links = Links::open()?;
        links.up("lo")?;
        links.up(&inside)?;
        addresses.into_iter().try_for_each(|address| links.add_address(&inside, address))
    })
}
