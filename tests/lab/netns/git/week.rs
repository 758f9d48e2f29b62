//! The log of the status branch alone tells a week of ordinary faults and maintenance.
//!
//! With `--nocapture`, the test prints the log, and what the client saw.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use rendezvip_agent::system::clock;
use rendezvip_lab::repository::{MAIN, STATUS};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::server::Server as _;
use rendezvip_stage::stage::Stage;

use crate::git::undo::{CLOSED_PORT, set_server};
use crate::handover::upgrade::last_release;
use crate::support::stages::{NODES, PATIENCE, start_up, within};
use crate::{executable, in_a_patient_lab};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  \
                    handover: {linger: 10h}\n  addresses: [10.99.0.100-10.99.0.105]\n";

const SECOND: Duration = Duration::from_secs(1);

fn narrate(text: &str) {
    println!("measured: truth: {} {text}", clock::wall().whole_second());
}

/// Plays an event, and waits until its entries have all of the `words`. Returns those entries.
#[track_caller]
fn play(stage: &mut Stage, words: &[&str], event: impl FnOnce(&mut Stage)) -> Vec<String> {
    let repository = stage.cluster.repository.clone();
    let all = || repository.events().into_iter().skip_while(|it| !it.starts_with("First report"));
    let known = all().count();
    let entries = || Vec::from_iter(all().skip(known));
    stage.client.mark();
    event(stage);
    let is_told = within(SECOND * 90, || {
        sleep(SECOND);
        words.iter().all(|words| entries().join("\n").contains(words))
    });
    assert!(is_told, "{words:?}: {:#?}\n{}", entries(), stage.logs());
    stage.resume_all(PATIENCE).unwrap();
    stage.settle(PATIENCE * 4).unwrap();
    // Late records wait for the scribe's next check.
    sleep(SECOND * 35);
    let gaps = stage.client.report().into_values().map(|it| it.longest).filter(|it| !it.is_zero());
    narrate(&format!("over; the longest silence of each affected VIP: {:?}", Vec::from_iter(gaps)));
    entries()
}

fn restart_switch(stage: &mut Stage) {
    narrate("the switch restarts, with the git server behind it");
    set_server(stage, false);
    for name in NODES {
        stage.cluster.segment.pull_cable(name).unwrap();
    }
    sleep(SECOND * 20);
    for name in NODES {
        stage.cluster.segment.plug_cable(name).unwrap();
    }
    set_server(stage, true);
    narrate("the switch is back");
}

/// Does what the playbook `reboot` does. A time namespace gives the host a new uptime.
fn reboot(stage: &mut Stage, name: &str) {
    narrate(&format!("the playbook drains {name}"));
    stage.command(name, &["drain", "--wait"]).unwrap();
    sleep(SECOND * 5);
    narrate(&format!("{name} reboots"));
    stage.cluster.stop_daemon(name).unwrap();
    stage.cluster.segment.power_off(name).unwrap();
    sleep(SECOND * 12);
    stage.cluster.segment.power_on(name).unwrap();
    let uptime = clock::now().as_micros() / 1_000_000 - 5;
    let binary = env!("CARGO_BIN_EXE_rendezvip");
    let script = stage.cluster.segment.node(name).disk().join("rendezvip");
    let text = format!("#!/bin/sh\nexec unshare --time --boottime=-{uptime} {binary} \"$@\"\n");
    executable::write(&script, &text);
    stage.cluster.install(name, &script);
    stage.cluster.start(name).unwrap();
    stage.settle(PATIENCE * 4).unwrap();
    narrate(&format!("{name} is back, and has its VIPs"));
}

fn drain_without_forge(stage: &mut Stage) {
    narrate("the forge restarts");
    set_server(stage, false);
    sleep(SECOND * 5);
    narrate("an operator drains edge-b");
    stage.command("edge-b", &["drain", "--wait"]).unwrap();
    sleep(SECOND * 20);
    narrate("the operator resumes edge-b");
    stage.command("edge-b", &["resume"]).unwrap();
    sleep(SECOND * 20);
    set_server(stage, true);
    narrate("the forge is back");
}

