//! Keeps the bodies of views and eligibilities, which heartbeats name by their digests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::heartbeat::Heartbeat;
use rendezvip_lease::{KnownViews, View, ViewId};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Bodies {
    pub views: KnownViews,
    pub eligibilities: BTreeMap<Digest, Arc<NodeEligibility>>,
    /// The digest of the eligibility of a node that can serve nothing.
    pub empty_eligibility: Digest,
    /// The highest number of a view that this node has heard of.
    pub highest: u64,
}

impl Default for Bodies {
    fn default() -> Self {
        let empty = Arc::new(NodeEligibility::default());
        let empty_eligibility = empty.digest();
        let eligibilities = BTreeMap::from([(empty_eligibility, empty)]);
        Self { views: KnownViews::default(), eligibilities, empty_eligibility, highest: 0 }
    }
}

impl Bodies {
    pub(super) fn receive(&mut self, heartbeat: &Heartbeat) {
        for eligibility in &heartbeat.eligibilities {
            self.eligibilities.entry(eligibility.digest()).or_insert_with(|| eligibility.clone());
        }
        heartbeat.views.iter().for_each(|view| self.add_view(view));
        for id in heartbeat.accepted.iter().chain(&heartbeat.settled) {
            self.highest = self.highest.max(id.number);
        }
    }

    pub(super) fn add_view(&mut self, view: &Arc<View>) {
        self.highest = self.highest.max(view.id().number);
        self.views.insert(view);
    }

    /// Keeps only the views in use, and the eligibilities that they name or that nodes report.
    pub(super) fn prune(
        &mut self,
        is_in_use: impl Fn(&ViewId) -> bool,
        reported: impl Iterator<Item = Digest>,
    ) {
        self.views.retain(is_in_use);
        let members = self.views.iter().flat_map(|view| view.members().values());
        let mut named: BTreeSet<_> = members.map(|it| it.eligibility).chain(reported).collect();
        named.insert(self.empty_eligibility);
        self.eligibilities.retain(|digest, _| named.contains(digest));
    }
}
