//! The recipes of docs/tasks.md, beside a client that must lose no probe.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState};

use crate::git::sites::runs;
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, WEB, await_status, no_loss, run, stage, within};

const DB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\nspec:\n  \
                  addresses: [10.99.0.110-10.99.0.112]\n";

pub(crate) fn layout() -> Layout {
    let agent = "status: {git: {commitInterval: 1s}}\n".to_owned();
    Layout { heartbeat: Some(Duration::from_millis(500)), agent, ..Layout::default() }
}

fn cluster() -> Stage {
    let stage = stage(layout(), &[("pools/web.yaml", WEB)]);
    stage.client.mark();
    stage
}

/// Runs a command line in the operator's clone, with this build as `rendezvip`.
#[track_caller]
pub(crate) fn in_clone(stage: &Stage, line: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", &line.replace("rendezvip ", &format!("{BINARY} "))])
        .current_dir(stage.cluster.repository.clone_dir())
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .output()
        .unwrap();
    let [out, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{line}: {out}{errors}");
    out.into_owned()
}

/// Commits and pushes the clone's files, and waits as the recipes do.
#[track_caller]
fn merge(stage: &Stage, subject: &str) {
    stage.cluster.repository.push(subject, &[]).unwrap();
    stage.command("edge-a", &["reconcile"]).unwrap();
    in_clone(stage, "rendezvip wait --repo .");
}

fn drain(stage: &Stage, node: &str) {
    stage.command(node, &["may-stop", "--wait"]).unwrap();
    stage.command(node, &["drain", "--wait"]).unwrap();
}

fn edit(path: &Path, old: &str, new: &str) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains(old), "{text}");
    fs::write(path, text.replace(old, new)).unwrap();
}

fn restart(stage: &mut Stage, node: &str) {
    assert!(stage.cluster.stop_daemon(node).unwrap().success());
    start(stage, node);
}

fn start(stage: &mut Stage, node: &str) {
    stage.cluster.start(node).unwrap();
    // In this project's directory, the command would wait for its commit.
    let mut wait = Command::new(BINARY);
    wait.args(["wait", "--config"]).arg(stage.cluster.config(node)).current_dir("/");
    let output = stage.cluster.segment.node(node).host().output(wait).unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(stage.cluster.status(node).unwrap().view.is_some_and(|view| view.established));
}

/// Waits until this node is alive and has VIPs, and all VIPs are in place.
#[track_caller]
fn await_service(stage: &mut Stage, node: &str) {
    await_status(stage, "edge-a", |status: &Snapshot| {
        status.members.len() == 3
            && status.members.iter().all(|it| it.state == MemberState::Alive)
            && status.vips.iter().all(|it| it.state == VipState::Held && it.planned == it.actual)
            && status.vips.iter().any(|it| it.actual.as_ref().is_some_and(|it| it.as_str() == node))
    });
    stage.watch();
    no_loss(stage);
}

#[test]
#[ignore = "long: takes about 40 s"]
fn node_is_renamed() {
    in_an_idle_lab(|| {
        let stage = &mut cluster();
        drain(stage, "edge-c");
        in_clone(stage, "rendezvip node rename edge-c edge-x");
        merge(stage, "Rename edge-c");
        edit(&stage.cluster.config("edge-c"), "node: edge-c", "node: edge-x");
        restart(stage, "edge-c");
        await_service(stage, "edge-x");
        assert_eq!(stage.cluster.status("edge-a").unwrap().undeclared, []);
    });
}

#[test]
#[ignore = "long: takes about 30 s"]
fn node_is_renumbered() {
    in_an_idle_lab(|| {
        let stage = &mut cluster();
        let old = stage.cluster.segment.node("edge-c").seat().v4();
        let host = stage.cluster.segment.node("edge-c").host();
        let addresses = run(host, "ip -brief -4 address show dev eth0");
        let with_prefix =
            addresses.split(' ').find(|it| it.starts_with(&format!("{old}/"))).unwrap();
        let new = with_prefix.replace(&old.to_string(), "10.99.0.33");
        run(host, &format!("ip address add {new} dev eth0"));
        let manifest = stage.cluster.repository.clone_dir().join("nodes/edge-c.yaml");
        edit(&manifest, &old.to_string(), "10.99.0.33");
        merge(stage, "Renumber edge-c");
        run(host, "sysctl -w net.ipv4.conf.eth0.promote_secondaries=1");
        run(host, &format!("ip address del {with_prefix} dev eth0"));
        std::thread::sleep(Duration::from_secs(5));
        await_service(stage, "edge-c");
    });
}

