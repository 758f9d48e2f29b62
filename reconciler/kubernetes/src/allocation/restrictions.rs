//! Facts from outside the pools and the ledger that keep an address from a Service.

use std::collections::{BTreeMap, BTreeSet};

use crate::objects::Service;
use rendezvip_agent::kubernetes::protocol::Flaw;
use rendezvip_types::vip::Vip;

/// The objection to an address in `spec.externalIPs`. An event must not name Services of other
/// namespaces, so only the node's status does.
pub(crate) const BLOCKED: &str = "is blocked by `externalIPs` of another Service; remove it there; \
                           `rendezvip status` names that Service";

/// None of these overrules a request or a reservation. Allocators may disagree about them, because
/// only the ledger prevents duplicates.
#[derive(Debug, Clone, Default)]
pub(crate) struct Restrictions {
    /// Addresses that the nodes would not serve.
    pub unusable: BTreeMap<Vip, Flaw>,
    /// Addresses that were just assigned and turned out to be unusable. Their Services get others.
    pub rejected: BTreeSet<Vip>,
    /// The Services of any type that have an address in `spec.externalIPs`.
    pub external: BTreeMap<Vip, BTreeSet<String>>,
    /// Whether a Node has an address, as far as the allocator has asked.
    pub is_of_node: BTreeMap<Vip, bool>,
}

impl Restrictions {
    /// Why a Service should not get this free address.
    pub(crate) fn objection(&self, service: &Service, vip: Vip) -> Option<&'static str> {
        if self.external.get(&vip).is_some_and(|users| !users.contains(&service.name)) {
            return Some(BLOCKED);
        }
        if self.belongs_to_node(vip) {
            return Some("is the address of a Node; give the pool addresses that no host has");
        }
        let flaw = self.unusable.get(&vip);
        if flaw == Some(&Flaw::Unreachable) {
            return Some(
                "fits no node's subnets or `allow.prefixes`; check the pool's `addresses` and \
                 `interfaces`",
            );
        }
        (flaw.is_some() || self.rejected.contains(&vip))
            .then_some("belongs to another host, or a node refuses it; add addresses to the pool")
    }

    pub(crate) fn belongs_to_node(&self, vip: Vip) -> bool {
        self.is_of_node.get(&vip) == Some(&true)
    }
}
