//! Returns a node to the manifests that its cluster ran before, and notices the commit that ends
//! this state.
//!
//! An undo is a hold at a named generation, and the exception in I20. A node has that generation on
//! its disk. If it never ran it, it reads the commit from git once a peer has loaded it (`hold`).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::pending::Candidate;
use super::rollout::{self, Order};
use super::{Load, Source, revert};
use crate::digest::Digest;
use crate::failure::Failure;
use crate::manifest::desired::Desired;
use crate::name::NodeName;
use crate::revision::Revision;
use crate::status::WallTime;
use crate::status::rollout::Undo;

/// The error code of a refused undo.
pub const REFUSED: &str = "RV0620";

/// The manifests that ran before the present ones. Their JSON is a file of the state directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Previous {
    /// The last revision with these manifests.
    pub revision: Revision,
    /// The manifests.
    pub desired: Arc<Desired>,
    /// The generation that followed. Earlier builds leave the file alone, so it may be outdated.
    successor: Digest,
    /// An undo left these manifests, so no undo returns to them.
    is_undone: bool,
}

impl Previous {
    fn load(&self) -> Load {
        Load { revision: self.revision.clone(), desired: self.desired.clone(), by_hand: false }
    }
}

/// An undo that is possible, with the manifests of both sides for a plan.
#[derive(Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// The order.
    pub undo: Undo,
    /// The manifests that run.
    pub running: Desired,
    /// The manifests that would run.
    pub previous: Desired,
}

impl Source {
    /// Adds the previous manifests from the disk.
    #[must_use]
    pub fn with_previous(mut self, previous: Option<Previous>) -> Self {
        self.previous = previous.filter(|it| Some(it.successor) == self.running_digest());
        self
    }

    /// The previous manifests, for the disk to keep.
    pub const fn previous(&self) -> Option<&Previous> {
        self.previous.as_ref()
    }

    /// The undo that is in force.
    pub fn undo(&self) -> Option<&Undo> {
        self.pending.undo()
    }

    /// Prepares an undo on `node`, or says why there can be none.
    pub fn propose_undo(&self, node: &NodeName, now: WallTime) -> Result<Proposal, Failure> {
        let previous = self.previous.as_ref().filter(|previous| !previous.is_undone);
        let (Some(previous), Some(running)) = (previous, &self.activated) else {
            let help = "if this node is new or was off, try another one; or use `git revert`";
            return Err(Failure::new(REFUSED, "this node has no earlier manifests", help));
        };
        // A newer revision that is loaded may already be changing the voters.
        for later in std::iter::once(running).chain(self.labels.front()) {
            if let Some(obstacle) = revert::obstacle(&previous.desired, &later.desired) {
                let message = format!(
                    "an undo is not safe, because {} changes {obstacle}",
                    later.revision.short()
                );
                return Err(Failure::new(REFUSED, message, "use `git revert`"));
            }
        }
        let undo = Undo {
            from: running.revision.clone(),
            from_digest: running.desired.digest,
            to: previous.revision.clone(),
            to_digest: previous.desired.digest,
            since: now,
            node: node.clone(),
            reason: String::new(),
            hold: None,
        };
        Ok(Proposal {
            undo,
            running: Desired::clone(&running.desired),
            previous: Desired::clone(&previous.desired),
        })
    }

    /// The newest revision, if it reverts the undone change and waits for nothing else. The caller
    /// ends the undo for the whole cluster, because some nodes may not know the change.
    pub fn revert(&self) -> Option<&Revision> {
        if self.pending.ends_undo { self.attempted.as_ref() } else { None }
    }

    /// The running revision, if it makes the undo unsafe and nodes with a lease run it as the
    /// generation `leased`. The caller ends the undo for the whole cluster.
    pub fn undo_obstacle(&self, leased: Option<Digest>) -> Option<&Revision> {
        let is_leased = self.running_digest() == Some(self.digest_of(leased?, None));
        if self.pending.is_undo_unsafe && is_leased { self.running() } else { None }
    }

    /// Refuses the `target` of an undo if the cluster has changed the quorum's rules since then.
    /// The node that gave the order may have missed that change. A node that is itself behind the
    /// cluster cannot judge, and follows.
    pub(super) fn refuse_unsafe_undo(&mut self, target: &Desired) -> bool {
        let Some(running) = &self.activated else { return false };
        self.pending.is_undo_unsafe = self.undo().is_some()
            && self.pending.in_force == Some(running.desired.digest)
            && revert::obstacle(target, &running.desired).is_some();
        self.pending.is_undo_unsafe
    }

