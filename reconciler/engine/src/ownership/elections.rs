//! Keeps this node from taking a VIP during a VRRP election, while keepalived still runs on the
//! host. No host has the VIP then, so a probe would wrongly find it free.
//!
//! keepalived listens for a master when it starts, when its link returns, and when its checks
//! recover. Then it adds the addresses without probing them. The node cannot see which addresses
//! these are, so it expects an election for each pool that is still migrating.
//!
//! A pool's migration ends when a node serves it. keepalived then stays for other addresses only.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::health::Health;
use rendezvip_manifest::desired::{Desired, IfAllFail, Pool};
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The time until a VRRP backup with the default timing replaces a silent master: three
/// advertisements of 1 s, and the skew time of 0.6 s for priority 100.
const USUAL_LENGTH: Duration = Duration::from_millis(3600);

/// Extra time for the winner of an election to add its addresses.
pub(super) const MARGIN: Duration = Duration::from_secs(1);

/// The length of an election. An imported pool has the real one as its patience.
pub(super) fn length(desired: &Desired, pool: &Pool) -> Duration {
    desired.patience(pool).max(USUAL_LENGTH)
}

#[derive(Debug, Clone, Copy)]
enum Election {
    /// keepalived has the pool's VIPs by this time, if it wants them.
    EndsAt(Instant),
    /// A host has been seen with the VIPs.
    Decided,
}

#[derive(Debug, Default)]
pub(super) struct Elections {
    does_keepalived_run: bool,
    /// The last election for each pool whose master this host could be.
    by_pool: BTreeMap<PoolName, Election>,
    /// The pools that a node has served since keepalived last had them.
    migrated: BTreeSet<PoolName>,
}

impl Elections {
    /// Notes that keepalived has started or stopped.
    pub(crate) fn note_keepalived(&mut self, runs: bool) {
        self.does_keepalived_run = runs;
        self.by_pool.clear();
    }

    /// Whether keepalived may still be about to add the pool's VIPs.
    pub(crate) fn is_running(&self, now: Instant, pool: &PoolName) -> bool {
        matches!(self.by_pool.get(pool), Some(Election::EndsAt(end)) if now < *end)
    }

    /// Begins an election for each migrating pool for which this host has just become a candidate.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        desired: &Desired,
        health: &Health,
        has_master: impl Fn(&PoolName) -> bool,
        is_served: impl Fn(Vip) -> bool,
    ) {
        if !self.does_keepalived_run {
            return;
        }
        let before = std::mem::take(&mut self.by_pool);
        self.migrated.retain(|name| desired.pools.contains_key(name) && !has_master(name));
        for (name, pool) in &desired.pools {
            if self.migrated.contains(name) {
                continue;
            }
            if !has_master(name) && pool.addresses.iter().any(|vip| is_served(*vip)) {
                self.migrated.insert(name.clone());
                continue;
            }
            if !is_candidate(health, pool) {
                continue;
            }
            let election = match before.get(name) {
                _ if has_master(name) => Election::Decided,
                Some(known) => *known,
                None => Election::EndsAt(now + length(desired, pool) + MARGIN),
            };
            self.by_pool.insert(name.clone(), election);
        }
    }
}

/// Whether keepalived could make this host the master. `takeOver` stands for weighted checks,
/// which only lower the priority.
fn is_candidate(health: &Health, pool: &Pool) -> bool {
    !pool.is_on_demand()
        && (pool.if_all_fail == IfAllFail::TakeOver || !health.fails(pool))
        && pool.addresses.iter().any(|vip| health.has_link_for(pool, *vip))
}
