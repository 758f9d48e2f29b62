//! Handles a *stale* node: one that cannot fetch, and so lacks manifests that a peer has.
//!
//! Nodes never send manifests to each other, so they can agree only on earlier ones that both have.
//! There are three cases:
//!
//! - This node is stale. It remembers the revision that it has missed, for the status.
//! - This node is stale, and a peer's later commit restores manifests that it still has. It loads
//!   them again.
//! - A peer is stale, and the quorum needs it. This node also loads the peer's earlier manifests.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::activity::Activity;
use super::{Load, Source, revert};
use rendezvip_manifest::desired::Partition;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::time::Instant;

/// How long a stale peer may try to fetch while the quorum waits for it.
const FETCH_TIME: Duration = Duration::from_secs(5);

/// The newest revision that a peer has loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRevision {
    /// The peer.
    pub node: NodeName,
    /// The revision's label.
    pub revision: Revision,
    /// The revision's generation.
    pub digest: Digest,
}

/// The results of earlier comparisons with the peers.
#[derive(Debug, Default)]
pub(super) struct Staleness {
    /// A commit that was pushed after this node's last fetch.
    later: Option<PeerRevision>,
    /// The node has loaded earlier manifests on a peer's word, and has not read its source since.
    pub has_followed_revert: bool,
    /// Since when the quorum has waited for a stale peer.
    blocked_since: Option<Instant>,
}

impl Source {
    /// Compares this node with the reachable peers. Returns the revisions to load, in order.
    /// `is_in_clone` says whether the local repository has a commit, once git has answered.
    pub fn compare_with_peers(
        &mut self,
        now: Instant,
        activity: Activity,
        peers: &[PeerRevision],
        is_in_clone: impl FnMut(CommitHash) -> Option<bool>,
    ) -> Vec<Load> {
        self.update_missed(activity, peers);
        self.staleness.later = self.find_later_commit(peers, is_in_clone).cloned();
        match self.follow_revert() {
            Some(load) => vec![load],
            None => self.make_quorum_possible(now, activity, peers),
        }
    }

    /// Says that this node keeps its manifests although a peer has a later commit.
    pub(super) fn later_commit_note(&self) -> Option<Note> {
        let PeerRevision { node, revision, .. } = self.staleness.later.as_ref()?;
        let message = format!(
            "cannot fetch {}, which {node} has, and still serves {}; restore its access to git, \
             or run `rendezvip undo` there",
            revision.short(),
            self.running()?.short()
        );
        Some(Note::new(Reason::Behind, message))
    }

    /// Remembers that a peer serves manifests which this node cannot get. The node may have to take
    /// over without them.
    fn update_missed(&mut self, activity: Activity, peers: &[PeerRevision]) {
        if self.served.missed().is_some_and(|missed| self.is_taken_back(missed, peers)) {
            self.served.set_missed(None);
        }
        let Some(served) = activity.leased.or(activity.awaited).or(activity.prevailing) else {
            return;
        };
        let cannot_fetch =
            self.fetch_error.is_some() || self.refusal.is_some() || !self.schedule.polls();
        if cannot_fetch
            && !self.has_loaded(served)
            && let Some(peer) = peers.iter().find(|peer| peer.digest == served)
            // A revert repeats an earlier digest, so the digest does not show that a peer is
            // behind.
            && (activity.prevailing == Some(served)
                || self.served.runs().iter().all(|run| run.summary.revision != peer.revision))
        {
            self.served.set_missed(Some(peer.clone()));
        }
    }

    /// Whether an undo or a revert has led from the missed revision back to the running manifests.
    fn is_taken_back(&self, missed: &PeerRevision, peers: &[PeerRevision]) -> bool {
        let running = self.running_digest();
        if self.undo().is_some_and(|undo| Some(undo.to_digest) == running) {
            return true;
        }
        // Another peer with the running manifests may be just as stale as this node.
        peers.iter().any(|peer| peer.node == missed.node && Some(peer.digest) == running)
    }

    fn has_loaded(&self, digest: Digest) -> bool {
        self.recent_loads.iter().any(|load| load.desired.digest == digest)
    }

