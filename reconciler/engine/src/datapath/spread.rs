//! Pools with `spread`, whose clients several nodes serve. The owner of a VIP hashes each client
//! into a bucket, and forwards its packets to the bucket's server.
//!
//! The history of servers belongs to the address, so it survives a new name of the pool. VIPs with
//! the same history form a group. That is usually a whole pool, but each address of an on-demand
//! pool has its own servers: the nodes that offer it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::holders::Holders;
use super::kept::RESET_DELAY;
use super::layout::{BucketRankings, Layout};
use super::servers::{Division, Earlier, Nodes, Servers, Weights};
use crate::cluster::{Cluster, PlacedView};
use crate::host::Spreading;
use crate::timer::earliest;
use rendezvip_manifest::desired::{Pool, Spread};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::{Eligibility, Reason, eligibility, spread};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Maximum number of tables that follow the history of on-demand addresses exactly. Beyond that,
/// each earlier server counts for all buckets. This costs more copies, but needs fewer tables.
const MAX_EXACT_TABLES: usize = 8;

/// A view that was just accepted, with the facts that the servers depend on.
#[derive(Clone, Copy)]
pub(super) struct NewView<'a> {
    pub now: Instant,
    pub cluster: &'a Cluster,
    pub placed: &'a PlacedView,
    pub holders: &'a Holders,
    /// Whether nodes may have served VIPs before this view.
    pub were_vips_served: bool,
}

/// The effect of a view on the servers.
pub(super) struct ServerChange {
    /// Peers that no longer serve these VIPs. They have not reported their connections yet.
    pub departed_peers: BTreeMap<NodeName, Vec<Vip>>,
    /// VIPs of whose clients this node no longer has a share.
    pub lost_vips: Vec<Vip>,
}

/// VIPs of one pool that have the same present and earlier servers. There is at least one.
#[derive(Debug)]
struct Group {
    vips: Vec<Vip>,
    servers: Servers,
}

/// This node's knowledge of the servers that a VIP had before a view.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FormerServers {
    /// The VIP was in the group with this index.
    Group(usize),
    Unused,
    /// This node has just joined, or a commit has just set `spread`.
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct Spreads {
    groups: Vec<Group>,
    /// The index of each VIP's group.
    group_of: BTreeMap<Vip, usize>,
    orders: BucketRankings,
    own: BTreeSet<Vip>,
    /// The generation of the last view.
    generation: Option<Arc<Generation>>,
    /// Whether the servers of the last view have not taken over yet.
    awaits_takeover: bool,
    /// The first end of the connections on an earlier server, or of an entry in `handed_over`.
    next_expiry: Option<Instant>,
    /// Until this time, this node may get packets of connections that others accepted. That is
    /// longer than owners remember earlier servers, because a node that forgot them first would
    /// reset connections.
    no_resets_until: Option<Instant>,
    /// VIPs that this node has handed over while it stays one of their servers, each with the time
    /// until which neighbours may still send all their packets here.
    handed_over: BTreeMap<Vip, Instant>,
}

impl Spreads {
    /// VIPs of whose clients this node serves a share, as their owner or not.
    pub(crate) const fn own(&self) -> &BTreeSet<Vip> {
        &self.own
    }

    /// Whether a server may get packets of connections that another present server has. A server
    /// that went away is a holder instead.
    pub(crate) const fn has_moved(&self) -> bool {
        self.no_resets_until.is_some()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        earliest(self.next_expiry.into_iter().chain(self.no_resets_until))
    }

    /// Forgets earlier servers whose connections have ended.
    pub(crate) fn forget_earlier(&mut self, now: Instant) {
        if now < self.next_deadline() {
            return;
        }
        self.no_resets_until.take_if(|until| now >= *until);
        self.handed_over.retain(|_, until| now < *until);
        for group in &mut self.groups {
            group.servers.forget_earlier(now);
        }
        self.find_next_expiry();
    }

    fn find_next_expiry(&mut self) {
        let of_servers = self.groups.iter().flat_map(|group| group.servers.deadlines());
        self.next_expiry = of_servers.chain(self.handed_over.values().copied()).min();
    }

    /// Keeps the table of a VIP that has moved away. Otherwise the connections of all other servers
    /// would stall until their clients have heard of the new owner.
    pub(crate) fn hand_over(&mut self, vip: Vip, until: Instant) {
        if self.own.contains(&vip) {
            self.handed_over.insert(vip, until);
            self.next_expiry = Some(self.next_expiry.map_or(until, |next| next.min(until)));
        }
    }

