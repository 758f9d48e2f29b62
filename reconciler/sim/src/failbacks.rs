//! Decides whether a failback explains the move of a VIP.
//!
//! A node reports the pools that it waits for. The end of a wait explains moves only in that pool,
//! and only after a deadline that is computed here. So an engine cannot excuse its own early
//! failback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::node::Machine;

/// Maximum time from the end of a wait to the moves that follow from it.
const MOVING: Duration = Duration::from_secs(2);

/// A wait begins when the daemon starts, but the node reports it only once a view has told it the
/// owners.
const UNREPORTED: Duration = Duration::from_millis(500);

/// The waits of all nodes.
#[derive(Debug, Default)]
pub(super) struct Failbacks {
    by_node: BTreeMap<usize, Waits>,
    /// Until when a failback explains a move of each VIP.
    due_until: BTreeMap<Vip, Instant>,
}

/// The waits of one node.
#[derive(Debug, Default)]
struct Waits {
    pools: BTreeSet<PoolName>,
    /// The generation that declares these pools.
    generation: Digest,
    /// The start of each wait. The keys are VIPs, because commits rename pools.
    since: BTreeMap<Vip, Instant>,
}

/// The earliest return of a pool to a node that has waited since this time. The node's clock may be
/// 1 % fast.
fn earliest_return(pool: &Pool, since: Instant) -> Instant {
    match pool.failback {
        Failback::After(delay) if !pool.suspend => {
            since + delay.saturating_sub(UNREPORTED) * 99 / 100
        }
        Failback::After(_) | Failback::Manual => Instant::NEVER,
    }
}

impl Failbacks {
    /// Notes the waits of a node after a step. The machine's disk must still have the damping from
    /// before that step.
    pub(crate) fn observe(&mut self, now: Instant, node: usize, machine: &Machine) {
        let Some(engine) = &machine.engine else { return };
        let waits = self.by_node.entry(node).or_default();
        let spare_for = &engine.protocol().own_eligibility().spare;
        let Some(generation) = engine.in_force().or_else(|| engine.newest()) else { return };
        if *spare_for == waits.pools && waits.generation == generation.digest() {
            return;
        }
        let earlier = std::mem::take(waits);
        waits.pools.clone_from(spare_for);
        waits.generation = generation.digest();
        for (name, pool) in &generation.desired.pools {
            let since =
                pool.addresses.iter().filter_map(|vip| earlier.since.get(vip)).min().copied();
            if spare_for.contains(name) {
                waits.since.extend(pool.addresses.iter().map(|vip| (*vip, since.unwrap_or(now))));
                continue;
            }
            let Some(since) = since else { continue };
            let is_damped =
                machine.damped.get(name).is_some_and(|until| machine.local(now) < *until);
            if !is_damped && now >= earliest_return(pool, since) {
                self.due_until.extend(pool.addresses.iter().map(|vip| (*vip, now + MOVING)));
            }
        }
    }

    /// Whether a failback of the VIP's pool is under way.
    pub(crate) fn is_due(&self, now: Instant, vip: Vip) -> bool {
        self.due_until.get(&vip).is_some_and(|until| now <= *until)
    }
}
