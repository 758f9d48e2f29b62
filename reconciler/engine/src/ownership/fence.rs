//! The VIPs that the kernel's fence covers. The fence drops the host's ARP and NDP replies for them
//! unless the node has a lease.
//!
//! An address of an on-demand pool is covered from its first use until a commit removes it.
//! Covering the whole range would silence other announcers on this host, such as MetalLB's speaker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::vips::Vips;
use crate::cluster::Cluster;
use crate::health::Health;
use rendezvip_manifest::desired::{Attach, Partition};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// How long the fence still covers a VIP that is no longer declared. Even a busy host has removed
/// the address by then.
const RELEASE_DELAY: Duration = Duration::from_secs(10);

/// The delay with `attach: none`. The host has no such address, so only queued replies matter.
const UNATTACHED_RELEASE_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Fence {
    guarded: Arc<BTreeSet<Vip>>,
    /// Whether a generation was loaded. Until then the kernel keeps covering the VIPs of the
    /// daemon's last run.
    is_known: bool,
    /// The covered VIPs that were last declared with `attach: none`.
    unattached: BTreeSet<Vip>,
    /// When each undeclared VIP leaves `guarded`.
    leaving: BTreeMap<Vip, Instant>,
    /// The earliest time in `leaving`.
    release_at: Option<Instant>,
}

impl Fence {
    pub(crate) const fn guarded(&self) -> &Arc<BTreeSet<Vip>> {
        &self.guarded
    }

    pub(crate) const fn is_known(&self) -> bool {
        self.is_known
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.release_at.unwrap_or(Instant::NEVER)
    }

    /// Covers the declared VIPs, except those that another program added to this
    /// host. Returns the VIPs that are no longer covered.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
    ) -> Vec<Vip> {
        let mut guarded = self.declared_in_use(cluster, health, vips);
        // An undeclared VIP would stay on the host if the daemon hung just now.
        let mut leaving = BTreeMap::new();
        for vip in self.guarded.difference(&guarded) {
            let release_at = match self.leaving.get(vip) {
                Some(known) if !vips.serves(*vip) => *known,
                _ if self.unattached.contains(vip) => now + UNATTACHED_RELEASE_DELAY,
                _ => now + RELEASE_DELAY,
            };
            if now < release_at {
                leaving.insert(*vip, release_at);
            }
        }
        guarded.extend(leaving.keys());
        self.release_at = leaving.values().min().copied();
        self.leaving = leaving;
        guarded.retain(|vip| !health.foreign_vips().contains(vip));
        self.is_known = cluster.newest().is_some();
        if guarded == *self.guarded {
            return Vec::new();
        }
        let released = self.guarded.difference(&guarded).copied().collect();
        self.unattached.retain(|vip| guarded.contains(vip));
        self.guarded = Arc::new(guarded);
        released
    }

    /// The declared VIPs, without the on-demand ones that were never used. Updates `unattached`.
    fn declared_in_use(
        &mut self,
        cluster: &Cluster,
        health: &Health,
        vips: &Vips,
    ) -> BTreeSet<Vip> {
        let Some(commits) = cluster.commits() else { return BTreeSet::new() };
        let mut in_use = Vec::new();
        for (_, pool) in commits.pools().filter(|(_, pool)| pool.attach == Attach::None) {
            for &vip in &pool.addresses {
                let is_used = !pool.is_on_demand() || self.guarded.contains(&vip)
                    || cluster.owner(vip).is_some()
                    // An earlier run of the daemon may have left the address for its connections.
                    || vips.on_host().get(vip).is_some()
                    || (pool.partition == Partition::Available && health.offers(vip));
                if is_used {
                    in_use.push(vip);
                    self.unattached.insert(vip);
                }
            }
        }
        for (_, pool) in commits.pools().filter(|(_, pool)| pool.attach != Attach::None) {
            for vip in &pool.addresses {
                in_use.push(*vip);
                self.unattached.remove(vip);
            }
        }
        in_use.into_iter().collect()
    }
}
