//! The last owner of each VIP whose pool sticks to its owners.
//!
//! In: the owners in each view, and what an earlier run of the daemon saved. Out: the last owner of a VIP, and the same for
//! the disk. Not here: who stays because of it (`claims`).
//!
//! A view without a majority's eligibility names no owners, and a restart forgets all views. This memory outlives both. It
//! never travels: each node derives it from the views that it accepts, and only the resulting claims enter a view. So
//! nodes whose memories differ still compute the same owners.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Engine;
use super::timer::Timer;
use crate::digest::Digest;
use crate::manifest::desired::{Failback, IfAllFail, Pool};
use crate::membership::view::{View, ViewId};
use crate::name::{NodeName, PoolName};
use crate::placement::{Eligibility, Owners, Reason, eligibility};
use crate::time::Instant;
use crate::vip::Vip;

/// The last owners, as far as this node has seen them.
#[derive(Debug, Default)]
pub(super) struct FormerOwners {
    owners: Owners,
    is_unsaved: bool,
    /// The view, its progress and the newest generation at the last update.
    seen: Option<(ViewId, Progress, Digest)>,
}

/// How far the accepted view has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    /// The first reports are still arriving, so no node starts what the view assigns.
    Forming,
    Accepted,
    /// This node may start its VIPs.
    Clean,
    /// Every member has been clean, and so remembers its own VIPs.
    Settled,
    /// Every member has had the time to claim its VIPs.
    Lasting,
}

/// Whether a pool's VIPs stay away from a node that returns.
pub fn is_frozen(pool: &Pool) -> bool {
    pool.suspend || pool.failback == Failback::Manual
}

/// Whether the owners of a pool can depend on its former owners.
pub fn sticks(pool: &Pool) -> bool {
    is_frozen(pool) || (!pool.health.is_empty() && pool.if_all_fail != IfAllFail::Release)
}

impl FormerOwners {
    /// The last owner of a VIP, if its pool sticks.
    pub fn of(&self, vip: Vip) -> Option<&NodeName> {
        self.owners.get(&vip)
    }

    /// The last owners of all VIPs whose pools stick.
    pub fn all(&self) -> Owners {
        self.owners.clone()
    }

    /// Restores the owners that an earlier run of the daemon saved. The first view with owners corrects them.
    pub fn restore(&mut self, owners: Owners) {
        *self = Self { owners, ..Self::default() };
    }

    /// Something else than the view has changed.
    pub const fn look_again(&mut self) {
        self.seen = None;
    }

    /// The owners, if they changed since the last call.
    pub fn take_unsaved(&mut self) -> Option<Owners> {
        std::mem::take(&mut self.is_unsaved).then(|| self.owners.clone())
    }
}

impl Engine {
    /// Updates the last owners from the accepted view.
    pub(super) fn remember_owners(&mut self, now: Instant) {
        let (Some(view), Some(in_force), Some(newest)) = (self.protocol.accepted(), self.in_force(), self.newest())
        else {
            return;
        };
        let progress = self.progress(now);
        let seen = Some((view.id(), progress, newest.digest()));
        if seen == self.former_owners.seen {
            return;
        }
        let me = self.protocol.me();
        let takes_part = self.protocol.is_member() && self.is_eligible_in(view, me);
        let last_owner = |vip: Vip| {
            let former = self.former_owners.of(vip);
            match self.owner_in(view, vip).filter(|_| progress > Progress::Forming) {
                _ if self.absences.owner(vip).is_some() => former,
                Some(owner) if owner == me && progress < Progress::Clean => former,
                // One node must always remember itself, so this one waits until its successor does.
                Some(_) if former == Some(me) && takes_part && progress < Progress::Settled => former,
                Some(owner) => Some(owner),
                None if takes_part && former.is_some_and(|former| self.inherits(view, progress, former, vip)) => {
                    Some(me)
                }
                None => former,
            }
        };
        let pending = Some(newest).filter(|newest| newest.digest() != in_force.digest());
        let pools = [in_force].into_iter().chain(pending).flat_map(|by| by.desired.pools.values());
        let vips = pools.filter(|pool| sticks(pool)).flat_map(|pool| &pool.addresses);
        let owners: BTreeMap<Vip, NodeName> = vips.filter_map(|vip| Some((*vip, last_owner(*vip)?.clone()))).collect();
        self.former_owners.seen = seen;
        if owners != *self.former_owners.owners {
            (self.former_owners.owners, self.former_owners.is_unsaved) = (Arc::new(owners), true);
            self.timers.set(Timer::Eligibility, Instant::ZERO);
        }
    }

    fn progress(&self, now: Instant) -> Progress {
        match (self.protocol.is_clean(), self.protocol.is_settled()) {
            _ if self.awaits_first_eligibilities(now) => Progress::Forming,
            (false, _) => Progress::Accepted,
            (true, false) => Progress::Clean,
            (true, true) if now < self.protocol.accepted_at() + self.protocol.timing().join => Progress::Settled,
            (true, true) => Progress::Lasting,
        }
    }

    pub(super) fn is_eligible_in(&self, view: &View, name: &NodeName) -> bool {
        self.eligibility_in(view, name).is_some_and(|eligibility| !eligibility.is_empty())
    }

    /// Whether this node succeeds the last owner of a VIP that has no owner, because its checks fail everywhere. `ifAllFail: keep`
    /// leaves the VIP of a dead node unserved. A living one hands it over when it drains or cannot carry it. If it has
    /// forgotten the VIP, as after a restart of version 0.1.0, the others succeed it after a while.
    fn inherits(&self, view: &View, progress: Progress, former: &NodeName, vip: Vip) -> bool {
        let Some((by, member)) = self.in_force().zip(view.members().get(former)) else { return false };
        let is_kept = |name: &&PoolName| {
            let pool = &by.desired.pools[*name];
            pool.if_all_fail == IfAllFail::Keep && self.eligibility.failing_checks(pool).next().is_some()
        };
        let Some(pool) = by.ranking.declaring(vip).filter(is_kept) else { return false };
        let before = self.protocol.before();
        let took_part = before.is_some_and(|it| it.has(former, member.epoch) && self.is_eligible_in(it, former));
        let standing = eligibility(&by.desired, self.eligibility_in(view, former), former, pool, vip);
        let gave_it_up = matches!(standing, Eligibility::No(reason) if !matches!(reason, Reason::CheckFails(_)));
        (took_part && gave_it_up) || progress == Progress::Lasting
    }
}
