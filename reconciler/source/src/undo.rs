//! Implements `rendezvip undo`: returns a node to manifests that its cluster ran before, without a
//! change in git. The undo usually lasts until a commit reverts the change.
//!
//! An undo is a hold at a named generation. It is an exception to the rule that each revision
//! descends from the served one (I20). A node has that generation on its disk.
//! If it never ran it, it reads the commit from git once a peer has loaded it (`hold`).
//!
//! The *age* of a served revision is its index in the node's list: 0 runs, and 1 ran before it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::pending::Candidate;
use super::rollout::{self, Order};
use super::served::{Run, Summary};
use super::{Load, Source, revert};
use rendezvip_manifest::desired::Desired;
use rendezvip_status::WallTime;
use rendezvip_status::rollout::Undo;
use rendezvip_types::digest::Digest;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;

/// The error code of a refused undo.
pub const REFUSED: &str = "RV0620";

/// The manifests that ran before the activated ones, as a state directory of format 5 has them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Previous {
    /// The last revision with these manifests.
    pub revision: Revision,
    /// The manifests.
    pub desired: Arc<Desired>,
    /// The generation that followed. The file may be outdated.
    successor: Digest,
    /// An undo left these manifests, so no undo returns to them.
    is_undone: bool,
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
    /// The generations that the undo takes back.
    #[serde(skip)]
    pub crossed: Vec<Digest>,
    /// When this node began to serve `previous`.
    #[serde(skip)]
    pub previous_since: Option<WallTime>,
}

impl Source {
    /// Adds the previous manifests from the disk.
    #[must_use]
    pub fn with_previous(mut self, previous: Option<Previous>) -> Self {
        if let Some(previous) = previous.filter(|it| Some(it.successor) == self.running_digest()) {
            let mut run = Run::new(previous.revision, previous.desired);
            run.summary.is_undone = previous.is_undone;
            self.served.add_oldest(run);
        }
        self
    }

    /// The previous manifests, for the disk to keep.
    #[cfg(test)]
    pub(crate) fn previous(&self) -> Option<Previous> {
        let successor = self.activated_digest()?;
        let Run { summary, desired, .. } =
            self.served.runs().get(self.served.age_of(successor)? + 1)?.clone();
        Some(Previous {
            revision: summary.revision,
            desired,
            successor,
            is_undone: summary.is_undone,
        })
    }

    /// The running revision, and then the earlier ones.
    pub fn served_revisions(&self) -> Vec<Summary> {
        self.served.runs().iter().map(|run| run.summary.clone()).collect()
    }

    /// Whether this node has lately served this generation.
    pub fn has_served(&self, digest: Digest) -> bool {
        self.served.age_of(digest).is_some()
    }

    /// The undo that is in force.
    pub fn undo(&self) -> Option<&Undo> {
        self.pending.undo()
    }

    /// Prepares an undo of the running revision on `node`. Refuses if the operator may mean another
    /// revision.
    pub fn propose_undo(&self, node: &NodeName, now: WallTime) -> Result<Proposal, Failure> {
        if let Some(edit) = self.waiting_edit() {
            return Err(edit_waits(node, edit));
        }
        if let Some((loaded, digest)) = &self.loaded
            && self.running_digest().is_some_and(|running| running != *digest)
        {
            return Err(still_activating(loaded));
        }
        if self.served.runs().get(1).is_none_or(|previous| previous.summary.is_undone) {
            let help = "if this node is new or was off, try another one; or use `git revert`";
            return Err(Failure::new(REFUSED, "this node has no earlier manifests", help));
        }
        let proposal = self.propose_return(1, node, now)?;
        if let Some(reverted) = self.reverted_by_running() {
            let message = format!(
                "{} reverts {}, so an undo would bring that change back",
                proposal.undo.from.short(),
                reverted.short()
            );
            return Err(Failure::new(REFUSED, message, "if you mean that, add `--to COMMIT`"));
        }
        Ok(proposal)
    }

    /// Prepares an undo to the revision that an operator names.
    pub fn propose_undo_to(
        &self,
        target: &str,
        node: &NodeName,
        now: WallTime,
    ) -> Result<Proposal, Failure> {
        let runs = self.served.runs();
        let refuse = |why| {
            Failure::new(
                REFUSED,
                format!("`{target}` {why}"),
                "name an earlier revision from the list, or use `git revert`",
            )
        };
        let mut named = runs.iter().filter(|run| run.summary.revision.matches(target));
        let Some(digest) = named.next().map(|run| run.desired.digest) else {
            return Err(refuse("is not among the last revisions that this node ran"));
        };
        if named.any(|run| run.desired.digest != digest) {
            return Err(refuse("matches several revisions"));
        }
        match self.served.age_of(digest) {
            None | Some(0) => Err(refuse("has the manifests that already run")),
            Some(age) if runs[age].summary.is_undone => Err(refuse("was undone")),
            Some(age) => self.propose_return(age, node, now),
        }
    }

