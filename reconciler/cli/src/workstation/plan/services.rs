//! The facts about Kubernetes Services that a plan takes from the status.
//!
//! The status does not say which nodes have endpoints. So a plan assumes that a Service with the
//! policy Local stays at its owner if it can. `doubts` reports each such Service that has to move.

use std::collections::{BTreeMap, BTreeSet};

use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_placement::offers::{Offer, Offers};
use rendezvip_status::services::{ServiceStatus, TrafficPolicy};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;

/// The use of addresses by Services. It is empty without a running cluster.
#[derive(Debug, Default)]
pub(crate) struct ServiceFacts {
    /// The Services that have each address.
    users: BTreeMap<Vip, Vec<String>>,
    /// The addresses that another load balancer serves, as during a migration.
    of_other: BTreeSet<Vip>,
    /// The addresses of Services with the policy Local, and their owners.
    local: BTreeMap<Vip, Option<NodeName>>,
    /// The addresses of pools with `services` that no node answers for, and none should.
    idle: BTreeSet<Vip>,
    /// The nodes with a temporary seat, which are spares for all addresses but their own.
    temporary: BTreeMap<NodeName, BTreeSet<Vip>>,
    /// The Services with addresses.
    pub(super) assigned: Vec<ServiceStatus>,
    /// The keys of the labels that the status lists.
    pub(super) label_keys: BTreeSet<String>,
    /// Whether the status lists the Services.
    has_list: bool,
}

impl ServiceFacts {
    /// The facts of a cluster that runs this desired state.
    pub(crate) fn new(runs: &Desired, snapshot: &Snapshot) -> Self {
        let has_list = snapshot.services.is_some();
        let mut facts = Self { idle: on_demand(runs).collect(), has_list, ..Self::default() };
        for row in snapshot.vips.iter() {
            facts.idle.remove(&row.vip);
        }
        let owners = snapshot.owners();
        let seats = snapshot.roster.iter().flat_map(|roster| &roster.seats);
        for (name, _) in seats.filter(|(_, seat)| seat.temporary) {
            let owned = owners.iter().filter(|(_, owner)| **owner == name).map(|(vip, _)| *vip);
            facts.temporary.insert(name.clone(), owned.collect());
        }
        let rules = runs.pools.values().filter_map(|pool| pool.services.as_ref());
        facts.label_keys = rules.flat_map(|rules| rules.label_keys()).cloned().collect();
        for service in snapshot.known_services() {
            if !service.addresses.is_empty() {
                facts.assigned.push(service.clone());
            }
            for vip in &service.addresses {
                if service.is_left_to_other() && !owners.contains_key(vip) {
                    facts.of_other.insert(*vip);
                }
                facts.users.entry(*vip).or_default().push(printable(&service.name).into_owned());
                if service.policy == TrafficPolicy::Local && service.has_endpoints {
                    facts.local.insert(*vip, owners.get(vip).copied().cloned());
                }
            }
        }
        facts
    }

    /// The Services that have any of these addresses.
    pub(crate) fn users(&self, vips: &[Vip]) -> BTreeSet<&String> {
        vips.iter().filter_map(|vip| self.users.get(vip)).flatten().collect()
    }

    /// The number of addresses of Services that neither a pool with `services` nor another load
    /// balancer has. A shared address counts for each Service.
    pub(super) fn uses_outside(&self, desired: &Desired) -> usize {
        let served: BTreeSet<Vip> = on_demand(desired).chain(self.of_other.clone()).collect();
        let outside = self.users.iter().filter(|(vip, _)| !served.contains(vip));
        outside.map(|(_, users)| users.len()).sum()
    }

    /// Whether the address is free, or its Service has no endpoints.
    pub(crate) fn is_idle(&self, vip: Vip) -> bool {
        self.idle.contains(&vip)
    }

    /// Whether the status shows that no Service has the address.
    pub(crate) fn is_unassigned(&self, vip: Vip) -> bool {
        self.has_list && !self.users.contains_key(&vip)
    }

    /// Whether only nodes with an endpoint can serve the address.
    pub(crate) fn is_local(&self, vip: Vip) -> bool {
        self.local.contains_key(&vip)
    }

    /// The assumed offers of a node. They include idle addresses, so that a plan finds a pool that
    /// no node could serve.
    pub(crate) fn offers(&self, desired: &Desired, node: &NodeName) -> Offers {
        let owned = self.temporary.get(node);
        let offer = |vip: Vip| match self.local.get(&vip) {
            _ if owned.is_some_and(|owned| !owned.contains(&vip)) => (vip, Offer::Finishing),
            Some(Some(owner)) if owner != node => (vip, Offer::Finishing),
            _ => (vip, Offer::Ready),
        };
        on_demand(desired).map(offer).collect()
    }
}

fn on_demand(desired: &Desired) -> impl Iterator<Item = Vip> {
    let pools = desired.pools.values().filter(|pool| pool.is_on_demand());
    pools.flat_map(|pool| pool.addresses.iter().copied())
}
