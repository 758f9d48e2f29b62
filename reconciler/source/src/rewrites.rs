//! Handles a branch that was reset or rewritten. The node follows it only once an operator has
//! accepted the new history, on this node or on a peer.

use std::time::Duration;

use super::problem::{Code, Problem};
use super::{Load, Source};
use rendezvip_types::revision::Revision;
use rendezvip_types::time::Instant;

/// How long a server may show an older commit. Forges keep several copies of a repository, and some
/// lag behind for seconds.
const REPLICA_LAG: Duration = Duration::from_secs(300);

/// Marks the hash of a rewritten history that a node already runs, in its report to peers.
pub const IN_FORCE: char = '~';

/// Maximum number of accepted histories that did not run yet.
const ACCEPTED: usize = 8;

impl Source {
    /// Handles a server that shows an older revision than the running one. A replica may lag. If it
    /// does not catch up, the branch was reset.
    pub(super) fn handle_older(&mut self, now: Instant, revision: Revision) {
        let runs = self.running().map_or_else(String::new, Revision::short);
        let shown = format!(
            "the server shows {}, which is older than {runs}, which runs",
            revision.short()
        );
        if now.since(*self.older_since.get_or_insert(now)) < REPLICA_LAG {
            self.failed(now, Problem::new(Code::OlderCommit, shown));
            return;
        }
        self.succeeded(now);
        let message = format!(
            "{shown}: push the newer commits again, or run `rendezvip reconcile --accept-history {}` on a node to undo them",
            &revision.hex()[..12]
        );
        self.attempted = Some(revision);
        self.refusal = Some(Problem::new(Code::OlderCommit, message));
    }

    /// Returns to the running revision if the loaded one may belong to a rewritten history. The
    /// node would otherwise activate that history once its peers are gone.
    pub(super) fn unload_unchecked(&mut self) -> Option<Load> {
        if !self.pending.has_unchecked_lineage {
            return None;
        }
        self.pending.has_unchecked_lineage = false;
        let running = self.activated.clone()?;
        Some(self.accept(running))
    }

    /// An operator, here or at a peer, accepts a rewritten branch whose head is `revision` or
    /// descends from it. `revision` is a hash, its first digits, or a label with either.
    pub fn accept_history(&mut self, now: Instant, revision: &str) -> Result<(), Problem> {
        let label = revision.strip_prefix(IN_FORCE).unwrap_or(revision);
        let hash = label.rsplit_once('@').map_or(label, |(_, hash)| hash);
        let hash = hash.strip_prefix("sha1:").unwrap_or(hash).to_ascii_lowercase();
        if !(7..=40).contains(&hash.len()) || !hash.bytes().all(|b| b.is_ascii_hexdigit()) {
            let message = format!(
                "`{revision}` is not a commit: give at least the first 7 digits of its hash"
            );
            return Err(Problem::new(Code::Unsupported, message));
        }
        let accepted =
            if revision.starts_with(IN_FORCE) { format!("{IN_FORCE}{hash}") } else { hash };
        self.accepted.retain(|known| *known != accepted);
        self.accepted.push_back(accepted);
        if self.accepted.len() > ACCEPTED {
            self.accepted.pop_front();
        }
        self.reconcile(now);
        Ok(())
    }

    /// The accepted history to report to peers: the latest that did not run yet, or else the latest
    /// that did, as a peer may have missed it.
    pub fn accepted(&self) -> Option<String> {
        if let Some(latest) = self.accepted.back() {
            return Some(latest.clone());
        }
        self.rewritten_to.as_ref().map(|revision| format!("{IN_FORCE}{}", revision.hex()))
    }