    /// Gives the new servers their buckets, because every member has accepted the view. Returns
    /// whether a bucket has moved.
    pub(crate) fn take_over(&mut self) -> bool {
        if !std::mem::take(&mut self.awaits_takeover) {
            return false;
        }
        let mut has_moved = false;
        for group in &mut self.groups {
            has_moved |= group.servers.take_over();
        }
        has_moved
    }

    /// Forgets all servers, so that this node enters the next view as a newcomer. Returns the VIPs
    /// of which it had a share.
    pub(crate) fn clear(&mut self) -> BTreeSet<Vip> {
        std::mem::take(self).own
    }

    /// Determines the servers of each VIP in a view that was just accepted.
    pub(crate) fn apply_view(&mut self, view: NewView<'_>) -> ServerChange {
        let generation = &view.placed.generation;
        let mut before = std::mem::take(self);
        self.generation = Some(generation.clone());
        if let Some(buckets) = generation.buckets() {
            let weights = weights_of(generation);
            self.no_resets_until = before.no_resets_until;
            self.handed_over = std::mem::take(&mut before.handed_over);
            self.orders = std::mem::take(&mut before.orders);
            self.orders.entry(weights.clone()).or_insert_with(|| buckets.clone());
            for (name, pool) in &generation.desired.pools {
                if pool.spread != Spread::None {
                    self.add_pool(view, name, pool, &weights, &before);
                }
            }
            self.awaits_takeover = true;
            self.forget_unused_orders();
            self.find_next_expiry();
        }
        let mut departed_peers = self.departed_since(&before);
        departed_peers.remove(view.cluster.me());
        ServerChange {
            departed_peers,
            lost_vips: before.own.difference(&self.own).copied().collect(),
        }
    }

    fn add_pool(
        &mut self,
        view: NewView<'_>,
        name: &PoolName,
        pool: &Pool,
        weights: &Weights,
        before: &Self,
    ) {
        let NewView { now, cluster, placed, .. } = view;
        let linger_ends = now + pool.linger();
        for (past, vips) in before.split_by_past(pool) {
            let mut servers = match past {
                FormerServers::Group(index) => before.groups[index].servers.clone(),
                FormerServers::Unused | FormerServers::Unknown => Servers::default(),
            };
            let nodes = spread::servers(&placed.generation.desired, name, vips[0], |node| {
                cluster.eligibility_in(&placed.view, node)
            });
            let division =
                Division { nodes, by_port: pool.spread == Spread::Flows, weights: weights.clone() };
            let mut still_able = servers.in_use().nodes.clone();
            still_able.retain(|node| can_still_serve(view, node, name, vips[0]));
            if servers.change(division, still_able, linger_ends) {
                self.hold_back_resets(linger_ends);
            }
            if pool.is_on_demand() && servers.is_unused() {
                continue;
            }
            if past == FormerServers::Unknown && view.were_vips_served {
                for place in guess_history(view, pool, &vips, servers.accepted()) {
                    servers.remember(place, linger_ends);
                }
                self.hold_back_resets(linger_ends);
            }
            // Beyond `MAX_EXACT_TABLES`, any history causes copies to all servers.
            if pool.is_on_demand()
                && let Some(history_ends) = servers.deadlines().max()
            {
                self.hold_back_resets(history_ends);
            }
            self.add_group(cluster.me(), Group { vips, servers });
        }
    }

    fn add_group(&mut self, me: &NodeName, group: Group) {
        if group.servers.accepted().nodes.contains(me) {
            self.own.extend(&group.vips);
        }
        let index = self.groups.len();
        self.group_of.extend(group.vips.iter().map(|vip| (*vip, index)));
        self.groups.push(group);
    }

    fn hold_back_resets(&mut self, copies_end: Instant) {
        self.no_resets_until = self.no_resets_until.max(Some(copies_end + RESET_DELAY));
    }

    /// Splits a pool of the next view into the VIPs that can form a group there.
    fn split_by_past(&self, pool: &Pool) -> Vec<(FormerServers, Vec<Vip>)> {
        if pool.is_on_demand() {
            return pool.addresses.iter().map(|vip| (self.past_of(*vip), vec![*vip])).collect();
        }
        let mut by_past: BTreeMap<FormerServers, Vec<Vip>> = BTreeMap::new();
        for &vip in &pool.addresses {
            by_past.entry(self.past_of(vip)).or_default().push(vip);
        }
        by_past.into_iter().collect()
    }

    fn past_of(&self, vip: Vip) -> FormerServers {
        if let Some(index) = self.group_of.get(&vip) {
            return FormerServers::Group(*index);
        }
        let Some(generation) = &self.generation else { return FormerServers::Unknown };
        match generation.pool_of(vip) {
            Some(pool) if pool.spread == Spread::None => FormerServers::Unknown,
            _ => FormerServers::Unused,
        }
    }

