//! The VIPs that the kernel's fence covers, and those on `lo`.
//!
//! In: the loaded generations. Out: the VIPs that the fence covers, and those on `lo`. Not here: the fence itself (`agent`), the lease
//! that a node without a view gives itself (`alone`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::timer::Timer;
use crate::manifest::desired::Attach;
use crate::name::PoolName;
use crate::time::Instant;
use crate::vip::Vip;

/// How long the fence still covers a VIP that is no longer declared. Even a busy host has removed it by then.
const RELEASE: Duration = Duration::from_secs(10);

/// Both sets, as [`HostState`](super::host::HostState) has them.
#[derive(Debug, Default)]
pub(super) struct Fence {
    pub guarded: Arc<BTreeSet<Vip>>,
    /// Whether a desired state was loaded. Until then the fence may cover the VIPs of an earlier run of the daemon.
    pub is_set: bool,
    pub on_loopback: Arc<BTreeSet<Vip>>,
}

impl Engine {
    /// The fence covers every declared VIP, except those that another program added to this host. A VIP that is no
    /// longer declared may still be on the host if the daemon hangs just then, so it stays covered for [`RELEASE`].
    pub(super) fn guard(&mut self, now: Instant) {
        let generations = self.generations.newest().into_iter().chain(self.in_force());
        let declared = generations.flat_map(|generation| generation.ranking.vips()).map(|ranked| ranked.vip);
        let mut guarded: BTreeSet<Vip> = declared.collect();
        let may_release =
            self.timers.is_due(Timer::FenceRelease, now) && self.vips.served().all(|(vip, _)| guarded.contains(&vip));
        if may_release || self.fence.guarded.is_subset(&guarded) {
            self.timers.set(Timer::FenceRelease, Instant::NEVER);
        } else {
            guarded.extend(self.fence.guarded.iter().copied());
            self.timers.set(Timer::FenceRelease, now + RELEASE);
        }
        guarded.retain(|vip| !self.eligibility.foreign.contains(vip));
        if guarded != *self.fence.guarded || (!self.fence.is_set && self.generations.newest().is_some()) {
            self.fence.is_set = true;
            for vip in self.fence.guarded.difference(&guarded) {
                self.announcer.withdrawn(*vip);
            }
            self.fence.guarded = Arc::new(guarded);
        }
        self.allow_alone();
        self.place_on_loopback();
    }

    /// VIPs of pools with `attach: loopback` are on every node that may own them, so that a takeover changes no
    /// address. A VIP stays there while it is served or has connections here.
    ///
    /// A node that has no view yet goes by its newest generation: after a power failure, programs bind their VIPs before the other
    /// nodes are back. See [`Engine::unassigned`].
    pub(super) fn place_on_loopback(&mut self) {
        let served = self.vips.served().filter(|(_, serving)| serving.attachment.attach == Attach::Loopback);
        let mut wanted: BTreeSet<Vip> = served.map(|(vip, _)| vip).chain(self.connections.kept_on_loopback()).collect();
        if let Some(generation) = self.in_force().or_else(|| self.generations.newest())
            && let Some(me) = generation.desired.nodes.get(self.protocol.me()).filter(|me| me.weight > 0)
        {
            let selected = generation.desired.pools.iter();
            let selected = selected.filter(|(_, pool)| pool.attach == Attach::Loopback && pool.selects(me));
            let pools: BTreeSet<&PoolName> = selected.map(|(name, _)| name).collect();
            if !pools.is_empty() {
                let vips = generation.ranking.vips().iter().filter(|ranked| pools.contains(&ranked.pool));
                let may_be_here =
                    |vip: &Vip| !self.eligibility.foreign.contains(vip) && self.limits.forbids(*vip).is_none();
                wanted.extend(vips.map(|ranked| ranked.vip).filter(may_be_here));
            }
        }
        if wanted != *self.fence.on_loopback {
            self.fence.on_loopback = Arc::new(wanted);
            self.connections.note_change();
        }
    }
}
