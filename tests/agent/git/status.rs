//! Status: from a snapshot to the status branch.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_agent::source::git::Outcome;
use rendezvip_manifest::agent_file::StatusTarget;
use rendezvip_status::Snapshot;
use rendezvip_status::scribe::Written;
use rendezvip_status::voters::{self, Voters};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::ClusterName;
use rendezvip_types::revision::Revision;

use crate::port::{MANIFESTS, Port, Repository, git, names, remote, snapshot};

const BRANCH: &str = "rendezvip/status";

fn port(repository: &Repository) -> Port {
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    port
}

fn parents(repository: &Repository) -> Vec<String> {
    repository.ask(&["log", "-1", "--format=%P", BRANCH])[0].split(' ').map(str::to_owned).collect()
}

/// Successive commits of the status branch must have different trees.
fn assert_no_identical_trees(repository: &Repository) {
    let trees = repository.ask(&["log", "--first-parent", "--format=%T", BRANCH]);
    assert!(trees.windows(2).all(|pair| pair[0] != pair[1]), "{trees:?}");
}

#[test]
fn status_branch_differs_only_in_status() {
    let repository = Repository::new();
    let main = repository.head("main");
    let port = port(&repository);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    assert_eq!(parents(&repository), [main.to_string()], "the first has the desired commit alone");
    let expected = [
        "status/README.md",
        "status/SUMMARY.md",
        "status/nodes/edge-a.yaml",
        "status/nodes/edge-b.yaml",
        "status/pools/web.yaml",
        "status/state.yaml",
    ];
    assert_eq!(repository.ask(&["diff", "--name-only", "main", BRANCH]), expected);
    assert_eq!(repository.ask(&["diff", "--name-only", &format!("main...{BRANCH}")]), expected);
    let first = repository.head(BRANCH);

    assert_eq!(port.write_status(&snapshot(main, "edge-b", "edge-b")), Written::Committed);
    assert_eq!(parents(&repository), [first.to_string()], "the revision has not moved");
    let second = repository.head(BRANCH);

    let moved = repository.commit(&[("README.md", Some("more\n"))]);
    port.pull(None, None, None);
    assert_eq!(port.write_status(&snapshot(moved, "edge-b", "edge-b")), Written::Committed);
    assert_eq!(parents(&repository), [second.to_string(), moved.to_string()]);
    assert_eq!(repository.ask(&["diff", "--name-only", "main", BRANCH]), expected);
    assert_eq!(repository.ask(&["diff", "--name-only", &format!("main...{BRANCH}")]), expected);
    let subjects = repository.ask(&["log", "--first-parent", "-3", "--format=%s", BRANCH]);
    assert_eq!(subjects[1], "edge-b took 10.99.0.100 and 1 more from edge-a [skip ci]");
    assert_eq!(
        repository.ask(&["log", "-1", "--format=%an <%ae>", BRANCH]),
        ["rendezvip <rendezvip@edge-a>"]
    );
    git(&repository.bare(), &["fsck", "--strict"]);
}

/// A merge of the status branch is a fast-forward here, so `main` gets each file of it.
#[test]
fn front_page_never_replaces_a_readme() {
    let repository = Repository::new();
    let port = port(&repository);
    let read = |path: &str| repository.ask(&["show", &format!("{BRANCH}:{path}")]).join("\n");
    let write = |commit, owner: &str| {
        port.pull(None, None, None);
        assert_eq!(port.write_status(&snapshot(commit, "edge-a", owner)), Written::Committed);
    };
    write(repository.commit(&[("README.md", None)]), "edge-a");
    assert_eq!(["README.md", "status/README.md"].map(read), ["status/SUMMARY.md", "SUMMARY.md"]);

    git(&repository.work(), &["pull", "-q", "--ff-only", "origin", BRANCH]);
    write(repository.commit(&[("notes.txt", Some("merged"))]), "edge-b");
    assert_eq!(read("README.md"), "status/SUMMARY.md", "a merged link is no README of the user");

    repository.commit(&[("README.md", None)]);
    write(repository.commit(&[("README.md", Some("mine"))]), "edge-a");
    assert_eq!(["README.md", "status/README.md"].map(read), ["mine", "SUMMARY.md"]);

    write(repository.commit(&[("README.md", None), ("docs/readme.rst", Some("mine"))]), "edge-b");
    assert!(!repository.ask(&["ls-tree", "--name-only", BRANCH]).contains(&"README.md".to_owned()));
}

