//! Fetching: from a branch to the desired state.

use std::io::Read as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rendezvip_agent::source::git::Outcome;
use rendezvip_agent::source::git::protocol::History;
use rendezvip_source::problem::Code;
use rendezvip_source::{Attempt, Lineage, Seen};
use rendezvip_status::scribe::Written;
use rendezvip_types::revision::{CommitHash, Revision};

use crate::needs;
use crate::port::{MANIFESTS, Port, Repository, failed, git, names};

fn pulled(seen: Seen) -> (Revision, Lineage, Result<usize, Code>) {
    match seen {
        Seen::Revision { revision, lineage, parsed } => (
            revision,
            lineage,
            parsed.map(|desired| desired.nodes.len()).map_err(|problem| problem.code),
        ),
        other => panic!("{other:?}"),
    }
}

#[test]
fn branch_is_read_from_path_and_file_url() {
    let repository = Repository::new();
    let head = repository.head("main");
    let path = repository.bare().display().to_string();
    for url in [format!("file://{path}"), path] {
        let port = Port::new(&url);
        assert_eq!(
            pulled(port.pull(None, None, None)),
            (Revision::git("main", head), Lineage::NONE, Ok(2))
        );
        assert!(matches!(port.pull(Some(head), Some(head), None), Seen::Unchanged));
    }
}

#[test]
fn only_manifests_below_path_are_read() {
    let repository = Repository::new();
    repository.commit(&[
        ("cluster.yaml", None),
        ("lab/all.yaml", Some(MANIFESTS)),
        ("other/broken.yaml", Some("{")),
        ("lab/status/pools/web.yaml", Some("{")),
        ("lab/charts/.rendezvipignore", Some("")),
        ("lab/charts/t/x.yaml", Some("{")),
        ("lab/.github/x.yaml", Some("{")),
    ]);
    let port = Port::with(&repository.bare().display().to_string(), |config| {
        config.source.as_mut().unwrap().path = "lab".to_owned();
    });
    assert_eq!(pulled(port.pull(None, None, None)).2, Ok(2));
}

#[test]
fn bad_commit_is_reported_with_position() {
    let repository = Repository::new();
    repository.commit(&[(
        "pools/db.yaml",
        Some("apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\nspec: {addresses: [127.0.0.1]}\n"),
    )]);
    let port = Port::new(&repository.bare().display().to_string());
    let Seen::Revision { parsed: Err(problem), .. } = port.pull(None, None, None) else {
        panic!("it is bad")
    };
    assert_eq!(problem.code, Code::InvalidManifests);
    assert!(problem.message.starts_with("pools/db.yaml:4:20: error[RV"), "{}", problem.message);
}

#[test]
fn rewritten_branch_does_not_descend() {
    let repository = Repository::new();
    let first = repository.head("main");
    let second = repository.commit(&[("more.md", Some("x"))]);
    let port = Port::new(&repository.bare().display().to_string());
    assert_eq!(
        pulled(port.pull(None, Some(first), None)).1,
        Lineage { activated: true, accepted: false }
    );
    git(&repository.work(), &["reset", "-q", "--hard", "HEAD^"]);
    let rewritten = repository.commit(&[("less.md", Some("x"))]);
    let descends = |seen| pulled(seen).1;
    assert_eq!(
        descends(port.pull(None, Some(second), None)),
        Lineage { activated: false, accepted: false }
    );
    assert_eq!(
        descends(port.pull(None, Some(first), None)),
        Lineage { activated: true, accepted: false }
    );
    let prefix = &rewritten.to_string()[..10];
    assert_eq!(
        descends(port.pull(None, Some(second), Some(prefix))),
        Lineage { activated: false, accepted: true }
    );
    assert!(
        !descends(port.pull(None, Some(CommitHash([7; 20])), None)).activated,
        "one that is nowhere"
    );
}

fn loose_objects(repository: &Path) -> Vec<PathBuf> {
    let folders = std::fs::read_dir(repository.join("objects")).unwrap().flatten();
    let files =
        folders.filter_map(|folder| std::fs::read_dir(folder.path()).ok()).flatten().flatten();
    files.map(|file| file.path()).filter(|path| path.is_file()).collect()
}

/// The server's git prints the same words as that of the node.
#[test]
fn damaged_server_leaves_the_mirror() {
    let repository = Repository::new();
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    let marker = port.state.path().join("mirror.git/marker");
    std::fs::write(&marker, "").unwrap();
    repository.commit(&[("more.md", Some("x"))]);
    for path in loose_objects(&repository.bare()) {
        std::fs::remove_file(&path).unwrap();
        std::fs::write(path, "").unwrap();
    }
    port.pull(None, None, None);
    assert!(marker.exists(), "the next fetch would transfer everything, and fail again");
}

