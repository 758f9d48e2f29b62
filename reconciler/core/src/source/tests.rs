//! The rules of a source, tried with scripted observations.

use std::collections::BTreeMap;

use super::*;
use crate::manifest::desired::{Cluster, Failover, Node, PlacementMode, Pool};
use crate::name::ClusterName;
use crate::vip::Vip;

const POLL: Duration = Duration::from_secs(15);

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

fn commit(n: u8) -> Revision {
    Revision::git("main", CommitHash([n; 20]))
}

fn desired(content: &str) -> Arc<Desired> {
    let failover = Failover::default();
    let name = ClusterName::new("lab").unwrap();
    let cluster = Cluster {
        name,
        placement: PlacementMode::Balanced,
        failover,
        tie_breaker: Default::default(),
        allow_empty: false,
        rollout: Default::default(),
    };
    let digest = Digest::of(content.as_bytes());
    Arc::new(Desired { cluster, nodes: BTreeMap::new(), pools: BTreeMap::new(), digest, incomplete_digest: None })
}

fn good(n: u8, content: &str) -> Seen {
    Seen::Revision { revision: commit(n), lineage: Lineage::NONE, parsed: Ok(desired(content)) }
}

fn rewritten(n: u8, accepted: bool) -> Seen {
    let lineage = Lineage { activated: false, accepted };
    Seen::Revision { revision: commit(n), lineage, parsed: Ok(desired("rewritten")) }
}

fn failed() -> Seen {
    Seen::Failed(Problem::new(Code::FetchFailed, "connection refused"))
}

/// A source that runs commit 1.
fn running() -> Source {
    let mut source = Source::new(Config::git(POLL), 7, None, at(0));
    let attempt = source.poll(at(0)).unwrap();
    assert!(source.observe(at(0), attempt.id, good(1, "one")).is_some());
    assert_eq!(source.activated(Digest::of(b"one")), Some(commit(1)));
    source
}

/// Makes the next attempt, with this result.
fn look(source: &mut Source, seen: Seen) -> Option<Load> {
    let now = source.next_deadline();
    let attempt = source.poll(now).expect("due");
    source.observe(now, attempt.id, seen)
}

fn conditions(source: &Source) -> Vec<String> {
    let line = |c: &Condition| format!("{:?}={} {}: {}", c.kind, c.status, c.reason, c.message);
    source.conditions(WallTime::default()).iter().map(line).collect()
}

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