/// A node that returns reads which voters the cluster has now.
#[test]
fn status_branch_names_the_voters() {
    let repository = Repository::new();
    let main = repository.head("main");
    let port = port(&repository);
    assert_eq!(port.read_voters(), None);
    let voters = Voters { configuration: 6, voters: names(&["edge-a"]) };
    let status = snapshot(main, "edge-a", "edge-a");
    assert_eq!(port.write_status(&status), Written::Committed);
    assert_eq!(port.read_voters(), None);
    assert_eq!(
        port.write_status(&Snapshot { settled_voters: Some(voters.clone()), ..status.clone() }),
        Written::Committed
    );
    let file = self::port(&repository).read_voters().expect("the branch has the file");
    let read = voters::parse(&file, &status.cluster.unwrap()).expect("it names voters");
    assert_eq!(Voters::of(&read), Some(voters));
}

#[test]
fn identical_status_is_not_committed() {
    let repository = Repository::new();
    let main = repository.head("main");
    let port = port(&repository);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    let head = repository.head(BRANCH);
    // Another node with its own mirror reports the same status.
    let other = self::port(&repository);
    assert_eq!(other.write_status(&snapshot(main, "edge-b", "edge-a")), Written::Unchanged);
    assert_eq!(repository.head(BRANCH), head);
}

/// People may merge the status branch into `main`. The old status files there must do no harm.
#[test]
fn status_lies_below_source_path() {
    let repository = Repository::new();
    repository.commit(&[
        ("cluster.yaml", None),
        ("lab/all.yaml", Some(MANIFESTS)),
        ("lab/status/pools/old.yaml", Some("old")),
    ]);
    let main = repository.head("main");
    let port = Port::with(&repository.bare().display().to_string(), |config| {
        config.source.as_mut().unwrap().path = "lab".to_owned();
    });
    port.pull(None, None, None);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    let files = repository.ask(&["ls-tree", "-r", "--name-only", BRANCH]);
    assert_eq!(
        files,
        [
            "README.md",
            "lab/all.yaml",
            "lab/status/README.md",
            "lab/status/SUMMARY.md",
            "lab/status/nodes/edge-a.yaml",
            "lab/status/nodes/edge-b.yaml",
            "lab/status/pools/web.yaml",
            "lab/status/state.yaml"
        ]
    );
}

/// A commit by another program becomes the parent of the next status commit, but its files do not
/// stay.
#[test]
fn foreign_files_leave_the_status_branch() {
    let repository = Repository::new();
    let main = repository.head("main");
    let port = port(&repository);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    let work = repository.work();
    git(&work, &["fetch", "-q", "origin"]);
    git(&work, &["checkout", "-q", "-B", "foreign", "origin/rendezvip/status"]);
    std::fs::write(work.join("foreign.txt"), "x").unwrap();
    std::fs::write(work.join("status/pools/web.yaml"), "x").unwrap();
    git(&work, &["add", "-A"]);
    git(&work, &["commit", "-q", "-m", "foreign"]);
    git(&work, &["push", "-q", "origin", "HEAD:rendezvip/status"]);
    let foreign = repository.head(BRANCH);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    assert_eq!(parents(&repository), [foreign.to_string()]);
    assert!(
        !repository
            .ask(&["ls-tree", "-r", "--name-only", BRANCH])
            .contains(&"foreign.txt".to_owned())
    );
    let expected = [
        "status/README.md",
        "status/SUMMARY.md",
        "status/nodes/edge-a.yaml",
        "status/nodes/edge-b.yaml",
        "status/pools/web.yaml",
        "status/state.yaml",
    ];
    assert_eq!(repository.ask(&["diff", "--name-only", "main", BRANCH]), expected);
}

