//! Tracks the revisions that this node has served, with or without a quorum.
//!
//! The served revision is the one that a node saves, reports, holds and undoes. Only an operator
//! takes it back. If the cluster has to step back for a peer that lacks it, the node keeps the
//! revision as *suspended*, and says so until it runs again.
//!
//! The revision that a view activated last is kept separately, because only that one decides the
//! voters and which pools are strict.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use super::activity::Activity;
use super::edit::AwaitedNodes;
use super::stale::PeerRevision;
use super::{Load, MAX_RECENT_LOADS, Source};
use rendezvip_manifest::desired::Desired;
use rendezvip_membership::protocol::LastChange;
use rendezvip_status::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::vip::Vip;

/// Number of served revisions that a node keeps, including the running one.
const KEPT: usize = 8;

/// If the clock was set back, a change counts as this much later than the one before it. Nodes
/// date one change a few seconds apart.
const CLOCK_MARGIN_MS: u64 = 10_000;
/// The time reported for manifests of unknown age. It is before any real time, but after the zero
/// of a node that has served nothing.
const UNDATED_MS: u64 = 1;

/// The description of a served revision, for operators.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The last revision with these manifests.
    pub revision: Revision,
    /// The first line of the commit's message. Empty if it is unknown.
    pub subject: String,
    /// When the node began to serve the manifests. Old state directories lack that.
    pub since: Option<WallTime>,
    /// An undo left these manifests, so no undo returns to them.
    pub is_undone: bool,
}

/// Manifests that this node has served.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Run {
    pub summary: Summary,
    pub desired: Arc<Desired>,
    /// The node began to serve the manifests without a quorum, and knew of no hold.
    #[serde(default)]
    pub may_have_missed_hold: bool,
    /// The manifests may be much older than `since`. The node has only found them on an empty disk,
    /// or in an outdated view.
    #[serde(default)]
    is_undated: bool,
}

impl Run {
    /// A run of which only the manifests are known.
    pub(crate) fn new(revision: Revision, desired: Arc<Desired>) -> Self {
        Self {
            summary: Summary { revision, subject: String::new(), since: None, is_undone: false },
            desired,
            may_have_missed_hold: false,
            is_undated: false,
        }
    }

    pub(crate) fn load(&self) -> Load {
        Load {
            revision: self.summary.revision.clone(),
            desired: self.desired.clone(),
            by_hand: false,
        }
    }
}

/// The revisions that a node has served. Their JSON is a file of the state directory.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Served {
    /// The running manifests, and then the earlier ones.
    runs: VecDeque<Run>,
    /// Later manifests than the running ones, which the cluster left without an order.
    suspended: Option<Run>,
    /// A revision that a peer has served, and that this node could not get.
    missed: Option<PeerRevision>,
    /// The nodes that an edit of the directory waits for.
    awaited: Option<AwaitedNodes>,
    /// Whether the node is a member of a view with a lease, or is alone.
    #[serde(skip)]
    is_serving: bool,
    #[serde(skip)]
    version: u64,
    /// The time of the latest report.
    #[serde(skip)]
    now: Option<WallTime>,
    /// The latest fetched commits.
    #[serde(skip)]
    fetched: VecDeque<Description>,
}

/// A commit as people know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The commit.
    pub commit: CommitHash,
    /// The first line of its message.
    pub subject: String,
    /// The name of its author.
    pub author: String,
}

impl Served {
    pub(super) fn new(running: Option<&Load>) -> Self {
        let run = running.map(|load| Run::new(load.revision.clone(), load.desired.clone()));
        Self { runs: run.into_iter().collect(), ..Self::default() }
    }

    /// A number that grows whenever there is something to save.
    pub const fn version(&self) -> u64 {
        self.version
    }

    pub(super) const fn runs(&self) -> &VecDeque<Run> {
        &self.runs
    }

    pub(super) fn running(&self) -> Option<&Run> {
        self.runs.front()
    }

