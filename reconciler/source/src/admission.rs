//! Decides whether the newest revision is refused, has to wait, or is loaded.
//!
//! A revision is refused if the branch was rewritten, if its manifests are invalid, or if it is
//! known with another digest. A valid one may wait for an operator or other clusters (`rollout`),
//! for new node addresses (`renumbering`), or for the peers' files (`edit`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::peers::mismatch;
use super::pending::Candidate;
use super::problem::{Code, Problem};
use super::rollout::{Order, Proof};
use super::{Lineage, Load, Source, rollout};
use rendezvip_manifest::change;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::Diagnostic;
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::Revision;

impl Source {
    /// Checks a fetched revision, and loads it unless it is refused or has to wait.
    pub(super) fn judge(
        &mut self,
        revision: Revision,
        lineage: Lineage,
        parsed: Result<Arc<Desired>, Problem>,
    ) -> Option<Load> {
        self.attempted = Some(revision.clone());
        self.pending.candidate = None;
        self.edit.waiting = None;
        self.pending.are_proofs_requested = false;
        self.pending.is_outdated = false;
        self.pending.ends_undo = false;
        self.staleness.has_followed_revert = false;
        let is_rewritten = !lineage.activated;
        if is_rewritten && !lineage.accepted {
            let runs = self.running().map_or_else(String::new, Revision::short);
            self.refusal = Some(Problem::new(
                Code::HistoryRewritten,
                format!(
                    "{} does not descend from {runs}, which runs: the branch was rewritten; if that was meant, run \
                     `rendezvip reconcile --accept-history {}` on a node",
                    revision.short(),
                    &revision.hex()[..12]
                ),
            ));
            return self.unload_unchecked();
        }
        // The ancestry is checked now, unless another attempt is queued. This attempt may then have
        // begun before any revision ran, with nothing to compare against.
        self.pending.has_unchecked_lineage &= self.schedule.has_another_queued();
        let desired = match parsed {
            Ok(desired) => desired,
            Err(problem) => {
                self.refusal = Some(problem);
                return None;
            }
        };
        if let Some(digest) = self
            .conflicting_digest(&revision, desired.digest)
            .filter(|known| !desired.may_be_stored_as(*known))
        {
            self.refusal = Some(mismatch(&revision, digest, desired.digest, "here"));
            return None;
        }
        if let Some(Diagnostic { code, message, help, .. }) = change::refusal(self.vips, &desired) {
            let help = help.map(|help| format!("; {help}")).unwrap_or_default();
            self.refusal = Some(Problem::new(
                Code::InvalidManifests,
                format!("error[{code}]: {message}{help}"),
            ));
            return None;
        }
        self.refusal = None;
        self.pending.rollout = desired.cluster.rollout.clone();
        self.load_or_wait(Load { revision, desired, by_hand: is_rewritten }, BTreeMap::new())
    }

    /// Loads a valid revision, unless it has to wait.
    pub(super) fn load_or_wait(
        &mut self,
        load: Load,
        mut proofs: BTreeMap<ClusterName, Proof>,
    ) -> Option<Load> {
        if !self.schedule.polls() {
            let unreadable = || Proof::Unreadable("this node reads a directory".to_owned());
            proofs.extend(
                self.pending.rollout.after.iter().map(|cluster| (cluster.clone(), unreadable())),
            );
        }
        let is_loaded = self.loaded.as_ref().is_some_and(|(known, _)| *known == load.revision);
        let mut waiting = rollout::waiting(
            &load.revision,
            &self.pending.rollout,
            self.pending.order.as_ref(),
            &proofs,
        );
        if self.is_revert(&load) {
            // A revert waits for a hold, a soak or new addresses like any other commit.
            let hold = self.undo().and_then(|undo| undo.hold.clone()).map(Order::Hold);
            let other_reasons =
                rollout::waiting(&load.revision, &self.pending.rollout, hold.as_ref(), &proofs)
                    .or_else(|| self.waiting_for_addresses(&load));
            self.pending.ends_undo = other_reasons.is_none();
            waiting = other_reasons.or(waiting);
        }
        let waiting = if is_loaded && !self.pending.is_provisional {
            None
        } else {
            waiting.or_else(|| self.waiting_for_addresses(&load))
        };
        let Some(waiting) = waiting else {
            if self.needs_review(&load) {
                self.edit.waiting = Some(load);
                return None;
            }
            return Some(self.accept_newest(load));
        };
        self.pending.candidate = Some(Candidate { load: load.clone(), proofs, waiting });
        let has_desired_state = self.loaded.is_some() && !self.pending.is_provisional;
        if has_desired_state || is_loaded {
            return None;
        }
        // Without any desired state, the node has no VIPs and knows no peers. So it loads the
        // newest one provisionally.
        let load = self.accept(load);
        self.pending.is_provisional = true;
        Some(load)
    }

