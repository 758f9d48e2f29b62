//! `rendezvip lab DIR` without a terminal, with real daemons. `tests/cli/lab.rs` simulates the same
//! directories.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::stages::{PATIENCE, within};
use crate::{Turn, needs};

#[path = "../../../support/own_clusters.rs"]
mod own_clusters;

/// Labs that run at the same time. The lab judges no times here.
const SIDE_BY_SIDE: usize = 3;

fn has_namespaces() -> bool {
    let probe =
        Command::new(env!("CARGO_BIN_EXE_rendezvip")).args(["lab-init", "--probe"]).status();
    let is_allowed = probe.unwrap().success();
    if !is_allowed {
        needs::skip(needs::NO_NAMESPACES);
    }
    is_allowed
}

fn check_all(cases: &[own_clusters::Case]) {
    let _turn = Turn::take(Turn::MOST);
    if !has_namespaces() {
        return;
    }
    std::thread::scope(|scope| {
        for lane in 0..SIDE_BY_SIDE {
            let own = cases.iter().skip(lane).step_by(SIDE_BY_SIDE);
            scope.spawn(|| own.for_each(|case| case.check(&["--script"])));
        }
    });
}

#[test]
#[ignore = "long: takes about a minute and a half"]
fn every_example_runs_or_is_refused() {
    check_all(&own_clusters::examples());
}

#[test]
#[ignore = "long: takes about a minute"]
fn unusual_clusters_run() {
    check_all(&own_clusters::unusual());
    if has_namespaces() {
        own_clusters::check_broadcast_address(&["--script"]);
    }
}

#[test]
#[ignore = "long: takes about 20 s"]
fn clone_and_remote_stay_untouched() {
    let _turn = Turn::take(Turn::HALF);
    if has_namespaces() {
        own_clusters::check_untouched(&["--script"]);
    }
}

/// A node that stalls while another host boots loses its VIPs, and then awaits its failback.
#[test]
#[ignore = "long: takes about 40 s"]
fn stalled_node_breaks_no_promise() {
    let _turn = Turn::take(Turn::HALF);
    if !has_namespaces() {
        return;
    }
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/minimal-lab");
    let mut lab = Command::new(env!("CARGO_BIN_EXE_rendezvip"));
    let mut lab = lab.args(["lab", example, "--script"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(lab.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "edge-c loses power") && lines.next().is_some());
    assert!(within(PATIENCE, || find_daemon(&lab.id().to_string(), "edge-c").is_some()));
    let daemon = find_daemon(&lab.id().to_string(), "edge-a").unwrap();
    kill(daemon, Signal::SIGSTOP).unwrap();
    std::thread::sleep(Duration::from_secs(7));
    kill(daemon, Signal::SIGCONT).unwrap();

    let report = lines.collect::<Vec<_>>().join("\n");
    assert!(lab.wait().unwrap().success(), "{report}");
    assert!(report.contains("The client's longest outage"), "the stall had no effect\n{report}");
}

/// Searches a process and its descendants for the daemon of a node.
fn find_daemon(process: &str, node: &str) -> Option<Pid> {
    let words = fs::read_to_string(format!("/proc/{process}/cmdline")).ok()?;
    if words.contains(node) && words.split('\0').any(|word| word == "run") {
        return process.parse().ok().map(Pid::from_raw);
    }
    fs::read_dir(format!("/proc/{process}/task")).ok()?.flatten().find_map(|thread| {
        let children = fs::read_to_string(thread.path().join("children")).ok()?;
        children.split_whitespace().find_map(|child| find_daemon(child, node))
    })
}

/// A build replaces the binary while a lab starts.
#[test]
fn lab_starts_from_a_deleted_binary() {
    const SCRIPT: &str =
        r#"cp "$0" copy; exec 3<copy; rm copy; /proc/self/fd/3 lab-enter -- "$1" -V"#;
    let _turn = Turn::take(Turn::HALF);
    if !has_namespaces() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-ec", SCRIPT, env!("CARGO_BIN_EXE_rendezvip"), rendezvip_lab::namespace::BINARY]);
    let output = shell.current_dir(&directory).output().unwrap();
    assert!(output.stdout.starts_with(b"rendezvip "), "{output:?}");
}
