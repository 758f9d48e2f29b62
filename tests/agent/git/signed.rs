//! Signed commits, tags and pinned commits, and the author and signature of status commits.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rendezvip_agent::source::git::{GitConfig, Outcome};
use rendezvip_manifest::agent_file::{Author, GitSource, StatusTarget, Verify, VerifyMode};
use rendezvip_source::problem::Code;
use rendezvip_source::{Config, Seen, Source};
use rendezvip_status::scribe::Written;
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::time::Instant;

use crate::needs;
use crate::port::{Port, Repository, git, snapshot};

/// Creates a person's key with ssh-keygen.
pub(crate) fn key(repository: &Repository, who: &str) -> PathBuf {
    let path = repository.dir.path().join(who);
    let made = Command::new("ssh-keygen")
        .args(["-q", "-t", "ed25519", "-N", "", "-C", who, "-f"])
        .arg(&path)
        .status();
    assert!(made.expect("ssh-keygen runs").success());
    path
}

/// Creates a repository, and a key for each of these people. None if ssh-keygen is missing.
pub(crate) fn repository_with_keys(people: &[&str]) -> Option<Repository> {
    needs::program("openssh-client", "ssh-keygen")?;
    let repository = Repository::new();
    for who in people {
        key(&repository, who);
    }
    Some(repository)
}

/// Writes the allowed signers file with these people.
pub(crate) fn allow(repository: &Repository, who: &[&str]) -> PathBuf {
    let path = repository.dir.path().join("allowed_signers");
    let line = |who: &&str| {
        let public = fs::read_to_string(repository.dir.path().join(format!("{who}.pub"))).unwrap();
        format!("{who}@example.org {public}")
    };
    fs::write(&path, who.iter().map(line).collect::<String>()).unwrap();
    path
}

/// Adds a signed commit to `main`.
pub(crate) fn signed(repository: &Repository, who: &str) -> CommitHash {
    signed_with(repository, who, "signed")
}

fn signed_with(repository: &Repository, who: &str, message: &str) -> CommitHash {
    let key = repository.dir.path().join(who).display().to_string();
    let settings = ["-c", "gpg.format=ssh", "-c", &format!("user.signingkey={key}")];
    git(
        &repository.work(),
        &[&settings[..], &["commit", "-q", "-S", "--allow-empty", "-m", message]].concat(),
    );
    git(&repository.work(), &["push", "-q", "-f", "origin", "HEAD:main"]);
    repository.head("main")
}

fn port(repository: &Repository, mode: VerifyMode, signers: PathBuf) -> Port {
    Port::with(&repository.bare().display().to_string(), |config| {
        source(config).verify =
            Verify { mode, allowed_signers_file: Some(signers), keyring_file: None };
    })
}

fn source(config: &mut GitConfig) -> &mut GitSource {
    config.source.as_mut().unwrap()
}

/// The fetched commit, and the number of its nodes or the reason why it must not run.
fn judged(seen: Seen) -> (CommitHash, Result<usize, String>) {
    match seen {
        Seen::Revision { revision, parsed, .. } => {
            let parsed = parsed.map(|desired| desired.nodes.len()).map_err(|problem| {
                assert_eq!(problem.code, Code::NotVerified);
                problem.message
            });
            (revision.commit().unwrap(), parsed)
        }
        other => panic!("{other:?}"),
    }
}

/// Stages a pool with this address for the next commit.
fn change(repository: &Repository, address: &str) {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: db}}\nspec: {{addresses: [{address}]}}\n"
    );
    fs::write(repository.work().join("db.yaml"), pool).unwrap();
    git(&repository.work(), &["add", "db.yaml"]);
}

/// Alice's commit at the tip runs. Mallory's next commit is refused by name, and Alice's commit
/// stays active. Alice's next commit runs.
pub(crate) fn assert_untrusted_commit_is_refused(repository: &Repository, port: &Port) {
    let mut now = Instant::from_micros(1);
    let mut source = Source::new(Config::git(Duration::from_secs(1)), 1, None, now);
    let mut look = |source: &mut Source| {
        now = now + Duration::from_secs(2);
        let attempt = source.poll(now).expect("a look is due");
        let seen = port.attempt(attempt.clone());
        let load = source.observe(now, attempt.id, seen);
        load.map(|load| source.activated(load.desired.digest).expect("it is new").commit().unwrap())
    };
    let good = repository.head("main");
    assert_eq!(look(&mut source), Some(good));
    change(repository, "10.99.0.102");
    let untrusted = signed(repository, "mallory");
    assert_eq!(look(&mut source), None);
    assert_eq!(source.running().unwrap().commit(), Some(good));
    assert_eq!(source.attempted().unwrap().commit(), Some(untrusted));
    let problem = source.problem().unwrap();
    assert_eq!(problem.code, Code::NotVerified);
    let names = format!("commit {} is not trusted", &untrusted.to_string()[..12]);
    assert!(
        problem.message.starts_with(&names)
            && problem.message.contains("is not in the allowed signers file"),
        "{problem}"
    );
    assert_eq!(look(&mut source), None, "a second look is no other");
    change(repository, "10.99.0.103");
    let better = signed(repository, "alice");
    assert_eq!(look(&mut source), Some(better));
    assert_eq!(source.problem().map(|problem| problem.code), None);
}

