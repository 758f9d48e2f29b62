//! Follows the revisions that peers have loaded, so that the nodes of a cluster move together.

use std::time::Duration;

use super::pending::Candidate;
use super::problem::{Code, Problem};
use super::release_0_7::read_with;
use super::schedule::MANY_NODES;
use super::{Lineage, Load, MAX_PEER_REVISIONS, Seen, Source};
use rendezvip_manifest::change;
use rendezvip_manifest::desired::Desired;
use rendezvip_types::digest::Digest;
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

/// How long a digest mismatch has to last before it is reported. A peer may report a new digest a
/// moment before its revision.
const MISMATCH_GRACE: Duration = Duration::from_secs(1);

impl Source {
    /// Handles the loaded revisions and digests of all peers. An unknown revision causes one fetch
    /// at once, unless it changes no manifest and the cluster is large. A known one with another
    /// digest is reported for as long as a peer has it. If a peer has loaded the revision that
    /// waits here, this node loads it too.
    pub fn handle_peer_revisions<'a>(
        &mut self,
        now: Instant,
        loaded: impl Iterator<Item = (&'a Revision, Digest)>,
    ) -> Option<Load> {
        let loaded: Vec<(&Revision, Digest)> = loaded.collect();
        let mut found = None;
        let mut has_peer_loaded_candidate = false;
        for &(revision, digest) in &loaded {
            let is_same_content = self.loaded_digest() == Some(digest);
            if let Some(Candidate { load, .. }) = &self.pending.candidate {
                has_peer_loaded_candidate |= load.revision == *revision
                    || (!is_same_content && load.desired.is_named(digest));
            }
            match self.conflicting_digest(revision, digest) {
                Some(_) if self.is_other_reading(revision, digest) => {}
                Some(ours) => found = Some(mismatch(revision, ours, digest, "at a peer")),
                None if self.nodes > MANY_NODES && is_same_content => {}
                None => self.fetch_if_unknown(now, revision),
            }
        }
        self.update_digest_mismatch(now, found);
        if self.is_held() {
            return self.return_to_running().or_else(|| self.catch_up(now, &loaded));
        }
        if has_peer_loaded_candidate && self.renumbering().is_none() {
            self.pass_candidate()
        } else {
            None
        }
    }

    /// Reports a digest mismatch with a peer once it has lasted for [`MISMATCH_GRACE`].
    fn update_digest_mismatch(&mut self, now: Instant, found: Option<Problem>) {
        self.digest_mismatch = None;
        if found.is_none() {
            self.mismatch_since = None;
            return;
        }
        let since = *self.mismatch_since.get_or_insert(now);
        if now.since(since) >= MISMATCH_GRACE {
            self.digest_mismatch = found;
        }
    }

    /// Loads the revision that waits, because peers have it.
    pub(super) fn pass_candidate(&mut self) -> Option<Load> {
        let candidate = self.pending.candidate.take()?;
        self.pending.is_provisional = false;
        Some(self.accept(candidate.load))
    }

    fn fetch_if_unknown(&mut self, now: Instant, revision: &Revision) {
        let known = self.activated.iter().chain(&self.recent_loads).map(|known| &known.revision);
        if known.chain(&self.attempted).chain(&self.seen_at_peers).any(|known| known == revision) {
            return;
        }
        self.seen_at_peers.push_front(revision.clone());
        self.seen_at_peers.truncate(MAX_PEER_REVISIONS);
        if !self.is_held() {
            self.pending.peer_has(revision.clone());
        }
        self.schedule.fetch_now(now);
    }

    /// Loads a revision that the peers have loaded. It was decided for the whole cluster, so it
    /// need not wait.
    pub(super) fn follow(
        &mut self,
        now: Instant,
        wanted: Revision,
        mut seen: Seen,
    ) -> Option<Load> {
        if let Seen::Revision { parsed: Ok(desired), .. } = &mut seen {
            // During a hold, only the reading that the cluster runs may be loaded.
            let own = self.defaults();
            let is_allowed = desired.digest_with(own).is_none_or(|it| self.may_follow(it));
            *desired = read_with(if is_allowed { own } else { own.opposite() }, desired.clone());
        }
        match seen {
            Seen::Revision {
                revision,
                lineage: Lineage { activated: true, .. },
                parsed: Ok(desired),
            } if revision.commit() == wanted.commit() && self.may_load_from_peer(&desired) => {
                if self.refuse_unsafe_undo(&desired)
                    || self.renumbering_in(&revision, &desired).is_some()
                {
                    self.pending.has_deferred_peer = true;
                    if !self.accepted.is_empty() {
                        self.schedule.queue_another();
                    }
                    self.succeeded(now);
                    return None;
                }
                if self.lacks_undo_target() {
                    self.let_loaded_wait();
                }
                // The peer's commit probably replaces the refused one as the head of the branch.
                if self.refusal.is_some() {
                    self.schedule.queue_another();
                }
                self.succeeded(now);
                self.pending.is_provisional = false;
                Some(self.accept(Load { revision, desired, by_hand: false }))
            }
            Seen::Failed(problem) if problem.code != Code::BranchMissing => {
                self.pending.peer_has(wanted);
                self.failed(now, problem);
                None
            }
            // The peer has another branch, an older commit, or one that this node may not load.
            // This node does not follow it.
            _ => {
                // An operator who accepted a history waits for the newest commit to be read again.
                if !self.accepted.is_empty() {
                    self.schedule.queue_another();
                }
                self.succeeded(now);
                None
            }
        }
    }

