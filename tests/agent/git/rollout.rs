//! Clusters that run a commit one after the other, with the status branch between them.

use rendezvip_source::rollout::Proof;
use rendezvip_source::{Attempt, Seen};
use rendezvip_status::rollout::{Rollout, Soak};
use rendezvip_status::scribe::Written;
use rendezvip_status::{Snapshot, WallTime};
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::CommitHash;

use crate::port::{MANIFESTS, Port, Repository, snapshot};

pub(crate) fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

/// A port of a node in the folder of its cluster.
pub(crate) fn port(repository: &Repository, folder: &str) -> Port {
    let port = Port::with(&repository.bare().display().to_string(), |config| {
        config.source.as_mut().unwrap().path = folder.to_owned();
    });
    port.pull(None, None, None);
    port
}

/// Two clusters, each in a folder of its name.
pub(crate) fn two_sites() -> Repository {
    let repository = Repository::new();
    let files = ["staging", "berlin"].map(|name| {
        (
            format!("{name}/all.yaml"),
            MANIFESTS.replace(
                "{name: lab}",
                &format!("{{name: {name}}}\nspec: {{include: [../common]}}"),
            ),
        )
    });
    let mut files: Vec<(&str, Option<&str>)> =
        files.iter().map(|(path, text)| (path.as_str(), Some(text.as_str()))).collect();
    files.extend([("cluster.yaml", None), ("common/pool.yaml", Some("# shared\n"))]);
    repository.commit(&files);
    repository
}

/// The status of a cluster that runs a commit without an incident for so many seconds.
pub(crate) fn status(name: &str, commit: CommitHash, calm_seconds: u64) -> Snapshot {
    let since = WallTime::from_millis(1_777_896_000_000 - calm_seconds * 1_000);
    let soak = Soak { since, ready_since: None, calm_seconds, problem: None };
    Snapshot {
        cluster: Some(cluster(name)),
        soak: Some(soak),
        ..snapshot(commit, "edge-a", "edge-a")
    }
}

/// The evidence that staging gives to berlin about a commit, while berlin runs another one.
pub(crate) fn proof(berlin: &Port, commit: CommitHash, runs: CommitHash) -> Proof {
    berlin.pull(None, Some(runs), None);
    let after = vec![cluster("staging")];
    let attempt =
        Attempt { id: 7, known: Some(commit), activated: Some(runs), after, ..Attempt::default() };
    match berlin.attempt(attempt) {
        Seen::Proofs(proofs) => proofs[&cluster("staging")].clone(),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn calm(proof: &Proof) -> Option<u64> {
    match proof {
        Proof::Runs(proven) => Some(proven.soak.calm_seconds),
        _ => None,
    }
}

#[test]
fn first_cluster_proves_a_commit_to_the_next() {
    let repository = two_sites();
    let first = repository.head("main");
    let (staging, berlin) = (port(&repository, "staging"), port(&repository, "berlin"));
    let shared = repository.commit(&[("common/pool.yaml", Some("# for both\n"))]);
    assert_eq!(proof(&berlin, shared, first), Proof::Unknown, "nobody has reported yet");

    // berlin says how long it wants to see a commit run, and only then staging reports it.
    staging.pull(None, None, None);
    assert_eq!(staging.write_status(&status("staging", first, 9_999)), Written::Committed);
    assert_eq!(proof(&berlin, shared, first), Proof::Silent);
    let follows = Rollout {
        after: vec![cluster("staging")],
        soak_seconds: 1_800,
        waiting: None,
        undo: None,
        hold: None,
    };
    let waits = Snapshot { rollout: Some(follows), ..status("berlin", first, 0) };
    assert_eq!(berlin.write_status(&waits), Written::Committed);
    assert_eq!(staging.write_status(&status("staging", first, 9_999)), Written::Committed);
    assert!(
        matches!(proof(&berlin, shared, first), Proof::Differs(_)),
        "staging runs the commit before"
    );
    assert_eq!(staging.write_status(&status("staging", shared, 1_799)), Written::Committed);
    assert_eq!(calm(&proof(&berlin, shared, first)), Some(0));
}

/// The soak applies to the content of a commit, not to its hash.
#[test]
fn changes_elsewhere_need_no_proof() {
    let repository = two_sites();
    let first = repository.head("main");
    let berlin = port(&repository, "berlin");
    let own =
        repository.commit(&[("berlin/more.yaml", Some("# more\n")), ("README.md", Some("more\n"))]);
    assert_eq!(proof(&berlin, own, first), Proof::Unchanged, "also without a status branch");
    let staging = repository.commit(&[("staging/more.yaml", Some("# more\n"))]);
    assert_eq!(proof(&berlin, staging, own), Proof::Unknown);
    let back = repository.commit(&[("staging/more.yaml", None)]);
    assert_eq!(
        proof(&berlin, back, own),
        Proof::Unchanged,
        "two commits in a row are one question"
    );
}

#[test]
fn unreadable_status_branch_is_no_proof() {
    let repository = two_sites();
    let first = repository.head("main");
    let shared = repository.commit(&[("common/pool.yaml", Some("# for both\n"))]);
    let berlin = Port::with(&repository.bare().display().to_string(), |config| {
        config.source.as_mut().unwrap().path = "berlin".to_owned();
        config.status = None;
    });
    assert!(
        matches!(proof(&berlin, shared, first), Proof::Unreadable(why) if why.contains("status.git"))
    );
}

/// A cluster loads a commit whole. A change of its own directory would bring the earlier change
/// along, which staging has not proved.
#[test]
fn own_change_waits_behind_a_shared_one() {
    let repository = two_sites();
    let first = repository.head("main");
    let berlin = port(&repository, "berlin");
    repository.commit(&[("common/pool.yaml", Some("# for both\n"))]);
    let urgent = repository.commit(&[("berlin/more.yaml", Some("# urgent\n"))]);
    assert_eq!(proof(&berlin, urgent, first), Proof::Unknown);
    let reverted = repository.commit(&[("common/pool.yaml", Some("# shared\n"))]);
    assert_eq!(proof(&berlin, reverted, first), Proof::Unchanged, "the urgent change alone passes");
}
