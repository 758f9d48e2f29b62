//! Remembers the last owner of each VIP whose pool sticks to its owners, as with
//! `failback: manual`.
//!
//! A view may name no owners, and a restart forgets all views. This memory outlives both. It never
//! travels: each node derives it from the views that it accepts, and only the resulting claims
//! enter a view. So nodes whose memories differ still compute the same owners.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::absences::Absences;
use super::stay::sticks;
use crate::cluster::{Cluster, Commits};
use crate::health::Health;
use rendezvip_lease::{View, ViewId};
use rendezvip_manifest::desired::IfAllFail;
use rendezvip_membership::protocol::Protocol;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::{Eligibility, Owners, Reason, eligibility};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// How far the accepted view has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    /// The first eligibilities are still arriving, so no node starts what the view assigns.
    Provisional,
    Accepted,
    /// This node may start its VIPs.
    Clean,
    /// Every member has been clean, and so remembers its own VIPs.
    Settled,
    /// Every member has had the time to claim its VIPs.
    Lasting,
}

impl Progress {
    fn of(now: Instant, protocol: &Protocol, are_owners_provisional: bool) -> Self {
        if are_owners_provisional {
            Self::Provisional
        } else if !protocol.is_clean() {
            Self::Accepted
        } else if !protocol.is_settled() {
            Self::Clean
        } else if now < protocol.accepted_at() + protocol.timing().join {
            Self::Settled
        } else {
            Self::Lasting
        }
    }
}

/// Everything that an update depends on.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Inputs {
    view: ViewId,
    progress: Progress,
    newest_generation: Digest,
    absences: u64,
}

#[derive(Debug, Default)]
pub(super) struct FormerOwners {
    owners: Owners,
    is_unsaved: bool,
    /// Grows whenever `owners` changes.
    version: u64,
    last_inputs: Option<Inputs>,
}

impl FormerOwners {
    /// The last owner of a VIP, if its pool sticks.
    pub(crate) fn of(&self, vip: Vip) -> Option<&NodeName> {
        self.owners.get(&vip)
    }

    pub(crate) const fn all(&self) -> &Owners {
        &self.owners
    }

    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Restores the owners that an earlier run of the daemon saved. The first view with owners
    /// corrects them.
    pub(crate) fn restore(&mut self, owners: Owners) {
        *self = Self { owners, version: self.version + 1, ..Self::default() };
    }

    /// The owners, if they have changed since the last call.
    pub(crate) fn take_unsaved(&mut self) -> Option<Owners> {
        if !self.is_unsaved {
            return None;
        }
        self.is_unsaved = false;
        Some(self.owners.clone())
    }

    /// Updates the last owners from the accepted view.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        absences: &Absences,
        are_owners_provisional: bool,
    ) {
        let Some(view) = cluster.protocol().accepted() else { return };
        let Some(in_force) = cluster.in_force() else { return };
        let Some(newest) = cluster.newest() else { return };
        let progress = Progress::of(now, cluster.protocol(), are_owners_provisional);
        let inputs = Inputs {
            view: view.id(),
            progress,
            newest_generation: newest.digest(),
            absences: absences.version(),
        };
        if self.last_inputs == Some(inputs) {
            return;
        }
        self.last_inputs = Some(inputs);

        let takes_part =
            cluster.protocol().is_member() && cluster.is_eligible_in(view, cluster.me());
        let succession =
            Succession { cluster, health, view, generation: in_force, progress, takes_part };
        let mut owners = BTreeMap::new();
        for (_, pool) in Commits::new(in_force, newest).pools().filter(|(_, pool)| sticks(pool)) {
            for &vip in &pool.addresses {
                let remembered = self.of(vip);
                let owner = if absences.awaited_node(vip).is_some() {
                    remembered
                } else {
                    succession.next_owner(vip, remembered)
                };
                if let Some(owner) = owner {
                    owners.insert(vip, owner.clone());
                }
            }
        }
        if owners != *self.owners {
            self.owners = Arc::new(owners);
            self.is_unsaved = true;
            self.version += 1;
        }
    }
}

/// Decides whether the accepted view replaces a remembered owner.
struct Succession<'a> {
    cluster: &'a Cluster,
    health: &'a Health,
    view: &'a View,
    generation: &'a Generation,
    progress: Progress,
    /// The view has this node, with its real eligibility.
    takes_part: bool,
}

impl<'a> Succession<'a> {
    fn next_owner(&self, vip: Vip, remembered: Option<&'a NodeName>) -> Option<&'a NodeName> {
        let me = self.cluster.me();
        let owner =
            if self.progress == Progress::Provisional { None } else { self.cluster.owner(vip) };
        match owner {
            Some(owner) if owner == me && self.progress < Progress::Clean => remembered,
            // One node must always remember itself as the owner, so this one waits until its
            // successor does.
            Some(_)
                if remembered == Some(me)
                    && self.takes_part
                    && self.progress < Progress::Settled =>
            {
                remembered
            }
            Some(owner) => Some(owner),
            None if self.takes_part
                && remembered.is_some_and(|former| self.inherits(former, vip)) =>
            {
                Some(me)
            }
            None => remembered,
        }
    }

    /// Whether this node succeeds the last owner of a VIP with `ifAllFail: keep` whose checks fail
    /// everywhere.
    fn inherits(&self, former: &NodeName, vip: Vip) -> bool {
        // The VIP of a dead node stays unserved.
        let Some(member) = self.view.members().get(former) else { return false };
        let desired = &self.generation.desired;
        let Some(name) = self.generation.ranking.declaring(vip) else { return false };
        let pool = &desired.pools[name];
        if pool.if_all_fail != IfAllFail::Keep || !self.health.fails(pool) {
            return false;
        }
        // The last owner is alive and has not claimed the VIP, so it has forgotten it, as
        // after the loss of its disk.
        if self.progress == Progress::Lasting {
            return true;
        }
        // The last owner hands the VIP over when it drains or can no longer carry it.
        let took_part = self.cluster.protocol().before().is_some_and(|before| {
            before.has(former, member.epoch) && self.cluster.is_eligible_in(before, former)
        });
        match eligibility(
            desired,
            self.cluster.eligibility_in(self.view, former),
            former,
            name,
            vip,
        ) {
            Eligibility::No(Reason::CheckFails(_)) => false,
            Eligibility::No(_) => took_part,
            _ => false,
        }
    }
}