#[test]
fn head_rule_needs_signed_tip() {
    let Some(repository) = repository_with_keys(&["alice", "mallory"]) else { return };
    let unsigned = repository.head("main");
    let port = port(&repository, VerifyMode::Head, allow(&repository, &["alice"]));
    let refused =
        format!("commit {} is not trusted: it is not signed", &unsigned.to_string()[..12]);
    assert_eq!(judged(port.pull(None, None, None)), (unsigned, Err(refused)));
    let good = signed(&repository, "alice");
    assert_eq!(judged(port.pull(None, None, None)), (good, Ok(2)));
    let untrusted = signed(&repository, "mallory");
    let (seen, verdict) = judged(port.pull(None, Some(good), None));
    assert!(
        seen == untrusted && verdict.unwrap_err().contains("is not in the allowed signers file")
    );
    // `head` ignores the untrusted commit below the tip.
    let good = signed(&repository, "alice");
    assert_eq!(judged(port.pull(None, None, None)), (good, Ok(2)));
}

#[test]
fn strict_rule_needs_every_commit_signed() {
    let Some(repository) = repository_with_keys(&["alice", "mallory"]) else { return };
    let port = port(&repository, VerifyMode::Strict, allow(&repository, &["alice"]));
    let first = signed(&repository, "alice");
    assert_eq!(
        judged(port.pull(None, None, None)),
        (first, Ok(2)),
        "at the first start there is nothing to count from"
    );
    let second = signed(&repository, "alice");
    assert_eq!(judged(port.pull(None, Some(first), None)), (second, Ok(2)));
    let bad = signed(&repository, "mallory");
    let head = signed(&repository, "alice");
    let (seen, verdict) = judged(port.pull(None, Some(second), None));
    assert_eq!(seen, head);
    assert!(
        verdict
            .unwrap_err()
            .starts_with(&format!("commit {} is not trusted", &bad.to_string()[..12]))
    );
    // A merge also brings in the commits of the other branch.
    git(&repository.work(), &["reset", "-q", "--hard", &second.to_string()]);
    git(&repository.work(), &["checkout", "-q", "-b", "aside"]);
    git(&repository.work(), &["commit", "-q", "--allow-empty", "-m", "aside"]);
    let aside: CommitHash = git(&repository.work(), &["rev-parse", "HEAD"]).parse().unwrap();
    git(&repository.work(), &["checkout", "-q", "main"]);
    git(&repository.work(), &["merge", "-q", "--no-ff", "--no-commit", "aside"]);
    signed(&repository, "alice");
    let (_, verdict) = judged(port.pull(None, Some(second), None));
    assert!(verdict.unwrap_err().contains(&aside.to_string()[..12]));
}

/// GitHub does not sign the commits of "Rebase and merge". After one click, no later commit ever
/// ran.
#[test]
fn signer_can_vouch_for_unsigned_commits() {
    let Some(repository) = repository_with_keys(&["alice", "mallory"]) else { return };
    let port = port(&repository, VerifyMode::Strict, allow(&repository, &["alice"]));
    let runs = signed(&repository, "alice");
    let unsigned = repository.commit(&[("README.md", Some("rebased"))]);
    let look = || judged(port.pull(None, Some(runs), None)).1;
    let line = format!("Rendezvip-Vouches-For: {unsigned}");
    let why = look().unwrap_err();
    assert!(why.contains("it is not signed") && why.contains(&line), "{why}");
    signed(&repository, "alice");
    assert!(look().is_err(), "a signed commit on top says nothing of what lies below");
    let vouch = |who: &str, empty: bool| {
        git(&repository.work(), &["reset", "-q", "--hard", &unsigned.to_string()]);
        if !empty {
            change(&repository, "10.99.0.102");
        }
        signed_with(&repository, who, &line);
        look()
    };
    assert!(vouch("mallory", true).is_err(), "she may not");
    assert!(vouch("alice", false).is_err(), "a forge copies the words of others into such commits");
    assert_eq!(vouch("alice", true), Ok(2));
    repository.commit(&[("README.md", Some("rebased again"))]);
    assert!(look().is_err(), "it covers what lies below alone");
}