    /// Keeps the running manifests as the previous ones, because `successor` replaces them.
    pub(super) fn keep_previous(&mut self, successor: Digest) {
        let Some(running) = &self.activated else { return };
        if running.desired.digest != successor {
            self.previous = Some(Previous {
                revision: running.revision.clone(),
                desired: running.desired.clone(),
                successor,
                is_undone: self.undo().is_some_and(|undo| undo.to_digest == successor),
            });
        }
    }

    /// This generation, if the node has verified it and still has it.
    fn verified(&self, digest: Digest) -> Option<Load> {
        let previous = self.previous.as_ref().map(Previous::load);
        let mut known = self.activated.iter().chain(&previous).chain(&self.labels);
        known.find(|load| load.desired.digest == digest).cloned()
    }

    /// Whether this revision reverts the undone change.
    pub(super) fn is_revert(&self, load: &Load) -> bool {
        let Some(undo) = self.undo() else { return false };
        // A replica of the server may still show the commit before the change.
        if load.revision == undo.to && load.revision.commit().is_some() {
            return false;
        }
        let Some(before) = self.verified(undo.to_digest) else { return false };
        let Some(after) = self.verified(undo.from_digest) else { return false };
        revert::is_reverted(&before.desired, &after.desired, &load.desired)
    }

    /// Whether an undo names a generation that this node has not loaded.
    pub(super) fn lacks_undo_target(&self) -> bool {
        self.undo().is_some_and(|undo| self.loaded_digest() != Some(undo.to_digest))
    }

    /// Loads the generation that the undo names.
    pub(super) fn go_back(&mut self) -> Option<Load> {
        if !self.lacks_undo_target() {
            return None;
        }
        let target = self.verified(self.undo()?.to_digest)?;
        if self.refuse_unsafe_undo(&target.desired) {
            return None;
        }
        self.let_loaded_wait();
        self.pending.is_provisional = false;
        Some(self.accept(target))
    }