    /// Whether this history is already accepted here. `reported` has the form of
    /// [`Self::accepted`].
    pub fn accepts(&self, reported: &str) -> bool {
        self.accepted.iter().any(|known| known == reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seen;
    use crate::fixture::{at, commit, conditions, good, look, rewritten, running};
    use rendezvip_types::digest::Digest;

    /// The attempt after the acceptance reads the revision of a peer, which belongs to the new
    /// history too.
    #[test]
    fn accepted_history_is_read_at_once() {
        let mut source = running();
        assert!(look(&mut source, rewritten(9, false)).is_none());
        source.handle_peer_revisions(at(20), [(&commit(8), Digest::of(b"eight"))].into_iter());
        source.accept_history(at(20), "0909090909").unwrap();
        let attempt = source.poll(at(20)).unwrap();
        assert_eq!(attempt.at, commit(8).commit());
        assert!(source.observe(at(20), attempt.id, rewritten(8, false)).is_none());
        assert_eq!(source.poll(at(20)).map(|attempt| attempt.at), Some(None));
    }

    #[test]
    fn rewritten_history_needs_manual_acceptance() {
        let mut source = running();
        assert!(look(&mut source, rewritten(9, false)).is_none());
        assert!(conditions(&source)[2].contains("RV0402"), "{:?}", conditions(&source));
        assert!(conditions(&source)[2].contains("reconcile --accept-history 090909090909"));
        assert!(source.accept_history(at(20), "0909").is_err(), "too short to be sure");
        source.accept_history(at(20), "main@sha1:0909090909").unwrap();
        let attempt = source.poll(at(20)).expect("at once");
        assert_eq!((attempt.known, attempt.accepted), (None, vec!["0909090909".to_owned()]));
        let load = source.observe(at(20), attempt.id, rewritten(9, true)).unwrap();
        assert!(load.by_hand);
        assert_eq!(source.accepted().as_deref(), Some("0909090909"), "peers need it until it runs");
        source.activated(Digest::of(b"rewritten"));
        let settled = format!("~{}", "09".repeat(20));
        assert_eq!(source.accepted(), Some(settled.clone()), "a peer may have been off meanwhile");
        assert_eq!(
            source.poll(source.next_deadline()).unwrap().accepted,
            [""; 0],
            "it binds nobody here"
        );
        let mut peer = running();
        assert!(look(&mut peer, rewritten(9, false)).is_none());
        peer.accept_history(at(20), &settled).unwrap();
        assert!(peer.accepts(&settled));
        assert_eq!(peer.poll(at(20)).unwrap().accepted, [settled]);
        assert!(conditions(&source)[0].contains("accepted by hand"), "{:?}", conditions(&source));
    }

    /// A forge keeps several copies of a repository. Who accepted the older commit as a rewritten
    /// history lost the newest VIP.
    #[test]
    fn late_replica_is_no_rewrite() {
        let older = || Seen::Older(commit(1));
        let mut source = running();
        assert!(look(&mut source, good(2, "two")).is_some());
        source.activated(Digest::of(b"two"));
        let since = source.next_deadline();
        assert!(look(&mut source, older()).is_none());
        insta::assert_snapshot!(conditions(&source).join("\n"), @"
        Ready=True Running: main@sha1:0202020202020202020202020202020202020202 runs
        Reconciling=True OlderCommit: RV0415: the server shows main@sha1:010101010101, which is older than main@sha1:020202020202, which runs; it is tried again
        Stalled=False NotStalled: nothing is refused
        ");
        assert!(source.next_deadline() <= since + Duration::from_secs(1), "it is asked again soon");
        look(&mut source, Seen::Unchanged);
        assert!(
            conditions(&source)[1].starts_with("Reconciling=False"),
            "{:?}",
            conditions(&source)
        );

        // An operator reset the branch, so no replica catches up.
        let since = source.next_deadline();
        while source.next_deadline() < since + REPLICA_LAG {
            look(&mut source, older());
            assert!(
                conditions(&source)[2].starts_with("Stalled=False"),
                "{:?}",
                conditions(&source)
            );
        }
        look(&mut source, older());
        insta::assert_snapshot!(conditions(&source)[2], @"Stalled=True OlderCommit: main@sha1:0101010101010101010101010101010101010101 is refused: RV0415: the server shows main@sha1:010101010101, which is older than main@sha1:020202020202, which runs: push the newer commits again, or run `rendezvip reconcile --accept-history 010101010101` on a node to undo them");
        source.accept_history(source.next_deadline(), "0101010").unwrap();
        assert_eq!(
            source.poll(source.next_deadline()).unwrap().known,
            None,
            "a person may still want it"
        );
    }

    /// The first acceptance may be a typo. Peers that heard of the second must not stay with the
    /// first.
    #[test]
    fn later_acceptance_does_not_replace_earlier() {
        let mut source = running();
        assert!(look(&mut source, rewritten(9, false)).is_none());
        source.accept_history(at(20), "deadbeef").unwrap();
        source.accept_history(at(20), "0909090").unwrap();
        assert_eq!(source.accepted().as_deref(), Some("0909090"), "the last one is reported");
        assert!(
            source.accepts("deadbeef") && source.accepts("0909090") && !source.accepts("0808080")
        );
        assert_eq!(source.poll(at(20)).unwrap().accepted, ["deadbeef", "0909090"]);
        for n in 0..100 {
            source.accept_history(at(20), &format!("{n:07}")).unwrap();
        }
        assert!(source.accepts("0000099") && !source.accepts("0909090"), "as many as are kept");
    }

    /// An acceptance that arrives during a fetch counts for the next one. One that was not needed
    /// must not allow a later rewrite.
    #[test]
    fn acceptance_lasts_until_next_activation() {
        let mut source = running();
        assert!(look(&mut source, rewritten(9, false)).is_none());
        source.reconcile(at(20));
        let attempt = source.poll(at(20)).unwrap();
        source.accept_history(at(20), "0909090").unwrap();
        assert!(source.observe(at(21), attempt.id, rewritten(9, false)).is_none());
        let attempt = source.poll(at(21)).expect("at once");
        assert_eq!((attempt.known, attempt.accepted.len()), (None, 1));
        assert!(source.observe(at(22), attempt.id, rewritten(9, true)).is_some());

        let mut source = running();
        source.accept_history(at(20), "0101010").unwrap();
        assert!(look(&mut source, good(2, "two")).is_some());
        source.activated(Digest::of(b"two"));
        assert_eq!(source.accepted(), None);
    }
}
