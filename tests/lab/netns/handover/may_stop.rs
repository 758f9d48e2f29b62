//! `rendezvip may-stop` with real daemons, and the warnings of `drain` and of a daemon that stops.

use std::path::Path;
use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::{MemberState, Snapshot};
use serde_json::{Value, json};

use crate::handover::upgrade::last_release;
use crate::hosts::drift::slow;
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, WEB, await_status, calm, settle, within};

/// Waits until edge-a gives exactly these reasons. Checks the exit code, and returns the answer.
#[track_caller]
fn answers(stage: &Stage, options: &[&str], reasons: &[&str]) -> Value {
    let (mut code, mut answer) = (None, Value::Null);
    let is_given = within(PATIENCE, || {
        let output = stage
            .cluster
            .ask("edge-a", &[&["may-stop", "--format", "json"], options].concat())
            .unwrap();
        (code, answer) = (output.status.code(), serde_json::from_slice(&output.stdout).unwrap());
        answer["obstacles"]
            .as_array()
            .is_some_and(|all| all.iter().map(|one| &one["reason"]).eq(reasons))
    });
    assert!(is_given, "{answer}");
    assert_eq!(
        (code, &answer["ok"]),
        (Some(i32::from(!reasons.is_empty())), &json!(reasons.is_empty()))
    );
    answer
}

#[test]
fn dead_peer_forbids_a_stop() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        answers(stage, &[], &[]);

        stage.cluster.segment.power_off("edge-c").unwrap();
        let is_dead = |status: &Snapshot| status.members[2].state == MemberState::Dead;
        assert!(stage.cluster.wait_status("edge-a", PATIENCE, is_dead).is_some());
        assert_eq!(answers(stage, &[], &["NoQuorum"])["obstacles"][0]["nodes"], json!(["edge-c"]));
        assert_eq!(
            answers(stage, &["--ignore", "NoQuorum"], &[])["ignored"][0]["pools"],
            json!(["web"])
        );
        let waited =
            stage.cluster.ask("edge-a", &["may-stop", "--wait", "--timeout", "300ms"]).unwrap();
        assert_eq!(waited.status.code(), Some(1), "{waited:?}");

        let drained = stage.cluster.ask("edge-a", &["drain", "--wait"]).unwrap();
        let warning = String::from_utf8_lossy(&drained.stderr);
        assert!(drained.status.success() && warning.contains("edge-c is down"), "{drained:?}");

        stage.cluster.stop_daemon("edge-a").unwrap();
        let log = std::fs::read_to_string(stage.cluster.log("edge-a")).unwrap();
        assert!(
            log.lines().any(|line| line.contains("RV0630") && line.contains("edge-c is down")),
            "{log}"
        );
        let unanswered = stage.cluster.ask("edge-a", &["may-stop"]).unwrap();
        assert_eq!(unanswered.status.code(), Some(1), "{unanswered:?}");
    });
}

/// The manual removes a node from the repository first, and then stops it.
#[test]
#[ignore = "long: takes about 10 s"]
fn removed_node_may_stop() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        stage.push("Remove edge-a", &[("nodes/edge-a.yaml", "")], "edge-b").unwrap();
        let is_gone = |status: &Snapshot| status.members.len() == 2;
        assert!(
            stage.cluster.wait_status("edge-b", PATIENCE, is_gone).is_some(),
            "{}",
            stage.logs()
        );
        answers(stage, &[], &[]);
    });
}

/// Two nodes need no quorum for an `available` pool, but a drained one is no successor.
#[test]
fn drained_peer_is_no_successor() {
    in_a_patient_lab(|| {
        let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
        let pool = format!("{WEB}  partition: available\n");
        let stage =
            &mut Stage::new(&["edge-a", "edge-b"], layout, &[("pools/web.yaml", &pool)]).unwrap();
        stage.start_all().unwrap();
        settle(stage);
        answers(stage, &[], &[]);

        stage.command("edge-b", &["drain", "--wait"]).unwrap();
        assert_eq!(
            answers(stage, &[], &["NoSuccessor"])["obstacles"][0]["nodes"],
            json!(["edge-b"])
        );

        stage.push("Make the pool strict", &[("pools/web.yaml", WEB)], "edge-a").unwrap();
        answers(stage, &[], &["TooFewVoters", "NoSuccessor"]);
    });
}

/// Asks the daemon on edge-a with each binary, and compares everything but the wording.
#[track_caller]
fn all_answer(stage: &mut Stage, binaries: [&Path; 2], reasons: &[&str]) {
    let [one, other] = binaries.map(|binary| {
        stage.cluster.install("edge-a", binary);
        let mut obstacles = answers(stage, &[], reasons)["obstacles"].take();
        for obstacle in obstacles.as_array_mut().unwrap() {
            obstacle["message"].take();
        }
        obstacles
    });
    assert_eq!(one, other);
}

/// Runs the first binary on edge-a, and the second one on its peers.
fn compare_answers(binaries @ [asked, peers]: [&Path; 2]) {
    let pool = format!("{WEB}  partition: available\n");
    let stage = &mut Stage::new(&NODES, slow(), &[("pools/web.yaml", &pool)]).unwrap();
    for (node, binary) in NODES.into_iter().zip([asked, peers, peers]) {
        stage.cluster.install(node, binary);
    }
    stage.start_all().unwrap();
    settle(stage);
    all_answer(stage, binaries, &[]);

    stage.cluster.stop_daemon("edge-c").unwrap();
    all_answer(stage, binaries, &[]);

    // A voter that lacks the running commit is marked only by a sentence in the status.
    let changed = format!("{pool}  prefer: [edge-a]\n");
    stage.push("Prefer edge-a", &[("pools/web.yaml", &changed)], "edge-a").unwrap();
    await_status(stage, "edge-a", |status| {
        status.vips.iter().all(|vip| vip.actual.as_ref() == Some(&status.node))
    });
    let bare = stage.cluster.repository.bare();
    std::fs::rename(bare, bare.with_extension("away")).unwrap();
    stage.cluster.start("edge-c").unwrap();
    all_answer(stage, binaries, &["NoQuorum"]);

    stage.command("edge-b", &["drain"]).unwrap();
    all_answer(stage, binaries, &["NoQuorum", "NoSuccessor"]);
    stage.cluster.segment.power_off("edge-c").unwrap();
    all_answer(stage, binaries, &["NoSuccessor"]);
}

#[test]
#[ignore = "long: takes about 15 s"]
fn earlier_daemon_gives_the_same_answers() {
    in_a_patient_lab(|| {
        let Some(earlier) = last_release() else { return };
        compare_answers([earlier.as_path(), Path::new(BINARY)]);
    });
}

#[test]
#[ignore = "long: takes about 15 s"]
fn earlier_peers_change_no_answer() {
    in_a_patient_lab(|| {
        let Some(earlier) = last_release() else { return };
        compare_answers([Path::new(BINARY), earlier.as_path()]);
    });
}