    /// Prepares the return to the run of this age, which must exist.
    fn propose_return(
        &self,
        age: usize,
        node: &NodeName,
        now: WallTime,
    ) -> Result<Proposal, Failure> {
        let runs = self.served.runs();
        let running = &runs[0];
        let target = &runs[age];
        // A node that was off may have any revision in between, and a newer one that is loaded may
        // already be changing the voters.
        for later in
            runs.range(..age).rev().map(Run::load).chain(self.recent_loads.front().cloned())
        {
            if let Some(obstacle) = revert::obstacle(&target.desired, &later.desired) {
                let message = format!(
                    "an undo is not safe, because {} changes {obstacle}",
                    later.revision.short()
                );
                return Err(Failure::new(REFUSED, message, "use `git revert`"));
            }
        }
        // During an undo, git still has the revision that the first order took back.
        let (from, from_digest) = match self.undo() {
            Some(first) => (first.from.clone(), first.from_digest),
            None => (running.summary.revision.clone(), running.desired.digest),
        };
        let undo = Undo {
            from,
            from_digest,
            to: target.summary.revision.clone(),
            to_digest: target.desired.digest,
            since: now,
            node: node.clone(),
            reason: String::new(),
            hold: None,
        };
        Ok(Proposal {
            undo,
            running: Desired::clone(&running.desired),
            previous: Desired::clone(&target.desired),
            crossed: runs.range(..age).map(|run| run.desired.digest).collect(),
            previous_since: target.summary.since,
        })
    }

    /// The earlier revision whose change the running one has taken back.
    fn reverted_by_running(&self) -> Option<&Revision> {
        let runs = self.served.runs();
        for age in 2..runs.len() {
            let before = &runs[age];
            let after = &runs[age - 1];
            let is_reverted_in =
                |run: &Run| revert::is_reverted(&before.desired, &after.desired, &run.desired);
            // A commit that replaces a setting also drops the earlier change, but is no revert.
            let only_goes_back =
                || revert::is_reverted(&runs[0].desired, &runs[1].desired, &before.desired);
            // The step from undone manifests was an order, and no commit.
            if !before.summary.is_undone
                && is_reverted_in(&runs[0])
                && !is_reverted_in(&runs[1])
                && only_goes_back()
            {
                return Some(&after.summary.revision);
            }
        }
        None
    }

    /// The running revision, if the cluster ran it after the undone one without knowing the order.
    /// The caller ends the undo for the whole cluster.
    pub fn overtaking_revision(&self) -> Option<&Revision> {
        let undo = self.undo()?;
        let running = self.served.running()?;
        // Only a quorum overtakes an order. The peers may have obeyed it while this node was alone.
        if self.is_ahead_of_views() {
            return None;
        }
        let digest = running.desired.digest;
        let is_current = self.pending.in_force.is_none_or(|in_force| in_force == digest)
            && !self.served.is_suspended();
        let is_ordered = digest == undo.to_digest || self.undone_run().is_some();
        if !is_current || is_ordered || digest == undo.from_digest {
            return None;
        }
        let is_later = self.served.age_of(undo.from_digest).is_some()
            || running.summary.since > Some(undo.since);
        is_later.then_some(&running.summary.revision)
    }

    /// The manifests in git, if one or several undos have led from them to the running ones.
    fn undone_run(&self) -> Option<&Run> {
        self.served.runs().iter().skip(1).take_while(|run| run.summary.is_undone).last()
    }

    /// The newest revision, if it reverts the undone change and waits for nothing else. The caller
    /// ends the undo for the whole cluster, because some nodes may not know the change.
    pub fn revert(&self) -> Option<&Revision> {
        if self.pending.ends_undo { self.attempted.as_ref() } else { None }
    }

    /// The running revision, if it makes the undo unsafe and nodes with a lease run it as the
    /// generation `leased`. The caller ends the undo for the whole cluster.
    pub fn undo_obstacle(&self, leased: Option<Digest>) -> Option<&Revision> {
        let is_leased = self.running_digest() == Some(leased?);
        if self.pending.is_undo_unsafe && is_leased { self.running() } else { None }
    }