    /// Loads the newest revision of the source, which waits for nothing any more.
    pub(super) fn accept_newest(&mut self, load: Load) -> Load {
        self.pending.clear();
        self.served.set_awaited(None);
        if self.running_digest() == Some(load.desired.digest) {
            self.served.end_suspension();
        }
        self.accept(load)
    }

    /// Decides again about the revision that waits.
    pub(super) fn reconsider_candidate(&mut self) -> Option<Load> {
        if self.pending.is_outdated {
            return None;
        }
        let Candidate { load, proofs, .. } = self.pending.candidate.take()?;
        self.load_or_wait(load, proofs)
    }

    /// Handles the latest order of an operator.
    pub fn order(&mut self, order: Option<Order>) -> Option<Load> {
        let was_held = self.is_held();
        if self.pending.order != order {
            self.pending.is_outdated = false;
        }
        let undo_before = self.undo().cloned();
        self.pending.order = order;
        if self.undo() != undo_before.as_ref() {
            self.handle_undo_change();
        }
        if was_held != self.is_held() {
            // The order decides which revisions of peers count.
            self.seen_at_peers.clear();
            self.pending.forget_peers();
            self.hold_first_revision();
        }
        if let Some(edit) = self.edit.waiting.take()
            && let Some(load) = self.load_or_wait(edit, BTreeMap::new())
        {
            return Some(load);
        }
        self.return_to_running().or_else(|| self.reconsider_candidate())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{
        POLL, at, careful, commit, conditions, desired, good, look, running, waits,
    };
    use crate::{Config, Seen, UNASKED};
    use rendezvip_manifest::desired::Pool;
    use rendezvip_status::WallTime;
    use rendezvip_types::digest::Digest;
    use rendezvip_types::vip::Vip;

    #[test]
    fn bad_commit_keeps_running_state() {
        let mut source = running();
        let problem = Problem::new(
            Code::InvalidManifests,
            "pools/db.yaml:7:15: error[RV0214]: claimed twice",
        );
        let bad =
            Seen::Revision { revision: commit(2), lineage: Lineage::NONE, parsed: Err(problem) };
        assert!(look(&mut source, bad).is_none());
        assert_eq!((source.running(), source.attempted()), (Some(&commit(1)), Some(&commit(2))));
        insta::assert_snapshot!(conditions(&source).join("\n"), @"
        Ready=False InvalidManifests: main@sha1:0101010101010101010101010101010101010101 runs; main@sha1:0202020202020202020202020202020202020202 is refused: RV0410: pools/db.yaml:7:15: error[RV0214]: claimed twice
        Reconciling=False UpToDate: main@sha1:0101010101010101010101010101010101010101 runs
        Stalled=True InvalidManifests: main@sha1:0202020202020202020202020202020202020202 is refused: RV0410: pools/db.yaml:7:15: error[RV0214]: claimed twice
        ");
        assert!(look(&mut source, Seen::Unchanged).is_none());
        assert!(
            conditions(&source)[2].starts_with("Stalled=True"),
            "an unchanged branch does not make it good"
        );
        assert!(look(&mut source, good(3, "three")).is_some());
        assert!(conditions(&source)[2].starts_with("Stalled=False"));
    }

    /// A failed export empties the repository, and a pipeline commits it.
    #[test]
    fn emptied_repository_keeps_last_good_state() {
        let state = |vips: u8, allow_empty: bool| {
            let mut desired = Desired::clone(&desired(&format!("{vips} {allow_empty}")));
            let vip = |last| Vip::new(std::net::Ipv4Addr::new(10, 0, 0, last).into()).unwrap();
            let pool = Pool { addresses: (1..=vips).map(vip).collect(), ..Pool::default() };
            desired.pools.insert("web".parse().unwrap(), pool);
            desired.cluster.allow_empty = allow_empty;
            desired
        };
        let seen = |n: u8, vips: u8, allow_empty: bool| {
            let parsed = Ok(Arc::new(state(vips, allow_empty)));
            Seen::Revision { revision: commit(n), lineage: Lineage::NONE, parsed }
        };
        let mut source = Source::new(Config::git(POLL), 7, None, at(0));
        assert!(
            look(&mut source, seen(1, 0, false)).is_some(),
            "a cluster may begin without a VIP"
        );
        assert!(look(&mut source, seen(2, 6, false)).is_some());
        assert!(look(&mut source, seen(3, 0, false)).is_none());
        assert_eq!(source.loaded().map(|(revision, _)| revision), Some(&commit(2)));
        let problem = source.problem().unwrap().to_string();
        insta::assert_snapshot!(problem, @"RV0410: error[RV0218]: no VIP is declared, and 6 VIPs would be taken away; bring the pools back; if the cluster is to have no VIP, set `spec.allowEmpty: true` in the Cluster");

        // The same after a restart, when all that is known comes from the disk.
        let six = state(6, false);
        let mut restarted = Source::new(Config::git(POLL), 7, Some((commit(2), &six)), at(0));
        assert!(look(&mut restarted, seen(3, 0, false)).is_none());

        assert!(look(&mut source, seen(4, 0, true)).is_some(), "it is meant");
        assert_eq!(source.problem(), None);
        assert!(look(&mut source, seen(5, 0, false)).is_some(), "nothing is lost any more");
    }

    /// Staging's report about the content that it runs.
    fn proof(calm_seconds: u64) -> Seen {
        let soak = rendezvip_status::rollout::Soak {
            since: WallTime::default(),
            ready_since: None,
            calm_seconds,
            problem: None,
        };
        let proof = Proof::Runs(rendezvip_status::rollout::Proven { revision: commit(2), soak });
        Seen::Proofs([(ClusterName::new("staging").unwrap(), proof)].into())
    }

    #[test]
    fn commit_waits_for_another_cluster() {
        let mut source = running();
        assert!(look(&mut source, careful(2, "two")).is_none());
        let now = source.next_deadline();
        let attempt = source.poll(now).unwrap();
        assert_eq!(
            (attempt.known, !attempt.after.is_empty()),
            (commit(2).commit(), true),
            "it asks at once"
        );
        assert!(source.observe(now, attempt.id, proof(600)).is_none());
        assert!(source.next_deadline() > now, "and then with patience");
        assert_eq!((source.loaded().unwrap().0.clone(), source.problem()), (commit(1), None));
        insta::assert_snapshot!(conditions(&source).join("\n"), @"
        Ready=True Running: main@sha1:0101010101010101010101010101010101010101 runs
        Reconciling=False RolloutWaits: main@sha1:0101010101010101010101010101010101010101 runs; main@sha1:0202020202020202020202020202020202020202 waits for staging: 30 min without an incident from 1970-01-01T00:00:00Z on
        Stalled=False NotStalled: nothing is refused
        ");
        assert_eq!(look(&mut source, proof(1_800)).unwrap().revision, commit(2));
        assert_eq!((waits(&source), source.loaded().unwrap().0.clone()), (None, commit(2)));
    }

    /// Two commits in a row are one request, and an urgent one does not wait.
    #[test]
    fn latest_commit_decides_about_the_wait() {
        let mut source = running();
        look(&mut source, careful(2, "two"));
        assert!(look(&mut source, careful(3, "three")).is_none());
        assert_eq!(source.rollout().unwrap().waiting.unwrap().revision, commit(3));
        assert_eq!(look(&mut source, good(4, "four")).unwrap().revision, commit(4));
        assert_eq!(waits(&source), None);
    }

    /// All nodes of a site restart while a commit waits: each has the last one on its disk.
    #[test]
    fn restarted_node_keeps_the_last_commit() {
        let last = desired("one");
        let mut source = Source::new(Config::git(POLL), 7, Some((commit(1), &*last)), at(0));
        assert!(look(&mut source, careful(2, "two")).is_none());
        assert_eq!((source.reported(), waits(&source).is_some()), (Some(&commit(1)), true));
    }

    #[test]
    fn operator_holds_and_passes() {
        let mut source = running();
        assert!(source.order(Some(Order::Hold(String::new()))).is_none());
        assert!(look(&mut source, good(2, "two")).is_none());
        assert!(waits(&source).unwrap().starts_with("is held until"));
        let late = [(&commit(2), Digest::of(b"two"))];
        assert!(
            source.handle_peer_revisions(at(9), late.into_iter()).is_none(),
            "the peer was off, and does not know of the order"
        );
        assert_eq!(source.order(Some(Order::Pass(commit(2)))).unwrap().revision, commit(2));
        assert!(
            look(&mut source, careful(3, "three")).is_none(),
            "the order was about the other one"
        );
        let mut directory =
            Source::new(Config::directory(), 7, Some((commit(1), &*desired("one"))), at(0));
        assert!(directory.observe(at(1), UNASKED, careful(2, "two")).is_none());
        assert!(waits(&directory).unwrap().ends_with("this node reads a directory"));
    }
}
