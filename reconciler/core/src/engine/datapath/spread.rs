//! Pools with `spread`, whose clients several nodes serve. The owner of a VIP hashes each client
//! into a bucket, and forwards its packets to the bucket's server.

use std::collections::{BTreeMap, BTreeSet};

use super::address_servers::AddressServers;
use super::servers::{Servers, Table};
use crate::engine::cluster::{Cluster, PlacedView};
use crate::engine::host::Spreading;
use crate::engine::timer::earliest;
use crate::manifest::desired::Spread;
use crate::name::{NodeName, PoolName};
use crate::placement::generation::Generation;
use crate::placement::spread::{self, Buckets};
use crate::placement::{Eligibility, Reason, eligibility};
use crate::time::Instant;
use crate::vip::Vip;

/// The effect of a view on the servers.
pub(super) struct ServerChange {
    /// Peers that no longer serve these VIPs. They have not reported their connections yet.
    pub departed_peers: Vec<(NodeName, Vec<Vip>)>,
    /// VIPs of whose clients this node no longer has a share.
    pub lost_vips: Vec<Vip>,
}

#[derive(Debug, Default)]
pub(super) struct Spreads {
    pools: BTreeMap<PoolName, Servers>,
    on_demand: AddressServers,
    own: BTreeSet<Vip>,
}

impl Spreads {
    /// VIPs of whose clients this node serves a share, as their owner or not.
    pub const fn own(&self) -> &BTreeSet<Vip> {
        &self.own
    }

    /// Whether a server may get packets of connections that another present server has. A server
    /// that went away is a holder instead.
    pub fn has_moved(&self) -> bool {
        self.pools.values().any(Servers::has_moved) || self.on_demand.has_moved()
    }

    pub fn next_deadline(&self) -> Instant {
        earliest(self.pools.values().flat_map(Servers::deadlines))
            .min(self.on_demand.next_deadline())
    }

    /// Forgets earlier servers whose connections have ended.
    pub fn forget_earlier(&mut self, now: Instant) {
        self.on_demand.forget_earlier(now);
        for servers in self.pools.values_mut() {
            servers.forget_earlier(now);
        }
    }

    /// Gives the new servers their buckets, because every member has accepted the view. Returns
    /// whether a bucket has moved.
    pub fn take_over(&mut self) -> bool {
        let mut has_moved = self.on_demand.take_over();
        for servers in self.pools.values_mut() {
            has_moved |= servers.take_over();
        }
        has_moved
    }

    /// Forgets all servers, so that this node enters the next view as a newcomer. Returns the VIPs
    /// of which it had a share.
    pub fn clear(&mut self) -> BTreeSet<Vip> {
        self.pools.clear();
        self.on_demand = AddressServers::default();
        std::mem::take(&mut self.own)
    }

    /// Determines the servers of each pool in a view that was just accepted.
    pub fn apply_view(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        placed: &PlacedView,
        were_vips_served: bool,
    ) -> ServerChange {
        let PlacedView { view, generation, .. } = placed;
        let mut before = std::mem::take(self);
        self.on_demand = before.on_demand;
        let departed =
            self.on_demand.apply_view(now, cluster, placed, were_vips_served, |node, pool, vip| {
                can_still_serve(now, cluster, placed, node, pool, vip)
            });
        let mut departed_peers: Vec<_> = departed.into_iter().collect();
        self.own.extend(self.on_demand.served_by(cluster.me()));
        for (name, pool) in &generation.desired.pools {
            if pool.spread == Spread::None || pool.is_on_demand() {
                continue;
            }
            let Some(buckets) = generation.buckets() else { continue };
            let Some(&first_vip) = pool.addresses.first() else { continue };
            let nodes = spread::servers(&generation.desired, name, first_vip, |node| {
                cluster.eligibility_in(view, node)
            });
            if nodes.contains(cluster.me()) {
                self.own.extend(&pool.addresses);
            }
            let mut servers = Servers::new(pool.spread, table_of_rank(buckets, &nodes, 0), nodes);
            let linger_ends = now + pool.linger();
            if let Some(last) = before.pools.remove(name) {
                departed_peers.extend(
                    last.nodes()
                        .difference(servers.nodes())
                        .map(|node| (node.clone(), pool.addresses.clone())),
                );
                servers.succeed(last, linger_ends, |node| {
                    can_still_serve(now, cluster, placed, node, name, first_vip)
                });
            } else if were_vips_served && !pool.linger().is_zero() {
                // If a commit has just set `spread`, the previous owners have all connections.
                let mut candidates: BTreeSet<NodeName> = pool
                    .addresses
                    .iter()
                    .filter_map(|vip| cluster.previous_owner(*vip).cloned())
                    .collect();
                // If the daemon has just restarted, this host may have connections, and so may the
                // substitute of each other server.
                candidates.insert(cluster.me().clone());
                servers.remember_for_all_buckets(candidates, linger_ends);
                servers.remember(table_of_rank(buckets, servers.nodes(), 1), linger_ends);
            }
            self.pools.insert(name.clone(), servers);
        }
        // A commit has ended `spread` in the remaining pools.
        for (name, servers) in &before.pools {
            let pool = generation.desired.pools.get(name);
            let vips = pool.map(|pool| pool.addresses.clone()).unwrap_or_default();
            departed_peers.extend(servers.nodes().iter().map(|node| (node.clone(), vips.clone())));
        }
        departed_peers.retain(|(node, _)| node != cluster.me());
        ServerChange {
            departed_peers,
            lost_vips: before.own.difference(&self.own).copied().collect(),
        }
    }

