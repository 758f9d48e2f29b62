//! Supports clusters with `nodesFrom`, whose manifests declare no nodes. Kubernetes stores the list
//! of nodes instead: the *roster*, whose entries are *seats*.
//!
//! The roster also carries the manifests that the cluster runs. A new node *inherits* these, so
//! that it can join even if its own source has other or invalid ones.

use std::collections::BTreeMap;

use super::Source;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_membership::roster::Running;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

impl Source {
    /// Sets the nodes of all manifests with `nodesFrom`.
    pub fn set_seats(&mut self, seats: BTreeMap<NodeName, Node>) {
        self.seats = seats;
        if let Some(newest) = self.recent_loads.front() {
            self.nodes = self.nodes_of(&newest.desired).len();
        }
    }

    /// The declared nodes, or else the seats.
    pub fn nodes_of<'a>(&'a self, desired: &'a Desired) -> &'a BTreeMap<NodeName, Node> {
        if desired.has_roster() { &self.seats } else { &desired.nodes }
    }

    /// Whether to take the manifests that a roster carries. A voter that has served never does,
    /// because the roster may lag behind it.
    pub fn should_inherit(&self, digest: Digest, is_voter: bool) -> bool {
        if self.verified(digest).is_some() {
            return false;
        }
        self.running().is_none() || (!is_voter && self.problem().is_some())
    }

    /// Continues as after a restart with these manifests as the last good state.
    pub fn inherit(&mut self, now: Instant, running: &Running) {
        let last = (running.revision.clone(), &*running.desired);
        let fresh = Self::new(self.schedule.config(), 0, Some(last), now);
        let earlier = std::mem::replace(self, fresh);
        self.schedule.continue_after(earlier.schedule);
        self.pending.address_check = earlier.pending.address_check;
        self.set_seats(earlier.seats);
    }
}