    /// The running revision with its manifests.
    pub fn running_load(&self) -> Option<Load> {
        self.running().map(Run::load)
    }

    pub(super) const fn is_suspended(&self) -> bool {
        self.suspended.is_some()
    }

    pub(super) const fn missed(&self) -> Option<&PeerRevision> {
        self.missed.as_ref()
    }

    pub(super) fn set_missed(&mut self, missed: Option<PeerRevision>) {
        if self.missed != missed {
            self.missed = missed;
            self.version += 1;
        }
    }

    pub(super) const fn awaited(&self) -> Option<&AwaitedNodes> {
        self.awaited.as_ref()
    }

    pub(super) fn set_awaited(&mut self, awaited: Option<AwaitedNodes>) {
        if self.awaited != awaited {
            self.awaited = awaited;
            self.version += 1;
        }
    }

    /// Notes that the running manifests were current at their time, if a quorum runs them or they
    /// have replaced others on this node.
    fn date_running(&mut self, has_quorum: bool) {
        if (has_quorum || self.runs.len() > 1)
            && let Some(running) = self.runs.front_mut()
            && std::mem::take(&mut running.is_undated)
        {
            self.version += 1;
        }
    }

    /// The latest manifests that this node has served, and when they began. Peers compare these
    /// times, so each change must be later than the one before it, even if the clock was set back.
    fn last_change(&self) -> LastChange {
        let Some(latest) = self.suspended.as_ref().or(self.running()) else {
            return LastChange::default();
        };
        let at = time_of_last(self.runs.iter().rev().chain(&self.suspended));
        LastChange { at, generation: latest.desired.digest }
    }

    /// How many runs ago the node last served this generation.
    pub(super) fn age_of(&self, digest: Digest) -> Option<usize> {
        self.runs.iter().position(|run| run.desired.digest == digest)
    }

    pub(super) fn add_oldest(&mut self, run: Run) {
        self.runs.push_back(run);
    }

    /// Gives the running manifests the label of another commit that has them too.
    pub(super) fn relabel(&mut self, load: &Load) {
        let subject = self.subject_of(&load.revision);
        let Some(running) = self.runs.front_mut() else { return };
        running.summary.revision = load.revision.clone();
        running.summary.subject = subject;
        running.desired = load.desired.clone();
        self.version += 1;
    }

    /// Forgets the suspended revision, because the source declares the running manifests again.
    pub(super) fn end_suspension(&mut self) {
        if self.suspended.take().is_some() {
            self.version += 1;
        }
    }

    /// Begins a new run. `is_undo` marks the run that it replaces as undone.
    fn advance_to(&mut self, load: &Load, is_undo: bool) {
        if let Some(running) = self.runs.front_mut() {
            running.summary.is_undone = is_undo;
        }
        let mut run = Run::new(load.revision.clone(), load.desired.clone());
        run.summary.subject = self.subject_of(&load.revision);
        run.summary.since = self.now;
        run.is_undated = true;
        self.runs.push_front(run);
        self.runs.truncate(KEPT);
        self.version += 1;
    }

    /// Forgets the runs after that of `load`, so that no undo leads forward to them.
    fn rewind_to(&mut self, load: &Load) {
        match self.age_of(load.desired.digest) {
            Some(age) => {
                self.runs.drain(..age);
                self.relabel(load);
            }
            None => {
                self.runs.pop_front();
                let is_undo = false;
                self.advance_to(load, is_undo);
            }
        }
    }

    fn description_of(&self, revision: &Revision) -> Option<&Description> {
        self.fetched.iter().find(|it| Some(it.commit) == revision.commit())
    }

    fn subject_of(&self, revision: &Revision) -> String {
        if let Some(description) = self.description_of(revision) {
            return description.subject.clone();
        }
        let known =
            self.runs.iter().chain(&self.suspended).find(|run| run.summary.revision == *revision);
        known.map(|run| run.summary.subject.clone()).unwrap_or_default()
    }
}