/// After a power cut, references may name missing commits. Every later fetch failed, or a branch
/// that had only advanced counted as rewritten.
#[test]
fn damaged_mirror_is_rebuilt() {
    let repository = Repository::new();
    let first = repository.head("main");
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    let mirror = port.state.path().join("mirror.git");
    // The branch has advanced meanwhile, or not.
    for (advances, emptied) in [(false, true), (true, true), (true, false)] {
        let head = if advances { repository.commit(&[]) } else { first };
        for path in loose_objects(&mirror) {
            std::fs::remove_file(&path).unwrap();
            if emptied {
                std::fs::write(path, "").unwrap();
            }
        }
        let lineage = Lineage { activated: true, accepted: false };
        let seen = pulled(port.pull(None, Some(first), None));
        assert_eq!(
            seen,
            (Revision::git("main", head), lineage, Ok(2)),
            "advances {advances}, emptied {emptied}"
        );
    }
    std::fs::write(mirror.join("HEAD"), "").unwrap();
    repository.commit(&[]);
    assert_eq!(pulled(port.pull(None, Some(first), None)).2, Ok(2), "an empty HEAD");
    std::fs::write(mirror.join("HEAD"), "").unwrap();
    std::fs::write(mirror.join("HEAD.lock"), "").unwrap();
    assert_eq!(pulled(port.pull(None, Some(first), None)).2, Ok(2));
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// A host that loses power, and a git that is killed, leave damage anywhere. The next commit has to
/// load all the same, in the first attempt after the start.
#[test]
#[ignore = "long: tries each kind of damage"]
fn no_damage_delays_the_next_commit() {
    let repository = Repository::new();
    let url = repository.bare().display().to_string();
    let runs = repository.commit(&[("more.md", Some("x"))]);
    let before = Port::new(&url);
    before.pull(None, None, None);
    // This creates the reference to the running commit, which must survive a rewritten branch.
    before.pull(None, Some(runs), None);
    let saved = before.state.path().join("mirror.git");
    let half = |path: &Path| {
        let content = std::fs::read(path).unwrap();
        std::fs::remove_file(path).unwrap();
        std::fs::write(path, &content[..content.len() / 2]).unwrap();
    };
    let files = |mirror: &Path, part: &str| {
        let path = mirror.join(part);
        if path.is_dir() { files_below(&path) } else { vec![path] }
    };
    let try_with = |what: &str, damage: &dyn Fn(&Path)| {
        let head = repository.commit(&[]);
        let port = Port::new(&url);
        let mirror = port.state.path().join("mirror.git");
        assert!(Command::new("cp").arg("-r").args([&saved, &mirror]).status().unwrap().success());
        damage(&mirror);
        let lineage = Lineage { activated: true, accepted: false };
        let seen = pulled(port.pull(None, Some(runs), None));
        assert_eq!(seen, (Revision::git("main", head), lineage, Ok(2)), "{what}");
    };
    for part in ["refs", "objects", "HEAD", "config", ""] {
        try_with(part, &|mirror| files(mirror, part).iter().for_each(|path| half(path)));
        try_with(part, &|mirror| {
            files(mirror, part).iter().for_each(|path| std::fs::remove_file(path).unwrap())
        });
    }
    for object in files_below(&saved.join("objects")) {
        let name = object.strip_prefix(&saved).unwrap();
        try_with(&name.display().to_string(), &|mirror| half(&mirror.join(name)));
    }
    // The state that a killed daemon left.
    try_with("locks", &|mirror| {
        for path in files(mirror, "") {
            std::fs::write(format!("{}.lock", path.display()), "").unwrap();
        }
        let newest = runs.to_string();
        half(&mirror.join("objects").join(&newest[..2]).join(&newest[2..]));
    });
}

/// The lane of the status meets damage that no fetch notices.
#[test]
fn status_reports_damage_to_the_source() {
    let repository = Repository::new();
    let port = Port::new(&repository.bare().display().to_string());
    let head = repository.head("main");
    port.pull(None, None, None);
    let tree = git(&repository.bare(), &["rev-parse", "main^{tree}"]);
    let mirror = port.state.path().join("mirror.git");
    std::fs::remove_file(mirror.join("objects").join(&tree[..2]).join(&tree[2..])).unwrap();
    assert!(port.port.write_status(crate::port::snapshot(head, "edge-a", "edge-a")));
    assert!(matches!(port.next(), Outcome::StatusWritten(Written::Failed, Some(_))));
    assert!(matches!(port.pull(Some(head), Some(head), None), Seen::Unchanged));
    assert_eq!(
        port.write_status(&crate::port::snapshot(head, "edge-a", "edge-a")),
        Written::Committed
    );
}

/// A forge with several copies of a repository shows the previous commit for some seconds.
#[test]
fn older_commit_is_no_rewrite() {
    let repository = Repository::new();
    let first = repository.head("main");
    let second = repository.commit(&[("more.md", Some("x"))]);
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    git(&repository.bare(), &["update-ref", "refs/heads/main", &first.to_string()]);
    let seen = port.pull(Some(second), Some(second), None);
    assert!(
        matches!(&seen, Seen::Older(revision) if *revision == Revision::git("main", first)),
        "{seen:?}"
    );
    let accepted = pulled(port.pull(Some(second), Some(second), Some(&first.to_string())));
    assert_eq!(accepted.1, Lineage { activated: false, accepted: true });
}

/// The VIPs of a pool ended within a second when its file was saved as `db.YAML`, or its folder
/// became a submodule.
#[test]
fn manifest_that_became_unreadable_is_refused() {
    let pool = |name: &str, last: u8| {
        format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {{addresses: [10.99.0.{last}]}}\n"
        )
    };
    let refusal = |change: &dyn Fn(&Repository)| {
        let repository = Repository::new();
        let runs = repository.commit(&[("pools/db.yaml", Some(&pool("db", 120)))]);
        let port = Port::new(&repository.bare().display().to_string());
        port.pull(None, None, None);
        change(&repository);
        repository.commit(&[]);
        let Seen::Revision { parsed: Err(problem), .. } = port.pull(Some(runs), Some(runs), None)
        else {
            panic!("its VIPs would end")
        };
        // A node without a running state has nothing to lose.
        assert_eq!(pulled(port.pull(None, None, None)).2, Ok(2));
        problem.message
    };
    let capital = refusal(&|it| {
        std::fs::rename(it.work().join("pools/db.yaml"), it.work().join("pools/db.YAML")).unwrap()
    });
    assert!(
        capital.starts_with("pools/db.YAML:1:1: error[RV0108]: no node reads this file"),
        "{capital}"
    );
    let link = refusal(&|it| {
        std::fs::rename(it.work().join("pools"), it.dir.path().join("pools")).unwrap();
        std::os::unix::fs::symlink("../pools", it.work().join("pools")).unwrap();
    });
    assert!(link.contains("this symbolic link leads to a directory"), "{link}");
    let submodule = refusal(&|it| {
        git(&it.work(), &["rm", "-rq", "pools"]);
        git(&it.work(), &["init", "-q", "pools"]);
        std::fs::write(it.work().join("pools/db.yaml"), pool("db", 120)).unwrap();
        git(&it.work().join("pools"), &["add", "-A"]);
        git(&it.work().join("pools"), &["commit", "-q", "-m", "moved"]);
    });
    assert!(
        submodule.starts_with("pools:1:1: error[RV0108]: this directory is a submodule"),
        "{submodule}"
    );
}

