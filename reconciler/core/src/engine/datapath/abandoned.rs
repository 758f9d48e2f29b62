//! Decides when the connections that a VIP has left on this host are lost for good, so that the
//! agent closes them.
//!
//! Otherwise a client that waits for a reply would wait forever, and the service would keep its
//! session. But a connection survives if its VIP returns in time. So nothing is abandoned during
//! the linger, during the patience, or while the accepted view names no other owner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::kept::KeptConnections;
use crate::engine::context::Context;
use crate::manifest::desired::Attach;
use crate::time::Instant;
use crate::vip::Vip;

#[derive(Debug, Default)]
pub(super) struct Abandoned {
    /// VIPs that have stopped here, each with the time before which it is not abandoned.
    stopped: BTreeMap<Vip, Instant>,
    /// The first of the times in `stopped` that the last update had not reached.
    next_due: Option<Instant>,
    vips: Arc<BTreeSet<Vip>>,
}

impl Abandoned {
    pub const fn vips(&self) -> &Arc<BTreeSet<Vip>> {
        &self.vips
    }

    /// The VIPs that have stopped here, whether they are abandoned yet or not.
    pub fn stopped(&self) -> impl Iterator<Item = Vip> {
        self.stopped.keys().copied()
    }

    pub fn next_deadline(&self) -> Instant {
        self.next_due.unwrap_or(Instant::NEVER)
    }

    /// Notes that this node no longer serves clients of a VIP.
    pub fn watch(&mut self, vip: Vip, not_before: Instant) {
        self.stopped.insert(vip, not_before);
        self.next_due = Some(self.next_deadline().min(not_before));
    }

    pub fn forget(&mut self, vip: Vip) {
        self.stopped.remove(&vip);
    }

    /// `shares` are the VIPs with `spread` of whose clients this node serves some.
    pub fn update(&mut self, context: Context<'_>, kept: &KeptConnections, shares: &BTreeSet<Vip>) {
        self.stopped.retain(|vip, _| {
            let is_back = context.vips().serves(*vip) || shares.contains(vip);
            !is_back && !is_left_to_others(context, *vip)
        });
        let mut vips = BTreeSet::new();
        for (&vip, &not_before) in &self.stopped {
            let lingers = kept.contains(vip) || context.vips().on_host().get(vip).is_some();
            if context.now >= not_before && !lingers && context.cluster.other_owner(vip).is_some() {
                vips.insert(vip);
            }
        }
        self.next_due = self.stopped.values().copied().filter(|due| context.now < *due).min();
        if vips != *self.vips {
            self.vips = Arc::new(vips);
        }
    }
}

/// Whether another program may have the address on this host, so that its sockets may be in use.
fn is_left_to_others(context: Context<'_>, vip: Vip) -> bool {
    if context.health.foreign_vips().contains(&vip) {
        return true;
    }
    let Some(generation) = context.cluster.in_force_or_newest() else { return false };
    generation.pool_of(vip).is_none_or(|pool| pool.attach == Attach::None)
}