    fn forget_unused_orders(&mut self) {
        let mut used = BTreeSet::new();
        for Group { servers, .. } in &self.groups {
            let earlier = servers.earlier().filter_map(Earlier::division);
            for division in earlier.chain([servers.accepted(), servers.in_use()]) {
                used.insert(&division.weights);
            }
        }
        self.orders.retain(|weights, _| used.contains(weights));
    }

    fn servers_of(&self, vip: Vip) -> Option<&Nodes> {
        Some(&self.groups[*self.group_of.get(&vip)?].servers.accepted().nodes)
    }

    /// The VIPs that each node served in `before`, and no longer serves.
    fn departed_since(&self, before: &Self) -> BTreeMap<NodeName, Vec<Vip>> {
        let nobody = Nodes::new();
        let mut departed: BTreeMap<NodeName, Vec<Vip>> = BTreeMap::new();
        for group in &before.groups {
            for &vip in &group.vips {
                let present = self.servers_of(vip).unwrap_or(&nobody);
                for node in group.servers.accepted().nodes.difference(present) {
                    departed.entry(node.clone()).or_default().push(vip);
                }
            }
        }
        departed
    }

    /// The kernel's tables for the VIPs whose packets this node `receives` from clients, and for
    /// those that it has just handed over.
    pub(crate) fn tables(
        &self,
        generation: &Generation,
        me: &NodeName,
        holders: &BTreeMap<NodeName, BTreeSet<Vip>>,
        receives: impl Fn(Vip) -> bool,
    ) -> Vec<Spreading> {
        let mut layouts: BTreeMap<Layout<'_>, Vec<Vip>> = BTreeMap::new();
        let mut on_demand: BTreeMap<Layout<'_>, Vec<Vip>> = BTreeMap::new();
        for group in &self.groups {
            let mut vips = group.vips.clone();
            vips.retain(|vip| receives(*vip) || self.handed_over.contains_key(vip));
            let Some(pool) = vips.first().and_then(|vip| generation.pool_of(*vip)) else {
                continue;
            };
            let layout = if pool.linger().is_zero() {
                Layout::without_copies(&group.servers)
            } else {
                Layout::new(&group.servers, me, holders_of(&vips, holders))
            };
            let of_kind = if pool.is_on_demand() { &mut on_demand } else { &mut layouts };
            of_kind.entry(layout).or_default().extend(vips);
        }
        let has_too_many = on_demand.len() > MAX_EXACT_TABLES;
        for (mut layout, vips) in on_demand {
            if has_too_many {
                layout.forget_history();
            }
            layouts.entry(layout).or_default().extend(vips);
        }
        layouts.into_iter().map(|(layout, vips)| layout.table(&self.orders, me, vips)).collect()
    }
}

fn weights_of(generation: &Generation) -> Weights {
    let nodes = generation.desired.nodes.iter();
    Arc::new(nodes.map(|(name, node)| (name.clone(), node.weight)).collect())
}

/// The holders of any of these VIPs.
fn holders_of<'a>(
    vips: &[Vip],
    holders: &'a BTreeMap<NodeName, BTreeSet<Vip>>,
) -> Vec<&'a NodeName> {
    let holding = holders.iter().filter(|(_, held)| vips.iter().any(|vip| held.contains(vip)));
    holding.map(|(node, _)| node).collect()
}

/// The places where VIPs with an unknown past may have connections.
fn guess_history(view: NewView<'_>, pool: &Pool, vips: &[Vip], present: &Division) -> Vec<Earlier> {
    if pool.is_on_demand() {
        // Any node may have offered the address.
        return view.placed.generation.names().into_iter().map(Earlier::Node).collect();
    }
    // If a commit has just set `spread`, the former owners have all connections.
    let mut nodes = view.holders.recent(view.now, vips);
    nodes.extend(vips.iter().filter_map(|vip| view.cluster.previous_owner(*vip)));
    // If the daemon has just restarted, this host may have connections, and so may the substitute
    // of each other server.
    nodes.insert(view.cluster.me());
    let mut places: Vec<Earlier> = nodes.into_iter().cloned().map(Earlier::Node).collect();
    places.push(Earlier::Substitutes(present.clone()));
    places
}

/// Whether a node that loses buckets can serve them for another moment, because it is running and
/// nothing there has failed.
fn can_still_serve(view: NewView<'_>, node: &NodeName, pool: &PoolName, vip: Vip) -> bool {
    use Reason::{Cordoned, EligibleForNothing, NotDeclared, NotSelected, Witness};
    let NewView { now, cluster, placed, .. } = view;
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
