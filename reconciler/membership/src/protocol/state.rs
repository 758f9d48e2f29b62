//! Groups the fields of the protocol's state by what changes together. The other files of this
//! module take the decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::{Forming, OnDisk};
use crate::heartbeat::Heartbeat;
use crate::loan::Loan;
use crate::tag::{Tag, tag_of};
use crate::view::{Configuration, View, ViewId};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;

/// Number of generations that a node keeps loaded, so that a view may name one before the newest.
const GENERATIONS_KEPT: usize = 4;

/// The present incarnation of this node.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Incarnation {
    pub epoch: u64,
    /// When the daemon started, or when `start_over` last made it forget all views and peers.
    pub boot: Instant,
    /// The epoch of an incarnation that ended, until this node has said goodbye for it.
    pub ended: Option<u64>,
    /// The highest epoch under which peers know this node.
    pub heard_epoch: u64,
    pub lapses: u64,
    /// Has this node had a lease since it booted?
    pub had_lease: bool,
    /// Until this time, the node leaves its name to another machine that uses it.
    pub yields_until: Instant,
    /// The length of the last such wait for the name. It doubles each time.
    pub yields_for: Duration,
}

/// The state on disk, and the state that is to be there.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Disk {
    /// The content that the disk has confirmed. Only this is reported to peers.
    pub stored: OnDisk,
    /// The voters that are on disk or being written.
    pub configuration: Option<Configuration>,
    /// The longest lease in use, as far as it is known.
    pub longest: Duration,
    /// The loan of this node's vote that is on disk or being written.
    pub loan: Option<Loan>,
    /// A write still has to be requested.
    pub changed: bool,
    /// Tag of `configuration`.
    pub tag: Option<Tag>,
    /// Tag of the stored voters.
    pub stored_tag: Option<Tag>,
}

impl Disk {
    pub(super) fn new(stored: OnDisk) -> Self {
        let configuration = stored.configuration.clone();
        let tag = stored.configuration.as_ref().map(tag_of);
        Self {
            configuration,
            longest: stored.longest,
            loan: stored.loan.clone(),
            stored,
            changed: true,
            tag,
            stored_tag: tag,
        }
    }

    pub(crate) fn write(&mut self, configuration: Configuration) {
        self.tag = Some(tag_of(&configuration));
        self.configuration = Some(configuration);
        self.changed = true;
    }

    pub(crate) fn write_loan(&mut self, loan: Option<Loan>) {
        self.changed |= self.loan != loan;
        self.loan = loan;
    }

    /// The state to write, if it changed since the last call.
    pub(crate) fn take(&mut self, epoch: u64) -> Option<OnDisk> {
        if !self.changed {
            return None;
        }
        self.changed = false;
        Some(OnDisk {
            epoch,
            configuration: self.configuration.clone(),
            longest: self.longest,
            loan: self.loan.clone(),
        })
    }

    /// Records a completed write. Returns whether peers have to learn the new content.
    pub(crate) fn confirm(&mut self, stored: OnDisk) -> bool {
        let news = stored.configuration != self.stored.configuration
            || stored.longest != self.stored.longest
            || stored.loan != self.stored.loan;
        self.stored_tag = stored.configuration.as_ref().map(tag_of);
        self.stored = stored;
        news
    }
}

/// Loaded generations, and which of them are in force.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Loaded {
    /// The loaded generations, newest first.
    pub order: Vec<Digest>,
    /// The nodes that each generation declares.
    pub declared: BTreeMap<Digest, Arc<BTreeSet<NodeName>>>,
    pub generations: BTreeMap<Digest, Arc<Generation>>,
    /// See [`Protocol::last_in_force`](super::Protocol::last_in_force).
    pub in_force: Option<Digest>,
    /// When a node could last own each pool, if that was before the accepted view.
    pub owned_at: BTreeMap<PoolName, Instant>,
    /// The rule for forming a first cluster, with the declared nodes to which it applies.
    pub forming: Option<(BTreeSet<NodeName>, Forming)>,
}

impl Loaded {
    pub(crate) fn newest_names(&self) -> Option<&Arc<BTreeSet<NodeName>>> {
        self.order.first().and_then(|newest| self.declared.get(newest))
    }

    /// The nodes that must be reachable before the declared ones form their first cluster, if that
    /// is known.
    pub(crate) fn forming(&self) -> Option<Forming> {
        let names = self.newest_names()?;
        self.forming.as_ref().filter(|(known, _)| *known == **names).map(|(_, forming)| *forming)
    }

    /// Adds a generation, and forgets the oldest ones beyond [`GENERATIONS_KEPT`]. The one
    /// `in_force` always stays. Those `of_peers` stay until the list is twice as long.
    pub(super) fn load(
        &mut self,
        generation: Digest,
        names: BTreeSet<NodeName>,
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
        self.declared.insert(generation, Arc::new(names));
    }
}