/// When the last of these runs began. They are in the order in which they ran.
fn time_of_last<'a>(runs: impl Iterator<Item = &'a Run>) -> u64 {
    let dated = runs.filter(|run| !run.is_undated);
    dated.fold(UNDATED_MS, |earlier, run| time_after(earlier, run.summary.since))
}

/// The time of a change that follows one at `earlier`, and at which the clock showed `time`.
fn time_after(earlier: u64, time: Option<WallTime>) -> u64 {
    let time = time.map_or(0, WallTime::as_millis);
    if time > earlier { time } else { earlier.saturating_add(CLOCK_MARGIN_MS) }
}

impl Source {
    /// Continues with the served revisions from the disk.
    #[must_use]
    pub fn with_served(mut self, served: Option<Served>) -> Self {
        let Some(served) = served.filter(|served| served.running().is_some()) else { return self };
        for run in served.running().into_iter().chain(&served.suspended) {
            self.set_loaded(&run.load());
        }
        self.served = served;
        self
    }

    /// The served revisions, for the disk to keep.
    pub const fn served(&self) -> &Served {
        &self.served
    }

    /// The latest manifests that this node has served, for the engine. `None` with a roster.
    pub fn last_change(&self) -> Option<LastChange> {
        if self.recent_loads.front().is_some_and(|newest| newest.desired.has_roster()) {
            return None;
        }
        Some(self.served.last_change())
    }

    /// The revision that a view activated last.
    pub const fn last_activated(&self) -> Option<&Load> {
        self.activated.as_ref()
    }

    /// The latest loaded revisions, the newest last. After a start, the first is the activated one,
    /// which the engine must get first.
    pub fn recently_loaded(&self) -> impl DoubleEndedIterator<Item = &Load> {
        self.recent_loads.iter().rev()
    }

    /// Notes the subject and the author of a fetched commit.
    pub fn describe(&mut self, description: Description) {
        self.served.fetched.push_front(description);
        self.served.fetched.truncate(MAX_RECENT_LOADS);
    }

    /// The author of a commit that this daemon has fetched recently. Otherwise it is empty.
    pub fn author_of(&self, revision: &Revision) -> &str {
        self.served.description_of(revision).map_or("", |it| &it.author)
    }

    /// Follows a report of the engine. `recorded` is the generation that the history names as the
    /// last activated one.
    pub fn follow_activity(
        &mut self,
        now: WallTime,
        activity: Activity,
        recorded: impl FnOnce() -> Option<Digest>,
    ) {
        self.served.now = Some(now);
        if let Some(digest) = activity.of_view {
            self.activated(digest);
        }
        let serving = match activity.leased {
            Some(_) if activity.is_member => activity.of_view,
            Some(leased) => {
                self.yield_to_quorum(leased);
                None
            }
            None => activity.alone,
        };
        self.served.is_serving = serving.is_some();
        // A stale node that serves beside a leader must not seem to have made the last change.
        let may_change = activity.awaited.is_none() || self.running().is_none();
        if !self.pending.is_provisional
            && may_change
            && serving != self.running_digest()
            && let Some(load) =
                self.recent_loads.iter().find(|it| Some(it.desired.digest) == serving).cloned()
        {
            self.serve(&load);
            self.served.runs[0].may_have_missed_hold = activity.leased.is_none() && !self.is_held();
        }
        if serving == self.running_digest() {
            self.served.date_running(activity.leased.is_some());
        }
        let own = if self.is_ahead_of_views() { self.running_digest() } else { None };
        if let Some(digest) = activity.leased.or(activity.awaited).or(own).or_else(recorded) {
            self.cluster_runs(digest);
        }
    }

    /// Whether this node serves other manifests than a view has activated.
    pub fn is_ahead_of_views(&self) -> bool {
        // A view may have activated another reading of the same revision.
        self.running_digest() != self.activated_digest()
            && self.running() != self.activated.as_ref().map(|load| &load.revision)
    }

