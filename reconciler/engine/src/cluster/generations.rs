//! The generations (desired states) that this node keeps loaded, and the owners in its last two
//! views.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rendezvip_lease::{View, ViewId};
use rendezvip_manifest::desired::Pool;
use rendezvip_membership::protocol::Protocol;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::{Placement, place};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// Maximum number of missing generations that this node fetches because peers have them.
const MAX_FETCHES: usize = 64;

/// A view with its generation and the owner of each VIP.
#[derive(Debug)]
pub(crate) struct PlacedView {
    pub view: Arc<View>,
    pub generation: Arc<Generation>,
    pub placement: Arc<Placement>,
}

impl PlacedView {
    pub(crate) fn owner(&self, vip: Vip) -> Option<&NodeName> {
        self.placement.owner(self.generation.ranking.index_of(vip)?)
    }
}

/// The generations that this node must be ready for.
#[derive(Debug)]
pub(crate) struct Commits {
    /// The generation in force, or the newest one if there is no view.
    pub current: Arc<Generation>,
    /// A newer generation that no view has adopted yet.
    pub pending: Option<Arc<Generation>>,
}

impl Commits {
    pub(crate) fn new(current: &Arc<Generation>, newest: &Arc<Generation>) -> Self {
        let pending = if newest.digest() == current.digest() { None } else { Some(newest.clone()) };
        Self { current: current.clone(), pending }
    }

    /// The current generation, and then the pending one.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Generation>> {
        std::iter::once(&self.current).chain(&self.pending)
    }

    /// The pools of both generations.
    pub(crate) fn pools(&self) -> impl Iterator<Item = (&PoolName, &Pool)> {
        self.iter().flat_map(|generation| &generation.desired.pools)
    }
}

#[derive(Debug, Default)]
pub(super) struct Generations {
    /// The generations that a view may name, by that name.
    loaded: BTreeMap<Digest, Arc<Generation>>,
    newest: Option<Arc<Generation>>,
    /// Digests that peers have and this node lacks. Each causes a single fetch.
    fetching: BTreeSet<Digest>,
    placements: BTreeMap<ViewId, Arc<Placement>>,
}

impl Generations {
    pub(crate) fn get(&self, digest: &Digest) -> Option<&Arc<Generation>> {
        self.loaded.get(digest)
    }

    pub(crate) const fn newest(&self) -> Option<&Arc<Generation>> {
        self.newest.as_ref()
    }

    /// The generation of the accepted view.
    pub(crate) fn in_force(&self, protocol: &Protocol) -> Option<&Arc<Generation>> {
        self.get(&protocol.accepted()?.body().generation)
    }

    /// The generation of the accepted view, or before the first view that of the daemon's last run.
    pub(crate) fn last_in_force(&self, protocol: &Protocol) -> Option<&Arc<Generation>> {
        self.in_force(protocol).or_else(|| self.get(&protocol.last_in_force()?))
    }

    pub(crate) fn insert(&mut self, name: Digest, generation: Arc<Generation>) {
        self.loaded.insert(name, generation);
    }

    pub(crate) fn set_newest(&mut self, generation: Arc<Generation>) {
        // A revision that was skipped is never loaded, so its digest would stay here for ever.
        self.fetching.clear();
        self.newest = Some(generation);
    }

    /// Notes that a peer has this generation. Returns whether this node should fetch now.
    pub(crate) fn begin_fetch(&mut self, digest: Digest) -> bool {
        if self.loaded.contains_key(&digest) || self.fetching.len() >= MAX_FETCHES {
            return false;
        }
        self.fetching.insert(digest)
    }

    /// Keeps only the generations that a view may name, or has named lately.
    pub(crate) fn forget_unused(&mut self, protocol: &Protocol) {
        self.loaded.retain(|digest, _| {
            protocol.loaded().contains(digest)
                || last_two_views(protocol).any(|view| view.body().generation == *digest)
        });
    }

    /// Computes the owners in the last two views. The protocol may accept two views in one step, so
    /// both may be new.
    pub(crate) fn place_views(&mut self, protocol: &Protocol) {
        self.placements.retain(|id, _| last_two_views(protocol).any(|view| view.id() == *id));
        for view in last_two_views(protocol) {
            let Some(generation) = self.loaded.get(&view.body().generation) else { continue };
            self.placements
                .entry(view.id())
                .or_insert_with(|| Arc::new(place_view(protocol, view, generation)));
        }
        debug_assert!(self.placements.len() <= 2);
    }

    pub(crate) fn placed(&self, view: &Arc<View>) -> Option<PlacedView> {
        Some(PlacedView {
            view: view.clone(),
            generation: self.get(&view.body().generation)?.clone(),
            placement: self.placements.get(&view.id())?.clone(),
        })
    }

    pub(crate) fn owner_in(&self, view: &View, vip: Vip) -> Option<&NodeName> {
        let generation = self.get(&view.body().generation)?;
        self.placements.get(&view.id())?.owner(generation.ranking.index_of(vip)?)
    }
}

fn last_two_views(protocol: &Protocol) -> impl Iterator<Item = &Arc<View>> {
    protocol.before().into_iter().chain(protocol.accepted())
}

fn place_view(protocol: &Protocol, view: &View, generation: &Generation) -> Placement {
    let mut eligibilities = BTreeMap::new();
    for (name, member) in view.members() {
        if let Some(eligibility) = protocol.eligibility_body(&member.eligibility) {
            eligibilities.insert(name.clone(), eligibility.clone());
        }
    }
    place(&generation.desired, &generation.ranking, &eligibilities)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::generation;

    #[test]
    fn missing_generation_causes_one_fetch() {
        let loaded = generation("addresses: [10.99.0.100]");
        let mut generations = Generations::default();
        generations.insert(loaded.digest(), loaded.clone());
        assert!(!generations.begin_fetch(loaded.digest()));
        assert!(generations.begin_fetch(Digest::of(b"missing")));
        assert!(!generations.begin_fetch(Digest::of(b"missing")));
    }
}
