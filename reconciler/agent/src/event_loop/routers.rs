//! Facts about a host in a cluster of routers, which is a cluster whose pools have uplinks.

use std::net::IpAddr;

use super::Host;
use crate::host::surroundings::host_watch;
use rendezvip_engine::Engine;
use rendezvip_manifest::desired::Desired;
use rendezvip_types::note::Note;

/// Whether a default gateway is the cluster itself: a node, or a VIP whose owner gets a default
/// route through its uplink. A standby router needs such a gateway only until it takes over.
pub(super) fn is_own_router(desired: &Desired, gateway: IpAddr) -> bool {
    for pool in desired.pools.values() {
        let Some(uplink) = &pool.uplink else { continue };
        if !uplink.gateways.iter().any(|next| next.is_ipv4() == gateway.is_ipv4()) {
            continue;
        }
        let is_vip = pool.addresses.iter().any(|vip| vip.address() == gateway);
        if is_vip || desired.nodes.values().any(|node| node.address.ip() == gateway) {
            return true;
        }
    }
    false
}

/// The problem of an uplink whose MAC address a peer has too. Each frame of the standby then draws
/// the owner's traffic to the wrong switch port.
pub(super) fn shared_uplink_mac(engine: &Engine, host: &Host) -> Option<Note> {
    let protocol = engine.protocol();
    for name in &host.uplinks {
        let Some(interface) = host.interfaces.get(name) else { continue };
        for peer in protocol.peer_names() {
            let Some(record) = protocol.record_of(peer) else { continue };
            if interface.usable && record.macs.contains(&interface.mac.0) {
                return Some(host_watch::setting(&format!(
                    "{peer} also has the MAC address of the uplink {name}, so packets get lost; \
                     give each card its own, and put {} into the pool's `virtualMacs`",
                    interface.mac
                )));
            }
        }
    }
    None
}