fn pull_cable(stage: &mut Stage) {
    narrate("the cable of edge-c is pulled");
    stage.cluster.segment.pull_cable("edge-c").unwrap();
    sleep(SECOND * 22);
    stage.cluster.segment.plug_cable("edge-c").unwrap();
    narrate("the cable is back");
}

fn push_and_undo(stage: &mut Stage) {
    let push = |subject: &str, pool: &str| {
        narrate(&format!("\"{subject}\" is pushed"));
        stage.cluster.repository.push(subject, &[("pools/web.yaml", pool)]).unwrap();
        stage.command("edge-a", &["reconcile"]).unwrap();
    };
    push("Check the proxy", &format!("{POOL}{CLOSED_PORT}"));
    sleep(SECOND * 25);
    narrate("an operator runs `rendezvip undo`, because the commit's check has a wrong port");
    stage.command("edge-a", &["undo", "--yes"]).unwrap();
    sleep(SECOND * 20);
    push("Revert the check", POOL);
}

fn print_log(stage: &Stage) {
    let mut git = Command::new("git");
    git.arg("-C").arg(stage.cluster.repository.bare());
    git.args(["log", "--first-parent", "--reverse", "--format=measured: log: %ci %s"]);
    let log = git.arg(format!("{MAIN}..{STATUS}")).output().unwrap();
    println!("{}", String::from_utf8_lossy(&log.stdout));
}

#[track_caller]
fn assert_last_release_reads(stage: &Stage) {
    let Some(earlier) = last_release() else { return };
    for (command, words) in [
        ("status --repo . --fetch", "All 6 VIPs are served"),
        ("diff --repo . --strict", ""),
        ("history --repo . --limit 500", "edge-a rebooted"),
    ] {
        let mut reader = Command::new(&earlier);
        reader.args(command.split(' ')).current_dir(stage.cluster.repository.clone_dir());
        let output = reader.output().unwrap();
        let has_words = String::from_utf8_lossy(&output.stdout).contains(words);
        assert!(output.status.success() && has_words, "{command}: {output:?}");
    }
}

#[test]
#[ignore = "long: takes about eight minutes"]
fn log_tells_the_week() {
    in_a_patient_lab(|| {
        let layout = Layout { heartbeat: Some(Duration::from_millis(200)), ..Layout::default() };
        let stage = &mut Stage::new(&NODES, layout, &[("pools/web.yaml", POOL)]).unwrap();
        play(stage, &["First report"], start_up);

        let outage = "6 VIPs are back after an outage of";
        let switch = play(stage, &[outage], restart_switch);
        let reboots = NODES.map(|name| format!("{name} rebooted and is back after"));
        let night = play(stage, &reboots.each_ref().map(String::as_str), |stage| {
            for name in NODES {
                reboot(stage, name);
            }
        });
        let forge = play(stage, &["edge-b is back after a drain of 2"], drain_without_forge);
        let cable = play(stage, &["edge-c is down: ", "is back after 2"], pull_cable);
        let commit = play(stage, &["is undone", outage, "Revert the check"], push_and_undo);
        print_log(stage);

        assert!(switch[0].starts_with(outage), "{switch:#?}");
        assert!(night.iter().all(|it| !it.contains("an outage") && !it.contains("down")));
        assert_eq!(forge.iter().filter(|it| it.contains("the git server")).count(), 1);
        assert!(cable.iter().any(|it| it.contains("lost its link")), "{cable:#?}");
        assert!(commit[0].starts_with("6 VIPs are not served") && commit[0].contains("the proxy"));
        assert!(stage.cluster.repository.log(STATUS).iter().all(|it| !it.contains("RV0")));
        assert_last_release_reads(stage);
    });
}
