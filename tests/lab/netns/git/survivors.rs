//! A node without a quorum keeps the status branch true, and the pipeline's commands read it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_lab::repository::STATUS;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use super::validator::assert_status_file;
use crate::git::report::reports;
use crate::handover::upgrade::last_release;
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, start_up, within};

fn pool(addresses: &str, partition: &str) -> String {
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\n\
         spec: {{handover: {{linger: 10h}}, addresses: [{addresses}], prefer: [edge-a], partition: {partition}}}\n"
    )
}

fn cluster(nodes: &[&str], partition: &str) -> Stage {
    let heartbeat = Some(Duration::from_millis(500));
    let layout = Layout { heartbeat, ..Layout::default() };
    Stage::new(nodes, layout, &[("pools/web.yaml", &pool("10.99.0.100", partition))]).unwrap()
}

fn start(stage: &mut Stage) {
    start_up(stage);
    await_page(stage, "# lab: The VIP is served\n");
}

fn file(stage: &Stage, path: &str) -> String {
    let content = stage.cluster.repository.files(STATUS).remove(&format!("status/{path}"));
    String::from_utf8(content.unwrap_or_default()).unwrap()
}

#[track_caller]
fn await_page(stage: &mut Stage, words: &str) {
    let start = now();
    let has_words = within(PATIENCE * 3, || file(stage, "SUMMARY.md").contains(words));
    let subjects = stage.cluster.repository.log(STATUS);
    println!("after {:?}: {subjects:#?}\n{}", now().since(start), file(stage, "SUMMARY.md"));
    assert!(has_words, "the page lacks {words:?}\n{}", stage.logs());
}

/// Runs a command in the operator's clone.
#[track_caller]
fn expect(stage: &Stage, arguments: &str, exit_code: i32, words: &str) {
    expect_of(Path::new(BINARY), stage, arguments, exit_code, words);
}

#[track_caller]
fn expect_of(binary: &Path, stage: &Stage, arguments: &str, exit_code: i32, words: &str) {
    let mut command = Command::new(binary);
    command.args(arguments.split(' ')).current_dir(stage.cluster.repository.clone_dir());
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("$ rendezvip {arguments}\n{text}");
    assert_eq!(output.status.code(), Some(exit_code));
    assert!(text.contains(words), "the output lacks {words:?}");
}

/// All nodes but the last one lose power. The survivor then gets a commit and a pull request.
fn pipeline_follows_survivor(nodes: &[&str]) {
    let stage = &mut cluster(nodes, "available");
    start(stage);
    let voters = file(stage, "cluster.yaml");
    let (survivor, others) = nodes.split_last().unwrap();
    for node in others {
        stage.cluster.segment.power_off(node).unwrap();
    }
    await_page(stage, &format!("# lab: {survivor} serves the VIP, but there is no standby\n"));
    let report = format!("alone/{survivor}.yaml");
    assert_status_file(&report, &file(stage, &report));

    let wider = pool("10.99.0.100, 10.99.0.101", "available");
    let commit = stage.cluster.repository.push("Add a VIP", &[("pools/web.yaml", &wider)]).unwrap();
    stage.command(survivor, &["reconcile"]).unwrap();
    expect(stage, "wait --repo . --served", 0, &format!("{survivor} reports without a quorum"));
    reports(&stage.cluster, commit, &["1 VIP was added, as planned", "without a quorum"]);

    expect(stage, "plan --running --fail-on risk", 0, "without a quorum");
    let manifest = stage.cluster.repository.clone_dir().join(format!("nodes/{survivor}.yaml"));
    let text = std::fs::read_to_string(&manifest).unwrap();
    std::fs::write(manifest, text.replace("spec: {", "spec: {cordon: true, ")).unwrap();
    expect(stage, "plan --running --fail-on risk", 1, "cordoned");

    stage.cluster.stop_daemon(survivor).unwrap();
    await_page(stage, "no VIP is served\n");
    assert_eq!(file(stage, "cluster.yaml"), voters);
}

#[test]
#[ignore = "long: takes about 20 s"]
fn pipeline_follows_survivor_of_two() {
    in_a_patient_lab(|| pipeline_follows_survivor(&NODES[..2]));
}

#[test]
#[ignore = "long: takes about 30 s"]
fn pipeline_follows_survivor_of_three() {
    in_a_patient_lab(|| pipeline_follows_survivor(&NODES));
}