const DB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\n\
                  spec: {addresses: [10.99.0.120]}\n";

/// Why a node that runs this commit refuses the newest one, if it does.
fn refusal_of(repository: &Repository, runs: Option<CommitHash>) -> Option<String> {
    let port = Port::new(&repository.bare().display().to_string());
    match port.pull(runs, runs, None) {
        Seen::Revision { parsed, .. } => parsed.err().map(|problem| problem.message),
        other => panic!("{other:?}"),
    }
}

/// A node that has missed the pool's commit, and one with an empty disk, judge like the others.
#[test]
fn all_nodes_refuse_an_overwritten_file() {
    let repository = Repository::new();
    let first = repository.head("main");
    let added = repository.commit(&[("teams/db.yaml", Some(DB)), ("teams/todo.yaml", Some(""))]);
    let pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 120\n";
    for text in ["404: Not Found", pointer] {
        repository.commit(&[("teams/db.yaml", Some(text))]);
        repository.commit(&[("README.md", Some(text))]);
        let expected = format!(
            "teams/db.yaml:1:1: error[RV0116]: this file held a manifest in commit {}, and has none now",
            &added.to_string()[..12]
        );
        for runs in [None, Some(first), Some(added)] {
            assert_eq!(refusal_of(&repository, runs).as_ref(), Some(&expected), "{runs:?}");
        }
    }
    repository.commit(&[("teams/db.yaml", None)]);
    repository.commit(&[("teams/db.yaml", Some("engine: postgres"))]);
    for runs in [None, Some(first), Some(added)] {
        assert_eq!(refusal_of(&repository, runs), None, "{runs:?}");
    }
}

