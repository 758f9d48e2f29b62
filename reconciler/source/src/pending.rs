//! Tracks commits that are not loaded yet: the newest one while it waits for a rollout, and earlier
//! ones that peers have loaded. They determine what the node reads from the source next.

use std::collections::{BTreeMap, VecDeque};

use super::renumbering::AddressCheck;
use super::rollout::{Order, Proof};
use super::{Load, MAX_PEER_REVISIONS};
use rendezvip_manifest::desired::Rollout;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::{CommitHash, Revision};

/// A valid revision that waits for other clusters or for an operator.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub load: Load,
    /// The reports of the clusters that the revision waits for.
    pub proofs: BTreeMap<ClusterName, Proof>,
    pub waiting: rendezvip_status::rollout::Waiting,
}

/// The commits that wait.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    /// The newest valid revision, while it waits.
    pub candidate: Option<Candidate>,
    /// Whether this node has requested the reports of the clusters that `candidate` waits for.
    pub are_proofs_requested: bool,
    /// The settings in the newest valid revision.
    pub rollout: Rollout,
    /// The operator's order that is in force.
    pub order: Option<Order>,
    /// The time of `order`, if that is a hold.
    pub held_since: Option<rendezvip_status::WallTime>,
    /// The newest revision reverts the undone change, and waits for nothing else.
    pub ends_undo: bool,
    /// The undo would take the cluster back across a change of the quorum's rules.
    pub is_undo_unsafe: bool,
    /// This node has refused a peer's revision that it may load once `in_force` changes.
    pub has_deferred_peer: bool,
    /// An undo ended with another revision than `candidate`, which may still contain the harm. The
    /// node reads its source again before it decides.
    pub is_outdated: bool,
    /// The node loaded its newest revision before it ran any, so nothing has shown that this one
    /// descends from the running one.
    pub has_unchecked_lineage: bool,
    pub(super) address_check: AddressCheck,
    /// The loaded revision should still wait. The node loaded it only because it had none, and
    /// could not reach its peers without one.
    pub is_provisional: bool,
    /// The generation that the cluster runs, by the latest evidence.
    pub in_force: Option<Digest>,
    /// Revisions of the generation `in_force` that were requested during a hold, since the last
    /// load. Each is read once.
    pub wanted: Vec<Revision>,
    /// Revisions that peers have loaded, and this node has not.
    ahead: VecDeque<Revision>,
    /// The number of the attempt that is reading a peer's revision, and that revision.
    following: Option<(u64, Revision)>,
}

impl Pending {
    /// The undo that is in force.
    pub(crate) fn undo(&self) -> Option<&rendezvip_status::rollout::Undo> {
        match &self.order {
            Some(Order::Undo(undo)) => Some(undo),
            _ => None,
        }
    }

    /// Chooses what the attempt `id` reads: a revision of a peer if the newest one waits or is
    /// refused, or else the newest one.
    pub(crate) fn begin(&mut self, id: u64, lacks_newest: bool) -> Option<CommitHash> {
        let ahead = if lacks_newest { self.ahead.pop_front() } else { None };
        // An attempt for the newest revision also fetches the reports that a candidate waits for.
        self.are_proofs_requested |= ahead.is_none() && self.candidate.is_some();
        self.following = ahead.map(|revision| (id, revision));
        self.following.as_ref().and_then(|(_, revision)| revision.commit())
    }

    /// The revision of a peer that the attempt `id` reads.
    pub(crate) fn take_followed(&mut self, id: u64) -> Option<Revision> {
        self.following.take_if(|(following, _)| *following == id).map(|(_, revision)| revision)
    }

    /// Queues a revision that a peer has loaded.
    pub(crate) fn peer_has(&mut self, revision: Revision) {
        self.ahead.push_back(revision);
        self.ahead.truncate(MAX_PEER_REVISIONS);
    }

    /// Requests a revision that the cluster runs. False if it was requested before.
    pub(crate) fn want(&mut self, revision: &Revision) -> bool {
        let is_new = !self.wanted.contains(revision) && self.wanted.len() < MAX_PEER_REVISIONS;
        if is_new {
            self.wanted.push(revision.clone());
            self.peer_has(revision.clone());
        }
        is_new
    }

    /// Drops the revisions of peers that are not read yet.
    pub(crate) fn forget_peers(&mut self) {
        self.ahead.clear();
        self.wanted.clear();
    }

    /// Forgets the peers' revisions and the provisional state, because the newest revision is
    /// loaded.
    pub(crate) fn clear(&mut self) {
        self.forget_peers();
        self.is_provisional = false;
    }

    /// Whether a revision of a peer is still to be read.
    pub(crate) fn is_behind_peers(&self) -> bool {
        self.following.is_some() || !self.ahead.is_empty()
    }

    /// Whether to ask the source again at once.
    pub(crate) fn needs_fetch(&self, lacks_newest: bool) -> bool {
        let lacks_proofs = |candidate: &Candidate| {
            !self.are_proofs_requested && !candidate.waiting.clusters.is_empty()
        };
        self.candidate.as_ref().is_some_and(lacks_proofs)
            || (lacks_newest && !self.ahead.is_empty())
    }

    /// The clusters that the newest revision waits for.
    pub(crate) fn awaited(&self) -> Vec<ClusterName> {
        let clusters = self.candidate.iter().flat_map(|candidate| &candidate.waiting.clusters);
        clusters.map(|awaited| awaited.cluster.clone()).collect()
    }

    /// The clusters that the newest revision follows, and what it waits for.
    pub(crate) fn status(&self) -> Option<rendezvip_status::rollout::Rollout> {
        let waiting = self.candidate.as_ref().map(|candidate| candidate.waiting.clone());
        let Rollout { after, soak, .. } = &self.rollout;
        let soak_seconds = u64::try_from(soak.as_millis().div_ceil(1_000)).unwrap_or(u64::MAX);
        let undo = self.undo().cloned();
        let hold = match &self.order {
            Some(Order::Hold(reason)) => Some(reason.clone()),
            Some(Order::Undo(undo)) => undo.hold.clone(),
            Some(Order::Pass(_)) | None => None,
        };
        if hold.is_none() && undo.is_none() && waiting.is_none() && after.is_empty() {
            return None;
        }
        Some(rendezvip_status::rollout::Rollout {
            after: after.clone(),
            soak_seconds,
            waiting,
            undo,
            hold,
        })
    }
}
