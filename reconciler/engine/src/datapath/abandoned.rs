//! Decides when the connections that a VIP has left on this host are lost for good, so that the
//! agent closes them.
//!
//! Otherwise a client that waits for a reply would wait forever, and the service would keep its
//! session. But a connection survives if its VIP returns in time. So nothing is abandoned during
//! the linger, or while no other owner is known (`successors`).
//!
//! That is all for a planned move, a failed check or a single-instance service. After any other
//! fault, the node also waits until its resets can arrive, and for a failback that is due soon.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::kept::KeptConnections;
use super::successors::Successors;
use crate::context::Context;
use rendezvip_manifest::desired::{Attach, Pool};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Connections wait for a failback that is due within this time. The default delay is 10 s.
const FAILBACK_HORIZON: Duration = Duration::from_secs(15);

/// The interval at which the node reviews the VIPs that it has lost in a fault.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// The prospects of the connections of a VIP that has stopped here.
#[derive(Debug, Clone, Copy)]
enum Prospect {
    /// The connections are closed once a peer owns the VIP, but not before this time.
    Ends { not_before: Instant },
    /// A fault has taken the VIP. It may return, or a reset would not arrive.
    MaySurvive { not_before: Instant },
    /// The node has seen no reason to wait since this time. Views and claims need a moment to
    /// follow a repair or the end of a failback delay.
    Hopeless { since: Instant },
}

