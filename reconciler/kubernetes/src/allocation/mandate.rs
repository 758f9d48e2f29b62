//! Decides whether this node may renumber a Service.
//!
//! Nodes can run different manifests, and would then undo each other's moves. So the ledger names
//! the manifests that took effect last, and a node with earlier ones moves no Service.

use std::collections::{BTreeMap, BTreeSet};

use super::Write;
use crate::ledger::Ledger;
use crate::objects::Service;
use rendezvip_membership::protocol::LastChange;
use rendezvip_types::phrase::some;

/// The facts about this node and its peers that renumbering depends on.
#[derive(Debug, Clone, Default)]
pub struct Mandate {
    /// The manifests behind the pools, and when they took effect on this node.
    pub manifests: LastChange,
    /// Whether every declared node runs, and has no other manifests.
    pub is_unanimous: bool,
    /// The nodes that may run a version whose allocator forgets the displaced addresses.
    pub outdated_nodes: BTreeSet<String>,
    /// The writes with which this node has displaced Services under these manifests, by name.
    pub own_writes: BTreeMap<String, Write>,
    /// The present time, in Unix seconds.
    pub now: i64,
}

impl Mandate {
    /// This node's manifests, with the time that counts against those in the ledger. Manifests that
    /// no node has any more must not prevail, as after the revert of a typo that only one node ran.
    pub(super) fn dated_manifests(&self, ledger: &Ledger) -> LastChange {
        match ledger.later_manifests_than(self.manifests) {
            Some(later) if self.is_unanimous => {
                LastChange { at: later.at.saturating_add(1), ..self.manifests }
            }
            _ => self.manifests,
        }
    }

    /// Why this node must not renumber a Service, with the remedy.
    pub(super) fn objection(&self, ledger: &Ledger, service: &Service) -> Option<String> {
        if ledger.later_manifests_than(self.dated_manifests(ledger)).is_some() {
            let remedy = "give all nodes the same ones, and start or remove those that are down";
            return Some(format!("another node has allocated with later manifests; {remedy}"));
        }
        if !self.outdated_nodes.is_empty() {
            return Some(format!(
                "Services are renumbered only once you have upgraded {}; or add the address to a \
                 pool",
                some(&self.outdated_nodes, 3)
            ));
        }
        // Two controllers would otherwise renumber the Service in turn, for ever.
        let write = self.own_writes.get(&service.name)?;
        let is_overwritten = service.uid == write.service.uid
            && service.version != write.service.version
            && service.addresses.iter().any(|vip| !write.addresses.contains(vip));
        is_overwritten.then(|| {
            format!(
                "another load balancer, or a node with old manifests, has written it back; stop \
                 that, and run `{}`",
                service.clear_command()
            )
        })
    }
}
