//! Nodes that sign the status branch believe only each other there, and sign nothing that somebody
//! else put there.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use rendezvip_agent::source::git::GitConfig;
use rendezvip_manifest::agent_file::{GitStatus, StatusTarget};
use rendezvip_source::rollout::Proof;
use rendezvip_status::Snapshot;
use rendezvip_status::rollout::Rollout;
use rendezvip_status::scribe::Written;
use rendezvip_status::voters::Voters;
use rendezvip_types::revision::CommitHash;
use rendezvip_wire::key::Key;

use crate::needs;
use crate::port::{Port, Repository, git, names, snapshot};
use crate::rollout::{calm, cluster, proof, status, two_sites};
use crate::signed::{allow, key, repository_with_keys};

const BRANCH: &str = "rendezvip/status";

fn settings(config: &mut GitConfig) -> &mut GitStatus {
    let Some(StatusTarget::Git(status)) = &mut config.status else { panic!("a branch") };
    status
}

/// A node that signs with the key of this name. Without a gossip key its commits have no seal, like
/// those of released builds.
fn node(repository: &Repository, signer: &str, change: impl FnOnce(&mut GitConfig)) -> Port {
    let port = Port::with(&repository.bare().display().to_string(), |config| {
        settings(config).signing_key_file = Some(repository.dir.path().join(signer));
        change(config);
    });
    port.pull(None, None, None);
    port
}

fn in_folder(folder: &str) -> impl FnOnce(&mut GitConfig) {
    move |config| config.source.as_mut().unwrap().path = folder.to_owned()
}

/// Adds a commit to the status branch with the message of the last one. `options` are those of git.
fn edit(repository: &Repository, files: &[(&str, &str)], options: &[&str]) {
    let work = repository.work();
    git(&work, &["fetch", "-q", "origin"]);
    git(&work, &["checkout", "-q", "--detach", &format!("origin/{BRANCH}")]);
    for (path, text) in files {
        fs::create_dir_all(work.join(path).parent().unwrap()).unwrap();
        fs::write(work.join(path), text).unwrap();
    }
    git(&work, &["add", "-A"]);
    git(&work, &[options, &["commit", "-q", "--allow-empty", "-C", "HEAD"]].concat());
    git(&work, &["push", "-q", "origin", &format!("HEAD:{BRANCH}")]);
    git(&work, &["checkout", "-q", "main"]);
}

fn read(repository: &Repository, path: &str) -> String {
    repository.ask(&["show", &format!("{BRANCH}:{path}")]).join("\n") + "\n"
}

fn with_voters(commit: CommitHash, owner: &str) -> Snapshot {
    let voters = Voters { configuration: 6, voters: names(&["edge-a"]) };
    Snapshot { settled_voters: Some(voters), ..snapshot(commit, "edge-a", owner) }
}

/// One commit is unsigned, and one has the signature of an unknown key. Both copy the trailers of a
/// node, with its seal.
#[test]
fn edited_voters_do_not_count() {
    let Some(repository) = repository_with_keys(&["a", "b", "other"]) else { return };
    let main = repository.head("main");
    let gossip = repository.dir.path().join("gossip.key");
    fs::write(&gossip, Key::new([7; 32]).line()).unwrap();
    fs::set_permissions(&gossip, fs::Permissions::from_mode(0o600)).unwrap();
    let peer = |signer| node(&repository, signer, |config| config.gossip_key_file = gossip.clone());
    let (a, b) = (peer("a"), peer("b"));
    assert_eq!(a.write_status(&with_voters(main, "edge-a")), Written::Committed);
    let recorded = read(&repository, "status/cluster.yaml");
    assert_eq!(
        b.read_voters().as_ref(),
        Some(&recorded),
        "the seal counts, although b does not know the key of a"
    );
    assert_eq!(b.write_status(&with_voters(main, "edge-a")), Written::Unchanged);

    let wrong = recorded.replace(": 6", ": 8000").replace("edge-a", "nobody");
    edit(
        &repository,
        &[("status/cluster.yaml", &wrong), ("status/history/2020-01-01.jsonl", "{}\n")],
        &[],
    );
    assert_eq!(b.read_voters().as_ref(), Some(&recorded));
    let other = format!("user.signingkey={}", repository.dir.path().join("other").display());
    edit(&repository, &[], &["-c", "gpg.format=ssh", "-c", &other, "-c", "commit.gpgsign=true"]);
    assert_eq!(peer("b").read_voters().as_ref(), Some(&recorded), "also with an empty disk");

    assert_eq!(b.write_status(&with_voters(main, "edge-a")), Written::Committed);
    assert!(repository.ask(&["diff", "--name-only", &format!("{BRANCH}~3"), BRANCH]).is_empty());
}

/// Signing begins on a branch that has the present status already.
#[test]
fn unsigned_status_is_signed_once() {
    let Some(repository) = repository_with_keys(&["a"]) else { return };
    let status = with_voters(repository.head("main"), "edge-a");
    let unsigned = node(&repository, "a", |config| settings(config).signing_key_file = None);
    assert_eq!(unsigned.write_status(&status), Written::Committed);
    let signing = node(&repository, "a", |_| {});
    assert_eq!(signing.read_voters(), None);
    assert_eq!(
        [signing.write_status(&status), signing.write_status(&status)],
        [Written::Committed, Written::Unchanged]
    );
    assert!(signing.read_voters().is_some());
}

