//! The interfaces through which this host reaches clients right now.
//!
//! The eligibility is no guide to that. It keeps an interface through a short flap, and withholds a
//! repaired one until its failback.

use rendezvip_manifest::desired::Pool;
use rendezvip_placement::interface_for;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

#[derive(Debug, Default)]
pub(super) struct WorkingLinks {
    host: NodeEligibility,
    /// The last time at which an interface or a subnet stopped working.
    lost_at: Option<Instant>,
    /// The last time at which an interface or a subnet began to work, after any loss.
    returned_at: Option<Instant>,
    /// The last time at which an interface or a subnet began to work, also for the first time.
    gained_at: Option<Instant>,
    /// Grows whenever `host` changes.
    version: u64,
}

impl WorkingLinks {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) const fn lost_at(&self) -> Option<Instant> {
        self.lost_at
    }

    pub(crate) const fn returned_at(&self) -> Option<Instant> {
        self.returned_at
    }

    pub(crate) const fn gained_at(&self) -> Option<Instant> {
        self.gained_at
    }

    /// `host` lists the interfaces that have a link and a switch port that forwards.
    pub(crate) fn update(&mut self, now: Instant, host: NodeEligibility) {
        if host == self.host {
            return;
        }
        if self.lost_at.is_some() && has_further_link(&host, &self.host) {
            self.returned_at = Some(now);
        }
        if has_further_link(&host, &self.host) {
            self.gained_at = Some(now);
        }
        if has_further_link(&self.host, &host) {
            self.lost_at = Some(now);
        }
        self.host = host;
        self.version += 1;
    }

    /// The interface that leads to the clients of a VIP. Open connections may use one that the
    /// pool no longer names.
    pub(crate) fn towards<'a>(&'a self, pool: &'a Pool, vip: Vip) -> Option<&'a InterfaceName> {
        interface_for(pool, &self.host, vip).or_else(|| self.with_subnet_of(vip))
    }

    fn with_subnet_of(&self, vip: Vip) -> Option<&InterfaceName> {
        let (name, _) =
            self.host.interfaces.iter().find(|(_, subnets)| {
                subnets.iter().any(|subnet| subnet.contains(&vip.address()))
            })?;
        Some(name)
    }
}

/// Whether `host` has an interface or a subnet that `other` lacks.
fn has_further_link(host: &NodeEligibility, other: &NodeEligibility) -> bool {
    host.interfaces.iter().any(|(name, subnets)| {
        other.interfaces.get(name).is_none_or(|others| !subnets.is_subset(others))
    })
}