#[test]
fn unusable_signers_file_blocks_every_commit() {
    let Some(repository) = repository_with_keys(&["alice"]) else { return };
    signed(&repository, "alice");
    let missing = repository.dir.path().join("missing");
    let message =
        judged(port(&repository, VerifyMode::Head, missing).pull(None, None, None)).1.unwrap_err();
    assert!(
        message.ends_with(
            "missing says who may sign, and cannot be used: No such file or directory (os error 2)"
        ),
        "{message}"
    );
    let broken = repository.dir.path().join("broken");
    fs::write(&broken, "alice\n").unwrap();
    let message =
        judged(port(&repository, VerifyMode::Head, broken).pull(None, None, None)).1.unwrap_err();
    assert!(message.contains("line 1: expected principals"), "{message}");
}

#[test]
fn tag_is_followed_and_pin_stays() {
    let repository = Repository::new();
    let first = repository.head("main");
    git(&repository.work(), &["tag", "light"]);
    git(&repository.work(), &["tag", "-a", "-m", "a release", "v1"]);
    git(&repository.work(), &["push", "-q", "origin", "light", "v1"]);
    let second = repository.commit(&[("README.md", Some("changed"))]);
    let url = repository.bare().display().to_string();
    for tag in ["light", "v1"] {
        let port = Port::with(&url, |config| {
            source(config).tag = Some(tag.to_owned());
        });
        let Seen::Revision { revision, .. } = port.pull(None, None, None) else { panic!("{tag}") };
        assert_eq!(revision, Revision::git(tag, first));
        assert!(matches!(port.pull(Some(first), Some(first), None), Seen::Unchanged));
        git(&repository.work(), &["tag", "-f", tag]);
        git(&repository.work(), &["push", "-q", "-f", "origin", tag]);
        assert_eq!(
            judged(port.pull(Some(first), Some(first), None)).0,
            second,
            "a tag that is moved is followed"
        );
    }
    let pinned = Port::with(&url, |config| source(config).commit = Some(first.to_string()));
    assert_eq!(judged(pinned.pull(None, None, None)).0, first);
    repository.commit(&[("README.md", Some("changed again"))]);
    assert!(matches!(pinned.pull(Some(first), Some(first), None), Seen::Unchanged));
    let nowhere = Port::with(&url, |config| source(config).commit = Some("07".repeat(20)));
    let Seen::Failed(problem) = nowhere.pull(None, None, None) else { panic!("it is nowhere") };
    assert_eq!(problem.code, Code::BranchMissing);
    let no_tag = Port::with(&url, |config| source(config).tag = Some("main".to_owned()));
    let Seen::Failed(problem) = no_tag.pull(None, None, None) else { panic!("it is no tag") };
    assert!(problem.message.ends_with("has no tag `main`"), "{}", problem.message);
}

#[test]
fn status_commits_are_signed_as_configured() {
    const BRANCH: &str = "rendezvip/status";
    let Some(repository) = repository_with_keys(&["scribe"]) else { return };
    let main = repository.head("main");
    let scribe = repository.dir.path().join("scribe");
    let port = Port::with(&repository.bare().display().to_string(), |config| {
        if let Some(StatusTarget::Git(status)) = &mut config.status {
            status.author =
                Some(Author { name: "VIP bot".to_owned(), email: "bot@example.org".to_owned() });
            status.signing_key_file = Some(scribe);
        }
    });
    port.pull(None, None, None);
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    assert_eq!(
        repository.ask(&["log", "-1", "--format=%an <%ae>", BRANCH]),
        ["VIP bot <bot@example.org>"]
    );
    assert!(repository.ask(&["log", "-1", "--format=%s", BRANCH])[0].ends_with("[skip ci]"));
    // git itself must accept the signature.
    let signers = allow(&repository, &["scribe"]).display().to_string();
    let signers = format!("gpg.ssh.allowedSignersFile={signers}");
    git(&repository.bare(), &["-c", &signers, "verify-commit", BRANCH]);
    let log = repository.ask(&["-c", &signers, "log", "-1", "--format=%G? %GS", BRANCH]);
    assert_eq!(log, ["G scribe@example.org"]);
    git(&repository.bare(), &["fsck", "--strict"]);
}

#[test]
fn unusable_signing_key_is_named() {
    let repository = Repository::new();
    let main = repository.head("main");
    let port = Port::with(&repository.bare().display().to_string(), |config| {
        if let Some(StatusTarget::Git(status)) = &mut config.status {
            status.signing_key_file = Some("/nonexistent/key".into());
        }
    });
    port.pull(None, None, None);
    assert!(port.port.write_status(snapshot(main, "edge-a", "edge-a")));
    let Outcome::StatusWritten(Written::Failed, Some(problem)) = port.next() else {
        panic!("it has no key")
    };
    assert_eq!(problem.code, Code::PushFailed);
    assert!(
        problem.message.starts_with("cannot sign the status with /nonexistent/key: "),
        "{problem}"
    );
}
