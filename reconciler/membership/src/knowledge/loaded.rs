//! Keeps the generations that this node has loaded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use rendezvip_placement::generation::Generation;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

/// Number of generations that a node keeps loaded, so that a view may name one before the newest.
const GENERATIONS_KEPT: usize = 4;

/// Loaded generations, and which of them is in force.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Loaded {
    /// The loaded generations, newest first.
    pub order: Vec<Digest>,
    /// The nodes that each generation declares.
    pub declared: BTreeMap<Digest, Arc<BTreeSet<NodeName>>>,
    pub generations: BTreeMap<Digest, Arc<Generation>>,
    /// The generation of the last accepted view, or the first one that was loaded.
    pub in_force: Option<Digest>,
}

impl Loaded {
    /// Adds a generation, and forgets the oldest ones beyond [`GENERATIONS_KEPT`]. The one
    /// `in_force` always stays. Those `of_peers` stay until the list is twice as long.
    pub(super) fn load(
        &mut self,
        generation: Digest,
        names: Arc<BTreeSet<NodeName>>,
        in_force: Option<Digest>,
        of_peers: &BTreeSet<Digest>,
    ) {
        self.in_force.get_or_insert(generation);
        self.order.retain(|known| *known != generation);
        self.order.insert(0, generation);
        while self.order.len() > GENERATIONS_KEPT {
            let is_full = self.order.len() > GENERATIONS_KEPT * 2;
            let may_go = |known: &Digest| {
                let is_needed = *known == generation || Some(*known) == in_force;
                !is_needed && (is_full || !of_peers.contains(known))
            };
            let Some(oldest) = self.order.iter().rposition(may_go) else { break };
            let forgotten = self.order.remove(oldest);
            self.declared.remove(&forgotten);
            self.generations.remove(&forgotten);
        }
        self.declared.insert(generation, names);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each earlier generation is the newest one of some peer.
    #[test]
    fn newest_generation_is_never_forgotten() {
        let mut loaded = Loaded::default();
        let mut of_peers = BTreeSet::new();
        for number in 0..GENERATIONS_KEPT * 3 {
            let generation = Digest::of(&number.to_be_bytes());
            loaded.load(generation, Arc::default(), None, &of_peers);
            assert_eq!(loaded.order[0], generation);
            assert!(loaded.order.len() <= GENERATIONS_KEPT * 2);
            of_peers.insert(generation);
        }
    }
}