    /// Adjusts the revision that waits, because an undo has begun or ended.
    pub(super) fn handle_undo_change(&mut self) {
        self.pending.ends_undo = false;
        self.pending.is_undo_unsafe = false;
        if let Some(Order::Pass(passed)) = &self.pending.order {
            // A peer may have fetched the revert while the undone commit still waits here.
            let waiting = self.pending.candidate.as_ref();
            self.pending.is_outdated = waiting.is_some_and(|it| it.load.revision != *passed);
        } else if self.attempted.is_none()
            && let Some(undone) = self.previous.as_ref().filter(|previous| previous.is_undone)
            && let Some(undo) = self.undo()
        {
            // After a restart, `rollout pass` has to work without the server, too.
            let waiting = rollout::waiting_for_revert(&undone.revision, undo);
            self.pending.candidate =
                Some(Candidate { load: undone.load(), proofs: Default::default(), waiting });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::Config;
    use crate::source::samples::{manifests, read, seen, started};
    use crate::status::samples::revision;
    use crate::time::Instant;

    fn good() -> Desired {
        manifests(1, "")
    }

    fn harm() -> Desired {
        manifests(1, "attach: none")
    }

    fn propose(source: &Source) -> Result<Undo, Failure> {
        Ok(source.propose_undo(&"a".parse().unwrap(), WallTime::default())?.undo)
    }

    /// A source that ran commit 1 and runs commit 2.
    fn harmed() -> Source {
        let mut source = started(1, &good());
        read(&mut source, revision(2), &harm());
        source.activated(harm().digest);
        source
    }

    fn order_of(source: &Source) -> Option<Order> {
        Some(Order::Undo(Box::new(propose(source).unwrap())))
    }

    fn undone() -> Source {
        let mut source = harmed();
        assert_eq!(source.order(order_of(&source)).unwrap().revision, revision(1));
        assert_eq!(source.activated(good().digest), Some(revision(1)));
        source
    }

    #[test]
    fn only_a_revert_ends_an_undo() {
        let mut source = undone();
        read(&mut source, revision(1), &good());
        assert_eq!(source.revert(), None, "a replica lags");
        assert!(read(&mut source, revision(3), &manifests(2, "attach: none")).is_none());
        assert_eq!(source.revert(), None);
        read(&mut source, revision(4), &good());
        assert_eq!(source.revert(), Some(&revision(4)));
        source.order(Some(Order::Pass(revision(4))));
        assert_eq!((source.running(), source.rollout()), (Some(&revision(4)), None));
        assert!(propose(&source).is_err(), "no undo returns to the harm");
    }

    #[test]
    fn undo_skips_commits_without_changes() {
        let mut source = harmed();
        read(&mut source, revision(3), &harm());
        assert_eq!(propose(&source).unwrap().to, revision(1));
    }

    #[test]
    fn revert_obeys_soak_and_hold() {
        let mut source = undone();
        let mut soaking = manifests(2, "");
        soaking.cluster.rollout.after = vec!["staging".parse().unwrap()];
        read(&mut source, revision(3), &soaking);
        assert_eq!((source.revert(), source.pending.awaited().len()), (None, 1));

        let held = Undo { hold: Some(String::new()), ..propose(&harmed()).unwrap() };
        source.order(Some(Order::Undo(Box::new(held))));
        read(&mut source, revision(4), &good());
        assert_eq!(source.revert(), None);
    }

    #[test]
    fn revert_at_a_peer_loads_no_harm() {
        let mut source = undone();
        for _ in 0..2 {
            assert!(source.order(Some(Order::Pass(revision(3)))).is_none());
        }
        assert!(read(&mut source, revision(3), &manifests(2, "")).is_some());
    }

    #[test]
    fn pass_needs_no_server_after_a_restart() {
        let mut source = started(1, &good()).with_previous(undone().previous);
        assert!(source.order(order_of(&harmed())).is_none());
        assert_eq!(source.order(Some(Order::Pass(revision(2)))).unwrap().revision, revision(2));
    }

    /// An earlier build ran further commits, and left the file as it was.
    #[test]
    fn outdated_previous_manifests_are_ignored() {
        assert!(propose(&started(2, &harm()).with_previous(harmed().previous)).is_ok());
        assert!(propose(&started(5, &manifests(5, "")).with_previous(harmed().previous)).is_err());
    }

    /// The node was installed after the harm. It accepts only the content that the order names.
    #[test]
    fn new_node_reads_the_earlier_commit() {
        for (content, is_loaded) in [(good(), true), (manifests(3, ""), false)] {
            let mut source = started(2, &harm());
            let now = Instant::ZERO;
            source.order(order_of(&harmed()));
            source.handle_peer_revisions(now, [(&revision(1), good().digest)].into_iter());
            let attempt = source.poll(now).unwrap();
            assert_eq!((attempt.at, attempt.activated), (revision(1).commit(), None));
            let load = source.observe(now, attempt.id, seen(revision(1), &content));
            assert_eq!(load.is_some(), is_loaded);
        }
    }

    #[test]
    fn restored_directory_ends_an_undo() {
        let [old, new] = [good(), harm()].map(|desired| Revision::Directory(desired.digest));
        let start =
            || Source::new(Config::directory(), 1, Some((old.clone(), &good())), Instant::ZERO);
        let mut source = start();
        read(&mut source, new, &harm());
        source.activated(harm().digest);
        let order = order_of(&source);
        source.order(order.clone());
        source.activated(good().digest);
        assert_eq!(source.revert(), None);
        read(&mut source, old.clone(), &good());
        assert_eq!(source.revert(), Some(&old));

        let mut never_updated = start();
        never_updated.order(order);
        read(&mut never_updated, old.clone(), &good());
        assert_eq!(never_updated.revert(), None);
    }

    /// Manifests without the harm, in which all nodes have other addresses.
    fn renumbered() -> Desired {
        let mut desired = manifests(2, "");
        for (node, last) in desired.nodes.values_mut().zip(1..=3_u8) {
            node.address.set_ip([10, 0, 9, last].into());
        }
        desired
    }

    #[test]
    fn late_order_crosses_no_obstacle() {
        let (mut source, later) = (harmed(), renumbered());
        read(&mut source, revision(3), &later);
        source.activated(later.digest);
        source.cluster_runs(later.digest);
        assert!(source.order(order_of(&harmed())).is_none());
        assert_eq!(source.undo_obstacle(Some(later.digest)), Some(&revision(3)));
        assert_eq!(source.undo_obstacle(None), None);
    }

    #[test]
    fn outdated_node_sees_no_obstacle() {
        let mut source = started(3, &renumbered());
        let now = Instant::ZERO;
        source.order(order_of(&harmed()));
        for (in_force, is_loaded) in [(renumbered().digest, false), (harm().digest, true)] {
            source.cluster_runs(in_force);
            source.handle_peer_revisions(now, [(&revision(1), good().digest)].into_iter());
            let attempt = source.poll(now).unwrap();
            let load = source.observe(now, attempt.id, seen(revision(1), &good()));
            assert_eq!(load.is_some(), is_loaded);
            assert_eq!(source.undo_obstacle(Some(in_force)).is_none(), is_loaded);
        }
    }

    #[test]
    fn revert_waits_for_new_addresses() {
        let mut source = undone().checking_addresses();
        read(&mut source, revision(3), &renumbered());
        assert_eq!(source.revert(), None);
        source.confirm_addresses();
        assert_eq!(source.revert(), Some(&revision(3)));
    }
}