#[test]
fn bad_commit_keeps_running_state() {
    let mut source = running();
    let problem = Problem::new(Code::InvalidManifests, "pools/db.yaml:7:15: error[RV0214]: claimed twice");
    let bad = Seen::Revision { revision: commit(2), lineage: Lineage::NONE, parsed: Err(problem) };
    assert!(look(&mut source, bad).is_none());
    assert_eq!((source.running(), source.attempted()), (Some(&commit(1)), Some(&commit(2))));
    insta::assert_snapshot!(conditions(&source).join("\n"), @"
    Ready=False InvalidManifests: main@sha1:0101010101010101010101010101010101010101 runs; main@sha1:0202020202020202020202020202020202020202 is refused: RV0410: pools/db.yaml:7:15: error[RV0214]: claimed twice
    Reconciling=False UpToDate: main@sha1:0101010101010101010101010101010101010101 runs
    Stalled=True InvalidManifests: main@sha1:0202020202020202020202020202020202020202 is refused: RV0410: pools/db.yaml:7:15: error[RV0214]: claimed twice
    ");
    assert!(look(&mut source, Seen::Unchanged).is_none());
    assert!(conditions(&source)[2].starts_with("Stalled=True"), "an unchanged branch does not make it good");
    assert!(look(&mut source, good(3, "three")).is_some());
    assert!(conditions(&source)[2].starts_with("Stalled=False"));
}

/// The files that say who may sign belong to the node and may change while the branch stands still.
#[test]
fn unsigned_commit_is_checked_again() {
    let mut source = running();
    let unsigned = || {
        let problem = Problem::new(Code::NotVerified, "commit 020202020202 is not trusted: it is not signed");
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

/// The newest commit passes while an attempt reads the earlier one of a peer.
#[test]
fn late_revision_of_a_peer_is_dropped() {
    let mut source = running();
    let mut held = Desired::clone(&desired("three"));
    held.cluster.rollout.hold = true;
    let seen = Seen::Revision { revision: commit(3), lineage: Lineage::NONE, parsed: Ok(Arc::new(held)) };
    assert!(look(&mut source, seen).is_none());
    source.peers_name(at(20), [(&commit(2), Digest::of(b"two"))].into_iter());
    let attempt = source.poll(at(20)).unwrap();
    assert_eq!(attempt.at, commit(2).commit());
    assert!(source.order(Some(Order::Pass(commit(3)))).is_some());
    assert!(source.observe(at(20), attempt.id, good(2, "two")).is_none());
    assert_eq!(source.loaded().map(|(revision, _)| revision), Some(&commit(3)));
}

/// The attempt after the acceptance reads the revision of a peer, which belongs to the new history too.
#[test]
fn accepted_history_is_read_at_once() {
    let mut source = running();
    assert!(look(&mut source, rewritten(9, false)).is_none());
    source.peers_name(at(20), [(&commit(8), Digest::of(b"eight"))].into_iter());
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
    assert_eq!(source.poll(source.next_deadline()).unwrap().accepted, [""; 0], "it binds nobody here");
    let mut peer = running();
    assert!(look(&mut peer, rewritten(9, false)).is_none());
    peer.accept_history(at(20), &settled).unwrap();
    assert!(peer.accepts(&settled));
    assert_eq!(peer.poll(at(20)).unwrap().accepted, [settled]);
    assert!(conditions(&source)[0].contains("accepted by hand"), "{:?}", conditions(&source));
}

/// A forge keeps several copies of a repository. Who accepted the older commit as a rewritten history lost the newest VIP.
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
    assert!(conditions(&source)[1].starts_with("Reconciling=False"), "{:?}", conditions(&source));

    // Somebody reset the branch: no copy catches up.
    let since = source.next_deadline();
    while source.next_deadline() < since + REPLICA_LAG {
        look(&mut source, older());
        assert!(conditions(&source)[2].starts_with("Stalled=False"), "{:?}", conditions(&source));
    }
    look(&mut source, older());
    insta::assert_snapshot!(conditions(&source)[2], @"Stalled=True OlderCommit: main@sha1:0101010101010101010101010101010101010101 is refused: RV0415: the server shows main@sha1:010101010101, which is older than main@sha1:020202020202, which runs: push the newer commits again, or run `rendezvip reconcile --accept-history 010101010101` on a node to undo them");
    source.accept_history(source.next_deadline(), "0101010").unwrap();
    assert_eq!(source.poll(source.next_deadline()).unwrap().known, None, "a person may still want it");
}

/// The first acceptance may be a typo. Peers that heard of the second must not stay with the first.
#[test]
fn later_acceptance_does_not_replace_earlier() {
    let mut source = running();
    assert!(look(&mut source, rewritten(9, false)).is_none());
    source.accept_history(at(20), "deadbeef").unwrap();
    source.accept_history(at(20), "0909090").unwrap();
    assert_eq!(source.accepted().as_deref(), Some("0909090"), "the last one is reported");
    assert!(source.accepts("deadbeef") && source.accepts("0909090") && !source.accepts("0808080"));
    assert_eq!(source.poll(at(20)).unwrap().accepted, ["deadbeef", "0909090"]);
    (0..100).for_each(|n| source.accept_history(at(20), &format!("{n:07}")).unwrap());
    assert!(source.accepts("0000099") && !source.accepts("0909090"), "as many as are kept");
}

/// An acceptance that arrives during a fetch counts for the next one. One that was not needed must not allow a later rewrite.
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

#[test]
fn fetched_but_inactive_revision_binds_nobody() {
    let mut source = running();
    assert!(look(&mut source, good(2, "two")).is_some());
    let attempt = source.poll(source.next_deadline()).unwrap();
    assert_eq!(attempt.activated, commit(1).commit());
    assert!(source.observe(at(40), attempt.id, good(3, "other")).is_some());
}

#[test]
fn revision_with_two_digests_is_refused() {
    let mut source = running();
    assert!(look(&mut source, good(1, "not the same")).is_none());
    assert!(conditions(&source)[2].starts_with("Stalled=True DigestMismatch"), "{:?}", conditions(&source));
    let mut source = running();
    peer_names(&mut source, at(1), 1, "not the same");
    assert!(
        conditions(&source)[2].starts_with("Stalled=False"),
        "its record may be half new: {:?}",
        conditions(&source)
    );
    peer_names(&mut source, at(2), 1, "not the same");
    assert!(conditions(&source)[2].starts_with("Stalled=True DigestMismatch"), "{:?}", conditions(&source));
    peer_names(&mut source, at(3), 1, "one");
    assert!(conditions(&source)[2].starts_with("Stalled=False"), "the peer was set right: {:?}", conditions(&source));
}

fn peer_names(source: &mut Source, now: Instant, number: u8, digest: &str) {
    source.peers_name(now, [(&commit(number), Digest::of(digest.as_bytes()))].into_iter());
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

#[test]
fn unanswered_attempt_is_dropped_in_the_end() {
    let mut source = running();
    let start = source.next_deadline();
    let attempt = source.poll(start).unwrap();
    let end = start + Duration::from_secs(3660);
    assert_eq!(source.next_deadline(), end);
    assert!(source.poll(end).is_none());
    assert_eq!(
        conditions(&source)[1],
        "Reconciling=True TimedOut: RV0404: the source did not answer within 3660 s; it is tried again"
    );
    assert!(source.observe(end, attempt.id, good(2, "two")).is_none());
    assert_eq!(source.attempted(), Some(&commit(1)));
}

#[test]
fn failures_back_off_up_to_15_s() {
    let waits = |seed| {
        let mut source = Source::new(Config::git(POLL), seed, None, at(0));
        (0..8)
            .map(|_| {
                let now = source.next_deadline();
                let attempt = source.poll(now).unwrap();
                source.observe(now, attempt.id, failed());
                source.next_deadline() - now
            })
            .collect::<Vec<_>>()
    };
    let some = waits(1);
    for (n, wait) in some.iter().enumerate() {
        let most = Duration::from_secs((1 << n).min(15));
        assert!(*wait <= most && *wait >= most / 2, "{n}: {wait:?}");
    }
    assert_ne!(some, waits(2), "two nodes do not come back together");
}

#[test]
fn recovered_server_clears_the_problem() {
    let mut source = running();
    look(&mut source, failed());
    assert!(conditions(&source)[1].starts_with("Reconciling=True FetchFailed: RV0401: connection refused"));
    assert!(conditions(&source)[0].starts_with("Ready=True"), "what runs goes on");
    look(&mut source, Seen::Unchanged);
    assert!(conditions(&source)[1].starts_with("Reconciling=False"));
}

#[test]
fn directory_is_never_polled() {
    let mut source = Source::new(Config::directory(), 1, None, at(0));
    assert_eq!((source.next_deadline(), source.poll(at(100)).is_none()), (Instant::NEVER, true));
    let revision = Revision::Directory(Digest::of(b"one"));
    let seen = Seen::Revision { revision, lineage: Lineage::NONE, parsed: Ok(desired("one")) };
    assert!(source.observe(at(1), UNASKED, seen).is_some());
    assert!(source.observe(at(2), UNASKED, failed()).is_none());
    assert_eq!(source.next_deadline(), Instant::NEVER);
    source.reconcile(at(3));
    assert_eq!(source.next_deadline(), Instant::NEVER);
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
    assert!(look(&mut source, seen(1, 0, false)).is_some(), "a cluster may begin without a VIP");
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

/// GitLab refuses more than 600 fetches a minute over ssh.
#[test]
fn large_cluster_fetches_less_often() {
    let per_minute = |nodes: usize| {
        let address = "10.99.0.10:7847".parse().unwrap();
        let node = Node::at(address);
        let node = |number| (NodeName::new(&format!("edge-{number}")).unwrap(), node.clone());
        let mut large = Desired::clone(&desired("one"));
        large.nodes = (0..nodes).map(node).collect();
        let mut source = Source::new(Config::git(POLL), 7, Some((commit(1), &large)), at(0));
        (0..100).for_each(|_| drop(look(&mut source, Seen::Unchanged)));
        let interval = source.next_deadline().since(at(0)).as_secs_f64() / 100.0;
        (nodes as f64 * 60.0 / interval) as u64
    };
    assert!((10..15).contains(&per_minute(3)), "{}", per_minute(3));
    for nodes in [41, 140, 450] {
        assert!((140..170).contains(&per_minute(nodes)), "{nodes} nodes: {}", per_minute(nodes));
    }
}

/// A valid commit that follows `staging`.
fn careful(n: u8, content: &str) -> Seen {
    let mut desired = Desired::clone(&desired(content));
    desired.cluster.rollout.after = vec![ClusterName::new("staging").unwrap()];
    Seen::Revision { revision: commit(n), lineage: Lineage::NONE, parsed: Ok(Arc::new(desired)) }
}

/// Staging's report about the content that it runs.
fn proof(calm_seconds: u64) -> Seen {
    let soak = status::rollout::Soak { since: WallTime::default(), ready_since: None, calm_seconds, problem: None };
    let proof = Proof::Runs(status::rollout::Proven { revision: commit(2), soak });
    Seen::Proofs([(ClusterName::new("staging").unwrap(), proof)].into())
}

fn waits(source: &Source) -> Option<String> {
    source.rollout()?.sentence(None)
}

#[test]
fn commit_waits_for_another_cluster() {
    let mut source = running();
    assert!(look(&mut source, careful(2, "two")).is_none());
    let now = source.next_deadline();
    let attempt = source.poll(now).unwrap();
    assert_eq!((attempt.known, !attempt.after.is_empty()), (commit(2).commit(), true), "it asks at once");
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

/// Two commits in a row are one question, and an urgent one does not wait.
#[test]
fn latest_commit_decides_about_the_wait() {
    let mut source = running();
    look(&mut source, careful(2, "two"));
    assert!(look(&mut source, careful(3, "three")).is_none());
    assert_eq!(source.rollout().unwrap().waiting.unwrap().revision, commit(3));
    assert_eq!(look(&mut source, good(4, "four")).unwrap().revision, commit(4));
    assert_eq!(waits(&source), None);
}

/// The nodes of a cluster go on together, although one of them asked first.
#[test]
fn node_follows_what_a_peer_loaded() {
    let name = |source: &mut Source, n: u8, content: &[u8]| {
        source.peers_name(at(30), [(&commit(n), Digest::of(content))].into_iter())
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

/// All nodes of a site restart while a commit waits: each has the last one on its disk.
#[test]
fn restarted_node_keeps_the_last_commit() {
    let last = desired("one");
    let mut source = Source::new(Config::git(POLL), 7, Some((commit(1), &*last)), at(0));
    assert!(look(&mut source, careful(2, "two")).is_none());
    assert_eq!((source.reported(), waits(&source).is_some()), (Some(&commit(1)), true));
}

/// It joins while a commit waits. It needs some desired state to know its peers, and then takes theirs.
#[test]
fn new_node_takes_the_commit_of_its_peers() {
    let fresh = || {
        let mut source = Source::new(Config::git(POLL), 7, None, at(0));
        assert_eq!(look(&mut source, careful(2, "two")).unwrap().revision, commit(2));
        assert_eq!(source.reported(), None, "the peers must not follow it");
        source
    };
    let mut joins = fresh();
    assert!(joins.peers_name(at(1), [(&commit(1), Digest::of(b"one"))].into_iter()).is_none());
    let attempt = joins.poll(at(1)).unwrap();
    assert_eq!(attempt.at, commit(1).commit());
    assert_eq!(joins.observe(at(1), attempt.id, good(1, "one")).unwrap().revision, commit(1));
    assert_eq!((joins.reported(), waits(&joins).is_some()), (Some(&commit(1)), true));
    // A new cluster has nobody to ask, and serves its VIPs.
    let mut founds = fresh();
    assert!(look(&mut founds, careful(3, "three")).is_some(), "all of them take the newest one");
    assert_eq!(founds.activated(Digest::of(b"three")), Some(commit(3)));
    assert_eq!((founds.reported(), waits(&founds)), (Some(&commit(3)), None));
}

#[test]
fn operator_holds_and_passes() {
    let mut source = running();
    assert!(source.order(Some(Order::Hold(String::new()))).is_none());
    assert!(look(&mut source, good(2, "two")).is_none());
    assert!(waits(&source).unwrap().starts_with("is held until"));
    let late = [(&commit(2), Digest::of(b"two"))];
    assert!(source.peers_name(at(9), late.into_iter()).is_none(), "the peer was off, and does not know of the order");
    assert_eq!(source.order(Some(Order::Pass(commit(2)))).unwrap().revision, commit(2));
    assert!(look(&mut source, careful(3, "three")).is_none(), "the order was about the other one");
    let mut directory = Source::new(Config::directory(), 7, Some((commit(1), &*desired("one"))), at(0));
    assert!(directory.observe(at(1), UNASKED, careful(2, "two")).is_none());
    assert!(waits(&directory).unwrap().ends_with("this node reads a directory"));
}

const CONTENTS: [&str; 4] = ["", "one", "two", "three"];

fn hold() -> Option<Order> {
    Some(Order::Hold(String::new()))
}

/// Peers name commit `named` while the branch is at `tip`, for five fetches. Returns the commits that the node loads.
fn beside_peers(source: &mut Source, named: u8, tip: u8) -> Vec<Revision> {
    let mut loads = Vec::new();
    for _ in 0..5 {
        let peer = (&commit(named), desired(CONTENTS[usize::from(named)]).digest);
        loads.extend(source.peers_name(source.next_deadline(), [peer].into_iter()));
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
        assert_eq!((source.reported(), waiting(&source)), (Some(&commit(1)), Some(commit(tip))));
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
    let pool = Pool { addresses: ["10.0.0.1".parse::<Vip>().unwrap()].into(), ..Pool::default() };
    served.pools.insert("web".parse().unwrap(), pool);
    let mut source = Source::new(Config::git(POLL), 7, Some((commit(1), &served)), at(0));
    assert_eq!(beside_peers(&mut source, 2, 2), []);
    assert!(source.problem().is_some_and(|problem| problem.to_string().contains("RV0218")));
}