/// Nodes derive the commit rate from the commits on the branch, whichever node wrote them.
#[test]
fn all_writers_share_one_commit_rate() {
    let repository = Repository::new();
    let main = repository.head("main");
    let ports = [port(&repository), port(&repository)];
    let mut written = 0;
    let mut paced = None;
    for turn in 0..10 {
        let owner = if turn % 2 == 0 { "edge-a" } else { "edge-b" };
        match ports[turn % 2].write_status(&snapshot(main, "edge-a", owner)) {
            Written::Committed => written += 1,
            Written::Paced(wait) => {
                paced = Some(wait);
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    assert!((4..=5).contains(&written), "{written}");
    assert!(paced.is_some_and(|wait| wait <= Duration::from_secs(15)), "{paced:?}");
}

/// The clock of one scribe was a year ahead. Its four commits counted as recent for that whole
/// year, and blocked every other scribe.
#[test]
fn future_commits_do_not_block_status() {
    let repository = Repository::new();
    let port = port(&repository);
    assert_eq!(
        port.write_status(&snapshot(repository.head("main"), "edge-a", "edge-a")),
        Written::Committed
    );
    let bare = repository.bare();
    let ahead = std::time::SystemTime::now() + std::time::Duration::from_secs(365 * 86_400);
    let seconds = ahead.duration_since(std::time::SystemTime::UNIX_EPOCH).unwrap().as_secs();
    for _ in 0..4 {
        let (last, date) =
            (repository.head("rendezvip/status").to_string(), format!("{seconds} +0000"));
        let mut made = std::process::Command::new("git");
        made.current_dir(&bare).args([
            "-c",
            "user.name=edge-b",
            "-c",
            "user.email=edge-b",
            "commit-tree",
            "-p",
            &last,
        ]);
        made.args([
            "-m",
            "edge-b took 10.99.0.100\n\nRendezvip-Scribe: edge-b",
            &format!("{last}^{{tree}}"),
        ]);
        let made =
            made.env("GIT_COMMITTER_DATE", &date).env("GIT_AUTHOR_DATE", &date).output().unwrap();
        let commit = String::from_utf8(made.stdout).unwrap();
        crate::port::git(&bare, &["update-ref", "refs/heads/rendezvip/status", commit.trim()]);
    }
    assert_eq!(
        port.write_status(&snapshot(repository.head("main"), "edge-a", "edge-b")),
        Written::Committed
    );
}

/// Neither scribe may force a push or commit an identical tree.
#[test]
fn racing_scribes_lose_nothing() {
    let repository = Repository::new();
    let main = repository.head("main");
    let ports = [port(&repository), port(&repository)];
    let mut commits = Vec::new();
    for round in 0..2 {
        for (port, owner) in ports.iter().zip(["edge-a", "edge-b"]) {
            let mut status = snapshot(main, owner, owner);
            status.members[0].version = Some(round.to_string());
            assert!(port.port.write_status(status));
        }
        for port in &ports {
            match port.next() {
                Outcome::StatusWritten(Written::Committed, None) => {
                    commits.push(repository.head(BRANCH))
                }
                Outcome::StatusWritten(Written::Paced(_), None) => {}
                other => panic!("{other:?}"),
            }
        }
    }
    let line = repository.ask(&["log", "--first-parent", "--format=%H", BRANCH]);
    assert!(
        commits.iter().all(|commit| line.contains(&commit.to_string())),
        "{commits:?} {line:?}"
    );
    assert_no_identical_trees(&repository);
}

#[test]
fn directory_source_commits_only_status() {
    let repository = Repository::new();
    let port = Port::with(&repository.bare().display().to_string(), |config| config.source = None);
    let mut status = snapshot(repository.head("main"), "edge-a", "edge-a");
    status.revision = Some(Revision::Directory(Digest::of(b"one")));
    assert_eq!(port.write_status(&status), Written::Committed);
    let files = repository.ask(&["ls-tree", "-r", "--name-only", BRANCH]);
    assert!(
        files.iter().all(|path| path.starts_with("status/") || path == "README.md"),
        "{files:?}"
    );
    assert_eq!(repository.ask(&["rev-list", "--count", BRANCH]), ["1"]);
    let text = repository.ask(&["show", &format!("{BRANCH}:status/state.yaml")]).join("\n");
    assert!(
        text.contains(&format!("observedRevision: directory@{}", Digest::of(b"one"))),
        "{text}"
    );
}

#[test]
fn separate_status_repository_gets_history() {
    let (source, target) = (Repository::new(), Repository::new());
    let main = source.head("main");
    let port = Port::with(&source.bare().display().to_string(), |config| {
        if let Some(StatusTarget::Git(status)) = &mut config.status {
            status.remote = remote(&target.bare().display().to_string());
        }
    });
    port.pull(None, None, None);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    assert_eq!(parents(&target), [main.to_string()]);
    git(&target.bare(), &["fsck", "--strict"]);
}

/// Status files are replaced as a whole. The file of a pool that no longer exists is removed.
#[test]
fn status_directory_drops_obsolete_files() {
    let repository = Repository::new();
    let main = repository.head("main");
    let place = tempfile::TempDir::new().unwrap();
    let port = Port::with("/nowhere", |config| {
        config.status = Some(StatusTarget::Directory(place.path().to_owned()));
    });
    let mut status = snapshot(main, "edge-a", "edge-a");
    assert_eq!(port.write_status(&status), Written::Committed);
    assert_eq!(port.write_status(&status), Written::Unchanged);
    assert!(place.path().join("status/pools/web.yaml").exists());
    status.vips = Arc::default();
    assert_eq!(port.write_status(&status), Written::Committed);
    assert!(!place.path().join("status/pools/web.yaml").exists());
    assert!(place.path().join("status/SUMMARY.md").exists());
}

/// Somebody committed a secret, and the team removed it from the whole history.
#[test]
fn purged_history_is_not_published_again() {
    let repository = Repository::new();
    let first = repository.head("main");
    let leak = repository.commit(&[("token", Some("secret\n"))]);
    let port = port(&repository);
    assert_eq!(port.write_status(&snapshot(leak, "edge-a", "edge-a")), Written::Committed);
    git(&repository.work(), &["reset", "-q", "--hard", &first.to_string()]);
    repository.commit(&[("README.md", Some("clean\n"))]);
    git(&repository.bare(), &["update-ref", "-d", &format!("refs/heads/{BRANCH}")]);
    // The nodes refuse the new history and stay at the old commit.
    port.pull(None, Some(leak), None);
    assert_eq!(port.write_status(&snapshot(leak, "edge-a", "edge-b")), Written::Committed);
    let published = repository.ask(&["rev-list", BRANCH]);
    assert!(!published.contains(&leak.to_string()), "{published:?}");
    assert_eq!(repository.ask(&["ls-tree", "--name-only", BRANCH]), ["README.md", "status"]);
}

/// Each cluster would remove the files of the other one, every half minute.
#[test]
fn second_cluster_does_not_overwrite_the_first() {
    let repository = Repository::new();
    let main = repository.head("main");
    let port = port(&repository);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    let renamed = Snapshot {
        cluster: Some(ClusterName::new("edge").unwrap()),
        ..snapshot(main, "edge-b", "edge-b")
    };
    assert_eq!(
        port.write_status(&renamed),
        Written::Committed,
        "the same nodes, after the cluster was renamed"
    );
    let head = repository.head(BRANCH);
    let mut other = Snapshot {
        cluster: Some(ClusterName::new("core").unwrap()),
        ..snapshot(main, "core-a", "core-a")
    };
    other
        .members
        .iter_mut()
        .for_each(|member| member.node = format!("x-{}", member.node).parse().unwrap());
    assert!(port.port.write_status(other));
    let refused = port.next();
    let problem = match &refused {
        Outcome::StatusWritten(Written::Failed, Some(problem)) => problem.to_string(),
        _ => panic!("{refused:?}"),
    };
    assert!(problem.contains("`status.git.branch`"), "{problem}");
    assert_eq!(repository.head(BRANCH), head);
}

/// Two clusters follow folders of one repository, at different commits.
#[test]
fn clusters_report_on_one_branch() {
    let repository = Repository::new();
    let manifests = |name: &str| MANIFESTS.replace("name: lab", &format!("name: {name}"));
    let (berlin, paris) = (manifests("berlin"), manifests("paris"));
    repository.commit(&[
        ("cluster.yaml", None),
        ("berlin/all.yaml", Some(&berlin)),
        ("paris/all.yaml", Some(&paris)),
    ]);
    let first = repository.head("main");
    let port = |path: &str| {
        let port = Port::with(&repository.bare().display().to_string(), |config| {
            config.source.as_mut().unwrap().path = path.to_owned();
        });
        port.pull(None, None, None);
        port
    };
    let of = |cluster: &str, commit, owner: &str| {
        let mut status = snapshot(commit, "edge-a", owner);
        status.cluster = Some(ClusterName::new(cluster).unwrap());
        status
    };
    let (in_berlin, in_paris) = (port("berlin"), port("paris"));
    assert_eq!(in_berlin.write_status(&of("berlin", first, "edge-a")), Written::Committed);
    assert_eq!(in_paris.write_status(&of("paris", first, "edge-b")), Written::Committed);

    // Berlin runs the next commit, paris still the first.
    let changed = format!("{berlin}# changed\n");
    let second = repository.commit(&[
        ("berlin/all.yaml", Some(&changed)),
        ("paris/all.yaml", Some(&paris.replace("100", "101"))),
    ]);
    in_berlin.pull(None, None, None);
    in_paris.pull(None, None, None);
    assert_eq!(in_berlin.write_status(&of("berlin", second, "edge-a")), Written::Committed);
    let read = |path: &str| repository.ask(&["show", &format!("{BRANCH}:{path}")]).join("\n");
    assert!(read("berlin/all.yaml").ends_with("# changed"));
    assert_eq!(read("paris/all.yaml"), paris.trim_end());
    assert!(read("paris/status/pools/web.yaml").contains("actual: edge-b"));
    assert_eq!(in_paris.write_status(&of("paris", first, "edge-b")), Written::Unchanged);
    assert_eq!(in_paris.write_status(&of("paris", first, "edge-a")), Written::Committed);
    assert!(
        read("berlin/all.yaml").ends_with("# changed")
            && read("berlin/status/pools/web.yaml").contains("edge-a")
    );

    let overview = read("status/README.md");
    let rows: Vec<&str> = overview.lines().skip(2).collect();
    assert!(
        rows.len() == 2 && rows[0].starts_with("| [berlin](../berlin/status/SUMMARY.md) | "),
        "{overview}"
    );
    git(&repository.bare(), &["fsck", "--strict"]);
}

/// The nodes read the whole repository, and their clusters change folders.
#[test]
fn report_follows_its_cluster() {
    let repository = Repository::new();
    let manifests = |name: &str, node: &str| {
        let text = MANIFESTS.replace("name: lab", &format!("name: {name}"));
        text.replace("edge-a", &format!("{node}-a")).replace("edge-b", &format!("{node}-b"))
    };
    let (berlin, paris) = (manifests("berlin", "edge"), manifests("paris", "west"));
    let voters = Voters { configuration: 6, voters: names(&["edge-a"]) };
    let of = |cluster: &str, commit, owner: &str| {
        let scribe = if cluster == "paris" { "west-a" } else { "edge-a" };
        let cluster = Some(ClusterName::new(cluster).unwrap());
        Snapshot {
            cluster,
            settled_voters: Some(voters.clone()),
            ..snapshot(commit, scribe, owner)
        }
    };
    let port = port(&repository);
    let write = |cluster: &str, commit, owner: &str| {
        port.pull(None, None, None);
        assert_eq!(port.write_status(&of(cluster, commit, owner)), Written::Committed);
        let files = repository.ask(&["ls-tree", "-r", "--name-only", BRANCH]);
        files.into_iter().filter(|path| path.ends_with("SUMMARY.md")).collect::<Vec<_>>()
    };
    let read_voters = |cluster: &str| {
        assert!(port.port.read_voters(&ClusterName::new(cluster).unwrap()));
        let Outcome::Voters(Ok(file)) = port.next() else { panic!("the voters") };
        file.and_then(|file| voters::parse(&file, &ClusterName::new(cluster).unwrap())).is_some()
    };

    let alone = repository.commit(&[("cluster.yaml", Some(&berlin))]);
    assert_eq!(write("berlin", alone, "edge-a"), ["status/SUMMARY.md"]);

    let both = repository.commit(&[
        ("cluster.yaml", None),
        ("berlin/a.yaml", Some(&berlin)),
        ("paris/a.yaml", Some(&paris)),
    ]);
    assert_eq!(write("paris", both, "edge-a"), ["paris/status/SUMMARY.md", "status/SUMMARY.md"]);
    assert!(read_voters("berlin") && read_voters("paris"));
    assert_eq!(
        write("berlin", both, "edge-b"),
        ["berlin/status/SUMMARY.md", "paris/status/SUMMARY.md"]
    );

    // Paris follows the move first, and takes the report of Berlin along.
    let moved =
        repository.commit(&[("berlin/a.yaml", None), ("sites/berlin/a.yaml", Some(&berlin))]);
    assert_eq!(
        write("paris", moved, "edge-b"),
        ["paris/status/SUMMARY.md", "sites/berlin/status/SUMMARY.md"]
    );
    assert!(read_voters("berlin"));
    // Berlin still runs the commit before.
    assert_eq!(
        write("berlin", both, "edge-a"),
        ["berlin/status/SUMMARY.md", "paris/status/SUMMARY.md"]
    );
    assert!(read_voters("berlin"));
    assert_eq!(
        write("berlin", moved, "edge-b"),
        ["paris/status/SUMMARY.md", "sites/berlin/status/SUMMARY.md"]
    );
    assert!(!repository.ask(&["ls-tree", "--name-only", BRANCH]).contains(&"berlin".to_owned()));
    git(&repository.bare(), &["fsck", "--strict"]);
}

/// The reason why the server does not take a status.
fn refusal(repository: &Repository) -> String {
    let port = port(repository);
    assert!(port.port.write_status(snapshot(repository.head("main"), "edge-a", "edge-a")));
    match port.next() {
        Outcome::StatusWritten(Written::Failed, Some(problem)) => problem.message,
        other => panic!("{other:?}"),
    }
}

/// git reports this like a push that another node has overtaken.
#[test]
fn branch_in_the_way_is_named() {
    let repository = Repository::new();
    git(&repository.bare(), &["branch", "rendezvip", "main"]);
    let message = refusal(&repository);
    assert!(message.contains("'refs/heads/rendezvip' exists"), "{message}");
}

#[test]
fn refusal_quotes_all_lines() {
    let repository = Repository::new();
    crate::executable::write(
        repository.bare().join("hooks/update"),
        "#!/bin/sh\nprintf '%s\\n' '' ==== 'Rule violations:' '' \"$3 is not 100% signed\"\nexit 1\n",
    );
    git(&repository.bare(), &["config", "core.hooksPath", "hooks"]);
    let message = refusal(&repository);
    assert!(message.contains("(Rule violations: is not 100% signed"), "{message}");
}