    /// Refuses the `target` of an undo if the cluster has since run a later commit, or changed the
    /// quorum's rules. The node that gave the order may have missed that. A node that is itself
    /// behind the cluster cannot judge, and follows.
    pub(super) fn refuse_unsafe_undo(&mut self, target: &Desired) -> bool {
        if self.overtaking_revision().is_some() {
            return true;
        }
        let Some(running) = self.served.running() else { return false };
        self.pending.is_undo_unsafe = self.undo().is_some()
            && self.pending.in_force == Some(running.desired.digest)
            && revert::obstacle(target, &running.desired).is_some();
        self.pending.is_undo_unsafe
    }

    /// This generation, if the node has verified it and still has it.
    pub(super) fn verified(&self, digest: Digest) -> Option<Load> {
        let served = self.served.runs().iter().map(Run::load);
        served.chain(self.recent_loads.iter().cloned()).find(|load| load.desired.digest == digest)
    }

    /// Whether this revision reverts the undone change, alone or together with earlier ones.
    pub(super) fn is_revert(&self, load: &Load) -> bool {
        let Some(undo) = self.undo() else { return false };
        // The digest shows an exact revert also to a node that has missed the change.
        if load.revision.commit().is_some() && load.desired.digest == undo.to_digest {
            // A replica of the server may still show the commit before the change.
            return load.revision != undo.to;
        }
        let Some(before) = self.verified(undo.to_digest) else { return false };
        let Some(after) = self.verified(undo.from_digest) else { return false };
        if revert::is_reverted(&before.desired, &after.desired, &load.desired) {
            return true;
        }
        // The commit may also go further back than the undo, to manifests that ran before its
        // target.
        let from_undone_backwards =
            self.served.runs().iter().skip_while(|run| run.desired.digest != undo.from_digest);
        let mut earlier =
            from_undone_backwards.skip_while(|run| run.desired.digest != undo.to_digest);
        earlier.any(|run| {
            let is_valid_target = !run.summary.is_undone && run.desired.digest != undo.from_digest;
            is_valid_target && revert::is_reverted(&run.desired, &after.desired, &load.desired)
        })
    }

    /// Whether an undo names a generation that this node has not loaded.
    pub(super) fn lacks_undo_target(&self) -> bool {
        self.undo().is_some_and(|undo| self.loaded_digest() != Some(undo.to_digest))
    }

    /// Loads the generation that the undo names.
    pub(super) fn load_undo_target(&mut self) -> Option<Load> {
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
            && let Some(undone) = self.undone_run()
            && let Some(undo) = self.undo()
        {
            // After a restart, `rollout pass` has to work without the server, too.
            let waiting = rollout::waiting_for_revert(&undone.summary.revision, undo);
            self.pending.candidate =
                Some(Candidate { load: undone.load(), proofs: Default::default(), waiting });
        } else if self.undo().is_some_and(|undo| self.verified(undo.from_digest).is_none()) {
            // A node that has missed the change may have loaded the revert before the order came.
            self.pending.is_outdated |= self.schedule.polls() && !self.waits();
        }
    }
}

/// The refusal while a revision is on its way. The operator may mean that one or the running one.
pub fn still_activating(loaded: &Revision) -> Failure {
    let message = format!("{} is loaded, but does not run yet", loaded.short());
    let help =
        "`rendezvip rollout hold` keeps it from running; to go further back, add `--to COMMIT`";
    Failure::new(REFUSED, message, help)
}

