//! The commits of a node without a quorum.

use rendezvip_agent::source::git::Outcome;
use rendezvip_agent::source::git::packed_journal::PackedJournal;
use rendezvip_engine::status_writer::Draft;
use rendezvip_status::Snapshot;
use rendezvip_status::lone::{LoneWrite, Observation};
use rendezvip_status::rollout::Rollout;
use rendezvip_status::scribe::Written;
use rendezvip_status::snapshot::MemberState;
use rendezvip_status::voters::Voters;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::revision::CommitHash;

use crate::port::{Port, Repository, names, snapshot};
use crate::rollout::{cluster, port, status, two_sites};

const BRANCH: &str = "rendezvip/status";

/// A node of the cluster `staging` reports that it has both VIPs, and that its peer is dead.
fn report(
    port: &Port,
    commit: CommitHash,
    node: &str,
    others_may_decide: bool,
    is_repeat: bool,
) -> Written {
    let mut snapshot =
        Snapshot { cluster: Some(cluster("staging")), ..snapshot(commit, node, node) };
    for peer in snapshot.members.iter_mut().filter(|member| member.node.as_str() != node) {
        peer.state = MemberState::Dead;
    }
    snapshot.findings.push(Note::new(Reason::ServedAlone, "no quorum").into());
    let sees = Observation::of(&snapshot, false);
    let alone = Some(LoneWrite { sees, others_may_decide, is_repeat, may_be_late: true });
    assert!(port.port.write_status_with(Draft { snapshot, alone }, PackedJournal::default()));
    match port.next() {
        Outcome::StatusWritten(Written::Paced(wait), None) => {
            std::thread::sleep(wait);
            report(port, commit, node, others_may_decide, is_repeat)
        }
        Outcome::StatusWritten(written, None) => written,
        other => panic!("{other:?}"),
    }
}

/// A branch on which `staging` has recorded these voters, and a soak for which `berlin` waits.
/// Also returns a port of `staging`, and a later commit.
fn soaking(voters: &[&str]) -> (Repository, Port, CommitHash) {
    let repository = two_sites();
    let first = repository.head("main");
    let after = vec![cluster("staging")];
    let rollout = Some(Rollout { after, soak_seconds: 60, waiting: None, undo: None, hold: None });
    port(&repository, "berlin").write_status(&Snapshot { rollout, ..status("berlin", first, 0) });
    let later = repository.commit(&[("staging/notes.txt", Some("later"))]);
    let staging = port(&repository, "staging");
    let settled_voters = Some(Voters { configuration: 6, voters: names(voters) });
    staging.write_status(&Snapshot { settled_voters, ..status("staging", first, 99) });
    (repository, staging, later)
}

#[test]
fn split_pair_keeps_voters_and_soak() {
    let (repository, staging, later) = soaking(&["edge-a", "edge-b"]);
    let read = |file: &str| repository.ask(&["show", &format!("{BRANCH}:staging/status/{file}")]);
    let decisions = ["cluster.yaml", "rollout.yaml"].map(read);
    // In the second round, edge-a confirms its claim.
    for (is_repeat, expected) in [
        (false, [Written::Committed, Written::Committed]),
        (true, [Written::Committed, Written::Unchanged]),
        (true, [Written::Unchanged, Written::Unchanged]),
    ] {
        let written =
            ["edge-a", "edge-b"].map(|node| report(&staging, later, node, false, is_repeat));
        assert_eq!(written, expected);
    }
    assert_eq!(["cluster.yaml", "rollout.yaml"].map(read), decisions);
    assert!(read("pools/web.yaml").concat().contains("actual: edge-b"));
}

/// In the second case, edge-b has missed that an operator formed the cluster without it.
#[test]
fn minority_changes_only_report_and_pages() {
    for (voters, others_may_decide) in [(&["edge-a", "edge-b"][..], true), (&["edge-a"], false)] {
        let (repository, staging, later) = soaking(voters);
        let before = repository.head(BRANCH).to_string();
        assert_eq!(report(&staging, later, "edge-b", others_may_decide, false), Written::Committed);
        let mut changed = repository.ask(&["diff", "--name-only", &before, BRANCH]);
        changed.retain(|path| !path.ends_with("README.md"));
        assert_eq!(changed, ["staging/status/SUMMARY.md", "staging/status/alone/edge-b.yaml"]);
        assert_eq!(repository.ask(&["log", "-1", "--format=%P", BRANCH]), [before]);
    }
}
