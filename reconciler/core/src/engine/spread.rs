//! VIPs that several nodes serve: the current and the earlier servers of each group of clients.
//!
//! In: the accepted view, pools with `spread`, nodes that hold connections. Out: a [`Spreading`] for the owner of such
//! VIPs. Not here: the owner of a VIP (`assignment`), the buckets of clients (`placement::spread`), the earlier servers of each
//! (`servers`), the packets (`agent`).

use std::collections::{BTreeMap, BTreeSet};

use super::Engine;
use super::host::Spreading;
use super::servers::Servers;
use super::vips::Attachment;
use crate::manifest::desired::{Attach, Pool, Spread};
use crate::name::{NodeName, PoolName};
use crate::placement::spread::servers;
use crate::placement::{Eligibility, Reason, eligibility, interface_for};
use crate::time::Instant;
use crate::vip::Vip;

/// Pools with `spread`, and the VIPs of which this node serves a part.
#[derive(Debug, Default)]
pub(super) struct Spreads {
    pools: BTreeMap<PoolName, Servers>,
    own: BTreeSet<Vip>,
}

impl Spreads {
    /// VIPs of which this node serves a part, as their owner or not.
    pub const fn own(&self) -> &BTreeSet<Vip> {
        &self.own
    }

    /// Whether a node that serves now may get packets of connections that another one accepted. If servers only went away, their
    /// connections are those of `connections.holders`, or they are lost and clients should hear of it.
    pub fn has_moved(&self) -> bool {
        self.pools.values().any(Servers::has_moved)
    }

    /// Forgets servers whose connections have ended.
    pub fn forget_earlier(&mut self, now: Instant) {
        self.pools.values_mut().for_each(|servers| servers.forget_earlier(now));
    }

    /// Every member has accepted the view. True if a bucket gets another server by that.
    pub fn take_over(&mut self) -> bool {
        let is_waiting = self.pools.values().any(Servers::is_waiting);
        self.pools.values_mut().for_each(Servers::take_over);
        is_waiting
    }

    /// When the first connections of earlier servers end.
    pub fn next_end(&self) -> Instant {
        self.pools.values().flat_map(Servers::ends).min().unwrap_or(Instant::NEVER)
    }
}

/// Whether a node that no longer serves can go on for a moment: nothing there failed.
const fn goes_on(eligibility: &Eligibility) -> bool {
    use Reason::{Cordoned, EligibleForNothing, NotDeclared, NotSelected, Witness};
    matches!(
        eligibility,
        Eligibility::Eligible
            | Eligibility::Spare
            | Eligibility::No(Cordoned | EligibleForNothing | NotDeclared | NotSelected { .. } | Witness)
    )
}

impl Engine {
    /// Determines the servers of each pool in a view that was just accepted. `had_owners`: whether VIPs may have been served
    /// before.
    pub(super) fn choose_servers(&mut self, now: Instant, had_owners: bool) {
        let (Some(view), Some(generation)) = (self.protocol.accepted().cloned(), self.in_force().cloned()) else {
            return;
        };
        let (desired, me) = (&generation.desired, self.protocol.me());
        let member = |node: &NodeName| {
            let member = view.members().get(node)?;
            self.protocol.eligibility_body(&member.eligibility).map(|eligibility| &**eligibility)
        };
        let is_there =
            |name: &&NodeName| *name == me || (self.protocol.hears(now, name) && !self.protocol.has_left(name));
        let present: BTreeSet<&NodeName> = view.members().keys().filter(is_there).collect();
        let mut before = std::mem::take(&mut self.spreads.pools);
        let (mut own, mut gone) = (BTreeSet::new(), Vec::new());
        for (name, pool) in desired.pools.iter().filter(|(_, pool)| pool.spread != Spread::None) {
            let (Some(buckets), Some(vip)) = (generation.buckets(), pool.addresses.first()) else { continue };
            let (nodes, until) = (servers(desired, name, member), now + pool.linger());
            if nodes.contains(me) {
                own.extend(pool.addresses.iter().copied());
            }
            let choice = |at: usize| -> Vec<Option<NodeName>> {
                buckets.orders().map(|order| order.filter(|name| nodes.contains(*name)).nth(at).cloned()).collect()
            };
            let chosen = match before.remove(name) {
                Some(mut servers) => {
                    gone.extend(servers.nodes.difference(&nodes).map(|node| (node.clone(), name)));
                    let goes_on = |node: &NodeName| {
                        present.contains(node) && goes_on(&eligibility(desired, member(node), node, name, *vip))
                    };
                    servers.replace(pool.spread, nodes.clone(), choice(0), until, goes_on);
                    servers
                }
                None => {
                    let mut servers = Servers::new(pool.spread, nodes.clone(), choice(0));
                    if had_owners && !pool.linger().is_zero() {
                        // Before a commit set `spread`, each owner had all connections.
                        let owner = |vip: &Vip| self.owner_in(self.protocol.before()?, *vip).cloned();
                        let owners = pool.addresses.iter().filter_map(owner);
                        // This host may still have connections from before the daemon's restart.
                        servers.expect_all(owners.chain([me.clone()]).collect(), until);
                        // This node has just started, and each other one may have been away once.
                        servers.expect(choice(1), until);
                    }
                    servers
                }
            };
            self.spreads.pools.insert(name.clone(), chosen);
        }
        // A commit may have ended `spread`, and these nodes have not reported their connections yet.
        gone.extend(
            before.iter().flat_map(|(pool, servers)| servers.nodes.iter().map(move |node| (node.clone(), pool))),
        );
        gone.retain(|(node, _)| node != me);
        self.connections.note_change();
        for (node, pool) in gone {
            let vips = desired.pools.get(pool).map(|pool| &pool.addresses[..]).unwrap_or_default();
            self.take_connections(now, &node, vips);
        }
        for vip in std::mem::replace(&mut self.spreads.own, own) {
            if !self.spreads.own.contains(&vip) && !self.vips.serves(vip) {
                self.keep_spread(now, vip, generation.pool_of(vip));
            }
        }
    }