/// The refusal while an edit waits. The operator may mean that one or the running revision.
pub fn edit_waits(node: &NodeName, edit: &Revision) -> Failure {
    let message = format!("the edit {} on {node} does not run yet", edit.short());
    let help = "restore the files there; to go further back, add `--to REVISION`";
    Failure::new(REFUSED, message, help)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::samples::revision;
    use crate::samples::{manifests, read, seen, started};
    use crate::served::Activity;
    use rendezvip_types::time::Instant;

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

    /// A source that ran these manifests as commits 1, 2 and so on.
    fn after(commits: &[Desired]) -> Source {
        let mut source = started(1, &commits[0]);
        for (desired, number) in commits[1..].iter().zip(2..) {
            read(&mut source, revision(number), desired);
            source.activated(desired.digest);
        }
        source
    }

    fn propose_to(source: &Source, commit: u8) -> Result<Undo, Failure> {
        Ok(source
            .propose_undo_to(&revision(commit).hex(), &"a".parse().unwrap(), WallTime::default())?
            .undo)
    }

    /// A source on which an undo has taken back only the second of two bad commits.
    fn half_undone() -> Source {
        let mut source = after(&[good(), harm(), manifests(1, "attach: loopback")]);
        source.order(order_of(&source));
        source.activated(harm().digest);
        source
    }

    #[test]
    fn manifests_before_the_harm_end_an_undo() {
        for reverted in [good(), manifests(2, "")] {
            let mut source = half_undone();
            read(&mut source, revision(4), &reverted);
            assert_eq!(source.revert(), Some(&revision(4)));
        }
    }

    #[test]
    fn second_undo_goes_further_back() {
        let mut source = half_undone();
        let undo = propose_to(&source, 1).unwrap();
        assert_eq!(undo.from, revision(3));
        assert_eq!(source.order(Some(Order::Undo(Box::new(undo)))).unwrap().revision, revision(1));
        source.activated(good().digest);
        read(&mut source, revision(4), &harm());
        assert_eq!(source.revert(), None);
    }

    #[test]
    fn named_target_keeps_the_refusals() {
        for (commit, why) in [(2, "already run"), (3, "was undone"), (9, "not among")] {
            assert!(propose_to(&half_undone(), commit).unwrap_err().message.contains(why));
        }
        let source = after(&[good(), manifests(1, "partition: available"), harm()]);
        assert!(propose_to(&source, 1).unwrap_err().message.contains("`partition`"));
    }

    #[test]
    fn revert_is_undone_only_by_name() {
        let source = after(&[good(), harm(), manifests(2, "attach: none"), manifests(2, "")]);
        assert!(propose(&source).unwrap_err().message.contains("reverts"));
        assert!(propose_to(&source, 3).is_ok());
        assert!(propose(&after(&[good(), harm(), good(), manifests(2, "")])).is_ok());
    }

    #[test]
    fn replaced_range_is_no_revert() {
        let Desired { cluster, nodes, mut pools, .. } = good();
        for pool in pools.values_mut() {
            pool.addresses = ["10.0.2.1".parse().unwrap()].into();
        }
        let source = after(&[good(), manifests(2, ""), Desired::new(cluster, nodes, pools)]);
        assert_eq!(propose(&source).unwrap().to, revision(2));
    }

    /// The node was off during the harm. It fetches before or after it learns of the undo.
    #[test]
    fn exact_revert_needs_no_bad_commit() {
        for fetches_first in [false, true] {
            let mut source = started(1, &good());
            if fetches_first {
                read(&mut source, revision(3), &good());
            }
            source.order(order_of(&harmed()));
            assert_eq!(source.poll(source.next_deadline()).unwrap().known, None);
            read(&mut source, revision(3), &good());
            assert_eq!(source.revert(), Some(&revision(3)));
        }
    }

    #[test]
    fn loaded_commit_forbids_a_plain_undo() {
        let mut source = after(&[good(), manifests(2, "")]);
        read(&mut source, revision(3), &harm());
        assert_eq!(propose(&source), Err(still_activating(&revision(3))));
    }

    #[test]
    fn overtaken_order_changes_nothing() {
        let mut source = after(&[good(), harm(), manifests(2, "attach: none")]);
        assert!(source.order(order_of(&harmed())).is_none());
        assert_eq!(source.overtaking_revision(), Some(&revision(3)));
        source.cluster_runs(good().digest);
        assert_eq!(source.overtaking_revision(), None, "the cluster obeys the order");
    }

    #[test]
    fn isolated_node_ends_no_undo() {
        let mut source = harmed();
        let later = manifests(2, "attach: none");
        read(&mut source, revision(3), &later);
        let activity = Activity { alone: Some(later.digest), ..Activity::default() };
        source.follow_activity(WallTime::default(), activity, || None);
        assert_eq!(source.running(), Some(&revision(3)));
        assert_eq!(source.order(order_of(&harmed())).unwrap().revision, revision(1));
        assert_eq!(source.overtaking_revision(), None);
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
        let mut source = started(1, &good()).with_previous(undone().previous());
        assert!(source.order(order_of(&harmed())).is_none());
        assert_eq!(source.order(Some(Order::Pass(revision(2)))).unwrap().revision, revision(2));
    }

    /// The node ran further commits, and left the file as it was.
    #[test]
    fn outdated_previous_manifests_are_ignored() {
        assert!(propose(&started(2, &harm()).with_previous(harmed().previous())).is_ok());
        assert!(
            propose(&started(5, &manifests(5, "")).with_previous(harmed().previous())).is_err()
        );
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
        source.pass_edit();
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
        assert_eq!(source.overtaking_revision(), Some(&revision(3)));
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