/// Berlin waits for staging, which has run `shared` for 5 s. Returns the status of Berlin, its
/// commit, and `shared`.
fn soak(
    repository: &Repository,
    staging: &Port,
    berlin: &Port,
) -> (Snapshot, CommitHash, CommitHash) {
    let first = repository.head("main");
    let follows = Rollout {
        after: vec![cluster("staging")],
        soak_seconds: 86_400,
        waiting: None,
        undo: None,
        hold: None,
    };
    let waits = Snapshot { rollout: Some(follows), ..status("berlin", first, 0) };
    assert_eq!(berlin.write_status(&waits), Written::Committed);
    let shared = repository.commit(&[("common/pool.yaml", Some("# for both\n"))]);
    staging.pull(None, None, None);
    assert_eq!(staging.write_status(&status("staging", shared, 5)), Written::Committed);
    berlin.pull(None, None, None);
    (waits, first, shared)
}

#[test]
fn edited_report_ends_no_soak() {
    let Some(_) = needs::program("openssh-client", "ssh-keygen") else { return };
    let repository = two_sites();
    key(&repository, "nodes");
    let [staging, berlin] =
        ["staging", "berlin"].map(|site| node(&repository, "nodes", in_folder(site)));
    let (waits, first, shared) = soak(&repository, &staging, &berlin);
    assert_eq!(calm(&proof(&berlin, shared, first)), Some(0));

    let report = read(&repository, "staging/status/rollout.yaml")
        .replace("calmSeconds: 0", "calmSeconds: 86400");
    let summary = read(&repository, "staging/status/SUMMARY.md");
    let files = [
        ("staging/status/rollout.yaml", report.as_str()),
        ("a/status/rollout.yaml", &report),
        ("a/status/SUMMARY.md", &summary),
        ("staging/planted.yaml", "kind: VipPool\n"),
        ("common/planted.yaml", "kind: VipPool\n"),
    ];
    for (writer, status) in [(&berlin, waits), (&staging, status("staging", shared, 5))] {
        edit(&repository, &files, &[]);
        assert_eq!(calm(&proof(&berlin, shared, first)), Some(0));
        let members = status.members[..1].to_vec();
        assert_eq!(writer.write_status(&Snapshot { members, ..status }), Written::Committed);
        assert_eq!(calm(&proof(&berlin, shared, first)), Some(0), "no node adopts the time");
        let signed = repository.ask(&["ls-tree", "-r", "--name-only", BRANCH]);
        assert!(
            !signed.iter().any(|path| path.contains("planted") || path.starts_with("a/")),
            "{signed:?}"
        );
        assert!(read(&repository, "staging/status/rollout.yaml").contains("calmSeconds: 0"));
    }
}

/// The sites sign with different keys. Neither removes the other's report, and neither believes it
/// before it lists the key.
#[test]
fn other_site_needs_a_listed_key() {
    let Some(_) = needs::program("openssh-client", "ssh-keygen") else { return };
    let repository = two_sites();
    let [staging, berlin] = ["staging", "berlin"].map(|site| {
        key(&repository, site);
        node(&repository, site, in_folder(site))
    });
    let (waits, first, shared) = soak(&repository, &staging, &berlin);
    assert_eq!(berlin.write_status(&waits), Written::Unchanged);
    assert_eq!(berlin.write_status(&Snapshot { members: Vec::new(), ..waits }), Written::Committed);
    assert_eq!(staging.write_status(&status("staging", shared, 5)), Written::Unchanged);
    let refused = proof(&berlin, shared, first);
    assert!(
        matches!(&refused, Proof::Unreadable(why) if why.contains("allowedSignersFile")),
        "{refused:?}"
    );

    let berlin = node(&repository, "berlin", |config| {
        settings(config).allowed_signers_file = Some(allow(&repository, &["staging"]));
        in_folder("berlin")(config);
    });
    assert_eq!(calm(&proof(&berlin, shared, first)), Some(0));
}

/// A node with an empty disk waits for this answer.
#[test]
fn voters_come_without_the_history() {
    let Some(repository) = repository_with_keys(&["a"]) else { return };
    let main = repository.head("main");
    let writer = node(&repository, "a", |_| {});
    for owner in ["edge-a", "edge-b", "edge-a"] {
        assert_eq!(writer.write_status(&with_voters(main, owner)), Written::Committed);
    }
    let commits = |port: &Port| {
        let copies = fs::read_dir(port.state.path()).unwrap().map(|entry| entry.unwrap().path());
        let list = |copy| {
            git(&copy as &std::path::PathBuf, &["cat-file", "--batch-all-objects", "--batch-check"])
        };
        let objects: String =
            copies.filter(|copy| copy.join("objects").exists()).map(list).collect();
        objects.matches(" commit ").count()
    };
    for signs in [true, false] {
        let empty = Port::with(&repository.bare().display().to_string(), |config| {
            settings(config).signing_key_file = signs.then(|| repository.dir.path().join("a"));
        });
        assert_eq!(empty.read_voters(), Some(read(&repository, "status/cluster.yaml")));
        assert_eq!(commits(&empty), 1);
    }
}
