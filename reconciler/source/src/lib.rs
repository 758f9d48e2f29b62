//! Decides when to fetch, and which revision becomes the desired state.
//!
//! [`Source`] is the central type. It knows neither git nor the owners of VIPs: the agent does the
//! fetching, and the engine activates what this crate loads.
//!
//! A revision passes through these stages:
//!
//! - *attempted*: read from the source, whether valid or not.
//! - *candidate*: valid, but waiting, for example for an operator. Most revisions skip this stage.
//! - *loaded*: passed to the engine.
//! - *activated*: adopted by a view.
//! - *running*, or *served*: in effect on this node. Without a quorum, that needs no activation.
//!
//! Order of calls: the agent calls [`Source::poll`] at [`Source::next_deadline`], carries the
//! returned attempt out, and reports with [`Source::observe`] under its number. It watches a
//! directory instead, and reports each change with the number [`UNASKED`].
//!
//! `schedule` times the attempts, `admission` judges what they bring, `peers` and `rewrites` handle
//! other nodes and other histories, and `conditions` reports the result. This file tracks which
//! revision is loaded and which is activated.
//!
//! I20: a loaded revision descends from the served one (`served`), or from one that an operator
//! accepted. The exceptions are revisions that the node has served before: the one that an undo
//! names (`undo`), and one at which it meets a peer while either cannot fetch (`stale`).
//!
//! I21: a fetch that fails, hangs or brings an invalid revision changes nothing that
//! runs.
//!
//! A valid revision may have to wait for other clusters or for an operator (`rollout`). The nodes
//! of a cluster load it together: what one of them has loaded, the others follow. During a hold
//! they follow only what the cluster runs (`hold`). An edit of a directory waits until the peers
//! have it too (`edit`).

mod activity;
mod admission;
mod attempt;
mod conditions;
pub mod edit;
#[cfg(test)]
mod fixture;
mod hold;
pub mod orders;
mod peers;
mod pending;
pub mod problem;
pub mod release_0_7;
pub mod renumbering;
pub mod revert;
mod rewrites;
pub mod rollout;
mod roster;
#[cfg(test)]
mod samples;
mod schedule;
pub mod served;
pub mod stale;
pub mod undo;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use edit::Edit;
use pending::Pending;
use problem::{Code, Problem};
use release_0_7::Choice;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;
use rollout::Order;
use schedule::{FetchSchedule, Urgency};
use served::Served;
use stale::Staleness;

pub use attempt::{Attempt, Lineage, Seen, UNASKED};
pub use conditions::undeclared;
pub use rewrites::IN_FORCE;
pub use schedule::Config;

/// Number of loaded generations that are kept with their revisions, as a view may still activate
/// them.
const MAX_RECENT_LOADS: usize = 16;

/// Number of revisions of peers that are kept, so that each causes only one fetch.
const MAX_PEER_REVISIONS: usize = 16;

/// A revision that may be activated.
#[derive(Debug, Clone)]
pub struct Load {
    /// The revision's label.
    pub revision: Revision,
    /// The desired state.
    pub desired: Arc<Desired>,
    /// An operator accepted the revision's rewritten history. The agent logs that.
    pub by_hand: bool,
}

/// Follows one source of desired state.
#[derive(Debug)]
pub struct Source {
    schedule: FetchSchedule,
    /// Why the last attempt failed.
    fetch_error: Option<Problem>,
    /// The newest revision that was read, whether valid or not.
    attempted: Option<Revision>,
    /// Why `attempted` may not be loaded.
    refusal: Option<Problem>,
    /// Since when the server shows an older revision than the running one.
    older_since: Option<Instant>,
    /// A peer has another digest for a revision that this node knows.
    digest_mismatch: Option<Problem>,
    /// Since when a peer has reported another digest.
    mismatch_since: Option<Instant>,
    /// The revision that the engine got last, and its generation.
    loaded: Option<(Revision, Digest)>,
    /// The number of VIPs in `loaded`.
    vips: usize,
    /// The number of nodes in `loaded`.
    nodes: usize,
    /// The nodes of the roster, for manifests with `nodesFrom`.
    seats: BTreeMap<NodeName, Node>,
    /// The revision that a view activated last.
    activated: Option<Load>,
    served: Served,
    /// The last revision whose history an operator accepted.
    rewritten_to: Option<Revision>,
    /// The latest loaded revision of each generation, the newest first.
    recent_loads: VecDeque<Load>,
    /// Revisions of peers that have already caused a fetch.
    seen_at_peers: VecDeque<Revision>,
    /// Histories that an operator accepted, here or at a peer, the latest last. One of them may be
    /// a mistake.
    accepted: VecDeque<String>,
    pending: Pending,
    staleness: Staleness,
    edit: Edit,
    choice: Choice,
}