/// The history of an amended commit lacks the pool that runs.
#[test]
fn running_commit_counts_after_a_rewrite() {
    let repository = Repository::new();
    let runs = repository.commit(&[("db.yaml", Some(DB))]);
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    git(&repository.work(), &["reset", "-q", "--hard", "HEAD^"]);
    let amended = repository.commit(&[("db.yaml", Some("404: Not Found"))]);
    let seen = port.pull(Some(runs), Some(runs), Some(&amended.to_string()));
    assert_eq!(pulled(seen).2, Err(Code::InvalidManifests));
}

/// The search for an earlier cluster must not take such a commit for one that never ran.
#[test]
fn large_foreign_file_hides_no_nodes() {
    let repository = Repository::new();
    let crds = "description: a field\n".repeat(250_000);
    let other_nodes = MANIFESTS.replace("edge-", "rack-");
    repository.commit(&[("crds.yaml", Some(&crds)), ("cluster.yaml", Some(&other_nodes))]);
    let head = repository.commit(&[("cluster.yaml", Some(MANIFESTS))]);
    let port = Port::new(&repository.bare().display().to_string());
    assert_eq!(pulled(port.pull(None, None, None)).2, Ok(2));
    assert!(port.port.history(head, names(&["edge-a", "edge-b"])));
    let Outcome::History(_, Ok(history)) = port.next() else { panic!("a history") };
    assert!(matches!(history, History::Replaced(_)), "{history:?}");
}

#[test]
fn leftovers_of_killed_fetch_are_removed() {
    let repository = Repository::new();
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    let packs = port.state.path().join("mirror.git/objects/pack");
    let partial = ["tmp_pack_0123", "pack_git2_0123"].map(|name| packs.join(name));
    for path in &partial {
        std::fs::write(path, "half").unwrap();
    }
    port.pull(None, None, None);
    assert!(partial.iter().all(|path| !path.exists()), "each broken transfer would leave one");
}

/// Each fetch left a pack for good. After a year with a busy repository, no commit could be read.
#[test]
fn merged_packs_keep_active_commit() {
    let repository = Repository::new();
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    let mirror = port.state.path().join("mirror.git");
    for n in 0..60 {
        let file = repository.dir.path().join("blob");
        std::fs::write(&file, n.to_string()).unwrap();
        let blob = git(&mirror, &["hash-object", "-w", file.to_str().unwrap()]);
        std::fs::write(&file, blob + "\n").unwrap();
        let mut pack = Command::new("git");
        pack.current_dir(&mirror).args(["pack-objects", "-q", "objects/pack/pack"]);
        assert!(pack.stdin(std::fs::File::open(file).unwrap()).output().unwrap().status.success());
    }
    let packs = || {
        let files = std::fs::read_dir(mirror.join("objects/pack")).unwrap().flatten();
        files.filter(|file| file.path().extension().is_some_and(|it| it == "pack")).count()
    };
    assert_eq!(packs(), 60);
    // After the rewrite, the branch no longer keeps the active commit. Only the node needs it.
    let runs = repository.commit(&[("runs.md", Some("x"))]);
    port.pull(None, None, None);
    git(&repository.work(), &["reset", "-q", "--hard", "HEAD^"]);
    repository.commit(&[("other.md", Some("x"))]);
    port.pull(None, Some(runs), None);
    let until = Instant::now() + Duration::from_secs(60);
    while packs() > 10 {
        assert!(Instant::now() < until, "{} packs", packs());
        std::thread::sleep(Duration::from_millis(50));
    }
    git(&mirror, &["gc", "-q", "--prune=now"]);
    assert_eq!(git(&mirror, &["cat-file", "-t", &runs.to_string()]), "commit");
}

/// git runs the command in an `ext::` URL, so anybody who could set the URL could run any program.
#[test]
fn command_in_url_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let proof = dir.path().join("proof");
    let (code, message) =
        failed(Port::new(&format!("ext::touch {}", proof.display())).pull(None, None, None));
    assert_eq!(code, Code::FetchFailed, "{message}");
    assert!(!proof.exists());
    assert!(matches!(Port::new("--upload-pack=x").pull(None, None, None), Seen::Failed(_)));
}

/// git cannot store references for `release` and `release/1.0` side by side.
#[test]
fn nested_branch_name_replaces_its_parent() {
    let repository = Repository::new();
    let state = tempfile::tempdir().unwrap();
    for (branch, old) in
        [("release", None), ("release/1.0", Some("release")), ("release", Some("release/1.0"))]
    {
        old.into_iter().for_each(|old| drop(git(&repository.bare(), &["branch", "-D", old])));
        git(&repository.bare(), &["branch", branch, "main"]);
        let port = Port::with(&repository.bare().display().to_string(), |config| {
            config.state_dir = state.path().to_owned();
            config.source.as_mut().unwrap().branch = branch.to_owned();
        });
        assert_eq!(pulled(port.pull(None, None, None)).2, Ok(2), "{branch}");
    }
}