    /// Says what is missing while the cluster runs earlier manifests than a node has served.
    pub fn rollback_note(&self) -> Option<Note> {
        let Some(suspended) = &self.served.suspended else { return self.stale_server_note() };
        let running = self.served.running()?;
        let mut message = format!(
            "went back from {} to {}, because a needed node lacks the later revision",
            suspended.summary.revision.short(),
            running.summary.revision.short()
        );
        let missing = &vips_of(&suspended.desired) - &vips_of(&running.desired);
        if !missing.is_empty() {
            message += &format!("; not served: {}", some(&missing, 3));
        }
        Some(Note::new(Reason::RolledBack, message))
    }

    /// Says that this node has taken over without the revision that its peer served.
    fn stale_server_note(&self) -> Option<Note> {
        if !self.served.is_serving {
            return None;
        }
        let PeerRevision { node, revision, .. } = self.served.missed()?;
        let message = format!(
            "runs {}, because it lacks {}, which {node} has served; the VIPs and changes of that \
             revision are missing on this node",
            self.running()?.short(),
            revision.short()
        );
        Some(Note::new(Reason::RolledBack, message))
    }

    /// Records that this node serves a revision now. If that is a step back which no operator has
    /// ordered, the later revision becomes the suspended one.
    pub(super) fn serve(&mut self, load: &Load) {
        let digest = load.desired.digest;
        // An acceptance ends when another revision runs, so that it cannot allow a later rewrite.
        self.accepted.clear();
        // Another reading of the same revision is no step.
        if self.running_digest() == Some(digest) || self.running() == Some(&load.revision) {
            return self.served.relabel(load);
        }
        let furthest = self.served.suspended.as_ref().or(self.served.running());
        // A hold loads the running manifests again, and a view may activate new ones all the same.
        let may_be_earlier = self.served.age_of(digest).is_some()
            || self.activated_digest() == Some(digest)
            || self.served.is_suspended();
        let suspended = match furthest {
            Some(run) if may_be_earlier && self.was_loaded_before(digest, run.desired.digest) => {
                Some(run.clone())
            }
            _ => None,
        };
        if suspended.is_some() {
            self.served.rewind_to(load);
        } else {
            let is_undo = self.undo().is_some_and(|undo| undo.to_digest == digest);
            self.served.advance_to(load, is_undo);
        }
        self.served.suspended = suspended;
    }

    /// Whether `one` was last loaded before `other`. An undo and a revert load their manifests
    /// again, so these count as the later ones.
    fn was_loaded_before(&self, one: Digest, other: Digest) -> bool {
        let mut from_other =
            self.recent_loads.iter().skip_while(|load| load.desired.digest != other);
        one != other && from_other.any(|load| load.desired.digest == one)
    }

    /// Forgets what this node served alone, if a quorum has run the generation `leased` without it.
    /// The node may have missed a hold, or followed a history that the cluster refuses.
    fn yield_to_quorum(&mut self, leased: Digest) {
        if !self.is_ahead_of_views() || self.running_digest() == Some(leased) {
            return;
        }
        match &self.activated {
            Some(activated) => self.served.rewind_to(activated),
            None => {
                self.served.runs.clear();
                self.served.version += 1;
            }
        }
        // The newest commit may have been refused for not descending from the forgotten one.
        self.pending.is_outdated |= self.refusal.is_some();
        self.hold_first_revision();
    }
}

