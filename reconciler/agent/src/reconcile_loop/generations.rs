//! Hands generations to the engine. With `nodesFrom`, a generation is the manifests plus the seats
//! of the roster.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ports::Ports;
use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_membership::roster::needs_all_accounted;
use rendezvip_placement::generation::Generation;
use rendezvip_source::undeclared;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;

/// The part of a roster that the engine needs.
#[derive(PartialEq)]
pub(super) struct Seating {
    pub nodes: BTreeMap<NodeName, Node>,
    pub forming: Forming,
    pub holds_manifests: bool,
}

pub(super) struct Generations {
    ports: Arc<Ports>,
    seating: Option<Seating>,
    /// The generation that the engine got last.
    newest: Option<Arc<Desired>>,
}

impl Generations {
    pub(crate) const fn new(ports: Arc<Ports>) -> Self {
        Self { ports, seating: None, newest: None }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.newest.is_none()
    }

    /// Returns whether the seating has changed.
    pub(crate) fn set_seating(&mut self, seating: Option<Seating>) -> bool {
        std::mem::replace(&mut self.seating, seating) != self.seating
    }

    /// Whether the roster keeps these manifests from the engine.
    pub(crate) fn holds(&self, manifests: &Desired) -> bool {
        self.seating.as_ref().is_some_and(|it| it.holds_manifests) && needs_all_accounted(manifests)
    }

    /// The manifests with their nodes. `None` while they wait for a roster that allows them.
    pub(crate) fn complete(&self, manifests: &Arc<Desired>) -> Option<Arc<Desired>> {
        if self.holds(manifests) {
            return None;
        }
        if !manifests.has_roster() {
            return Some(manifests.clone());
        }
        Some(Arc::new(manifests.with_nodes(self.seating.as_ref()?.nodes.clone())))
    }

    /// Whether the engine's newest generation has these manifests and the present seats.
    pub(crate) fn is_newest(&self, manifests: &Arc<Desired>) -> bool {
        self.complete(manifests).map(|it| it.digest) == self.newest.as_ref().map(|it| it.digest)
    }

    /// Tells the engine whether the seats may form a cluster.
    pub(crate) fn send_forming(&self) {
        if let Some(Seating { nodes, forming, .. }) = &self.seating {
            self.ports.inlet.put(Event::MayForm(nodes.keys().cloned().collect(), *forming));
        }
    }

    /// Hands a desired state with its nodes to the engine.
    pub(crate) fn send(&mut self, revision: &Revision, desired: Arc<Desired>) {
        let problem = undeclared(&self.ports.me, revision, &desired);
        self.ports.shared.set_declared(problem.is_none());
        if desired.has_roster() {
            self.send_forming();
        } else if let Some(problem) = problem {
            tracing::warn!(%problem, "this node holds no VIPs until a Node of its name is declared, or `node` in the node configuration is changed");
        }
        self.newest = Some(desired.clone());
        let generation = Generation::new(desired, revision.to_string());
        self.ports.inlet.put(Event::Loaded(Arc::new(generation)));
    }
}