    /// The lease is over, and other nodes serve this node's clients. Its connections go on.
    pub(super) fn lose_clients(&mut self, now: Instant) {
        let generation = self.in_force().cloned();
        // In the next view this node counts as one that has just come.
        for vip in std::mem::take(&mut self.spreads).own {
            if !self.connections.keeps(vip) {
                self.keep_spread(now, vip, generation.as_ref().and_then(|generation| generation.pool_of(vip)));
            }
        }
    }

    /// This node no longer serves clients of the VIP. Its connections continue.
    fn keep_spread(&mut self, now: Instant, vip: Vip, pool: Option<&Pool>) {
        let Some(pool) = pool else { return };
        let Some(interface) = interface_for(pool, self.protocol.own_eligibility(), vip) else { return };
        let mut attachment = Attachment::new(interface, pool, vip);
        if self.fence.on_loopback.contains(&vip) {
            // A commit that ends `spread` may attach the VIP in another way.
            attachment.attach = Attach::Loopback;
        }
        if self.can_keep_connections(now, vip, &attachment) {
            self.connections.keep(now, vip, &attachment);
        }
    }

    /// The destinations of packets for this node's VIPs, by pool.
    pub(super) fn spreading(&self, holders: &BTreeMap<NodeName, BTreeSet<Vip>>) -> Vec<Spreading> {
        let Some(generation) = self.in_force() else { return Vec::new() };
        let mut all = Vec::new();
        for (name, servers) in &self.spreads.pools {
            let Some(pool) = generation.desired.pools.get(name) else { continue };
            // Until neighbours have heard of the next owner, they send to this one.
            let receives = |vip: &&Vip| self.vips.serves(**vip) || self.connections.keeps(**vip);
            let vips: Vec<Vip> = pool.addresses.iter().filter(receives).copied().collect();
            if vips.is_empty() {
                continue;
            }
            let me = self.protocol.me();
            let serves = |name: &NodeName| servers.nodes.contains(name) || name == me;
            let holds = |name: &NodeName| {
                holders.get(name).is_some_and(|its| pool.addresses.iter().any(|vip| its.contains(vip)))
            };
            let has_connections = |name: &NodeName| !pool.linger().is_zero() && (serves(name) || holds(name));
            let mut nodes: Vec<NodeName> = Vec::new();
            let mut number_of = |name: &NodeName| {
                if name == me {
                    return 0;
                }
                let at = nodes.iter().position(|known| known == name).unwrap_or_else(|| {
                    nodes.push(name.clone());
                    nodes.len() - 1
                });
                u16::try_from(at + 1).unwrap_or_default()
            };
            let of_buckets = servers.of_buckets(me, has_connections);
            let of_buckets: Vec<Vec<u16>> =
                of_buckets.map(|names| names.into_iter().map(&mut number_of).collect()).collect();
            let most = of_buckets.iter().map(Vec::len).max().unwrap_or_default();
            let to: Vec<u16> = of_buckets.iter().map(|nodes| nodes.first().copied().unwrap_or_default()).collect();
            let nth =
                |at: usize| of_buckets.iter().zip(&to).map(move |(nodes, to)| *nodes.get(at).unwrap_or(to)).collect();
            let before = (1..most).map(nth).collect();
            let spreading = Spreading { vips, by_port: pool.spread == Spread::Flows, nodes, to, before };
            // Mostly the same nodes serve several pools, and each entry costs the kernel a table of all buckets.
            let is_same = |other: &&mut Spreading| {
                (other.by_port, &other.nodes, &other.to, &other.before)
                    == (spreading.by_port, &spreading.nodes, &spreading.to, &spreading.before)
            };
            match all.iter_mut().find(is_same) {
                Some(same) => same.vips.extend(spreading.vips),
                None => all.push(spreading),
            }
        }
        all
    }
}
