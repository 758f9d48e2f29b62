//! `rendezvip doctor` on the machine of the test: it ends, changes nothing, and writes consistent
//! JSON.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use crate::rendezvip;

fn ask(arguments: &[&str], user: Option<u32>) -> (i32, serde_json::Value) {
    let mut command = rendezvip();
    command.args(["doctor", "--for", "200ms", "--format", "json"]).args(arguments);
    if let Some(user) = user {
        command.uid(user);
    }
    let output = command.output().expect("it runs");
    let json = serde_json::from_slice(&output.stdout).expect("JSON");
    (output.status.code().expect("it ends by itself"), json)
}

fn holds_together(code: i32, json: &serde_json::Value) {
    let findings = json["findings"].as_array().expect("findings");
    let mend = findings.iter().any(|finding| finding["state"] == "mend");
    let verdict = if mend { (1, "mend") } else { (0, "fine") };
    assert_eq!((code, json["verdict"].as_str().unwrap_or_default()), verdict);
    assert!(
        findings.iter().all(|finding| (finding["state"] == "mend") == finding["code"].is_string()),
        "{json}"
    );
    for check in ["gate", "lateness", "clock", "memory"] {
        assert!(findings.iter().any(|finding| finding["check"] == check), "{check}: {json}");
    }
}

#[test]
fn a_host_without_a_nodes_own_file_is_looked_at_all_the_same() {
    let (code, json) = ask(&["--config", "/nonexistent/node.yaml"], None);
    holds_together(code, &json);
    assert_eq!(json["findings"][0]["code"], "RV0512");
}

/// A script gets only the result.
#[test]
fn terminal_is_told_the_wait() {
    let mut command = rendezvip();
    command.args(["doctor", "--for", "200ms", "--config", "/nonexistent/node.yaml"]);
    assert_eq!(command.output().expect("it runs").stderr, b"");

    let terminal = nix::pty::openpty(None, None).expect("a terminal");
    command.stderr(terminal.slave).output().expect("it runs");
    // With the last writer gone, a read of an empty terminal fails instead of waiting.
    drop(command);
    let mut line = String::new();
    BufReader::new(File::from(terminal.master)).read_line(&mut line).expect("a line");
    assert!(line.starts_with("Measuring for 200ms how late"), "{line}");
}

#[test]
fn without_rights_it_says_what_it_could_not_look_at() {
    let folder = tempfile::tempdir().unwrap();
    let (config, key) = (folder.path().join("node.yaml"), folder.path().join("gossip.key"));
    std::fs::write(&key, "").unwrap();
    let text = format!(
        "apiVersion: rendezvip/v1\nkind: Agent\nnode: edge-a\nsource: {{directory: {0}}}\nstateDir: {0}/state\nhttp: 127.0.0.1:1\n\
         gossip: {{bind: \"127.0.0.1:0\", keyFile: {1}}}\n",
        folder.path().display(),
        key.display()
    );
    std::fs::write(&config, text).unwrap();
    // As another user, if this test may change its user. The folder is closed to that user.
    let user = is_root().then_some(65_534);
    let (code, json) = ask(&["--config", config.to_str().unwrap()], user);
    holds_together(code, &json);
}

fn is_root() -> bool {
    std::fs::read_to_string("/proc/self/status")
        .is_ok_and(|text| text.contains("\nUid:\t0\t0\t0\t0\n"))
}

#[test]
fn unresponsive_daemon_must_be_mended() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("node.yaml");
    let text = "apiVersion: rendezvip/v1\nkind: Agent\nnode: edge-a\nhttp: 127.0.0.1:1\n";
    let text =
        format!("{text}source: {{directory: {0}}}\nstateDir: {0}\n", folder.path().display());
    std::fs::write(&config, text).unwrap();
    let is_missed_beside = |name: &str| {
        let program = folder.path().join(name);
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut other = Command::new(program)
            .args(["-c", "read line", "run"])
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        std::fs::write(folder.path().join("lock"), other.id().to_string()).unwrap();
        let (code, json) = ask(&["--config", config.to_str().unwrap()], None);
        drop(other.stdin.take());
        other.wait().unwrap();
        assert_eq!(code, 1, "there is no key");
        json["findings"].as_array().unwrap().iter().any(|finding| finding["code"] == "RV0605")
    };
    assert!(is_missed_beside("rendezvip"));
    assert!(!is_missed_beside("caddy"));
}

/// Without a unit, only the owner of the state directory is known to be the daemon's user.
#[test]
fn checks_run_only_as_the_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let text = format!(
        "apiVersion: rendezvip/v1\nkind: Agent\nnode: edge-a\nhttp: 127.0.0.1:1\n\
         source: {{directory: {0}}}\nstateDir: {0}/state\n\
         checks: {{mark: {{exec: [/bin/sh, -c, ': >{0}/ran']}}, lost: {{exec: [{0}/lost]}}}}\n",
        folder.path().display()
    );
    std::fs::write(path("node.yaml"), text).unwrap();
    let doctor = || {
        let mut command = rendezvip();
        // This hides the `systemctl` of this machine, which may have the unit.
        command.env("PATH", folder.path()).args(["doctor", "--for", "10ms", "--config"]);
        String::from_utf8(command.arg(path("node.yaml")).output().unwrap().stdout).unwrap()
    };
    let is_skipped = || doctor().contains("only as the daemon's user") && !path("ran").exists();
    assert!(is_skipped(), "before the daemon's first start");

    std::fs::create_dir(path("state")).unwrap();
    if is_root() && std::os::unix::fs::chown(path("state"), Some(65_534), None).is_ok() {
        assert!(is_skipped(), "for the daemon of another user");
        std::os::unix::fs::chown(path("state"), Some(0), None).unwrap();
    }
    let findings = doctor();
    assert!(path("ran").exists() && findings.contains("RV0340: `lost`"), "{findings}");
}