/// A node that was off while its peers accepted a rewritten history follows them. A node that runs
/// a later commit does not go back because of the same acceptance.
#[test]
fn accepted_history_only_leads_forward() {
    let repository = Repository::new();
    let old = repository.commit(&[("old.md", Some("x"))]);
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    git(&repository.work(), &["reset", "-q", "--hard", "HEAD^"]);
    let accepted = repository.commit(&[("new.md", Some("x"))]);
    let settled = format!("~{accepted}");
    let lineage = |runs| pulled(port.pull(None, Some(runs), Some(&settled))).1;
    assert_eq!(lineage(old), Lineage { activated: false, accepted: true });
    let since = repository.commit(&[("since.md", Some("x"))]);
    assert_eq!(lineage(old), Lineage { activated: false, accepted: true });
    git(&repository.work(), &["reset", "-q", "--hard", "HEAD^"]);
    let forced = repository.commit(&[("forced.md", Some("x"))]);
    assert_eq!(
        lineage(since),
        Lineage { activated: false, accepted: false },
        "nobody accepted that"
    );
    // If the mirror is lost too, the active commit no longer exists anywhere. A person can still
    // accept the branch.
    std::fs::remove_dir_all(port.state.path().join("mirror.git")).unwrap();
    for _ in 0..2 {
        assert_eq!(lineage(since), Lineage { activated: false, accepted: false });
    }
    let by_hand = port.attempt(Attempt {
        id: 8,
        known: None,
        activated: Some(since),
        accepted: vec![settled.clone(), forced.to_string()],
        ..Attempt::default()
    });
    assert_eq!(pulled(by_hand).1, Lineage { activated: false, accepted: true });
}

/// The child read each file whole, and sent it at six times its size, before anything checked the
/// length.
#[test]
fn unreadable_file_is_reported_with_position() {
    let repository = Repository::new();
    let port = Port::new(&repository.bare().display().to_string());
    let long = format!("{DB}{}", "#".repeat(4 << 20));
    let cases = [
        (long.as_str(), "x.yaml:1:1: error[RV0103]"),
        ("a: \u{1}\nkind: VipPool\n", "x.yaml:1:4: error[RV"),
    ];
    for (text, expected) in cases {
        repository.commit(&[("x.yaml", Some(text))]);
        let seen = port.pull(None, None, None);
        let Seen::Revision { parsed: Err(problem), .. } = seen else { panic!("{seen:?}") };
        assert!(problem.message.starts_with(expected), "{}", problem.message);
    }
    // Neither commit was ever active, so the history must not report other nodes.
    repository.commit(&[("x.yaml", None)]);
    port.pull(None, None, None);
    assert!(port.port.history(repository.head("main"), names(&["edge-a", "edge-b"])));
    let Outcome::History(_, Ok(history)) = port.next() else { panic!("a history") };
    assert!(matches!(history, History::Same | History::Doubt(_)), "{history:?}");
}

/// A few hundred bytes of git objects can describe a hundred million folders.
#[test]
fn huge_tree_is_refused() {
    let repository = Repository::new();
    let bare = repository.bare();
    let tree = |lines: &str| {
        let file = repository.dir.path().join("lines");
        std::fs::write(&file, lines).unwrap();
        let made = Command::new("git")
            .current_dir(&bare)
            .arg("mktree")
            .stdin(std::fs::File::open(file).unwrap())
            .output();
        String::from_utf8(made.unwrap().stdout).unwrap().trim().to_owned()
    };
    let blob = git(&bare, &["rev-parse", "main:README.md"]);
    let mut last = tree(&format!("100644 blob {blob}\tx.md\n"));
    for _ in 0..8 {
        last = tree(&(0..10).map(|n| format!("040000 tree {last}\t{n}\n")).collect::<String>());
    }
    let commit = git(&bare, &["commit-tree", "-p", "main", "-m", "bomb", &last]);
    git(&bare, &["update-ref", "refs/heads/main", &commit]);
    let port = Port::new(&bare.display().to_string());
    assert_eq!(pulled(port.pull(None, None, None)).2, Err(Code::TreeUnusable));
}