impl Source {
    /// A source that continues from `last`, the last good state on disk.
    pub fn new(
        config: Config,
        seed: u64,
        last: Option<(Revision, &Desired)>,
        now: Instant,
    ) -> Self {
        let vips = last.as_ref().map_or(0, |(_, desired)| desired.vips());
        let nodes = last.as_ref().map_or(0, |(_, desired)| desired.nodes.len());
        let last = last.map(|(revision, desired)| Load {
            revision,
            desired: Arc::new(desired.clone()),
            by_hand: false,
        });
        Self {
            schedule: FetchSchedule::new(config, seed, now),
            fetch_error: None,
            attempted: None,
            refusal: None,
            older_since: None,
            digest_mismatch: None,
            mismatch_since: None,
            loaded: last.as_ref().map(|last| (last.revision.clone(), last.desired.digest)),
            vips,
            nodes,
            seats: BTreeMap::new(),
            activated: last.clone(),
            served: Served::new(last.as_ref()),
            rewritten_to: None,
            recent_loads: last.into_iter().collect(),
            seen_at_peers: VecDeque::new(),
            accepted: VecDeque::new(),
            pending: Pending::default(),
            staleness: Staleness::default(),
            edit: Edit::default(),
            choice: Choice::default(),
        }
    }

    /// When to call [`Self::poll`] next.
    pub fn next_deadline(&self) -> Instant {
        self.schedule.next_deadline()
    }

    /// Drops an attempt that takes too long, and begins one that is due.
    pub fn poll(&mut self, now: Instant) -> Option<Attempt> {
        if let Some(problem) = self.schedule.timeout(now) {
            self.failed(now, problem);
        }
        let id = self.schedule.begin(now)?;
        let at = self.pending.begin(id, self.lacks_newest());
        let must_read_tree = at.is_some()
            || self.pending.is_outdated
            || self.staleness.has_followed_revert
            || self.pending.has_unchecked_lineage
            || self.may_pass_on_retry();
        let ancestor = match at {
            // The commit of an undo does not descend from the running one. Its signature is checked
            // like that of a node's first commit.
            Some(_) if self.undo().is_some() => None,
            _ => self.running(),
        };
        Some(Attempt {
            id,
            known: if must_read_tree {
                None
            } else {
                self.attempted.as_ref().and_then(Revision::commit)
            },
            activated: ancestor.and_then(Revision::commit),
            accepted: self.accepted.iter().cloned().collect(),
            at,
            after: self.pending.awaited(),
        })
    }

    /// Can the same commit pass the next time? The files with the trusted keys may change, and an
    /// operator may have accepted a rewritten history during the last attempt.
    fn may_pass_on_retry(&self) -> bool {
        self.refusal.as_ref().is_some_and(|refusal| match refusal.code {
            Code::NotVerified => true,
            Code::HistoryRewritten | Code::OlderCommit => !self.accepted.is_empty(),
            _ => false,
        })
    }

    /// Handles the result of an attempt. `id` is its number, or [`UNASKED`]. A late answer is
    /// ignored.
    pub fn observe(&mut self, now: Instant, id: u64, seen: Seen) -> Option<Load> {
        if id != UNASKED && !self.schedule.finish(id) {
            return None;
        }
        if let Some(revision) = self.pending.take_followed(id) {
            return self.follow(now, revision, seen);
        }
        if let Seen::Unchanged | Seen::Proofs(_) | Seen::Revision { .. } = seen {
            self.older_since = None;
        }
        match seen {
            Seen::Failed(problem) => {
                self.failed(now, problem);
                None
            }
            Seen::Older(revision) => {
                self.handle_older(now, revision);
                None
            }
            Seen::Unchanged => {
                self.succeeded(now);
                None
            }
            Seen::Proofs(proofs) => {
                if let Some(candidate) = &mut self.pending.candidate {
                    candidate.proofs = proofs;
                }
                self.succeeded(now);
                self.reconsider_candidate()
            }
            Seen::Revision { revision, lineage, parsed } => {
                let parsed = parsed.map(|it| release_0_7::read_with(self.defaults(), it));
                let label = parsed.as_ref().map(|it| release_0_7::label(&revision, it));
                let load = self.judge(label.unwrap_or(revision), lineage, parsed);
                self.succeeded(now);
                load
            }
        }
    }

