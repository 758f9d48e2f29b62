//! Predicts from the nodes' findings whether open connections survive a planned move.

use std::collections::BTreeMap;

use rendezvip_manifest::desired::{Attach, Pool};
use rendezvip_manifest::diagnostic::printable;
use rendezvip_placement::Move;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_wire::forwarding::findings::{Family, Findings, PathState};

/// Maximum number of obstacles in a plan, and of nodes for each.
const MAX_SHOWN: usize = 3;

/// The nodes' knowledge of the path that a move needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outlook {
    /// Forwarded packets have arrived.
    Works,
    /// No node has seen anything for or against the path.
    Untried,
    /// There is a sign of trouble, but no proof.
    Doubtful,
    /// The new owner resets the connections.
    Blocked,
}

/// The findings of all nodes that report some.
#[derive(Debug, Clone, Default)]
pub(crate) struct ForwardingFacts {
    by_node: BTreeMap<NodeName, Findings>,
    has_trouble: bool,
}

impl ForwardingFacts {
    /// The findings in a status.
    pub(crate) fn new(snapshot: &Snapshot) -> Self {
        let by_node: BTreeMap<NodeName, Findings> = snapshot
            .members
            .iter()
            .filter_map(|member| Some((member.node.clone(), member.forwarding.clone()?)))
            .collect();
        Self { has_trouble: by_node.values().any(Findings::has_trouble), by_node }
    }

    /// The findings of one node.
    pub(crate) fn of(&self, node: &NodeName) -> Option<&Findings> {
        self.by_node.get(node)
    }

    /// The outlook for the open connections of a VIP that moves within this pool.
    pub(crate) fn outlook(&self, one: &Move, pool: Option<&Pool>) -> Outlook {
        let untried = if self.has_trouble { Outlook::Doubtful } else { Outlook::Untried };
        let (Some(from), Some(to)) = (&one.from, &one.to) else { return untried };
        let Some(owner) = self.of(to) else { return untried };
        let family = Family::of(one.vip.address());
        let is_bypassed = owner.bypassed && pool.is_some_and(|pool| pool.attach == Attach::None);
        if owner.avoids(from, family) {
            Outlook::Blocked
        } else if is_bypassed {
            Outlook::Doubtful
        } else if owner.path(from, family) == Some(&PathState::Works) {
            Outlook::Works
        } else {
            untried
        }
    }

    /// A sentence for each obstacle with its remedy, the proven ones first.
    pub(crate) fn obstacles(&self) -> Vec<String> {
        let mut by_note = BTreeMap::<_, Vec<&NodeName>>::new();
        for (node, findings) in &self.by_node {
            for note in findings.notes() {
                by_note.entry(note).or_default().push(node);
            }
        }
        let mut sentences = Vec::new();
        for (note, nodes) in by_note.into_iter().take(MAX_SHOWN) {
            sentences.push(format!("on {}, {}", some(nodes, MAX_SHOWN), printable(&note.message)));
        }
        sentences
    }
}
