//! The history says who did what, and nodes enforce borders, also after an upgrade from 0.7.0.

use std::fs;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_stage::stage::Stage;

use crate::git::sites::runs;
use crate::git::tasks::{in_clone, layout};
use crate::handover::upgrade::{last_release, restart_with};
use crate::in_an_idle_lab;
use crate::support::stages::{
    NODES, PATIENCE, WEB, await_status, no_loss, resume_and_settle, settle, stage, start_up, within,
};

fn now() -> String {
    std::thread::sleep(Duration::from_millis(500));
    jiff::Timestamp::now().to_string()
}

/// Runs a command on a node as `sudo` would for alice.
fn as_alice(stage: &Stage, node: &str, arguments: &[&str]) {
    let mut command = Command::new(BINARY);
    command.args(arguments).arg("--config").arg(stage.cluster.config(node));
    command.env("SUDO_USER", "alice").env("RENDEZVIP_REASON", "Ansible: Reboot the hosts");
    let output = stage.cluster.segment.node(node).host().output(command).unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Both a node and a clone answer `why --at` with these words.
#[track_caller]
fn assert_answer(stage: &Stage, vip: &str, at: &str, parts: &[&str]) {
    let mut answers = [String::new(), String::new()];
    // A record that arrives after its event reaches the branch with the writer's next check.
    let is_right = within(PATIENCE * 4, || {
        answers = [
            stage.command("edge-b", &["why", vip, "--at", at]).unwrap_or_else(|it| it.to_string()),
            // The command fails while the owner is unknown, and the words are asserted below.
            in_clone(stage, &format!("rendezvip why {vip} --at {at} --repo . --fetch || true")),
        ];
        answers.iter().all(|answer| parts.iter().all(|part| answer.contains(part)))
    });
    assert!(is_right, "{parts:?}: {answers:#?}\n{:?}", stage.command("edge-b", &["history"]));
}

#[test]
#[ignore = "long: takes about 3 min"]
fn auditor_learns_who_and_why() {
    in_an_idle_lab(|| {
        let stage = &mut stage(layout(), &[("pools/web.yaml", WEB)]);
        let vip = &stage.vips_of("edge-a").first().unwrap().to_string();
        as_alice(stage, "edge-a", &["drain", "--wait", "--reason", "kernel\tby bob \u{1b}[2J"]);
        let cause = "edge-a is drained: kernel\u{fffd}by bob \u{fffd}[2J (by alice through sudo)";
        assert_answer(stage, vip, &now(), &["before on edge-a", cause]);

        as_alice(stage, "edge-a", &["resume"]);
        settle(stage);
        assert_answer(
            stage,
            vip,
            &now(),
            &["was on edge-a", "failback", "Reboot the hosts (by alice"],
        );

        in_clone(stage, "rendezvip move web edge-c");
        stage.push("Prefer edge-c", &[], "edge-a").unwrap();
        settle(stage);
        assert_answer(stage, vip, &now(), &["was on edge-c", "(committed by A. Operator)"]);
        as_alice(stage, "edge-b", &["undo", "--yes", "--reason", "wrong rack"]);
        assert_answer(
            stage,
            vip,
            &now(),
            &["was on edge-a", "an undo on edge-b", "wrong rack (by"],
        );
        assert_answer(stage, vip, "30d", &["is unknown: the history reaches back only to"]);

        let key_file = stage.cluster.segment.node("edge-c").disk().join("gossip.key");
        let old = fs::read_to_string(&key_file).unwrap();
        let new = in_clone(stage, "rendezvip keygen");
        as_alice(stage, "edge-c", &["reload"]);
        fs::write(&key_file, format!("{old}{new}")).unwrap();
        as_alice(stage, "edge-c", &["reload"]);
        fs::write(&key_file, &old).unwrap();
        restart_with(stage, "edge-c", BINARY.as_ref());
        as_alice(stage, "edge-a", &["form", "--yes", "--nodes", "edge-a,edge-b,edge-c"]);
        let mut history = String::new();
        let is_complete = within(PATIENCE, || {
            history = stage.command("edge-b", &["history"]).unwrap();
            history.matches("the gossip keys of edge-c changed").count() == 2
                && history.contains("edge-a forms the cluster from edge-a, edge-b, edge-c: Ansible")
        });
        assert!(is_complete, "{history}");
        let secrets = old.lines().chain(new.lines()).filter(|line| !line.starts_with('#'));
        assert!(secrets.flat_map(|it| it.rsplit(':').next()).all(|it| !history.contains(it)));
    });
}

#[test]
#[ignore = "long: takes about 60 s"]
fn upgraded_cluster_gets_borders() {
    const BORDER: &str =
        "  borders: {shop: {directory: shop, addresses: [10.99.0.96/28, 'fd99::100']}}\n";
    in_an_idle_lab(|| {
        let Some(earlier) = last_release() else { return };
        let mut layout = layout();
        layout.agent = "status: {git: {}}\n".to_owned();
        let stage = &mut Stage::new(&NODES, layout, &[("pools/web.yaml", WEB)]).unwrap();
        NODES.iter().for_each(|node| stage.cluster.install(node, &earlier));
        start_up(stage);
        let vip = &stage.vips_of("edge-c").first().unwrap().to_string();
        stage.client.mark();
        stage.command("edge-c", &["drain", "--wait"]).unwrap();
        let drained_at = now();
        stage.command("edge-c", &["resume"]).unwrap();
        settle(stage);
        for node in NODES {
            stage.command(node, &["may-stop", "--wait"]).unwrap();
            restart_with(stage, node, BINARY.as_ref());
            resume_and_settle(stage);
            // Nodes of both builds store and forward these records.
            as_alice(stage, node, &["rollout", "hold", "--reason", node]);
            as_alice(stage, node, &["rollout", "pass"]);
        }
        assert_answer(stage, vip, &drained_at, &["before on edge-c", "edge-c is drained\n"]);
        let history = in_clone(stage, "rendezvip history --repo . --fetch");
        assert!(history.contains("are held: edge-a (by alice through sudo)\n"), "{history}");

        let cluster = stage.cluster.base_manifests().remove(0).1 + BORDER;
        let files = [("cluster.yaml", &*cluster), ("pools/web.yaml", ""), ("shop/web.yaml", WEB)];
        let commit = stage.cluster.repository.push("Draw a border", &files).unwrap();
        stage.command("edge-a", &["reconcile"]).unwrap();
        await_status(stage, "edge-b", runs(commit));
        let mut own = String::new();
        let has_team = within(PATIENCE, || {
            // The command fails until the branch has the border, and the text is asserted below.
            own = in_clone(stage, "rendezvip status --team shop --repo . --fetch 2>&1 || true");
            own.contains(vip)
        });
        assert!(has_team, "{own}");
        assert!(stage.command("edge-a", &["status", "--team", "shop"]).unwrap().contains(vip));
        assert!(stage.command("edge-a", &["status", "--team", "mail"]).is_err());

        in_clone(stage, "mv nodes/edge-c.yaml shop/c.txt; ln -s ../shop/c.txt nodes/edge-c.yaml");
        stage.cluster.repository.push("Link a node", &[]).unwrap();
        stage.command("edge-a", &["reconcile"]).unwrap();
        await_status(stage, "edge-a", |it| runs(commit)(it) && it.to_json().contains("RV0230"));
        no_loss(stage);
    });
}
