//! Collects the facts about this host and its peers from which the address worker builds the
//! connection tables.

use std::collections::{BTreeMap, BTreeSet};

use super::Host;
use crate::host::connections::Sharing;
use crate::host::connections::table::CountedPeer;
use crate::host::netlink::Snapshot;
use rendezvip_engine::Engine;
use rendezvip_engine::host::ForwardingTables;
use rendezvip_manifest::desired::{Attach, Pool, Spread};
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

pub(super) fn collect(engine: &Engine, snapshot: &Snapshot, host: &Host) -> Sharing {
    let named_by_pools: BTreeSet<&InterfaceName> =
        pools(engine).flat_map(|pool| pool.named_interfaces()).collect();
    let mut own: BTreeSet<MacAddr> = host.state.macs.accepted.iter().map(|(_, mac)| *mac).collect();
    let mut subnets = Vec::new();
    let mut named = Vec::new();
    for interface in snapshot.interfaces.values() {
        if let Some(mac) = interface.mac
            && (interface.has_own_address()
                || host.links.contains_key(&interface.name)
                || host.uplinks.contains(&interface.name))
        {
            own.insert(mac);
        }
        if let Some(local) = host.interfaces.get(&interface.name) {
            subnets.extend(local.subnets.iter().map(|subnet| (interface.index, *subnet)));
        }
        if named_by_pools.contains(&interface.name) {
            named.push(interface.index);
        }
    }
    let macs = macs_by_peer(engine);
    let peer_macs: BTreeSet<MacAddr> = macs.values().flatten().copied().collect();
    Sharing {
        me: engine.protocol().me().clone(),
        macs,
        gateways: pools(engine)
            .filter(|pool| pool.gateway)
            .flat_map(|pool| &pool.addresses)
            .copied()
            .collect(),
        interfaces: host.links.values().map(|link| link.index).collect(),
        seen: host.seen.iter().filter(|(_, mac)| peer_macs.contains(mac)).copied().collect(),
        own,
        subnets,
        named,
        counted: counted_peers(engine),
        greeted: host.greeted.clone(),
        unattached: forwarded_unattached_vips(engine, &host.state.connections),
        announced: announced_services(engine, host),
        default_gateways: host.routers.values().flatten().copied().collect(),
    }
}

/// The peers that verify their paths, as far as their records have arrived.
pub(super) fn counted_peers(engine: &Engine) -> Vec<CountedPeer> {
    let protocol = engine.protocol();
    let mut peers = Vec::new();
    for name in protocol.peer_names() {
        if let Some(record) = protocol.record_of(name)
            && record.forwarding.is_some()
            && !record.macs.is_empty()
        {
            let macs = record.macs.iter().copied().map(MacAddr).collect();
            peers.push(CountedPeer { name: name.clone(), macs });
        }
    }
    peers
}

/// Whether a pool has both `spread` and `attach: none`.
pub(super) fn has_unattached_spread(engine: &Engine) -> bool {
    pools(engine).any(|pool| pool.attach == Attach::None && pool.spread != Spread::None)
}

/// The pools of the generation in force.
fn pools(engine: &Engine) -> impl Iterator<Item = &Pool> {
    engine.in_force().into_iter().flat_map(|generation| generation.desired.pools.values())
}

fn macs_by_peer(engine: &Engine) -> BTreeMap<NodeName, Vec<MacAddr>> {
    let protocol = engine.protocol();
    let mut by_peer = BTreeMap::new();
    for name in protocol.peer_names() {
        let macs = match protocol.record_of(name) {
            Some(record) => record.macs.iter().copied().map(MacAddr).collect(),
            None => Vec::new(),
        };
        by_peer.insert(name.clone(), macs);
    }
    by_peer
}

/// The VIPs with `attach: none` whose packets nodes forward to each other. Tables with all such
/// VIPs would slow a large takeover down.
fn forwarded_unattached_vips(engine: &Engine, shared: &ForwardingTables) -> Vec<Vip> {
    let mut unattached = Vec::new();
    for pool in pools(engine).filter(|pool| pool.attach == Attach::None) {
        for vip in &pool.addresses {
            let is_forwarded = pool.spread != Spread::None
                || shared.kept.contains(vip)
                || shared.owned.contains(vip)
                || shared.owners.values().any(|vips| vips.contains(vip));
            if is_forwarded {
                unattached.push(*vip);
            }
        }
    }
    unattached
}

/// The addresses of Services that this node serves. Without a quorum they may come from the newest
/// generation. A pool without `linger` must not need the tables.
fn announced_services(engine: &Engine, host: &Host) -> BTreeSet<Vip> {
    let newest = engine.newest().into_iter().flat_map(|newest| newest.desired.pools.values());
    pools(engine)
        .chain(newest)
        .filter(|pool| pool.is_on_demand() && !pool.linger().is_zero())
        .flat_map(|pool| pool.addresses.iter().copied())
        .filter(|vip| host.state.vips.attachment(*vip).is_some())
        .collect()
}