/// The returning nodes run the previous release.
#[test]
#[ignore = "long: takes about 30 s"]
fn page_shows_the_lost_quorum() {
    in_a_patient_lab(|| {
        let Some(earlier) = last_release() else { return };
        let stage = &mut cluster(&NODES, "strict");
        start(stage);
        let owners = file(stage, "pools/web.yaml");
        for node in &NODES[..2] {
            stage.cluster.segment.power_off(node).unwrap();
        }
        await_page(stage, "# lab: edge-c has no quorum: it serves no VIP");
        assert_status_file("alone/edge-c.yaml", &file(stage, "alone/edge-c.yaml"));
        assert_eq!(file(stage, "pools/web.yaml"), owners);
        expect(stage, "wait --repo . --served --timeout 1s", 1, "no node serves 1 VIP");
        expect(stage, "plan --running", 0, "edge-c reports without a quorum");

        stage.cluster.segment.power_off("edge-c").unwrap();
        for node in &NODES[..2] {
            stage.cluster.segment.power_on(node).unwrap();
            stage.cluster.install(node, &earlier);
            stage.cluster.start(node).unwrap();
        }
        expect(stage, "wait --repo . --served", 0, "the cluster runs");
        assert_eq!(file(stage, "alone/edge-c.yaml"), "");
    });
}

/// Waits until no node has committed for longer than two checks of the branch.
#[track_caller]
fn await_rest(stage: &Stage) {
    let repository = &stage.cluster.repository;
    let comes_to_rest = (0..6).any(|_| {
        let tip = repository.tip(STATUS);
        !within(Duration::from_secs(100), || {
            std::thread::sleep(Duration::from_secs(1));
            repository.tip(STATUS) != tip
        })
    });
    assert!(comes_to_rest, "{:#?}", repository.log(STATUS));
}

#[test]
#[ignore = "long: takes about a minute"]
fn unplugged_standby_hides_no_owner() {
    in_a_patient_lab(|| {
        let stage = &mut cluster(&NODES[..2], "available");
        start(stage);
        stage.cluster.segment.pull_cable("edge-b").unwrap();
        await_page(stage, "edge-b has no link");
        expect(stage, "wait --repo . --served", 0, "edge-a reports without a quorum");
        await_page(stage, "This page shows what these nodes report.");
        assert_status_file("alone/edge-a.yaml", &file(stage, "alone/edge-a.yaml"));
        if let Some(earlier) = last_release() {
            expect_of(&earlier, stage, "wait --repo . --served", 0, "edge-a");
        }
        let manifest = stage.cluster.repository.clone_dir().join("nodes/edge-a.yaml");
        let text = std::fs::read_to_string(&manifest).unwrap();
        std::fs::write(manifest, text.replace("spec: {", "spec: {cordon: true, ")).unwrap();
        expect(stage, "plan --running --fail-on risk", 1, "cordoned");

        stage.cluster.stop_daemon("edge-b").unwrap();
        await_page(stage, "edge-b was stopped");
        assert!(file(stage, "SUMMARY.md").starts_with("# lab: edge-a serves the VIP"));
        let log = stage.cluster.repository.log(STATUS).join("\n");
        assert!(!log.contains("edge-a is down") && !log.contains("not served"), "{log}");
    });
}

/// One node of a pair runs the previous release.
fn mixed_pair_comes_to_rest(earlier_node: &str, fault: fn(&mut Stage), verdict: &str) {
    let Some(earlier) = last_release() else { return };
    let stage = &mut cluster(&NODES[..2], "available");
    stage.cluster.install(earlier_node, &earlier);
    start(stage);
    fault(stage);
    await_page(stage, "alone/edge-b.yaml");
    await_rest(stage);
    await_page(stage, verdict);
    for reader in [Path::new(BINARY), &earlier] {
        expect_of(reader, stage, "wait --repo . --served", 0, "without a quorum");
    }
}

fn split(stage: &mut Stage) {
    stage.cluster.segment.partition(&["edge-a"], &["edge-b"]).unwrap();
}

fn unplug_standby(stage: &mut Stage) {
    stage.cluster.segment.pull_cable("edge-b").unwrap();
}

#[test]
#[ignore = "long: takes about four minutes"]
fn earlier_owner_takes_no_turns() {
    in_a_patient_lab(|| mixed_pair_comes_to_rest("edge-a", unplug_standby, "# lab: edge-a serves"));
}

#[test]
#[ignore = "long: takes about three minutes"]
fn earlier_standby_takes_no_turns() {
    in_a_patient_lab(|| mixed_pair_comes_to_rest("edge-b", unplug_standby, "# lab: edge-a serves"));
}

#[test]
#[ignore = "long: takes about four minutes"]
fn mixed_split_takes_no_turns() {
    in_a_patient_lab(|| mixed_pair_comes_to_rest("edge-a", split, "claim the same VIP"));
}
