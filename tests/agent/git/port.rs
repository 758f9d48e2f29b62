//! Fixtures: a repository, a git port to it, and a status snapshot.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use rendezvip_agent::source::git::{GitConfig, GitPort, Outcome};
use rendezvip_agent::source::own_cluster::OwnCluster;
use rendezvip_manifest::agent_file::{Author, GitSource, GitStatus, Remote, StatusTarget};
use rendezvip_source::problem::Code;
use rendezvip_source::{Attempt, Seen};
use rendezvip_status::scribe::Written;
use rendezvip_status::snapshot::{MemberState, MemberStatus, Snapshot, VipState, VipStatus};
use rendezvip_status::{Condition, ConditionType, Truth, WallTime};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, NodeName, PoolName};
use rendezvip_types::revision::{CommitHash, Revision};
use tempfile::TempDir;

pub(crate) const MANIFESTS: &str = "apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: lab}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-a}
spec: {address: 10.99.0.10}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: edge-b}
spec: {address: 10.99.0.11}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec: {addresses: [10.99.0.100-10.99.0.101]}
";

/// A bare repository, and a clone for commits.
pub(crate) struct Repository {
    pub dir: TempDir,
}

impl Repository {
    /// A repository with one commit on `main`, which contains [`MANIFESTS`].
    pub(crate) fn new() -> Self {
        let repository = Self { dir: TempDir::new().unwrap() };
        let dir = repository.dir.path();
        git(dir, &["init", "-q", "--bare", "-b", "main", "bare.git"]);
        git(dir, &["init", "-q", "-b", "main", "work"]);
        git(&repository.work(), &["remote", "add", "origin", "../bare.git"]);
        repository.commit(&[("cluster.yaml", Some(MANIFESTS)), ("README.md", Some("vips\n"))]);
        repository
    }

    pub(crate) fn bare(&self) -> PathBuf {
        self.dir.path().join("bare.git")
    }

    pub(crate) fn work(&self) -> PathBuf {
        self.dir.path().join("work")
    }

    /// Changes files on `main`, commits and pushes. A file without content is removed.
    pub(crate) fn commit(&self, files: &[(&str, Option<&str>)]) -> CommitHash {
        for (path, text) in files {
            let path = self.work().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            match text {
                Some(text) => std::fs::write(path, text).unwrap(),
                None => std::fs::remove_file(path).unwrap(),
            }
        }
        git(&self.work(), &["add", "-A"]);
        git(&self.work(), &["commit", "-q", "--allow-empty", "-m", "change"]);
        git(&self.work(), &["push", "-q", "-f", "origin", "HEAD:main"]);
        self.head("main")
    }

    pub(crate) fn head(&self, branch: &str) -> CommitHash {
        git(&self.bare(), &["rev-parse", branch]).parse().unwrap()
    }

    /// Runs git in the bare repository and returns the lines that it prints.
    pub(crate) fn ask(&self, args: &[&str]) -> Vec<String> {
        git(&self.bare(), args).lines().map(str::to_owned).collect()
    }
}