    /// Schedules the next attempt after the source has replied.
    fn succeeded(&mut self, now: Instant) {
        self.fetch_error = None;
        if self.schedule.polls() && !self.lacks_newest() {
            self.served.set_missed(None);
        }
        let urgency = if self.pending.needs_fetch(self.lacks_newest()) {
            Urgency::AtOnce
        } else if self.waits() {
            Urgency::CommitWaits
        } else {
            Urgency::Routine
        };
        self.schedule.succeeded(now, urgency, self.nodes);
    }

    fn failed(&mut self, now: Instant, problem: Problem) {
        self.schedule.failed(now, problem.code);
        self.fetch_error = Some(problem);
    }

    /// Makes a revision the loaded one, and returns it for the engine.
    fn accept(&mut self, load: Load) -> Load {
        if load.by_hand {
            self.rewritten_to = Some(load.revision.clone());
        }
        if self.loaded_digest() != Some(load.desired.digest) {
            self.served.set_missed(None);
        }
        self.set_loaded(&load);
        // Another commit with the same digest only gives the generation a newer label.
        if self.activated_digest() == Some(load.desired.digest) {
            self.activate(load.clone());
        }
        if self.running_digest() == Some(load.desired.digest) {
            self.serve(&load);
        }
        load
    }

    fn set_loaded(&mut self, load: &Load) {
        let Load { revision, desired, .. } = load;
        self.recent_loads.retain(|known| known.desired.digest != desired.digest);
        self.recent_loads.push_front(load.clone());
        if self.recent_loads.len() > MAX_RECENT_LOADS {
            // The next view may still have the activated generation.
            let is_oldest_activated =
                self.activated_digest() == Some(self.recent_loads[MAX_RECENT_LOADS].desired.digest);
            let evicted = if is_oldest_activated { MAX_RECENT_LOADS - 1 } else { MAX_RECENT_LOADS };
            self.recent_loads.remove(evicted);
        }
        self.loaded = Some((revision.clone(), desired.digest));
        self.pending.wanted.clear();
        self.vips = desired.vips();
        self.nodes = self.nodes_of(desired).len();
    }

    fn activate(&mut self, load: Load) {
        self.pending.has_unchecked_lineage = false;
        // A provisional revision runs only if the whole cluster had no other desired state. It then
        // waits no longer.
        if std::mem::take(&mut self.pending.is_provisional) {
            self.pending.candidate = None;
        }
        self.activated = Some(Load { by_hand: false, ..load });
    }

    /// The view activated the generation `digest`. Returns its label if it is new, for the disk to
    /// keep.
    pub fn activated(&mut self, digest: Digest) -> Option<Revision> {
        // The peers have this content from an earlier revision, which this node has not read yet.
        if self.pending.is_provisional && self.pending.is_behind_peers() {
            return None;
        }
        let load = self.recent_loads.iter().find(|known| known.desired.digest == digest)?.clone();
        let is_known =
            |known: &Load| known.revision == load.revision && known.desired.digest == digest;
        if self.activated.as_ref().is_some_and(is_known) {
            return None;
        }
        let may_have_later = self.loaded_digest() != Some(digest) || self.schedule.is_under_way();
        let is_first = self.activated.is_none();
        self.serve(&load);
        self.activate(load);
        // Until now, no fetch had a running revision to check the ancestry against. So read the
        // newest commit again, at once.
        if is_first && may_have_later {
            self.pending.has_unchecked_lineage = true;
            self.schedule.fetch_now(Instant::ZERO);
        }
        self.running().cloned()
    }

    /// Fetches at once, as an operator asks for it.
    pub fn reconcile(&mut self, now: Instant) {
        self.schedule.reset_backoff();
        self.schedule.fetch_now(now);
    }

    /// The revision that this node serves, with or without a quorum.
    pub fn running(&self) -> Option<&Revision> {
        self.served.running().map(|run| &run.summary.revision)
    }

    /// The generation of [`Self::running`].
    pub fn running_digest(&self) -> Option<Digest> {
        self.served.running().map(|run| run.desired.digest)
    }

    fn activated_digest(&self) -> Option<Digest> {
        self.activated.as_ref().map(|load| load.desired.digest)
    }