    /// The kernel's tables for the VIPs whose packets this node `receives` from clients.
    pub fn tables(
        &self,
        generation: &Generation,
        me: &NodeName,
        holders: &BTreeMap<NodeName, BTreeSet<Vip>>,
        receives: impl Fn(Vip) -> bool,
    ) -> Vec<Spreading> {
        let mut tables = self.on_demand.tables(generation, me, holders, &receives);
        for (name, servers) in &self.pools {
            let Some(pool) = generation.desired.pools.get(name) else { continue };
            let vips: Vec<Vip> =
                pool.addresses.iter().copied().filter(|vip| receives(*vip)).collect();
            if vips.is_empty() {
                continue;
            }
            let mut with_connections = BTreeSet::new();
            if !pool.linger().is_zero() {
                with_connections.insert(me);
                with_connections.extend(servers.nodes());
                for (holder, held) in holders {
                    if pool.addresses.iter().any(|vip| held.contains(vip)) {
                        with_connections.insert(holder);
                    }
                }
            }
            let table = encode(vips, pool.spread, me, &servers.of_buckets(me, &with_connections));
            // The same nodes usually serve several pools, and each table costs the kernel an entry
            // for every bucket.
            match tables.iter_mut().find(|other| has_same_buckets(other, &table)) {
                Some(same) => same.vips.extend(table.vips),
                None => tables.push(table),
            }
        }
        tables
    }
}

/// For each bucket, the node among `nodes` that has this rank. The best rank is 0.
fn table_of_rank(buckets: &Buckets, nodes: &BTreeSet<NodeName>, rank: usize) -> Table {
    buckets
        .orders()
        .map(|order| order.filter(|name| nodes.contains(*name)).nth(rank).cloned())
        .collect()
}

/// Whether a node that loses buckets can serve them for another moment, because it is running and
/// nothing there has failed.
fn can_still_serve(
    now: Instant,
    cluster: &Cluster,
    placed: &PlacedView,
    node: &NodeName,
    pool: &PoolName,
    vip: Vip,
) -> bool {
    use Reason::{Cordoned, EligibleForNothing, NotDeclared, NotSelected, Witness};
    let protocol = cluster.protocol();
    let is_running =
        node == cluster.me() || (protocol.hears(now, node) && !protocol.has_left(node));
    if !is_running || !cluster.is_in_view(node) {
        return false;
    }
    let reported = cluster.eligibility_in(&placed.view, node);
    match eligibility(&placed.generation.desired, reported, node, pool, vip) {
        Eligibility::Eligible | Eligibility::Spare | Eligibility::Finishing => true,
        Eligibility::No(reason) => {
            matches!(
                reason,
                Cordoned | EligibleForNothing | NotDeclared | NotSelected { .. } | Witness
            )
        }
        _ => false,
    }
}

/// Replaces names by numbers. Each bucket lists its server first, and then its earlier servers.
fn encode(vips: Vec<Vip>, spread: Spread, me: &NodeName, buckets: &[Vec<&NodeName>]) -> Spreading {
    let mut nodes = vec![me];
    for node in buckets.iter().flatten() {
        if !nodes.contains(node) {
            nodes.push(node);
        }
    }
    let numbers: BTreeMap<&NodeName, u16> = nodes.iter().copied().zip(0..=u16::MAX).collect();
    let column = |index: usize| -> Vec<u16> {
        buckets.iter().map(|servers| numbers[servers.get(index).unwrap_or(&servers[0])]).collect()
    };
    let columns = buckets.iter().map(Vec::len).max().unwrap_or_default();
    Spreading {
        vips,
        by_port: spread == Spread::Flows,
        nodes: nodes.into_iter().skip(1).cloned().collect(),
        to: column(0),
        before: (1..columns).map(column).collect(),
    }
}

fn has_same_buckets(one: &Spreading, other: &Spreading) -> bool {
    one.by_port == other.by_port
        && one.nodes == other.nodes
        && one.to == other.to
        && one.before == other.before
}
