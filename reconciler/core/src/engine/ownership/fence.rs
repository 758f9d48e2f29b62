//! The VIPs that the kernel's fence covers. The fence drops the host's ARP and NDP replies for them
//! unless the node has a lease.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::vips::Vips;
use crate::engine::cluster::Cluster;
use crate::time::Instant;
use crate::vip::Vip;

/// How long the fence still covers a VIP that is no longer declared. Even a busy host has removed
/// the address by then.
const RELEASE_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Fence {
    guarded: Arc<BTreeSet<Vip>>,
    /// Whether a generation was loaded. Until then the kernel keeps covering the VIPs of the
    /// daemon's last run.
    is_known: bool,
    /// When the undeclared VIPs leave `guarded`, if there are any.
    release_at: Option<Instant>,
}

impl Fence {
    pub const fn guarded(&self) -> &Arc<BTreeSet<Vip>> {
        &self.guarded
    }

    pub const fn is_known(&self) -> bool {
        self.is_known
    }

    pub fn next_deadline(&self) -> Instant {
        self.release_at.unwrap_or(Instant::NEVER)
    }

    /// Covers every declared VIP, except the `foreign` ones that another program added to this
    /// host. Returns the VIPs that are no longer covered.
    pub fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        foreign: &BTreeSet<Vip>,
        vips: &Vips,
    ) -> Vec<Vip> {
        let mut guarded: BTreeSet<Vip> = cluster.declared_vips().collect();
        let may_release = now >= self.next_deadline()
            && vips.served_addresses().all(|vip| guarded.contains(&vip));
        if may_release || self.guarded.is_subset(&guarded) {
            self.release_at = None;
        } else {
            // An undeclared VIP would stay on the host if the daemon hung just now.
            guarded.extend(self.guarded.iter().copied());
            self.release_at = Some(now + RELEASE_DELAY);
        }
        guarded.retain(|vip| !foreign.contains(vip));
        self.is_known = cluster.newest().is_some();
        if guarded == *self.guarded {
            return Vec::new();
        }
        let released = self.guarded.difference(&guarded).copied().collect();
        self.guarded = Arc::new(guarded);
        released
    }
}