/// Runs git without the settings of the user or the system.
pub(crate) fn git(dir: &Path, args: &[&str]) -> String {
    let output = Command::new("git")
        .current_dir(dir)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_CONFIG_SYSTEM", "/dev/null")
        .args(["-c", "user.name=somebody", "-c", "user.email=somebody@example.net"])
        .args(args)
        .output()
        .expect("git runs");
    assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

pub(crate) fn remote(url: &str) -> Remote {
    Remote { url: url.to_owned(), settings_dir: "/nonexistent".into(), ..Remote::default() }
}

/// A git port with calls that wait for the outcome.
pub(crate) struct Port {
    pub port: GitPort,
    outcomes: Receiver<Outcome>,
    pub state: TempDir,
}

pub(crate) fn failed(seen: Seen) -> (Code, String) {
    match seen {
        Seen::Failed(problem) => (problem.code, problem.message),
        other => panic!("{other:?}"),
    }
}

impl Port {
    pub(crate) fn new(url: &str) -> Self {
        Self::with(url, |_| {})
    }

    pub(crate) fn with(url: &str, change: impl FnOnce(&mut GitConfig)) -> Self {
        let state = TempDir::new().unwrap();
        let author = Author { name: "rendezvip".to_owned(), email: "rendezvip@edge-a".to_owned() };
        let branch = "rendezvip/status".to_owned();
        let mut config = GitConfig {
            program: env!("CARGO_BIN_EXE_rendezvip").into(),
            state_dir: state.path().to_owned(),
            ticket_dir: state.path().to_owned(),
            source: Some(GitSource { remote: remote(url), ..GitSource::default() }),
            status: Some(StatusTarget::Git(GitStatus {
                remote: remote(url),
                branch,
                author: Some(author),
                message_prefix: None,
                commit_interval: rendezvip_manifest::agent_file::COMMIT_INTERVAL,
                signing_key_file: None,
                allowed_signers_file: None,
            })),
            gossip_key_file: "/nonexistent".into(),
            own_cluster: OwnCluster::new(NodeName::new("edge-a").unwrap(), None),
            // Longer than a node waits, because a test's server may be slow on a busy machine.
            limit: Duration::from_secs(100),
            silence: Duration::from_secs(50),
        };
        change(&mut config);
        let (sender, outcomes) = channel();
        let port = GitPort::new(config, move |outcome| drop(sender.send(outcome))).unwrap();
        Self { port, outcomes, state }
    }

    /// A port that applies the same remote settings to source and status.
    pub(crate) fn opening(
        url: &str,
        opens: impl Fn(&mut Remote),
        change: impl FnOnce(&mut GitConfig),
    ) -> Self {
        Self::with(url, |config| {
            config.source.iter_mut().for_each(|source| opens(&mut source.remote));
            if let Some(StatusTarget::Git(status)) = &mut config.status {
                opens(&mut status.remote);
            }
            change(config);
        })
    }

    pub(crate) fn next(&self) -> Outcome {
        self.outcomes.recv_timeout(Duration::from_secs(120)).expect("an outcome")
    }

    pub(crate) fn pull(
        &self,
        known: Option<CommitHash>,
        activated: Option<CommitHash>,
        accepted: Option<&str>,
    ) -> Seen {
        self.attempt(Attempt {
            id: 7,
            known,
            activated,
            accepted: accepted.map(str::to_owned).into_iter().collect(),
            ..Attempt::default()
        })
    }

    pub(crate) fn attempt(&self, attempt: Attempt) -> Seen {
        let asked = attempt.id;
        assert!(self.port.pull(attempt));
        match self.next() {
            Outcome::Pulled(id, seen) if id == asked => seen,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn write_status(&self, snapshot: &Snapshot) -> Written {
        assert!(self.port.write_status(snapshot.clone()));
        match self.next() {
            Outcome::StatusWritten(written, None) => written,
            other => panic!("{other:?}"),
        }
    }

    /// The file of the status branch that names the voters.
    pub(crate) fn read_voters(&self) -> Option<String> {
        assert!(self.port.read_voters(&ClusterName::new("lab").unwrap()));
        match self.next() {
            Outcome::Voters(Ok(file)) => file,
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn names(names: &[&str]) -> BTreeSet<NodeName> {
    names.iter().map(|name| NodeName::new(name).unwrap()).collect()
}

/// A status in which `main` at `commit` is active and `owner` has both VIPs.
pub(crate) fn snapshot(commit: CommitHash, scribe: &str, owner: &str) -> Snapshot {
    let (at, revision) = (WallTime::from_millis(1_777_896_000_000), Revision::git("main", commit));
    let node = |name: &str| NodeName::new(name).unwrap();
    let member = |name: &str| MemberStatus {
        node: node(name),
        state: MemberState::Alive,
        since: at,
        version: None,
        revision: Some(revision.clone()),
        attempted: Some(revision.clone()),
        digest: Some(Digest::of(b"one")),
        note: None,
        more_notes: Vec::new(),
        failing_checks: Default::default(),
        subnets: Default::default(),
        withheld: Default::default(),
        failbacks: Vec::new(),
        dropped_pools: Default::default(),
        allowed_prefixes: None,
        defined_checks: None,
        followed_pools: None,
        forwarding: None,
        gateways: Default::default(),
        spare_for: Default::default(),
        kept_pools: Default::default(),
        last_owner_of: Default::default(),
        refused_vips: Default::default(),
        cordoned: false,
        joining: false,
        connections: None,
        failover: None,
        tie: None,
    };
    let vip = |address: &str| VipStatus {
        vip: address.parse().unwrap(),
        pool: PoolName::new("web").unwrap(),
        planned: None,
        desired: Some(node(owner)),
        actual: Some(node(owner)),
        because: None,
        by_design: false,
        state: VipState::Held,
        since: at,
        note: None,
        names: Vec::new(),
    };
    Snapshot {
        node: node(scribe),
        cluster: Some(ClusterName::new("lab").unwrap()),
        revision: Some(revision.clone()),
        attempted: Some(revision.clone()),
        digest: Some(Digest::of(b"one")),
        at,
        view: None,
        multicast: None,
        pinned: false,
        settled_voters: None,
        members: vec![member("edge-a"), member("edge-b")],
        undeclared: Vec::new(),
        vips: Arc::new(vec![vip("10.99.0.100"), vip("10.99.0.101")]),
        shares: [].into(),
        pools: [].into(),
        conditions: vec![Condition::new(
            ConditionType::Ready,
            Truth::True,
            "Running",
            "it runs",
            at,
        )],
        rollout: None,
        soak: None,
        services: None,
        usage: Default::default(),
        redundant: Default::default(),
        roster: None,
        findings: Vec::new(),
        assessment: None,
    }
}