fn vips_of(desired: &Desired) -> BTreeSet<Vip> {
    desired.pools.values().flat_map(|pool| &pool.addresses).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rollout::Order;
    use crate::samples::revision;
    use crate::samples::{manifests, read, started};
    use rendezvip_types::time::Instant;

    /// The manifests of a commit, which has as many VIPs as its number says.
    fn commit(number: u8) -> Desired {
        manifests(number, "partition: available")
    }

    fn follow(source: &mut Source, activity: Activity) {
        source.follow_activity(WallTime::default(), activity, || Some(commit(1).digest));
    }

    fn in_view(number: u8) -> Activity {
        let digest = Some(commit(number).digest);
        Activity { of_view: digest, leased: digest, is_member: true, ..Activity::default() }
    }

    /// A node whose last view had commit 1, and that has served each commit up to `last` alone.
    fn survivor(last: u8) -> Source {
        let mut source = started(1, &commit(1));
        for number in 2..=last {
            read(&mut source, revision(number), &commit(number));
            follow(
                &mut source,
                Activity { leased: None, alone: Some(commit(number).digest), ..in_view(1) },
            );
        }
        source
    }

    fn restarted(source: &Source) -> Source {
        let json = serde_json::to_string(source.served()).unwrap();
        started(1, &commit(1)).with_served(Some(serde_json::from_str(&json).unwrap()))
    }

    #[test]
    fn served_revision_survives_restart_and_hold() {
        let mut source = restarted(&survivor(3));
        let loads: Vec<_> = source.recently_loaded().map(|it| it.revision.clone()).collect();
        assert_eq!(loads, [revision(1), revision(3)]);
        follow(&mut source, Activity::default());
        assert!(source.order(Some(Order::Hold(String::new()))).is_none());
        assert!(!source.may_follow(commit(1).digest));
        assert_eq!(source.poll(Instant::ZERO).unwrap().activated, revision(3).commit());
        assert_eq!(source.last_activated().unwrap().revision, revision(1));
    }

    #[test]
    fn step_back_is_reported_while_it_lasts() {
        let mut source = survivor(2);
        follow(&mut source, in_view(1));
        let mut after_restart = restarted(&source);
        assert_eq!(after_restart.running(), Some(&revision(1)));
        assert!(after_restart.rollback_note().unwrap().message.ends_with("served: 10.0.1.2"));
        follow(&mut after_restart, in_view(2));
        assert_eq!(after_restart.rollback_note(), None);

        read(&mut source, revision(3), &commit(1));
        assert_eq!(source.rollback_note(), None, "git has reverted the commit");
    }

    #[test]
    fn activation_despite_a_hold_is_no_step_back() {
        let mut source = started(1, &commit(1));
        read(&mut source, revision(2), &commit(2));
        assert!(source.order(Some(Order::Hold(String::new()))).is_some());
        follow(&mut source, in_view(2));
        assert_eq!(source.rollback_note(), None);
        assert_eq!(source.previous().unwrap().revision, revision(1));
    }

    #[test]
    fn commit_after_an_unknown_hold_is_reported() {
        let mut source = started(1, &commit(1));
        read(&mut source, revision(2), &commit(2));
        let alone = Activity { alone: Some(commit(2).digest), ..Activity::default() };
        source.follow_activity(WallTime::from_millis(20), alone, || None);
        source.order(Some(Order::Hold(String::new())));
        source.set_held_since(Some(WallTime::from_millis(10)));
        assert_eq!(source.notes()[0].reason, Reason::HoldMissed);
        source.set_held_since(Some(WallTime::from_millis(30)));
        assert_eq!(source.notes(), []);
    }

    #[test]
    fn quorum_overrules_an_isolated_node() {
        let mut source = survivor(2);
        source.order(Some(Order::Hold(String::new())));
        follow(&mut source, Activity { is_member: false, ..in_view(1) });
        assert_eq!(source.return_to_running().unwrap().revision, revision(1));
        assert_eq!(source.rollback_note(), None);
    }

    /// The clock of this test stands still.
    #[test]
    fn each_change_is_later_than_the_last() {
        let [second, third] = [2, 3].map(|last| restarted(&survivor(last)).last_change().unwrap());
        assert!(second.at < third.at && third.generation == commit(3).digest);
    }

    #[test]
    fn long_solitude_keeps_the_activated_revision() {
        let mut source = survivor(40);
        assert_eq!(source.served.runs.len(), KEPT);
        follow(&mut source, in_view(1));
        assert!(source.rollback_note().is_some());
    }
}