#[test]
fn descent_of_commits_is_answered() {
    let repository = Repository::new();
    let first = repository.head("main");
    let second = repository.commit(&[]);
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    for (ancestor, descendant, expected) in
        [(first, second, true), (second, first, false), (second, second, true)]
    {
        assert!(port.port.descends(3, ancestor.to_string()[..8].to_owned(), descendant));
        match port.next() {
            Outcome::Descends(3, Ok(descends)) => assert_eq!(descends, expected),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn earlier_declared_nodes_are_noticed() {
    let repository = Repository::new();
    let path = repository.bare().display().to_string();
    let history = |nodes: &[&str]| {
        let port = Port::new(&path);
        port.pull(None, None, None);
        assert!(port.port.history(repository.head("main"), names(nodes)));
        match port.next() {
            Outcome::History(asked, Ok(history)) if asked == names(nodes) => history,
            other => panic!("{other:?}"),
        }
    };
    repository.commit(&[("README.md", Some("changed"))]);
    assert_eq!(history(&["edge-a", "edge-b"]), History::Same);
    let node = "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-c}\nspec: {address: 10.99.0.12}\n";
    let added = repository.commit(&[("c.yaml", Some(node))]);
    repository.commit(&[("c.yaml", None)]);
    assert_eq!(history(&["edge-a", "edge-b"]), History::Other(added));
    // Two of the three nodes declared then are a majority without the one that is still declared.
    assert_eq!(history(&["edge-a", "edge-x"]), History::Replaced(added));
    let repository = Repository::new();
    repository.commit(&[("c.yaml", Some("apiVersion: rendezvip/v1\nkind: [Node"))]);
    repository.commit(&[("c.yaml", None)]);
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    assert!(port.port.history(repository.head("main"), names(&["edge-a", "edge-b"])));
    assert!(matches!(port.next(), Outcome::History(_, Ok(History::Doubt(_)))));
}

/// History and manifests had different YAML parsers. A file that only the history's parser refused
/// switched off the guard, and nodes that were all replaced in one commit formed a second cluster
/// beside the first.
#[test]
fn doubtful_files_hide_no_replaced_nodes() {
    let node = |name: &str| {
        format!(
            "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: 10.99.0.1}}\n"
        )
    };
    let foreign = "apiVersion: apps/v1\nkind: Thing\nspec: {id: 123456789012345678901234567890, a: 1, a: 2}\n";
    for doubtful in [foreign, "kind: [Node", "\u{feff}a: 1\n"] {
        let repository = Repository::new();
        repository.commit(&[("doubtful.yaml", Some(doubtful))]);
        let without = MANIFESTS.replace("edge-a", "edge-x").replace("edge-b", "edge-y");
        repository.commit(&[("cluster.yaml", Some(&without)), ("z.yaml", Some(&node("edge-z")))]);
        repository.commit(&[("doubtful.yaml", None)]);
        let port = Port::new(&repository.bare().display().to_string());
        port.pull(None, None, None);
        assert!(port.port.history(repository.head("main"), names(&["edge-x", "edge-y", "edge-z"])));
        let Outcome::History(_, Ok(history)) = port.next() else { panic!("a history") };
        assert!(matches!(history, History::Replaced(_)), "{doubtful}: {history:?}");
    }
}

#[test]
fn missing_repository_or_branch_is_reported() {
    let repository = Repository::new();
    let path = repository.bare().display().to_string();
    let (code, message) = failed(Port::new(&format!("{path}/nowhere")).pull(None, None, None));
    assert_eq!(code, Code::FetchFailed, "{message}");
    let port =
        Port::with(&path, |config| config.source.as_mut().unwrap().branch = "release".to_owned());
    let (code, message) = failed(port.pull(None, None, None));
    assert_eq!((code, message), (Code::BranchMissing, format!("{path} has no branch `release`")));
    git(&repository.bare(), &["branch", "release", "main"]);
    assert_eq!(pulled(port.pull(None, None, None)).2, Ok(2));
    git(&repository.bare(), &["branch", "-D", "release"]);
    assert_eq!(failed(port.pull(None, None, None)).0, Code::BranchMissing);
}

#[test]
fn stale_lock_does_not_block_fetch() {
    let repository = Repository::new();
    let port = Port::new(&repository.bare().display().to_string());
    port.pull(None, None, None);
    std::fs::write(port.state.path().join("mirror.git/refs/rendezvip/source/main.lock"), "")
        .unwrap();
    let head = repository.commit(&[]);
    assert_eq!(pulled(port.pull(None, None, None)).0, Revision::git("main", head));
}

/// A server that accepts and never answers.
fn mute() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || {
                let mut stream = stream;
                let mut byte = [0; 256];
                while stream.read(&mut byte).is_ok_and(|read| read > 0) {}
            });
        }
    });
    port
}

