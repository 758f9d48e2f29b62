//! The present and earlier servers of each address in on-demand pools with `spread`.
//!
//! Each such address has its own servers: the nodes that offer it. Tables of buckets for each
//! address, as `servers` has them for a pool, would be too large. So this module keeps only sets of
//! nodes, and computes one table for all addresses that have the same sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::kept::RESET_DELAY;
use crate::engine::cluster::{Cluster, PlacedView};
use crate::engine::host::Spreading;
use crate::engine::timer::earliest;
use crate::manifest::desired::{Pool, Spread};
use crate::name::{NodeName, PoolName};
use crate::placement::generation::Generation;
use crate::placement::spread::{self, Buckets};
use crate::time::Instant;
use crate::vip::Vip;

/// Maximum number of earlier sets for one address, and of tables that follow them exactly. Beyond
/// that, each earlier server counts for all buckets. This costs more copies of packets, but needs
/// fewer tables.
const MAX_EXACT: usize = 8;

type Nodes = BTreeSet<NodeName>;

#[derive(Debug, Default)]
struct Address {
    /// The servers by the accepted view.
    nodes: Nodes,
    /// The servers until every member has accepted the view. A node that does not know yet that it
    /// serves would reset connections.
    interim: Option<Nodes>,
    /// Earlier servers, and until when their connections may continue.
    earlier: BTreeMap<Nodes, Instant>,
}

impl Address {
    fn in_use(&self) -> &Nodes {
        self.interim.as_ref().unwrap_or(&self.nodes)
    }

    /// Changes the servers. The connections of the present ones continue until `until`.
    fn change(&mut self, nodes: Nodes, until: Instant, can_serve: impl Fn(&NodeName) -> bool) {
        let interim: Nodes = self.in_use().iter().filter(|node| can_serve(node)).cloned().collect();
        let last = std::mem::replace(&mut self.nodes, nodes);
        if !last.is_empty() {
            self.earlier.insert(last, until);
        }
        self.interim = None;
        if !interim.is_empty() && interim != self.nodes {
            self.earlier.insert(interim.clone(), until);
            self.interim = Some(interim);
        }
        if self.earlier.len() > MAX_EXACT {
            let all: Nodes = self.earlier.keys().flatten().cloned().collect();
            self.remember_for_all_buckets(all, until);
        }
    }

    /// Replaces the history: any of these nodes may have connections of any bucket.
    fn remember_for_all_buckets(&mut self, nodes: Nodes, until: Instant) {
        self.earlier = nodes.into_iter().map(|node| (Nodes::from([node]), until)).collect();
    }
}

#[derive(Debug, Default)]
pub(super) struct AddressServers {
    addresses: BTreeMap<Vip, Address>,
    /// The generation of the last view.
    generation: Option<Arc<Generation>>,
    has_interim: bool,
    /// The first end of the connections on an earlier server.
    next_expiry: Option<Instant>,
    /// Until this time, this node may get packets of connections that others accepted.
    no_resets_until: Option<Instant>,
}

impl AddressServers {
    /// The addresses of whose clients a node serves a share.
    pub fn served_by(&self, node: &NodeName) -> impl Iterator<Item = Vip> {
        let served = self.addresses.iter().filter(|(_, address)| address.nodes.contains(node));
        served.map(|(vip, _)| *vip)
    }

    pub const fn has_moved(&self) -> bool {
        self.no_resets_until.is_some()
    }

    pub fn next_deadline(&self) -> Instant {
        earliest(self.next_expiry.into_iter().chain(self.no_resets_until))
    }

    /// Forgets earlier servers whose connections have ended.
    pub fn forget_earlier(&mut self, now: Instant) {
        if now < self.next_deadline() {
            return;
        }
        self.no_resets_until.take_if(|until| now >= *until);
        for address in self.addresses.values_mut() {
            address.earlier.retain(|_, until| now < *until);
        }
        self.update_deadlines();
    }

    fn update_deadlines(&mut self) {
        let ends = self.addresses.values().flat_map(|address| address.earlier.values().copied());
        self.next_expiry = ends.clone().min();
        self.no_resets_until = self.no_resets_until.max(ends.max().map(|end| end + RESET_DELAY));
    }

    /// Puts the servers of the accepted view into use. Returns whether that changes anything.
    pub fn take_over(&mut self) -> bool {
        if !self.has_interim {
            return false;
        }
        for address in self.addresses.values_mut() {
            address.interim = None;
        }
        self.has_interim = false;
        true
    }

    /// Determines the servers in a view that was just accepted. Returns the addresses that each
    /// node no longer serves.
    pub fn apply_view(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        placed: &PlacedView,
        were_vips_served: bool,
        can_still_serve: impl Fn(&NodeName, &PoolName, Vip) -> bool,
    ) -> BTreeMap<NodeName, Vec<Vip>> {
        let PlacedView { view, generation, .. } = placed;
        let last_generation = self.generation.replace(generation.clone());
        let mut before = std::mem::take(&mut self.addresses);
        let mut departed: BTreeMap<NodeName, Vec<Vip>> = BTreeMap::new();
        for (name, pool) in &generation.desired.pools {
            if !pool.is_on_demand() || pool.spread == Spread::None {
                continue;
            }
            let linger_ends = now + pool.linger();
            for &vip in &pool.addresses {
                let mut address = before.remove(&vip).unwrap_or_default();
                let nodes = spread::servers(&generation.desired, name, vip, |node| {
                    cluster.eligibility_in(view, node)
                });
                for node in address.nodes.difference(&nodes) {
                    departed.entry(node.clone()).or_default().push(vip);
                }
                if nodes != address.nodes || address.interim.is_some() {
                    address.change(nodes, linger_ends, |node| can_still_serve(node, name, vip));
                }
                let knows_history = last_generation
                    .as_ref()
                    .is_some_and(|last| has_same_buckets(last, generation, pool, vip));
                if were_vips_served && !knows_history && !address.nodes.is_empty() {
                    address.remember_for_all_buckets(generation.names(), linger_ends);
                }
                self.has_interim |= address.interim.is_some();
                if !address.nodes.is_empty() || !address.earlier.is_empty() {
                    self.addresses.insert(vip, address);
                }
            }
        }
        // A commit has removed the remaining addresses, or changed the kind of their pool.
        for (vip, address) in before {
            for node in address.nodes {
                departed.entry(node).or_default().push(vip);
            }
        }
        self.update_deadlines();
        departed
    }