#[test]
#[ignore = "long: takes about 40 s"]
fn host_is_replaced() {
    in_an_idle_lab(|| {
        let stage = &mut cluster();
        drain(stage, "edge-c");
        assert!(stage.cluster.stop_daemon("edge-c").unwrap().success());
        stage.command("edge-c", &["purge", "--yes"]).unwrap();
        let _ = fs::remove_dir_all(stage.cluster.segment.node("edge-c").disk().join("state"));
        start(stage, "edge-c");
        await_service(stage, "edge-c");
    });
}

#[test]
#[ignore = "long: takes about 40 s"]
fn pools_are_renamed_and_split() {
    in_an_idle_lab(|| {
        let stage = &mut stage(layout(), &[("pools/web.yaml", WEB), ("pools/db.yaml", DB)]);
        stage.client.mark();
        for arguments in [
            "web --pool shop",
            "10.99.0.104 10.99.0.105 --pool api",
            "10.99.0.103 --pool api",
            "db --pool ledger",
            "10.99.0.112 --pool reports",
        ] {
            in_clone(stage, &format!("rendezvip vip move {arguments}"));
            merge(stage, arguments);
            await_service(stage, "edge-b");
        }
        let moves = stage.command("edge-a", &["history", "--vip", "10.99.0.112"]).unwrap();
        assert!(!moves.contains(" from edge-"), "the active-standby pool stays: {moves}");
    });
}

#[test]
#[ignore = "long: takes about 60 s"]
fn repository_moves_with_its_status() {
    in_an_idle_lab(|| {
        let stage = &mut cluster();
        let old = stage.cluster.repository.bare().display().to_string();
        let new = format!("{old}.new");
        in_clone(stage, "rendezvip wait --repo .");
        let first_status = in_clone(stage, "git rev-parse origin/rendezvip/status");
        in_clone(
            stage,
            &format!(
                "git init -q --bare {new}; git clone -q --bare {old} {old}.copy; \
                 git -C {old}.copy push -q {new} main rendezvip/status"
            ),
        );
        for node in NODES {
            edit(&stage.cluster.config(node), &old, &new);
            stage.command(node, &["may-stop", "--wait"]).unwrap();
            restart(stage, node);
        }
        fs::remove_dir_all(&old).unwrap();
        in_clone(stage, &format!("git remote set-url origin {new}; rendezvip vip add 10.99.0.106"));
        merge(stage, "Add a VIP");
        stage.resume_all(PATIENCE).unwrap();
        await_service(stage, "edge-c");
        let history = in_clone(stage, "rendezvip history --repo . --fetch");
        assert!(NODES.iter().all(|it| history.contains(&format!("{it} was stopped"))), "{history}");
        let is_ancestor = "git merge-base --is-ancestor";
        in_clone(stage, &format!("{is_ancestor} {} origin/rendezvip/status", first_status.trim()));
    });
}

#[test]
#[ignore = "long: takes about 40 s"]
fn webhook_replaces_the_poll() {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    in_an_idle_lab(|| {
        let mut stage = Stage::new(&NODES, layout(), &[("pools/web.yaml", WEB)]).unwrap();
        let stage = &mut stage;
        for node in NODES {
            edit(&stage.cluster.config(node), "{url: ", "{poll: 1h, url: ");
        }
        crate::support::stages::start_up(stage);
        stage.client.mark();
        let secret = stage.cluster.segment.node("edge-b").disk().join("webhook.secret");
        fs::write(&secret, SECRET).unwrap();
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
        let webhook =
            format!("webhook: {{bind: '0.0.0.0:9748', secretFile: {}}}", secret.display());
        edit(&stage.cluster.config("edge-b"), "poll: 1h", &format!("poll: 1h, {webhook}"));
        stage.command("edge-b", &["may-stop", "--wait"]).unwrap();
        restart(stage, "edge-b");
        await_service(stage, "edge-b");

        let commit = stage.cluster.repository.push("Add db", &[("pools/db.yaml", DB)]).unwrap();
        let has_commit = |stage: &Stage| runs(commit)(&stage.cluster.status("edge-a").unwrap());
        assert!(!within(Duration::from_secs(3), || has_commit(stage)));
        let address = (stage.cluster.segment.node("edge-b").seat().v4(), 9748);
        let reply = stage.cluster.segment.node("edge-a").host().run(move || {
            let mut stream = TcpStream::connect(address).unwrap();
            let headers = "Host: edge-b\r\nConnection: close\r\nContent-Length: 0";
            write!(stream, "POST / HTTP/1.1\r\n{headers}\r\nX-Gitlab-Token: {SECRET}\r\n\r\n")
                .unwrap();
            let mut reply = String::new();
            stream.read_to_string(&mut reply).map(|_| reply).unwrap()
        });
        assert!(within(PATIENCE, || has_commit(stage)), "{reply}\n{}", stage.logs());
        await_service(stage, "edge-b");
    });
}