    /// Whether this node still needs the manifests of a peer, and may load them.
    fn may_load_from_peer(&self, desired: &Desired) -> bool {
        // The newest revision may have passed during the attempt, and no later poll
        // would load it again.
        self.lacks_newest()
            && self.may_follow(desired.digest)
            && (self.undo().is_some() || change::refusal(self.vips, desired).is_none())
    }

    /// The digest under which this node knows the revision, if that is not `digest`. One match
    /// among the known ones is enough, because the node may know both readings.
    pub(super) fn conflicting_digest(&self, revision: &Revision, digest: Digest) -> Option<Digest> {
        let loaded = self.loaded.as_ref().map(|(known, digest)| (known, *digest));
        let activated = self.activated.as_ref().map(|load| (&load.revision, load.desired.digest));
        let running = self.running().zip(self.running_digest());
        let known = loaded.into_iter().chain(running).chain(activated);
        let known: Vec<Digest> =
            known.filter(|(known, _)| *known == revision).map(|(_, known)| known).collect();
        if known.contains(&digest) {
            return None;
        }
        known.first().copied()
    }
}

pub(super) fn mismatch(revision: &Revision, ours: Digest, theirs: Digest, place: &str) -> Problem {
    Problem::new(
        Code::DigestMismatch,
        format!(
            "{} is known with checksum sha256:{}, and now {place} with sha256:{}: give every node the same \
             version of rendezvip and the same `source.git.path`, or push a new commit",
            revision.short(),
            ours.short(),
            theirs.short()
        ),
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Config;
    use crate::fixture::{
        POLL, at, careful, commit, conditions, desired, good, look, rewritten, running, waits,
    };
    use crate::rollout::Order;
    use rendezvip_manifest::desired::Pool;
    use rendezvip_types::vip::Vip;

    fn peer_names(source: &mut Source, now: Instant, number: u8, digest: &str) {
        source.handle_peer_revisions(
            now,
            [(&commit(number), Digest::of(digest.as_bytes()))].into_iter(),
        );
    }

    /// Only the peer got the webhook for the revert.
    #[test]
    fn revert_at_a_peer_ends_the_refusal() {
        let mut source = running();
        let parsed = Err(Problem::new(Code::InvalidManifests, "wrong"));
        look(&mut source, Seen::Revision { revision: commit(2), lineage: Lineage::NONE, parsed });
        source.handle_peer_revisions(at(20), [(&commit(3), Digest::of(b"one"))].into_iter());
        for _ in 0..2 {
            let attempt = source.poll(at(20)).unwrap();
            source.observe(at(20), attempt.id, good(3, "one"));
        }
        assert_eq!((source.attempted(), source.problem()), (Some(&commit(3)), None));
    }

    /// The newest commit passes while an attempt reads the earlier one of a peer.
    #[test]
    fn late_revision_of_a_peer_is_dropped() {
        let mut source = running();
        let mut held = Desired::clone(&desired("three"));
        held.cluster.rollout.hold = true;
        let seen = Seen::Revision {
            revision: commit(3),
            lineage: Lineage::NONE,
            parsed: Ok(Arc::new(held)),
        };
        assert!(look(&mut source, seen).is_none());
        source.handle_peer_revisions(at(20), [(&commit(2), Digest::of(b"two"))].into_iter());
        let attempt = source.poll(at(20)).unwrap();
        assert_eq!(attempt.at, commit(2).commit());
        assert!(source.order(Some(Order::Pass(commit(3)))).is_some());
        assert!(source.observe(at(20), attempt.id, good(2, "two")).is_none());
        assert_eq!(source.loaded().map(|(revision, _)| revision), Some(&commit(3)));
    }

    #[test]
    fn revision_with_two_digests_is_refused() {
        let mut source = running();
        assert!(look(&mut source, good(1, "not the same")).is_none());
        assert!(
            conditions(&source)[2].starts_with("Stalled=True DigestMismatch"),
            "{:?}",
            conditions(&source)
        );
        let mut source = running();
        peer_names(&mut source, at(1), 1, "not the same");
        assert!(
            conditions(&source)[2].starts_with("Stalled=False"),
            "its record may be half new: {:?}",
            conditions(&source)
        );
        peer_names(&mut source, at(2), 1, "not the same");
        assert!(
            conditions(&source)[2].starts_with("Stalled=True DigestMismatch"),
            "{:?}",
            conditions(&source)
        );
        peer_names(&mut source, at(3), 1, "one");
        assert!(
            conditions(&source)[2].starts_with("Stalled=False"),
            "the peer was set right: {:?}",
            conditions(&source)
        );
    }

    #[test]
    fn unknown_peer_revision_triggers_one_fetch() {
        let mut source = running();
        let hint = |source: &mut Source, now| peer_names(source, now, 2, "two");
        hint(&mut source, at(1));
        assert_eq!(source.next_deadline(), at(1));
        let attempt = source.poll(at(1)).unwrap();
        source.observe(at(1), attempt.id, Seen::Unchanged);
        hint(&mut source, at(2));
        assert!(source.next_deadline() > at(10), "one each");
        peer_names(&mut source, at(3), 1, "one");
        assert!(source.next_deadline() > at(10), "a known one makes none");
    }

    #[test]
    fn hint_during_fetch_triggers_another() {
        let mut source = running();
        let now = source.next_deadline();
        let attempt = source.poll(now).unwrap();
        peer_names(&mut source, now, 2, "two");
        source.observe(now, attempt.id, Seen::Unchanged);
        assert_eq!(source.next_deadline(), now);
    }

    /// The nodes of a cluster go on together, although one of them asked first.
    #[test]
    fn node_follows_what_a_peer_loaded() {
        let name = |source: &mut Source, n: u8, content: &[u8]| {
            source.handle_peer_revisions(at(30), [(&commit(n), Digest::of(content))].into_iter())
        };
        let mut source = running();
        look(&mut source, careful(2, "two"));
        assert!(name(&mut source, 1, b"one").is_none());
        assert_eq!(name(&mut source, 2, b"two").unwrap().revision, commit(2));
        // The next commit arrived before this node heard that the peers passed the last one.
        let mut late = running();
        look(&mut late, careful(3, "three"));
        assert!(name(&mut late, 2, b"two").is_none());
        let now = late.next_deadline();
        let attempt = late.poll(now).unwrap();
        assert_eq!((attempt.at, attempt.known), (commit(2).commit(), None));
        assert_eq!(late.observe(now, attempt.id, careful(2, "two")).unwrap().revision, commit(2));
        assert_eq!(late.rollout().unwrap().waiting.unwrap().revision, commit(3));
        // A peer that comes back with an older one takes nobody back.
        assert!(name(&mut late, 9, b"nine").is_none());
        let now = late.next_deadline();
        let attempt = late.poll(now).unwrap();
        assert_eq!(attempt.at, commit(9).commit());
        assert!(late.observe(now, attempt.id, rewritten(9, false)).is_none());
        assert_eq!((late.problem(), late.loaded().unwrap().0.clone()), (None, commit(2)));
    }

    /// It joins while a commit waits. It needs some desired state to know its peers, and then takes
    /// theirs.
    #[test]
    fn new_node_takes_the_commit_of_its_peers() {
        let fresh = || {
            let mut source = Source::new(Config::git(POLL), 7, None, at(0));
            assert_eq!(look(&mut source, careful(2, "two")).unwrap().revision, commit(2));
            assert_eq!(source.reported(), None, "the peers must not follow it");
            source
        };
        let mut joins = fresh();
        assert!(
            joins
                .handle_peer_revisions(at(1), [(&commit(1), Digest::of(b"one"))].into_iter())
                .is_none()
        );
        let attempt = joins.poll(at(1)).unwrap();
        assert_eq!(attempt.at, commit(1).commit());
        assert_eq!(joins.observe(at(1), attempt.id, good(1, "one")).unwrap().revision, commit(1));
        assert_eq!((joins.reported(), waits(&joins).is_some()), (Some(&commit(1)), true));
        // A new cluster has nobody to ask, and serves its VIPs.
        let mut founds = fresh();
        assert!(
            look(&mut founds, careful(3, "three")).is_some(),
            "all of them take the newest one"
        );
        assert_eq!(founds.activated(Digest::of(b"three")), Some(commit(3)));
        assert_eq!((founds.reported(), waits(&founds)), (Some(&commit(3)), None));
    }

    const CONTENTS: [&str; 4] = ["", "one", "two", "three"];

    fn hold() -> Option<Order> {
        Some(Order::Hold(String::new()))
    }

    /// Peers name commit `named` while the branch is at `tip`, for five fetches. Returns the
    /// commits that the node loads.
    fn beside_peers(source: &mut Source, named: u8, tip: u8) -> Vec<Revision> {
        let mut loads = Vec::new();
        for _ in 0..5 {
            let peer = (&commit(named), desired(CONTENTS[usize::from(named)]).digest);
            loads.extend(source.handle_peer_revisions(source.next_deadline(), [peer].into_iter()));
            let now = source.next_deadline();
            let attempt = source.poll(now).unwrap();
            let read = attempt.at.map_or(tip, |at| at.0[0]);
            let seen = match CONTENTS.get(usize::from(read)) {
                _ if attempt.known == commit(read).commit() => Seen::Unchanged,
                Some(content) => good(read, content),
                None => {
                    let parsed = Err(Problem::new(Code::InvalidManifests, "a typing mistake"));
                    Seen::Revision { revision: commit(read), lineage: Lineage::NONE, parsed }
                }
            };
            loads.extend(source.observe(now, attempt.id, seen));
        }
        loads.into_iter().map(|load| load.revision).collect()
    }

    fn waiting(source: &Source) -> Option<Revision> {
        Some(source.rollout()?.waiting?.revision)
    }

    /// A peer was off when the order came, and loaded commit 2 at its start.
    #[test]
    fn hold_outlasts_a_second_commit() {
        for is_member in [false, true] {
            let mut source = running();
            if is_member {
                source.cluster_runs(Digest::of(b"one"));
            }
            source.order(hold());
            assert_eq!([2, 3].map(|tip| beside_peers(&mut source, 2, tip)), [[], []]);
            assert_eq!(waiting(&source), Some(commit(3)));
        }
    }

    /// This node is that peer.
    #[test]
    fn late_order_takes_a_node_back() {
        let mut source = running();
        assert!(look(&mut source, good(2, "two")).is_some());
        assert_eq!(source.order(hold()).unwrap().revision, commit(1));
        assert_eq!((source.reported(), waiting(&source)), (Some(&commit(1)), Some(commit(2))));
        assert_eq!(source.order(Some(Order::Pass(commit(2)))).unwrap().revision, commit(2));
    }

    /// The node went back, but a view had already activated the commit.
    #[test]
    fn hold_undoes_no_running_commit() {
        let mut source = running();
        look(&mut source, good(2, "two"));
        source.order(hold());
        assert_eq!(source.activated(Digest::of(b"two")), Some(commit(2)));
        source.cluster_runs(Digest::of(b"two"));
        assert_eq!(beside_peers(&mut source, 1, 2), [commit(2)]);
        assert_eq!(waiting(&source), None);
    }

    /// The node fetches before it knows any peer, and hears them before it learns of the order.
    #[test]
    fn reinstalled_node_takes_the_held_commit() {
        for tip in [2, 3] {
            let mut source = Source::new(Config::git(POLL), 7, None, at(0));
            assert!(look(&mut source, good(2, "two")).is_some());
            beside_peers(&mut source, 1, tip);
            assert!(source.order(hold()).is_none());
            assert_eq!(source.reported(), None, "the peers must not follow it");
            assert_eq!(beside_peers(&mut source, 1, tip), [commit(1)]);
            assert_eq!(
                (source.reported(), waiting(&source)),
                (Some(&commit(1)), Some(commit(tip)))
            );
        }
    }

    /// While the node was off, the cluster went on to commit 2 and was held there.
    #[test]
    fn returning_node_takes_the_held_commit() {
        for tip in [2, 3] {
            let mut source = running();
            source.order(hold());
            assert_eq!(beside_peers(&mut source, 2, tip), []);
            source.cluster_runs(Digest::of(b"two"));
            assert_eq!(beside_peers(&mut source, 2, tip), [commit(2)]);
        }
    }

    /// While the node was off, the cluster went on to commit 2, and somebody pushed an invalid one.
    #[test]
    fn invalid_commit_keeps_no_node_out() {
        let mut source = running();
        assert_eq!(beside_peers(&mut source, 2, 9), [commit(2)]);
        assert_eq!(source.problem().map(|problem| problem.code), Some(Code::InvalidManifests));
    }

    /// A reinstalled peer has no VIP to lose, so it loads a commit that removes all of them.
    #[test]
    fn peer_passes_no_empty_commit() {
        let mut served = Desired::clone(&desired("one"));
        let pool =
            Pool { addresses: ["10.0.0.1".parse::<Vip>().unwrap()].into(), ..Pool::default() };
        served.pools.insert("web".parse().unwrap(), pool);
        let mut source = Source::new(Config::git(POLL), 7, Some((commit(1), &served)), at(0));
        assert_eq!(beside_peers(&mut source, 2, 2), []);
        assert!(source.problem().is_some_and(|problem| problem.to_string().contains("RV0218")));
    }
}
