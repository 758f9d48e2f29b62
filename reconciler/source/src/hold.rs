//! Implements `rendezvip rollout hold`: while an operator holds new commits, a node loads only the
//! revision that its cluster already runs.
//!
//! A node that was off or is reinstalled fetches before it learns of the hold, and may load a held
//! commit. So during a hold, nodes do not follow a revision just because a peer has loaded it.
//!
//! Such a node can still go back, because a view activates a generation only once it is the newest
//! one of all members.

use std::collections::BTreeMap;

use super::pending::Candidate;
use super::{Load, Source, rollout};
use rendezvip_status::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

impl Source {
    /// Records the generation that the cluster runs, with this node or without it.
    pub(crate) fn cluster_runs(&mut self, digest: Digest) {
        if self.pending.in_force.replace(digest) == Some(digest) {
            return;
        }
        self.pending.is_undo_unsafe = false;
        if std::mem::take(&mut self.pending.has_deferred_peer) {
            self.seen_at_peers.clear();
            self.pending.wanted.clear();
        }
    }

    /// Records the time of the hold that is in force.
    pub const fn set_held_since(&mut self, since: Option<WallTime>) {
        self.pending.held_since = since;
    }

    /// Says that the running revision began after the hold. It stays, because a hold stops no VIP.
    pub(super) fn missed_hold_note(&self) -> Option<Note> {
        let running = self.served.running()?;
        if !running.may_have_missed_hold || running.summary.since? <= self.pending.held_since? {
            return None;
        }
        let message = format!(
            "ran {} before it learned of the hold; `rendezvip undo` takes that change back, and \
             another `rendezvip rollout hold` accepts it",
            running.summary.revision.short()
        );
        Some(Note::new(Reason::HoldMissed, message))
    }

    /// Whether this node may load a generation because a peer has it. A node with an empty disk
    /// knows no better than its peers.
    pub(super) fn may_follow(&self, digest: Digest) -> bool {
        if !self.is_held() {
            return true;
        }
        if let Some(undo) = self.undo() {
            return undo.to_digest == digest;
        }
        match self.pending.in_force {
            Some(in_force) => in_force == digest,
            None => self.running().is_none(),
        }
    }

    /// Whether this node has loaded a generation that the hold keeps from running.
    fn has_loaded_despite_hold(&self) -> bool {
        let undo_target = self.undo().map(|undo| undo.to_digest);
        let runs = [self.running_digest(), self.pending.in_force, undo_target];
        self.is_held()
            && self.loaded.as_ref().is_some_and(|(_, digest)| !runs.contains(&Some(*digest)))
    }

    /// Turns the loaded revision back into the waiting candidate, if it is the newest one of the
    /// source.
    pub(super) fn let_loaded_wait(&mut self) {
        let proofs = BTreeMap::new();
        let Some(load) = self
            .recent_loads
            .front()
            .filter(|load| self.attempted() == Some(&load.revision))
            .cloned()
        else {
            return;
        };
        let waiting = rollout::waiting(
            &load.revision,
            &self.pending.rollout,
            self.pending.order.as_ref(),
            &proofs,
        );
        self.pending.candidate = waiting.map(|waiting| Candidate { load, proofs, waiting });
    }

    /// Marks the first revision of a node with an empty disk as provisional. The node has nothing
    /// to go back to, and needs that revision to reach its peers until it has theirs.
    pub(super) fn hold_first_revision(&mut self) {
        if self.activated.is_none() && !self.waits() && self.has_loaded_despite_hold() {
            self.let_loaded_wait();
            self.pending.is_provisional = true;
        }
    }

    /// Replaces a revision that was loaded despite a hold by the running one. A revision that a
    /// view activated just before the hold arrived stays. During an undo, loads the undo's target.
    pub(super) fn return_to_running(&mut self) -> Option<Load> {
        if let Some(target) = self.load_undo_target() {
            return Some(target);
        }
        if !self.has_loaded_despite_hold() {
            return None;
        }
        let running = self.served.running()?.load();
        self.let_loaded_wait();
        // The newest revision waits for the end of the hold, unless it is the one that runs.
        self.pending.candidate.take_if(|candidate| candidate.load.revision == running.revision);
        Some(self.accept(running))
    }

    /// Gets the revision that the cluster runs, if peers name it and this node lacks it.
    pub(super) fn catch_up(&mut self, now: Instant, peers: &[(&Revision, Digest)]) -> Option<Load> {
        let peers: Vec<_> = peers.iter().filter(|(_, digest)| self.may_follow(*digest)).collect();
        if !self.pending.is_provisional
            && peers.iter().any(|(_, digest)| self.loaded_digest() == Some(*digest))
        {
            return None;
        }
        let is_named = |candidate: &Candidate| {
            peers.iter().any(|(revision, _)| **revision == candidate.load.revision)
        };
        if self.pending.candidate.as_ref().is_some_and(is_named) {
            return self.pass_candidate();
        }
        // A directory has no earlier revisions.
        for (revision, _) in peers.into_iter().filter(|(revision, _)| revision.commit().is_some()) {
            if self.pending.want(revision) {
                self.schedule.fetch_now(now);
            }
        }
        None
    }
}
