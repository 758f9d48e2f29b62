//! `rendezvip undo` takes a harmful commit back, with or without the git server.

use std::fs;
use std::process::Command;
use std::time::Duration;

use git2::Oid;
use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_lab::repository::STATUS;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::git::holds::{members_have, waits};
use crate::git::report::reports;
use crate::git::sites::runs;
use crate::support::stages::{NODES, PATIENCE, WEB, await_status, calm, stage, web, within};
use crate::{in_a_patient_lab, in_an_idle_lab};

/// No node owns the VIPs.
pub(super) const CLOSED_PORT: &str = "  health: [{tcp: 'localhost:9'}]\n  ifAllFail: release\n";
/// The VIPs keep their owners, and answer nobody.
const NOT_ATTACHED: &str = "  attach: none\n";

fn push(stage: &Stage, pool: &str) -> Oid {
    let commit = stage.cluster.repository.push("Change", &[("pools/web.yaml", pool)]).unwrap();
    for node in NODES {
        stage.command(node, &["reconcile"]).unwrap();
    }
    commit
}

#[track_caller]
fn all_run(stage: &mut Stage, commit: Oid) {
    for node in NODES {
        await_status(stage, node, |status| runs(commit)(status) && members_have(status, 3, commit));
    }
}

/// Adds these fields to the pool, and waits until no VIP answers.
fn harm(stage: &mut Stage, fields: &str) -> Oid {
    let commit = push(stage, &format!("{WEB}{fields}"));
    let is_silent = |vip| !stage.client.answered(&[vip].into(), Duration::from_millis(100));
    assert!(within(PATIENCE * 2, || stage.vips().into_iter().all(is_silent)));
    commit
}

pub(super) fn set_server(stage: &Stage, is_up: bool) {
    let bare = stage.cluster.repository.bare();
    let away = bare.with_extension("away");
    if is_up { fs::rename(away, bare) } else { fs::rename(bare, away) }.unwrap();
}

fn plan(stage: &Stage) -> String {
    let mut plan = Command::new(BINARY);
    plan.args(["plan", "--running", "--fetch"]).current_dir(stage.cluster.repository.clone_dir());
    let output = plan.output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// edge-c is reinstalled after the harm, and edge-b is off during the order.
#[test]
#[ignore = "long: takes about 40 s"]
fn undo_lasts_until_the_revert() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let good = stage.cluster.repository.tip("main").unwrap();
        let bad = harm(stage, CLOSED_PORT);
        all_run(stage, bad);
        stage.cluster.stop_daemon("edge-c").unwrap();
        fs::remove_dir_all(stage.cluster.segment.node("edge-c").disk().join("state")).unwrap();
        stage.cluster.start("edge-c").unwrap();
        all_run(stage, bad);
        set_server(stage, false);
        stage.cluster.stop_daemon("edge-b").unwrap();

        stage.command("edge-a", &["undo", "--yes"]).unwrap();
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
        stage.cluster.start("edge-b").unwrap();
        all_run(stage, good);

        for node in NODES {
            stage.cluster.stop_daemon(node).unwrap();
        }
        stage.start_all().unwrap();
        all_run(stage, good);
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
        assert!(stage.command("edge-b", &["undo"]).unwrap().starts_with("already undone"));
        let status = stage.command("edge-c", &["status"]).unwrap();
        assert!(status.contains("git and the cluster differ since"), "{status}");

        set_server(stage, true);
        let larger = WEB.replace("10.99.0.105", "10.99.0.106");
        let later = push(stage, &format!("{larger}{CLOSED_PORT}"));
        for node in NODES {
            await_status(stage, node, |status| waits(status, later) && runs(good)(status));
        }
        let revert = push(stage, &larger);
        all_run(stage, revert);
        assert_eq!(stage.cluster.status("edge-a").unwrap().rollout, None);
    });
}

#[test]
#[ignore = "long: takes about 40 s"]
fn pull_requests_show_the_undo() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let bad = push(stage, &format!("{WEB}{NOT_ATTACHED}"));
        all_run(stage, bad);
        let unconfirmed = stage.cluster.ask("edge-b", &["undo"]).unwrap();
        assert!(String::from_utf8_lossy(&unconfirmed.stderr).contains("needs a confirmation"));
        let printed = stage.command("edge-b", &["undo", "--yes", "--reason", "no ping"]).unwrap();
        assert!(printed.contains("attach") && printed.contains("undone: "), "{printed}");

        let differ = "git and the cluster differ since";
        reports(&stage.cluster, bad, &["❌", differ, "no ping", "git revert"]);
        let files = stage.cluster.repository.files(STATUS);
        assert!(String::from_utf8_lossy(&files["status/SUMMARY.md"]).contains(differ));
        assert!(plan(stage).contains(differ), "{}", plan(stage));
        let larger = WEB.replace("10.99.0.105", "10.99.0.106");
        fs::write(stage.cluster.repository.clone_dir().join("pools/web.yaml"), larger).unwrap();
        assert!(plan(stage).contains("this change ends the undo"), "{}", plan(stage));

        let revert = push(stage, WEB);
        all_run(stage, revert);
        reports(&stage.cluster, bad, &["❌", "a later commit reverted it"]);
        reports(&stage.cluster, revert, &["✅"]);
    });
}

#[test]
#[ignore = "long: takes about 15 s"]
fn pass_ends_the_undo_of_a_directory() {
    in_an_idle_lab(|| {
        let heartbeat = Some(Duration::from_millis(500));
        let layout = Layout { directory: true, heartbeat, ..Layout::default() };
        let stage = &mut stage(layout, &[("pools/web.yaml", WEB)]);
        let good = stage.cluster.status("edge-a").unwrap().digest;
        push(stage, &format!("{WEB}{NOT_ATTACHED}"));
        let bad = await_status(stage, "edge-a", |status| status.digest != good).digest;
        stage.command("edge-a", &["undo", "--yes"]).unwrap();

        let passed = stage.cluster.ask("edge-a", &["rollout", "pass"]).unwrap();
        assert!(passed.status.success() && passed.stderr.starts_with(b"warning: "), "{passed:?}");
        await_status(stage, "edge-a", |status| status.digest == bad && status.undo().is_none());

        stage.command("edge-a", &["undo", "--yes"]).unwrap();
        push(stage, WEB);
        await_status(stage, "edge-a", |status| status.digest == good && status.undo().is_none());
    });
}

/// Prints the time from the start of the command until every VIP has answered.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn vips_answer_after_an_undo() {
    in_a_patient_lab(|| {
        let stage = &mut web();
        for fields in [CLOSED_PORT, NOT_ATTACHED] {
            let bad = harm(stage, fields);
            all_run(stage, bad);
            set_server(stage, false);
            let start = now();
            let printed = stage.command("edge-b", &["undo", "--yes"]).unwrap();
            assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
            println!("{printed}all VIPs answered after {:?}", now().since(start));
            set_server(stage, true);
            let revert = push(stage, WEB);
            all_run(stage, revert);
        }
    });
}