/// The URLs of a server on this port, for each transport that is installed.
fn urls(port: u16) -> Vec<String> {
    let mut urls = vec![format!("http://127.0.0.1:{port}/vips.git")];
    if needs::program("openssh-client", "ssh").is_some() {
        urls.push(format!("ssh://git@127.0.0.1:{port}/vips.git"));
    }
    urls
}

#[test]
fn unresponsive_server_times_out() {
    for url in urls(mute()) {
        let port = Port::with(&url, |config| config.silence = Duration::from_secs(2));
        let start = Instant::now();
        let (code, message) = failed(port.pull(None, None, None));
        assert_eq!(code, Code::TimedOut, "{message}");
        assert!(message.contains("127.0.0.1"), "{message}");
        assert!(start.elapsed() < Duration::from_secs(8), "{:?}", start.elapsed());
    }
}

/// Shutdown must also end every child process.
#[test]
fn hanging_server_does_not_delay_shutdown() {
    for url in urls(mute()) {
        let port = Port::new(&url);
        assert!(port.port.pull(Attempt { id: 1, ..Attempt::default() }));
        let marker = port.state.path().display().to_string();
        // Three processes: the child, git, and git's transport program.
        while children(&marker) < 3 {
            std::thread::sleep(Duration::from_millis(20));
        }
        let start = Instant::now();
        drop(port.port);
        assert!(start.elapsed() < Duration::from_secs(2));
        let gone = Instant::now() + Duration::from_secs(5);
        while children(&marker) > 0 {
            assert!(Instant::now() < gone, "{url}: {} are left", children(&marker));
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Processes whose environment names this state directory.
fn children(marker: &str) -> usize {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let environment =
        |entry: std::fs::DirEntry| std::fs::read(entry.path().join("environ")).unwrap_or_default();
    processes.map(environment).filter(|text| String::from_utf8_lossy(text).contains(marker)).count()
}

/// Set when a test starts itself again, so that it counts no threads and descriptors of other
/// tests.
const INNER: &str = "RENDEZVIP_TEST_HANGING_URL";

#[test]
fn hanging_server_leaks_no_resources() {
    if let Ok(url) = std::env::var(INNER) {
        let port = Port::with(&url, |config| config.silence = Duration::from_secs(2));
        let count = |what: &str| std::fs::read_dir(format!("/proc/self/{what}")).unwrap().count();
        let open = || count("task") + count("fd");
        assert_eq!(failed(port.pull(None, None, None)).0, Code::TimedOut);
        let before = open();
        for _ in 0..5 {
            assert_eq!(failed(port.pull(None, None, None)).0, Code::TimedOut);
        }
        // The thread that reported the outcome may still be cleaning up.
        let patience = Instant::now() + Duration::from_secs(10);
        while open() > before && Instant::now() < patience {
            std::thread::sleep(Duration::from_millis(20));
        }
        assert!(open() <= before, "{before} and then {}", open());
        return;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
        .env(INNER, format!("http://127.0.0.1:{}/vips.git", mute()))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn queue_behind_hanging_server_is_bounded() {
    let url = format!("http://127.0.0.1:{}/vips.git", mute());
    // The first request times out long after this test, so no queued request starts meanwhile.
    let port = Port::with(&url, |config| config.silence = Duration::from_secs(600));
    let ask = |id| port.port.pull(Attempt { id, ..Attempt::default() });
    let taken = (0..40).filter(|id| ask(*id)).count();
    assert!((1..=6).contains(&taken), "{taken} of 40");
}

#[test]
fn unreachable_server_is_a_fetch_failure() {
    let (code, message) =
        failed(Port::new("ssh://git@127.0.0.1:1/vips.git").pull(None, None, None));
    assert_eq!(code, Code::FetchFailed, "{message}");
}

const SHARED: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: dns}\nspec: {addresses: [10.99.0.53]}\n";

fn site(name: &str, node: &str, include: &str) -> String {
    let cluster = format!("name: {name}}}\nspec: {{include: [{include}]}}");
    MANIFESTS.replacen("name: lab}", &cluster, 1).replace("edge-", &format!("{node}-"))
}

/// The declared state of a commit: the cluster's name and the number of its pools.
fn declared(seen: Seen) -> Result<(String, usize), String> {
    match seen {
        Seen::Revision { parsed: Ok(desired), .. } => {
            Ok((desired.cluster.name.to_string(), desired.pools.len()))
        }
        Seen::Revision { parsed: Err(problem), .. } => Err(problem.to_string()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn included_folder_is_read_from_the_commit() {
    let repository = Repository::new();
    let port = |path: &str| {
        Port::with(&repository.bare().display().to_string(), |config| {
            config.source.as_mut().unwrap().path = path.to_owned();
        })
    };
    let (berlin, paris) =
        (site("berlin", "edge", "../common"), site("paris", "west", "../common/dns.yaml"));
    repository.commit(&[
        ("cluster.yaml", None),
        ("sites/berlin/a.yaml", Some(&berlin)),
        ("sites/paris/a.yaml", Some(&paris)),
        ("sites/common/dns.yaml", Some(SHARED)),
    ]);
    for (path, cluster) in
        [("sites/berlin", "berlin"), ("sites/paris", "paris"), ("sites", "berlin"), ("", "berlin")]
    {
        assert_eq!(
            declared(port(path).pull(None, None, None)),
            Ok((cluster.to_owned(), 2)),
            "{path}"
        );
    }
    // An entry need not be the shortest path.
    let detour = site("berlin", "edge", "../../sites/common");
    repository.commit(&[("sites/berlin/a.yaml", Some(&detour))]);
    for path in ["sites/berlin", ""] {
        assert_eq!(declared(port(path).pull(None, None, None)), Ok(("berlin".to_owned(), 2)));
    }
    // Findings name the shared file and the cluster.
    repository
        .commit(&[("sites/common/dns.yaml", Some(&SHARED.replace("10.99.0.53", "10.99.0.1000")))]);
    let problem = declared(port("sites/paris").pull(None, None, None)).unwrap_err();
    assert!(
        problem.starts_with("RV0410: ../common/dns.yaml:4:")
            && problem.contains("in cluster paris"),
        "{problem}"
    );
    // Files outside the repository are missing, and so are directories behind links.
    let outside = repository.dir.path().join("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("dns.yaml"), SHARED).unwrap();
    std::os::unix::fs::symlink(&outside, repository.work().join("link")).unwrap();
    for entry in [
        "../../../outside",
        "../../link",
        "../../link/dns.yaml",
        "../nowhere",
        "'../a\\0b'",
        "/etc",
        "..",
        "../paris",
    ] {
        repository.commit(&[("sites/berlin/a.yaml", Some(&site("berlin", "edge", entry)))]);
        let problem = declared(port("sites/berlin").pull(None, None, None)).unwrap_err();
        assert!(
            problem.starts_with("RV0410: a.yaml:4:") && problem.contains("error[RV0118]"),
            "{entry}: {problem}"
        );
    }
}

/// The nodes of the cluster are compared with those of its former folders, and not with those of
/// its neighbours.
#[test]
fn history_follows_one_of_several_clusters() {
    let repository = Repository::new();
    let [berlin, paris] =
        [("berlin", "edge"), ("paris", "west")].map(|(name, node)| site(name, node, ""));
    repository.commit(&[
        ("cluster.yaml", None),
        ("berlin/a.yaml", Some(&berlin)),
        ("paris/a.yaml", Some(&paris)),
    ]);
    repository.commit(&[("berlin/a.yaml", None), ("sites/berlin/a.yaml", Some(&berlin))]);
    let history = |nodes: &[&str]| {
        let port = Port::new(&repository.bare().display().to_string());
        port.pull(None, None, None);
        assert!(port.port.history(repository.head("main"), names(nodes)));
        let Outcome::History(_, Ok(history)) = port.next() else { panic!("a history") };
        history
    };
    assert_eq!(history(&["edge-a", "edge-b"]), History::Same);
    let replaced = berlin.replace("edge-a", "new-a").replace("edge-b", "new-b");
    let before = repository.head("main");
    repository.commit(&[("sites/berlin/a.yaml", Some(&replaced))]);
    assert_eq!(history(&["new-a", "new-b"]), History::Replaced(before));
}

/// The manual's step from one cluster to several. The nodes of the first one never belonged to the
/// new site.
#[test]
fn first_cluster_blocks_no_new_site() {
    let repository = Repository::new();
    let [lab, paris] =
        [("lab", "edge"), ("paris", "west")].map(|(name, node)| site(name, node, ""));
    let history = |nodes: &[&str]| {
        let port = Port::new(&repository.bare().display().to_string());
        port.pull(None, None, None);
        assert!(port.port.history(repository.head("main"), names(nodes)));
        let Outcome::History(_, Ok(history)) = port.next() else { panic!("a history") };
        history
    };
    repository.commit(&[
        ("cluster.yaml", None),
        ("lab/a.yaml", Some(&lab)),
        ("paris/a.yaml", Some(&paris)),
    ]);
    assert_eq!(history(&["west-a", "west-b"]), History::Same);
    // The first cluster continues under its name, so its old nodes count for its new ones.
    repository.commit(&[("lab/a.yaml", Some(&lab.replace("edge-", "new-")))]);
    assert!(matches!(history(&["new-a", "new-b"]), History::Replaced(_)));
}
