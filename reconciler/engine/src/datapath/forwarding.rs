//! Computes where the kernel sends packets of connections that this host does not know. The result
//! is [`ForwardingTables`], whose fields explain each set.
//!
//! Three terms recur. A *kept* VIP has moved away, and still has connections on this host. A
//! *holder* is a peer with such a VIP. A *copy* is a client's packet that one node forwards to
//! another.

use std::collections::{BTreeMap, BTreeSet};

use super::abandoned::Abandoned;
use super::blocked_paths;
use super::holders::Holders;
use super::kept::KeptConnections;
use super::spread::Spreads;
use super::successors::Successors;
use crate::cluster::Cluster;
use crate::host::ForwardingTables;
use crate::ownership::Vips;
use rendezvip_manifest::desired::{Attach, Spread};
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Findings;

type VipsByNode = BTreeMap<NodeName, BTreeSet<Vip>>;

/// Everything that the result follows from.
pub(super) struct Sources<'a> {
    pub cluster: &'a Cluster,
    pub vips: &'a Vips,
    pub kept: &'a KeptConnections,
    pub holders: &'a Holders,
    pub abandoned: &'a Abandoned,
    pub successors: &'a Successors,
    pub findings: Option<&'a Findings>,
    pub spreads: &'a Spreads,
    pub on_loopback: &'a BTreeSet<Vip>,
}

impl Sources<'_> {
    pub(crate) fn compile(&self) -> ForwardingTables {
        let mut result = ForwardingTables {
            kept: self.kept.vips().collect(),
            closed: self.kept.closed().collect(),
            known_elsewhere: self.kept.just_ended().collect(),
            silent: self.holders.silent(),
            ..ForwardingTables::default()
        };
        if let Some(generation) = self.successors.generation(self.cluster) {
            self.add_destinations(generation, &mut result);
            if let Some(findings) = self.findings {
                blocked_paths::remove(findings, self.cluster.protocol(), &mut result);
            }
            self.add_known_elsewhere(generation, &mut result);
            result.copied = self.copied(generation, &result.known_elsewhere);
            result.owners = self.owners_for_resets(&result.known_elsewhere);
        }
        if self.cluster.in_force().is_none() {
            // The node has had no view since it started. Neighbours may still send to it because it
            // owned a VIP before, while another node serves the VIP by now.
            for vip in self.on_loopback.iter().filter(|vip| !self.vips.serves(**vip)) {
                result.closed.insert(*vip);
                result.known_elsewhere.insert(*vip);
            }
        }
        result
    }

    /// The VIPs whose clients this node serves, all of them or a share.
    fn with_clients(&self) -> impl Iterator<Item = Vip> {
        self.vips.served_addresses().chain(self.spreads.own().iter().copied())
    }

    /// Fills in `holders` and `spread`.
    fn add_destinations(&self, generation: &Generation, result: &mut ForwardingTables) {
        if !self.holders.is_empty() {
            let receiving = self
                .with_clients()
                .chain(self.kept.vips())
                .filter(|vip| has_linger(generation, *vip));
            result.holders =
                self.holders.among(self.cluster.protocol(), generation, &receiving.collect());
        }
        // Until neighbours have heard of the next owner of a kept VIP, they send to this node.
        let receives = |vip: Vip| self.vips.serves(vip) || self.kept.contains(vip);
        result.spread =
            self.spreads.tables(generation, self.cluster.me(), &result.holders, receives);
        for vip in self.kept.vips().filter(|vip| has_linger(generation, *vip)) {
            // Some of these packets belong to connections of the new owner.
            if let Some(owner) = self.successors.of(self.cluster, vip) {
                result.holders.entry(owner.clone()).or_default().insert(vip);
            }
        }
    }

    /// Fills in `known_elsewhere` and `owned`.
    fn add_known_elsewhere(&self, generation: &Generation, result: &mut ForwardingTables) {
        let known = &mut result.known_elsewhere;
        known.extend(result.holders.values().flatten());
        if self.spreads.has_moved() {
            known.extend(
                self.with_clients()
                    .filter(|vip| has_spread(generation, *vip) && has_linger(generation, *vip)),
            );
        }
        // With `spread`, packets that a peer forwards always go to the server of their bucket.
        // Otherwise a connection would change its node whenever connections elsewhere begin or end.
        result.owned = self
            .vips
            .served_addresses()
            .filter(|vip| has_spread(generation, *vip) || known.contains(vip))
            .collect();

        // A peer may forward a packet of any VIP that this host accepts, even before this node
        // knows why.
        let unattached_pools =
            generation.desired.pools.values().filter(|pool| pool.attach == Attach::None);
        let unattached = unattached_pools.flat_map(|pool| pool.addresses.iter().copied());
        for vip in self.vips.lingering().chain(self.on_loopback.iter().copied()).chain(unattached) {
            if !self.vips.serves(vip)
                && !self.spreads.own().contains(&vip)
                && has_linger(generation, vip)
            {
                known.insert(vip);
            }
        }
    }

    /// The VIPs whose copies the host counts. If it counts any, it must count all that an owner may
    /// send, or those would seem lost.
    fn copied(&self, generation: &Generation, known_elsewhere: &BTreeSet<Vip>) -> BTreeSet<Vip> {
        let is_not_owned = |vip: &Vip| !self.vips.serves(*vip);
        let with_clients = self.kept.vips().chain(self.spreads.own().iter().copied());
        let mut copied: BTreeSet<Vip> = with_clients.filter(is_not_owned).collect();
        // The holder of one VIP with `spread` gets copies for the whole pool.
        for pool in generation.desired.pools.values() {
            if pool.spread != Spread::None
                && !pool.is_on_demand()
                && pool.addresses.iter().any(|vip| self.kept.contains(*vip))
            {
                copied.extend(pool.addresses.iter().copied().filter(is_not_owned));
            }
        }
        if !copied.is_empty() {
            let others = known_elsewhere.iter().copied().chain(self.abandoned.stopped());
            copied.extend(others.filter(is_not_owned));
        }
        copied
    }

    /// The owners that may forward packets to this host. They decide about resets.
    fn owners_for_resets(&self, known_elsewhere: &BTreeSet<Vip>) -> VipsByNode {
        let moved_away =
            self.kept.vips().chain(self.kept.just_ended()).chain(self.vips.lingering());
        let mut owners = VipsByNode::new();
        for vip in moved_away.chain(self.spreads.own().iter().copied()) {
            let is_shared = known_elsewhere.contains(&vip) || self.kept.contains(vip);
            if is_shared
                && !self.vips.serves(vip)
                && let Some(owner) = self.successors.of(self.cluster, vip)
            {
                owners.entry(owner.clone()).or_default().insert(vip);
            }
        }
        owners
    }
}

/// Whether the VIP's pool wants connections to continue after a move.
fn has_linger(generation: &Generation, vip: Vip) -> bool {
    generation.pool_of(vip).is_some_and(|pool| !pool.linger().is_zero())
}

fn has_spread(generation: &Generation, vip: Vip) -> bool {
    generation.pool_of(vip).is_some_and(|pool| pool.spread != Spread::None)
}
