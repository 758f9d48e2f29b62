//! Computes two forecasts for this node's record: which VIPs will fail back to it and when, and
//! which pools it could no longer serve under its newest manifests. Only this node knows either,
//! and no placement depends on them.
//!
//! Both searches visit every VIP, so their results are kept until an input changes.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::Cluster;
use super::context::Context;
use super::ownership::stay::is_frozen;
use rendezvip_membership::record::{FailbackWait, PendingFailback};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{InterfaceName, NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Maximum length of each list. A record has to fit in a datagram.
const MAX_LISTED: usize = 4;

/// The inputs of the search for returning VIPs.
#[derive(Debug, Default, PartialEq)]
struct FailbackInputs {
    views_accepted: u64,
    pools: BTreeMap<PoolName, Instant>,
    interfaces: BTreeMap<InterfaceName, Instant>,
}

/// The end of a wait, on this node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WaitEnd {
    /// The pool has a failback delay, but its wait has no end. That happens if it shares a withheld
    /// interface with a pool that never fails back by itself.
    Blocked,
    At(Instant),
    /// The pool is suspended, or has `failback: manual`.
    Manual,
}

/// The first VIP and the number of all VIPs, for each end of a wait.
type Returning = BTreeMap<WaitEnd, (Vip, usize)>;

#[derive(Debug, Default)]
pub(super) struct Prospects {
    waits: FailbackInputs,
    returning: Returning,
    /// The generation in force and the newest one, as of `dropped`.
    compared: [Digest; 2],
    dropped: BTreeSet<PoolName>,
}

impl Prospects {
    /// The VIPs whose first choice is this node, and that a failback delay keeps on a peer.
    pub(crate) fn failbacks(&mut self, context: Context<'_>) -> Vec<PendingFailback> {
        if !context.cluster.does_eligibility_count() {
            return Vec::new();
        }
        let waits = FailbackInputs {
            views_accepted: context.cluster.views_accepted(),
            pools: context.ownership.failback_times().clone(),
            interfaces: context.health.failback_times().clone(),
        };
        if waits != self.waits {
            self.returning = returning(context, &waits);
            self.waits = waits;
        }
        let mut failbacks: Vec<PendingFailback> = Vec::new();
        for (end, &(vip, count)) in &self.returning {
            let wait = match end {
                WaitEnd::Blocked => FailbackWait::Blocked,
                WaitEnd::At(end) => FailbackWait::within(end.since(context.now)),
                WaitEnd::Manual => FailbackWait::Manual,
            };
            match failbacks.last_mut() {
                Some(last) if last.wait == wait => last.more += count,
                _ => failbacks.push(PendingFailback { vip, more: count - 1, wait }),
            }
        }
        failbacks.truncate(MAX_LISTED);
        failbacks
    }

    /// The first pools in force with a VIP that the newest manifests take from this node.
    pub(crate) fn dropped_pools(&mut self, cluster: &Cluster) -> BTreeSet<PoolName> {
        let (Some(in_force), Some(newest)) = (cluster.in_force(), cluster.newest()) else {
            return BTreeSet::new();
        };
        if in_force.digest() == newest.digest() {
            return BTreeSet::new();
        }
        let compared = [in_force.digest(), newest.digest()];
        if compared != self.compared {
            self.compared = compared;
            self.dropped = dropped(cluster.me(), in_force, newest);
        }
        self.dropped.clone()
    }
}

fn returning(context: Context<'_>, waits: &FailbackInputs) -> Returning {
    let mut returning = Returning::new();
    if waits.pools.is_empty() && waits.interfaces.is_empty() {
        return returning;
    }
    let cluster = context.cluster;
    let Some(placed) = context.protocol().accepted().and_then(|view| cluster.placed(view)) else {
        return returning;
    };
    let Generation { desired, ranking, .. } = &*placed.generation;
    let mut host = NodeEligibility::clone(context.protocol().own_eligibility());
    host.restore(&context.health.withheld_subnets());
    for (index, ranked) in ranking.vips().iter().enumerate() {
        let is_on_peer = placed.placement.owner(index).is_some_and(|owner| owner != cluster.me());
        if !is_on_peer || ranking.base(index) != Some(cluster.me()) {
            continue;
        }
        let Some(pool) = desired.pools.get(&ranked.pool) else { continue };
        let Some(interface) = interface_for(pool, &host, ranked.vip) else { continue };
        if context.health.fails(pool) || (pool.is_on_demand() && !context.health.offers(ranked.vip))
        {
            continue;
        }
        let end = match waits.pools.get(&ranked.pool).max(waits.interfaces.get(interface)) {
            None => continue,
            Some(_) if is_frozen(pool) => WaitEnd::Manual,
            Some(&Instant::NEVER) => WaitEnd::Blocked,
            Some(&end) => WaitEnd::At(end),
        };
        let (_, count) = returning.entry(end).or_insert((ranked.vip, 0));
        *count += 1;
    }
    returning
}

fn dropped(me: &NodeName, in_force: &Generation, newest: &Generation) -> BTreeSet<PoolName> {
    let pools = in_force.desired.pools.iter().filter(|(_, pool)| {
        let could_own = in_force.has_possible_owner(pool, me);
        pool.addresses.iter().any(|vip| match newest.pool_of(*vip) {
            Some(later) => could_own && !newest.has_possible_owner(later, me),
            None => true,
        })
    });
    pools.map(|(name, _)| name.clone()).take(MAX_LISTED).collect()
}
