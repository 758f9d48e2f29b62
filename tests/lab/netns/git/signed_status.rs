//! Nodes with `signingKeyFile` and `verify: strict`, and an unsigned commit on their status branch.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::repository::{MAIN, Repository, STATUS};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::git::sites::web;
use crate::handover::upgrade::{last_release, upgrade_all_at_once};
use crate::support::stages::{NODES, PATIENCE, WEB, settle, within};
use crate::{in_an_idle_lab, needs};

fn git(folder: &Path, arguments: &[&str]) -> String {
    let mut git = Command::new("git");
    git.current_dir(folder).env("GIT_CONFIG_GLOBAL", "/dev/null");
    let output = git
        .args(["-c", "user.name=somebody", "-c", "user.email=somebody@lab.example"])
        .args(arguments)
        .output();
    let output = output.unwrap();
    assert!(
        output.status.success(),
        "git {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn key(repository: &Repository, name: &str) -> PathBuf {
    let path = repository.bare().with_file_name(name);
    if !path.exists() {
        assert!(
            Command::new("ssh-keygen")
                .args(["-q", "-t", "ed25519", "-N", "", "-f"])
                .arg(&path)
                .status()
                .unwrap()
                .success()
        );
    }
    path
}

/// Pushes a commit of the operator to `main`, with a signature.
fn push_signed(repository: &Repository, files: &[(&str, &str)]) -> String {
    let key = format!("user.signingkey={}", key(repository, "operator").display());
    commit(
        repository.clone_dir(),
        files,
        &["-c", "gpg.format=ssh", "-c", &key, "-c", "commit.gpgsign=true"],
    );
    git(repository.clone_dir(), &["push", "-q", "origin", MAIN]);
    git(repository.clone_dir(), &["rev-parse", "HEAD"])
}

fn commit(clone: &Path, files: &[(&str, &str)], options: &[&str]) {
    for (path, text) in files {
        std::fs::create_dir_all(clone.join(path).parent().unwrap()).unwrap();
        std::fs::write(clone.join(path), text).unwrap();
    }
    git(clone, &["add", "-A"]);
    git(clone, &[options, &["commit", "-q", "--allow-empty", "-m", "Change"]].concat());
}

/// Adds an unsigned commit to the status branch, and returns it. Tries again if a node was faster.
fn push_unsigned(repository: &Repository, files: &[(&str, &str)]) -> String {
    let (bare, clone) = (repository.bare(), tempfile::tempdir().unwrap());
    git(clone.path(), &["clone", "-q", "-b", STATUS, bare.to_str().unwrap(), "."]);
    commit(clone.path(), files, &[]);
    let pushed = Command::new("git")
        .current_dir(clone.path())
        .args(["push", "-q", "origin", STATUS])
        .output()
        .unwrap();
    if pushed.status.success() {
        git(clone.path(), &["rev-parse", "HEAD"])
    } else {
        push_unsigned(repository, files)
    }
}

/// Lets a node require the operator's signature, and sign with the key of this name.
fn require_signatures(cluster: &Cluster, node: &str, signer: &str) {
    let operator =
        std::fs::read_to_string(key(&cluster.repository, "operator").with_extension("pub"))
            .unwrap();
    let allowed = cluster.repository.bare().with_file_name("allowed_signers");
    std::fs::write(&allowed, format!("operator@lab.example {operator}")).unwrap();
    let verify =
        format!("vips.git, verify: {{mode: strict, allowedSignersFile: {}}}", allowed.display());
    let file = std::fs::read_to_string(cluster.config(node)).unwrap().replace("vips.git", &verify);
    let status = format!(
        "status: {{git: {{signingKeyFile: {}}}}}\n",
        key(&cluster.repository, signer).display()
    );
    std::fs::write(cluster.config(node), file + &status).unwrap();
}

/// Waits until the status branch has a file with this text.
#[track_caller]
fn reported(repository: &Repository, path: &str, text: &str) -> String {
    let file =
        || String::from_utf8(repository.files(STATUS).remove(path).unwrap_or_default()).unwrap();
    assert!(within(PATIENCE * 2, || file().contains(text)), "{path} lacks `{text}`: {}", file());
    file()
}

fn slow(site: Option<&str>) -> Layout {
    Layout {
        site: site.map(str::to_owned),
        heartbeat: Some(Duration::from_millis(500)),
        ..Layout::default()
    }
}

/// Each node has a signing key of its own. They all restart while the branch names voters that do
/// not exist.
#[test]
fn unsigned_voters_keep_no_vip_down() {
    in_an_idle_lab(|| {
        let Some(_) = needs::program("openssh-client", "ssh-keygen") else { return };
        let mut stage = Stage::new(&NODES, slow(None), &[("pools/web.yaml", WEB)]).unwrap();
        let repository = stage.cluster.repository.clone();
        push_signed(&repository, &[]);
        NODES.iter().for_each(|name| require_signatures(&stage.cluster, name, name));
        stage.start_all().unwrap();
        settle(&mut stage);
        let voters = reported(&repository, "status/cluster.yaml", "- edge-c");
        NODES.iter().for_each(|name| stage.cluster.segment.power_off(name).unwrap());

        let head = voters.split("  configuration").next().unwrap();
        let wrong = format!("{head}  configuration: 100000000000\n  voters: [x, y, z]\n");
        push_unsigned(&repository, &[("status/cluster.yaml", &wrong)]);
        NODES.iter().for_each(|name| stage.cluster.segment.power_on(name).unwrap());
        // Alone, the first node has no majority until it has read the branch.
        stage.cluster.start(NODES[0]).unwrap();
        let log = || std::fs::read_to_string(stage.cluster.log(NODES[0])).unwrap();
        assert!(within(PATIENCE, || log().contains("no trusted node wrote")), "{}", log());
        NODES[1..].iter().for_each(|name| stage.cluster.start(name).unwrap());
        settle(&mut stage);
        reported(&repository, "status/cluster.yaml", "- edge-c");
    });
}

/// The last release signs with a key for each node. The branch continues, and still names the
/// voters.
#[test]
#[ignore = "long: takes about 45 s"]
fn signed_branch_survives_an_upgrade() {
    in_an_idle_lab(|| {
        let Some((_, earlier)) = needs::program("openssh-client", "ssh-keygen").zip(last_release())
        else {
            return;
        };
        let mut stage = Stage::new(&NODES, slow(None), &[("pools/web.yaml", WEB)]).unwrap();
        let repository = stage.cluster.repository.clone();
        push_signed(&repository, &[]);
        for name in NODES {
            require_signatures(&stage.cluster, name, name);
            stage.cluster.install(name, &earlier);
        }
        stage.start_all().unwrap();
        settle(&mut stage);
        let voters = reported(&repository, "status/cluster.yaml", "- edge-c");
        let before = repository.tip(STATUS).unwrap().to_string();
        upgrade_all_at_once(&mut stage);
        let is_sealed = || {
            git(repository.bare(), &["log", "-1", "--format=%B", STATUS])
                .contains("Rendezvip-Seal: ")
        };
        assert!(within(PATIENCE * 2, is_sealed), "{}", stage.logs());
        assert_eq!(reported(&repository, "status/cluster.yaml", "- edge-c"), voters);
        git(repository.bare(), &["merge-base", "--is-ancestor", &before, STATUS]);
    });
}

/// Two clusters of one node each. The unsigned commit says that staging has run the waiting commit
/// for a day, and adds a manifest.
#[test]
#[ignore = "long: takes about 40 s"]
fn unsigned_report_ends_no_soak() {
    in_an_idle_lab(|| {
        let Some(_) = needs::program("openssh-client", "ssh-keygen") else { return };
        let mut staging = Cluster::new(&["staging-a"], slow(Some("staging"))).unwrap();
        let repository = staging.repository.clone();
        let mut berlin =
            Cluster::following(repository.clone(), &["berlin-a"], slow(Some("berlin"))).unwrap();
        let mut files = berlin.base_manifests();
        files[0].1 += "  rollout: {after: [staging], soak: 24h}\n";
        files.extend(staging.base_manifests());
        files.extend(
            ["staging", "berlin"].map(|site| (format!("{site}/web.yaml"), web("10.99.0.100"))),
        );
        let first = push_signed(
            &repository,
            &files.iter().map(|(path, text)| (&**path, &**text)).collect::<Vec<_>>(),
        );
        require_signatures(&berlin, "berlin-a", "nodes");
        require_signatures(&staging, "staging-a", "nodes");
        berlin.start("berlin-a").unwrap();
        reported(&repository, "berlin/status/rollout.yaml", "soakSeconds: 86400");
        let second = push_signed(&repository, &[("staging/web.yaml", &web("10.99.0.101"))]);
        staging.start("staging-a").unwrap();
        let report = reported(&repository, "staging/status/rollout.yaml", &second);
        staging.segment.power_off("staging-a").unwrap();

        let soaked = report.replace("calmSeconds: 0", "calmSeconds: 86400");
        assert_ne!(soaked, report);
        let files =
            [("staging/status/rollout.yaml", soaked.as_str()), ("staging/planted.yaml", WEB)];
        let unsigned = push_unsigned(&repository, &files);
        let has_read = |status: &Snapshot| {
            berlin.tell("berlin-a", &["reconcile"]).unwrap();
            let waiting = status.rollout.as_ref().and_then(|rollout| rollout.waiting.as_ref());
            waiting.is_some_and(|waiting| waiting.clusters.iter().any(|it| it.since.is_some()))
        };
        let status = berlin.wait_status("berlin-a", PATIENCE, has_read);
        let status = status.unwrap_or_else(|| {
            panic!("{:?}\n{}", berlin.status("berlin-a"), berlin.log_tail("berlin-a"))
        });
        assert!(status.revision.unwrap().matches(&first));

        assert!(
            within(PATIENCE * 2, || repository.tip(STATUS).unwrap().to_string() != unsigned),
            "no status commit"
        );
        assert!(!repository.files(STATUS).contains_key("staging/planted.yaml"));
        reported(&repository, "staging/status/rollout.yaml", "calmSeconds: 0");
        assert!(berlin.status("berlin-a").unwrap().revision.unwrap().matches(&first));
    });
}