/// The accepted view, and the knowledge about it.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Current {
    pub view: Option<Arc<View>>,
    pub accepted_at: Instant,
    /// The view that this node accepted before `view`.
    pub before: Option<Arc<View>>,
    /// For each member, from when on this node acknowledges it.
    pub acked_from: BTreeMap<NodeName, AckStart>,
    /// The view in which this node is clean.
    pub clean: Option<ViewId>,
    /// The members that are known to be clean in `view`.
    pub known_clean: BTreeSet<NodeName>,
    /// Views that are known to be settled.
    pub settled: BTreeSet<ViewId>,
}

/// The time after which this node acknowledges one incarnation of a member.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct AckStart {
    pub epoch: u64,
    /// The end of the wait, if the member has to wait.
    pub after: Option<Instant>,
}

impl AckStart {
    pub(crate) fn has_passed(self, now: Instant) -> bool {
        self.after.is_none_or(|after| now > after)
    }
}

/// Bodies of views and eligibilities, which heartbeats name by their digests.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Bodies {
    pub views: BTreeMap<ViewId, Arc<View>>,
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
        Self { views: BTreeMap::new(), eligibilities, empty_eligibility, highest: 0 }
    }
}

impl Bodies {
    pub(super) fn receive(&mut self, heartbeat: &Heartbeat) {
        for eligibility in &heartbeat.eligibilities {
            self.eligibilities.entry(eligibility.digest()).or_insert_with(|| eligibility.clone());
        }
        for view in &heartbeat.views {
            self.highest = self.highest.max(view.id().number);
            self.views.entry(view.id()).or_insert_with(|| view.clone());
        }
        for id in heartbeat.accepted.iter().chain(&heartbeat.settled) {
            self.highest = self.highest.max(id.number);
        }
    }
}

/// This node's eligibility, and whether it leaves.
#[derive(Debug, Clone, Serialize)]
pub(super) struct OwnEligibility {
    pub body: Arc<NodeEligibility>,
    pub digest: Digest,
    /// When the reported eligibility last changed, also by a new lease or a drain.
    pub changed_at: Instant,
    pub draining: bool,
    /// The drain has taken effect, so the node reports that it can serve nothing.
    pub gives_away: bool,
    /// The node says goodbye as soon as it serves nothing.
    pub leaving: bool,
    /// The present incarnation has said goodbye.
    pub goodbye: bool,
}

impl OwnEligibility {
    pub(super) fn new(now: Instant) -> Self {
        let body = Arc::new(NodeEligibility::default());
        let digest = body.digest();
        Self {
            body,
            digest,
            changed_at: now,
            draining: false,
            gives_away: false,
            leaving: false,
            goodbye: false,
        }
    }

    pub(crate) fn set(&mut self, now: Instant, eligibility: NodeEligibility) {
        self.digest = eligibility.digest();
        self.body = Arc::new(eligibility);
        self.changed_at = now;
    }
}

/// The waits that are under way. Each `_since` field is the time at which its condition began, and
/// is `None` while the condition does not hold.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Waits {
    /// A view that this node proposes, and accepts once that does not cost its lease.
    pub held_back: Option<Arc<View>>,
    pub held_back_since: Option<Instant>,
    /// A change without urgency waits for the turn of this node.
    pub calm_since: Option<Instant>,
    /// A peer has a higher view that this node cannot accept.
    pub blocked_since: Option<Instant>,
    /// Others have left the configuration of the accepted view behind.
    pub outlived_since: Option<Instant>,
    /// Since when only lost disks could decide between two versions of the next voters.
    pub undecidable_since: Option<Instant>,
    /// The accepted view has no majority any more.
    pub lost_since: Option<Instant>,
    /// A majority has a view that names this node, and that it cannot accept because it lacks the
    /// generation.
    pub lacking_since: Option<Instant>,
    /// The absent peers for which VIPs wait.
    pub awaited_owners: BTreeSet<NodeName>,
}

/// The facts that decide whether this node is alone, and may serve the VIPs of `available` pools
/// without a quorum.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Isolation {
    /// There are VIPs that a node may serve alone.
    pub may_serve: bool,
    /// When this node last had a lease, or heard a node with one. A boot and a stall longer than L
    /// count too, because the node may have missed a lease.
    pub lease_seen_at: Instant,
    /// The last time at which planned stops left too few voters for a quorum.
    pub quorum_stopped_at: Option<Instant>,
    /// The end of this node's last stall that was longer than a lease.
    pub stalled_at: Instant,
    /// Whether this node has had a lease, or heard a node with one, since it booted.
    pub has_seen_lease: bool,
    pub is_alone: bool,
    /// When `is_alone` last changed, or a peer stopped being alone.
    pub since: Instant,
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
            loaded.load(generation, BTreeSet::new(), None, &of_peers);
            assert_eq!(loaded.order[0], generation);
            assert!(loaded.order.len() <= GENERATIONS_KEPT * 2);
            of_peers.insert(generation);
        }
    }
}