impl Prospect {
    /// The next state, for a VIP that a peer owns and that no longer lingers here.
    fn review(self, context: Context<'_>, successors: &Successors, vip: Vip) -> Self {
        let now = context.now;
        let since = match self {
            Self::Ends { .. } => return self,
            Self::MaySurvive { not_before } if now < not_before => return self,
            Self::MaySurvive { .. } => now,
            Self::Hopeless { since } => since,
        };
        if !can_reset(context, successors, vip) || fails_back_soon(context, vip) {
            Self::MaySurvive { not_before: now }
        } else if context.protocol().is_draining()
            || now >= since + context.cluster.timing().readmission()
        {
            Self::Ends { not_before: now }
        } else {
            Self::Hopeless { since }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Abandoned {
    stopped: BTreeMap<Vip, Prospect>,
    /// The last time at which this node had no lease.
    unleased_at: Option<Instant>,
    /// The time of the next update, unless views or VIPs change earlier.
    next_due: Option<Instant>,
    vips: Arc<BTreeSet<Vip>>,
}

impl Abandoned {
    pub(crate) const fn vips(&self) -> &Arc<BTreeSet<Vip>> {
        &self.vips
    }

    /// The VIPs that have stopped here, whether they are abandoned yet or not.
    pub(crate) fn stopped(&self) -> impl Iterator<Item = Vip> {
        self.stopped.keys().copied()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.next_due.unwrap_or(Instant::NEVER)
    }

    pub(crate) const fn note_missing_lease(&mut self, now: Instant) {
        self.unleased_at = Some(now);
    }

    /// Notes that this node no longer serves clients of a VIP, and works out why.
    pub(crate) fn watch(&mut self, context: Context<'_>, vip: Vip) {
        let Context { now, cluster, health, .. } = context;
        let Some(generation) = cluster.in_force_or_newest() else { return };
        let Some(pool) = generation.pool_of(vip) else { return };
        let patience = generation.desired.patience(pool);
        let is_connected = context.protocol().lease().is_some() && health.has_link_for(pool, vip);
        let prospect = if is_connected && !self.follows_fault(context, pool) {
            Prospect::Ends { not_before: now }
        } else if pool.single_instance || !pool.finish.is_zero() {
            // The sessions of a former primary must end even if their clients cannot be told.
            Prospect::Ends { not_before: if is_connected { now } else { now + patience } }
        } else {
            // A pool with `together` also leaves the interfaces that work.
            Prospect::MaySurvive {
                not_before: health.link_lost_at().map_or(now, |at| at + patience),
            }
        };
        self.insert(now, vip, prospect);
    }

    /// Like [`Self::watch`], for a move that is known to be planned.
    pub(crate) fn watch_after_handover(&mut self, now: Instant, vip: Vip) {
        self.insert(now, vip, Prospect::Ends { not_before: now });
    }

    /// Like [`Self::watch`], for a node that is known to have lacked a view.
    pub(crate) fn watch_after_fault(&mut self, now: Instant, vip: Vip) {
        self.insert(now, vip, Prospect::MaySurvive { not_before: now });
    }

    fn insert(&mut self, now: Instant, vip: Vip, prospect: Prospect) {
        self.stopped.insert(vip, prospect);
        self.next_due = Some(now);
    }

    /// Whether a lease or a link that was missing a moment ago is the likely cause of a move.
    fn follows_fault(&self, context: Context<'_>, pool: &Pool) -> bool {
        if context.protocol().is_draining() || context.health.fails(pool) {
            return false;
        }
        let last_fault = self.unleased_at.max(context.health.link_lost_at());
        last_fault.is_some_and(|at| context.now < at + context.cluster.timing().join)
    }

    pub(crate) fn forget(&mut self, vip: Vip) {
        self.stopped.remove(&vip);
    }

    /// Determines the abandoned VIPs. `shares` are the VIPs with `spread` for which this node
    /// serves some of the clients.
    pub(crate) fn update(
        &mut self,
        context: Context<'_>,
        successors: &Successors,
        kept: &KeptConnections,
        shares: &BTreeSet<Vip>,
    ) {
        let now = context.now;
        self.stopped.retain(|vip, _| {
            let is_back = context.vips().serves(*vip) || shares.contains(vip);
            !is_back && !is_left_to_others(context, *vip)
        });
        let mut vips = BTreeSet::new();
        let mut next_due = Instant::NEVER;
        for (&vip, prospect) in &mut self.stopped {
            let lingers = kept.contains(vip) || context.vips().on_host().get(vip).is_some();
            if lingers || successors.of(context.cluster, vip).is_none() {
                if matches!(prospect, Prospect::Hopeless { .. }) {
                    *prospect = Prospect::MaySurvive { not_before: now };
                }
                continue;
            }
            *prospect = prospect.review(context, successors, vip);
            match *prospect {
                Prospect::Ends { not_before } if now >= not_before => _ = vips.insert(vip),
                Prospect::Ends { not_before } => next_due = next_due.min(not_before),
                _ => next_due = next_due.min(now + REVIEW_INTERVAL),
            }
        }
        self.next_due = Some(next_due);
        if vips != *self.vips {
            self.vips = Arc::new(vips);
        }
    }
}

/// Whether the node knows the present owners, and its packets reach the VIP's clients.
fn can_reset(context: Context<'_>, successors: &Successors, vip: Vip) -> bool {
    let Context { now, cluster, health, .. } = context;
    let Some(pool) = successors.generation(cluster).and_then(|it| it.pool_of(vip)) else {
        return false;
    };
    let knows_owners = context.protocol().lease().is_some() || successors.are_listed();
    knows_owners && health.reaches_clients(now, cluster, pool, vip)
}

fn fails_back_soon(context: Context<'_>, vip: Vip) -> bool {
    let Some(generation) = context.cluster.in_force_or_newest() else { return false };
    let Some(name) = generation.ranking.declaring(vip) else { return false };
    let of_interface = context.health.withheld_until(&generation.desired.pools[name], vip);
    let due = of_interface.max(context.ownership.failback_times().get(name).copied());
    !context.protocol().is_draining() && due.is_some_and(|at| at <= context.now + FAILBACK_HORIZON)
}

/// Whether another program may have the address on this host, so that its sockets may be in use.
fn is_left_to_others(context: Context<'_>, vip: Vip) -> bool {
    if context.health.foreign_vips().contains(&vip) {
        return true;
    }
    let Some(generation) = context.cluster.in_force_or_newest() else { return false };
    generation.pool_of(vip).is_none_or(|pool| pool.attach == Attach::None)
}