    fn loaded_digest(&self) -> Option<Digest> {
        self.loaded.as_ref().map(|(_, digest)| *digest)
    }

    /// The newest revision that may be activated, and its generation.
    pub fn loaded(&self) -> Option<&(Revision, Digest)> {
        self.loaded.as_ref()
    }

    /// The revision to report to peers as loaded. Peers load what this node reports, so a
    /// provisional revision is not reported.
    pub fn reported(&self) -> Option<&Revision> {
        if self.pending.is_provisional {
            return None;
        }
        self.loaded.as_ref().map(|(revision, _)| revision)
    }

    /// The clusters that the newest revision follows, and what it waits for.
    pub fn rollout(&self) -> Option<rendezvip_status::rollout::Rollout> {
        self.pending.status()
    }

    /// Whether the newest revision waits for other clusters or for an operator.
    pub const fn waits(&self) -> bool {
        self.pending.candidate.is_some()
    }

    /// Whether the newest revision waits or is refused or undone. The peers may run one before it.
    pub fn lacks_newest(&self) -> bool {
        self.waits() || self.refusal.is_some() || self.lacks_undo_target()
    }

    /// Whether an operator holds new revisions.
    pub const fn is_held(&self) -> bool {
        matches!(self.pending.order, Some(Order::Hold(_) | Order::Undo(_)))
    }

    /// The last revision that was seen, valid or not. At first the one on disk.
    pub fn attempted(&self) -> Option<&Revision> {
        let waiting = self.pending.candidate.as_ref().map(|candidate| &candidate.load.revision);
        self.attempted.as_ref().or(waiting).or_else(|| self.running())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, commit, conditions, good, look, running};
    use rendezvip_types::revision::CommitHash;

    #[test]
    fn revision_loads_once_and_activates_later() {
        let mut source = running();
        let load = look(&mut source, good(2, "two")).unwrap();
        assert_eq!((load.revision, load.by_hand), (commit(2), false));
        assert_eq!(source.running(), Some(&commit(1)));
        assert_eq!(conditions(&source)[1].split(':').next(), Some("Reconciling=True Activating"));
        let attempt = source.poll(source.next_deadline()).unwrap();
        assert_eq!(attempt.known, commit(2).commit());
        assert_eq!(attempt.activated, commit(1).commit());
        assert_eq!(source.activated(Digest::of(b"two")), Some(commit(2)));
        assert_eq!(source.activated(Digest::of(b"two")), None, "said once");
        insta::assert_snapshot!(conditions(&source).join("\n"), @"
        Ready=True Running: main@sha1:0202020202020202020202020202020202020202 runs
        Reconciling=False UpToDate: main@sha1:0202020202020202020202020202020202020202 runs
        Stalled=False NotStalled: nothing is refused
        ");
    }

    #[test]
    fn equal_commit_only_renames_the_running_state() {
        let mut source = running();
        assert!(look(&mut source, good(2, "one")).is_some());
        assert_eq!(source.running(), Some(&commit(2)));
        assert_eq!(conditions(&source)[1].split(':').next(), Some("Reconciling=False UpToDate"));
    }

    /// The files that say who may sign belong to the node and may change while the branch stands
    /// still.
    #[test]
    fn unsigned_commit_is_checked_again() {
        let mut source = running();
        let unsigned = || {
            let problem = Problem::new(
                Code::NotVerified,
                "commit 020202020202 is not trusted: it is not signed",
            );
            Seen::Revision { revision: commit(2), lineage: Lineage::NONE, parsed: Err(problem) }
        };
        assert!(look(&mut source, unsigned()).is_none());
        let now = source.next_deadline();
        let attempt = source.poll(now).unwrap();
        assert_eq!(attempt.known, None, "what is known is not read again");
        assert!(source.observe(now, attempt.id, unsigned()).is_none());
        assert!(look(&mut source, good(2, "two")).is_some(), "the signer was added to the file");
        let now = source.next_deadline();
        assert_eq!(source.poll(now).unwrap().known, Some(CommitHash([2; 20])));
    }

    #[test]
    fn fetched_but_inactive_revision_binds_nobody() {
        let mut source = running();
        assert!(look(&mut source, good(2, "two")).is_some());
        let attempt = source.poll(source.next_deadline()).unwrap();
        assert_eq!(attempt.activated, commit(1).commit());
        assert!(source.observe(at(40), attempt.id, good(3, "other")).is_some());
    }
}