    /// A peer's commit that is later than the one which this node has served without that peer.
    /// The local repository has the branch's whole history, so a commit that it lacks is later.
    fn find_later_commit<'a>(
        &self,
        peers: &'a [PeerRevision],
        mut is_in_clone: impl FnMut(CommitHash) -> Option<bool>,
    ) -> Option<&'a PeerRevision> {
        let is_ahead = self.is_ahead_of_views() || self.served.is_suspended();
        if !is_ahead || self.fetch_error.is_none() || self.is_held() {
            return None;
        }
        let Some((Revision::Git { branch: own_branch, commit: own }, digest)) = &self.loaded else {
            return None;
        };
        for peer in peers.iter().filter(|peer| peer.digest != *digest) {
            let Revision::Git { branch, commit } = &peer.revision else { continue };
            if self.staleness.later.as_ref() == Some(peer) {
                return Some(peer);
            }
            // A repository that was deleted lacks the earlier commits too.
            if branch == own_branch && is_in_clone(*own)? && !is_in_clone(*commit)? {
                return Some(peer);
            }
        }
        None
    }

    /// Loads earlier manifests again if a peer's later commit has exactly those. They keep their
    /// old label, because this node has not verified the peer's commit.
    fn follow_revert(&mut self) -> Option<Load> {
        // The order of two such commits is unknown.
        if self.staleness.has_followed_revert {
            return None;
        }
        let load = self.verified(self.staleness.later.as_ref()?.digest)?;
        self.staleness.later = None;
        self.staleness.has_followed_revert = true;
        self.served.end_suspension();
        Some(self.accept(load))
    }

    /// Loads the manifests of a stale peer behind the newest ones, if the quorum waits for that
    /// peer. After a restart, the two would otherwise have no generation in common.
    fn make_quorum_possible(
        &mut self,
        now: Instant,
        activity: Activity,
        peers: &[PeerRevision],
    ) -> Vec<Load> {
        let since = self.staleness.blocked_since.take().unwrap_or(now);
        let reaches_majority = (peers.len() + 1) * 2 > self.nodes;
        if activity.leased.is_some() || !reaches_majority || self.undo().is_some() {
            return Vec::new();
        }
        let Some(newest) = self.recent_loads.front().cloned() else { return Vec::new() };
        let Some(earlier) = peers.iter().find_map(|peer| self.earlier_run_of(peer)) else {
            return Vec::new();
        };
        let needs_quorum =
            newest.desired.pools.values().any(|pool| pool.partition == Partition::Strict);
        if !needs_quorum || revert::obstacle(&earlier.desired, &newest.desired).is_some() {
            return Vec::new();
        }
        if self.shares_manifests_with_majority(peers) {
            return Vec::new();
        }
        if now.since(since) < FETCH_TIME {
            self.staleness.blocked_since = Some(since);
            return Vec::new();
        }
        self.recent_loads.push_back(earlier.clone());
        vec![earlier, newest]
    }

    /// Whether a quorum can form with manifests that this node has loaded already.
    fn shares_manifests_with_majority(&self, peers: &[PeerRevision]) -> bool {
        self.recent_loads.iter().any(|load| {
            let digest = load.desired.digest;
            let sharing = peers.iter().filter(|peer| peer.digest == digest);
            (sharing.count() + 1) * 2 > self.nodes
        })
    }

    /// The peer's manifests, if this node served them before its start, and nobody undid them.
    fn earlier_run_of(&self, peer: &PeerRevision) -> Option<Load> {
        let run = &self.served.runs()[self.served.age_of(peer.digest)?];
        if run.summary.is_undone || self.has_loaded(peer.digest) {
            return None;
        }
        Some(run.load())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::{Code, Problem};
    use crate::rollout::Order;
    use crate::samples::revision;
    use crate::samples::{manifests, read, started};
    use crate::{Seen, UNASKED};
    use rendezvip_manifest::desired::Desired;
    use rendezvip_status::WallTime;

    fn content(vips: u8) -> Desired {
        manifests(vips, "partition: available")
    }

    fn peer(commit: u8, vips: u8) -> PeerRevision {
        let node = "b".parse().unwrap();
        PeerRevision { node, revision: revision(commit), digest: content(vips).digest }
    }

    fn serve_alone(source: &mut Source, vips: u8) {
        let activity = Activity { alone: Some(content(vips).digest), ..Activity::default() };
        source.follow_activity(WallTime::default(), activity, || None);
    }

    fn lose_git(source: &mut Source) {
        let failure = Seen::Failed(Problem::new(Code::FetchFailed, "refused"));
        source.observe(Instant::ZERO, UNASKED, failure);
    }

    /// A node that has served commit 3 alone, which adds a second VIP.
    fn survivor() -> Source {
        let mut source = started(1, &content(1));
        read(&mut source, revision(3), &content(2));
        serve_alone(&mut source, 2);
        lose_git(&mut source);
        source
    }

    /// Whether a node whose repository has the commits up to `fetched` follows this peer.
    fn follows(source: &mut Source, peer: PeerRevision, fetched: u8) -> bool {
        let is_in_clone = |commit| Some(Some(commit) <= revision(fetched).commit());
        !source
            .compare_with_peers(Instant::ZERO, Activity::default(), &[peer], is_in_clone)
            .is_empty()
    }

    #[test]
    fn only_a_later_commit_is_a_revert() {
        let mut source = survivor();
        assert!(!follows(&mut source, peer(2, 1), 3), "the peer is stale");
        assert!(!follows(&mut source, peer(2, 1), 0), "the repository was deleted");
        assert!(follows(&mut source, peer(4, 1), 3));
        let attempt = source.poll(source.next_deadline()).unwrap();
        assert_eq!(attempt.known, None, "the source has the last word");
    }

    #[test]
    fn revert_of_a_peer_obeys_a_hold() {
        let mut source = survivor();
        source.order(Some(Order::Hold(String::new())));
        assert!(!follows(&mut source, peer(4, 1), 3));
    }

    #[test]
    fn unknown_manifests_are_only_reported() {
        let mut source = survivor();
        assert!(!follows(&mut source, peer(4, 3), 3));
        assert_eq!(source.notes()[0].reason, Reason::Behind);
    }

    /// A node that has served commits 1 and 2, and has restarted without git.
    fn restarted(first: &Desired, second: &Desired) -> Source {
        let mut before = started(1, first);
        let load = read(&mut before, revision(2), second).unwrap();
        before.serve(&load);
        let mut source = started(2, second).with_served(Some(before.served().clone()));
        lose_git(&mut source);
        source
    }

    #[test]
    fn majority_does_not_go_back_for_a_stale_peer() {
        let [first, second] = [1, 2].map(|vips| manifests(vips, "partition: strict"));
        let stale = PeerRevision { digest: first.digest, ..peer(1, 1) };
        let node = "c".parse().unwrap();
        let current = PeerRevision { node, revision: revision(2), digest: second.digest };
        for (peers, expected) in [(vec![stale.clone(), current], 0), (vec![stale], 2)] {
            let mut source = restarted(&first, &second);
            let loads = [Instant::ZERO, Instant::ZERO + FETCH_TIME].map(|now| {
                source.compare_with_peers(now, Activity::default(), &peers, |_| None).len()
            });
            assert_eq!(loads, [0, expected]);
        }
    }

    #[test]
    fn earlier_revision_is_not_missed() {
        for (commit, is_revert) in [(1, false), (3, true)] {
            let mut source = restarted(&content(1), &content(2));
            let outside = Activity { leased: Some(content(1).digest), ..Activity::default() };
            source.compare_with_peers(Instant::ZERO, outside, &[peer(commit, 1)], |_| None);
            serve_alone(&mut source, 2);
            assert_eq!(source.rollback_note().is_some(), is_revert);
        }
    }

    #[test]
    fn second_stale_node_hides_no_rollback() {
        let mut source = started(1, &content(1));
        lose_git(&mut source);
        let waiting = Activity { awaited: Some(content(2).digest), ..Activity::default() };
        source.compare_with_peers(Instant::ZERO, waiting, &[peer(3, 2)], |_| None);
        serve_alone(&mut source, 1);
        follows(&mut source, PeerRevision { node: "c".parse().unwrap(), ..peer(2, 1) }, 1);
        assert!(source.rollback_note().is_some());
    }

    #[test]
    fn missed_revision_survives_a_restart() {
        let mut source = started(1, &content(1));
        lose_git(&mut source);
        let waiting = Activity { awaited: Some(content(2).digest), ..Activity::default() };
        source.compare_with_peers(Instant::ZERO, waiting, &[peer(2, 2)], |_| None);
        assert_eq!(source.rollback_note(), None, "the peer still serves");

        let json = serde_json::to_string(source.served()).unwrap();
        let mut source = started(1, &content(1)).with_served(serde_json::from_str(&json).unwrap());
        serve_alone(&mut source, 1);
        assert!(source.rollback_note().is_some());
        follows(&mut source, peer(3, 1), 1);
        assert_eq!(source.rollback_note(), None, "git has reverted the commit");
    }
}
