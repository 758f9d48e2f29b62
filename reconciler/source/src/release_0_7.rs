//! Decides whether a node loads its manifests with the defaults of 0.7.0, or with its own.
//!
//! The two readings have different digests (`manifest::release_0_7`). So a view adopts the
//! other reading as it adopts a commit: once that is the newest generation of all members. Safety
//! does not depend on this file. Its rules make the nodes agree, and make the meaning change once:
//!
//! - A node that hears a peer with 0.7.0 takes the former defaults, because that peer has no others.
//! - The former defaults then stay until all declared nodes run, and have read the newest revision.
//!   A host that is off may return with 0.7.0.
//! - They also stay while the change would cost a VIP its owner.

use std::sync::Arc;

use super::activity::Activity;
use super::edit::PeerFiles;
use super::{Load, Source};
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::release_0_7::{Defaults, Readings};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::PoolName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;

/// The state of a cluster that decides its defaults.
#[derive(Debug, Clone)]
pub struct Upgrade {
    /// This node hears a peer with 0.7.0.
    pub has_earlier_peer: bool,
    /// This node hears all declared nodes, and has a lease.
    pub is_complete: bool,
    /// The generations in effect.
    pub activity: Activity,
    /// The manifests of the running peers.
    pub peers: Vec<PeerFiles>,
}

/// A node's decision about its defaults.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// `None` until the node has compared itself with its peers.
    defaults: Option<Defaults>,
    /// Pools that keep the former defaults in force, because no node can carry all their VIPs.
    split_pools: Vec<PoolName>,
}

impl Source {
    /// The defaults with which this node loads manifests.
    pub(super) fn defaults(&self) -> Defaults {
        self.choice.defaults.unwrap_or_else(|| self.running_defaults())
    }

    fn running_defaults(&self) -> Defaults {
        self.served.running().map_or(Defaults::Current, |run| run.desired.defaults())
    }

    /// Chooses the defaults, and returns the newest revision if it must be loaded again with them.
    /// `needs_several_nodes` says whether no single node can carry the served VIPs of a pool.
    pub fn choose_defaults(
        &mut self,
        upgrade: &Upgrade,
        needs_several_nodes: impl Fn(&PoolName) -> bool,
    ) -> Option<Load> {
        let newest = self.recent_loads.front()?.clone();
        self.choice.split_pools.clear();
        let defaults = if upgrade.has_earlier_peer {
            Defaults::Former
        } else if !self.has_former_defaults(&newest, upgrade) {
            Defaults::Current
        } else if !self.have_all_read(&newest, upgrade) {
            Defaults::Former
        } else {
            let pools = newest.desired.pools_with_two_meanings().into_iter();
            self.choice.split_pools = pools.filter(|it| needs_several_nodes(it)).cloned().collect();
            if self.choice.split_pools.is_empty() { Defaults::Current } else { Defaults::Former }
        };
        self.choice.defaults = Some(defaults);
        // During a hold, a node loads only the generation that its cluster runs.
        if self.is_held() {
            return None;
        }
        let desired = Arc::new(newest.desired.other_reading(defaults)?);
        let revision = label(&newest.revision, &desired);
        if self.attempted.as_ref() == Some(&newest.revision) {
            self.attempted = Some(revision.clone());
        }
        Some(self.accept(Load { revision, desired, by_hand: false }))
    }

    /// Whether the cluster has yet to change to the current defaults.
    fn has_former_defaults(&self, newest: &Load, upgrade: &Upgrade) -> bool {
        let Activity { leased, awaited, .. } = upgrade.activity;
        if let Some(runs) = leased.or(awaited)
            && self
                .recent_loads
                .iter()
                .any(|it| it.desired.digest_with(Defaults::Current) == Some(runs))
        {
            return false;
        }
        if self.defaults() == Defaults::Former || self.running_defaults() == Defaults::Former {
            return true;
        }
        // The running manifests may spell out the former defaults, and so have that digest too.
        let former = newest.desired.digest_with(Defaults::Former);
        former.is_some()
            && former != self.running_digest()
            && upgrade.peers.iter().any(|peer| peer.loaded == former)
    }

    /// The attempted revision, for the peers. A state directory of 0.7.0 does not count, because it
    /// has only the former reading, and the peers would change their defaults without this node.
    pub fn announced_attempt(&self) -> Option<&Revision> {
        let is_stored = |run: &Load| run.desired.readings == Readings::OnlyFormer;
        let is_unread = self.attempted.is_none() && self.recent_loads.iter().any(is_stored);
        if is_unread { None } else { self.attempted() }
    }

    /// Whether all nodes have both readings.
    fn have_all_read(&self, newest: &Load, upgrade: &Upgrade) -> bool {
        let is_newest = |read: &Option<Revision>| match read {
            Some(Revision::Directory(name)) => newest.desired.is_named(*name),
            Some(commit) => *commit == newest.revision,
            None => false,
        };
        upgrade.is_complete
            && upgrade.peers.len() + 1 >= self.nodes
            && is_newest(&self.attempted)
            && upgrade.peers.iter().all(|peer| is_newest(&peer.read))
    }

    /// Whether `name` is the digest of this revision with other defaults than this node has loaded.
    pub(super) fn is_other_reading(&self, revision: &Revision, name: Digest) -> bool {
        let mut loads = self.recent_loads.iter().filter(|load| load.revision == *revision);
        loads.any(|load| load.desired.other_digest() == Some(name))
    }

    /// Says that the former defaults stay until an operator edits a pool.
    pub(super) fn former_defaults_note(&self) -> Option<Note> {
        if self.choice.split_pools.is_empty() {
            return None;
        }
        let message = format!(
            "pools keep the defaults of 0.7.0, because no node can carry all VIPs of {}",
            some(&self.choice.split_pools, 3)
        );
        Some(Note::new(Reason::FormerDefaults, message))
    }
}

/// Manifests from the source, with these defaults.
pub(super) fn read_with(defaults: Defaults, desired: Arc<Desired>) -> Arc<Desired> {
    desired.other_reading(defaults).map_or(desired, Arc::new)
}

/// The label of a revision in one reading. A directory is named by its digest.
pub(super) fn label(revision: &Revision, desired: &Desired) -> Revision {
    match revision {
        Revision::Directory(name) if desired.other_digest() == Some(*name) => {
            Revision::Directory(desired.digest)
        }
        _ => revision.clone(),
    }
}