    /// The kernel's tables for the addresses whose packets this node `receives` from clients.
    pub fn tables(
        &self,
        generation: &Generation,
        me: &NodeName,
        holders: &BTreeMap<NodeName, BTreeSet<Vip>>,
        receives: impl Fn(Vip) -> bool,
    ) -> Vec<Spreading> {
        let Some(buckets) = generation.buckets() else { return Vec::new() };
        let mut groups: BTreeMap<Layout<'_>, Vec<Vip>> = BTreeMap::new();
        for (vip, address) in self.addresses.iter().filter(|(vip, _)| receives(**vip)) {
            let Some(pool) = generation.pool_of(*vip) else { continue };
            let holding = holders.iter().filter(|(_, held)| held.contains(vip));
            let layout = Layout::new(pool, address, me, holding.map(|(node, _)| node));
            groups.entry(layout).or_default().push(*vip);
        }
        if groups.len() > MAX_EXACT {
            for (mut layout, vips) in std::mem::take(&mut groups) {
                layout.earlier.clear();
                groups.entry(layout).or_default().extend(vips);
            }
        }
        groups.into_iter().map(|(layout, vips)| layout.table(buckets, me, vips)).collect()
    }
}

/// Whether a set of servers divides the clients of a VIP alike in two generations. `pool` has the
/// VIP in the later one.
fn has_same_buckets(last: &Generation, generation: &Generation, pool: &Pool, vip: Vip) -> bool {
    if last.digest() == generation.digest() {
        return true;
    }
    let Some(last_pool) = last.pool_of(vip) else { return true };
    let has_same_weights = last.desired.nodes.iter().all(|(name, node)| {
        generation.desired.nodes.get(name).is_some_and(|now| now.weight == node.weight)
    });
    has_same_weights && last_pool.is_on_demand() && last_pool.spread == pool.spread
}

/// Everything that the table of an address follows from.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Layout<'a> {
    by_port: bool,
    servers: &'a Nodes,
    /// The nodes that may have connections outside of their present buckets.
    with_connections: BTreeSet<&'a NodeName>,
    /// The earlier servers. A node that is in none of these sets counts for all buckets.
    earlier: Vec<&'a Nodes>,
}

impl<'a> Layout<'a> {
    fn new(
        pool: &Pool,
        address: &'a Address,
        me: &NodeName,
        holders: impl Iterator<Item = &'a NodeName>,
    ) -> Self {
        let mut layout = Self {
            by_port: pool.spread == Spread::Flows,
            servers: address.in_use(),
            with_connections: BTreeSet::new(),
            earlier: Vec::new(),
        };
        if pool.linger().is_zero() {
            return layout;
        }
        layout.earlier.extend(address.earlier.keys());
        layout.with_connections.extend(holders);
        for node in address.earlier.keys().flatten() {
            if node == me || address.nodes.contains(node) || address.in_use().contains(node) {
                layout.with_connections.insert(node);
            }
        }
        layout
    }

    fn table(&self, buckets: &Buckets, me: &NodeName, mut vips: Vec<Vip>) -> Spreading {
        let mut others: BTreeSet<&NodeName> = self.servers.iter().collect();
        others.extend(&self.with_connections);
        others.remove(me);
        let mut numbers: BTreeMap<&NodeName, u16> =
            others.iter().copied().zip(1..u16::MAX).collect();
        numbers.insert(me, 0);
        // The server of each bucket among some nodes. `u16::MAX` is a node that gets no packets.
        let column = |nodes: &Nodes| {
            buckets.first_numbers(|node| {
                nodes.contains(node).then(|| numbers.get(node).copied().unwrap_or(u16::MAX))
            })
        };
        let to: Vec<u16> = column(self.servers).into_iter().map(|it| it.unwrap_or(0)).collect();
        let earlier: Vec<_> = self.earlier.iter().map(|nodes| column(nodes)).collect();
        let mut before = Vec::new();
        for node in &self.with_connections {
            let number = numbers[node];
            let has_history = self.earlier.iter().any(|nodes| nodes.contains(*node));
            let mut copies = to.clone();
            for (bucket, copy) in copies.iter_mut().enumerate() {
                if !has_history || earlier.iter().any(|servers| servers[bucket] == Some(number)) {
                    *copy = number;
                }
            }
            if copies != to {
                before.push(copies);
            }
        }
        vips.sort_unstable();
        let nodes = others.into_iter().cloned().collect();
        Spreading { vips, by_port: self.by_port, nodes, to, before }
    }
}
