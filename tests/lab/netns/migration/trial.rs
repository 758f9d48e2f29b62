//! `rendezvip import --try`: the imported cluster serves every VIP, whichever host fails.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::{Turn, needs};

const NAMED_AT_LENGTH: &str =
    "names/a-name-that-somebody-chose-to-say-what-the-machine-is-good-for.conf";

/// Runs a trial of files in `tests/cli/cases/`, and returns its output. None if this machine allows
/// no lab.
fn attempt(from: &str, arguments: &[&str]) -> Option<Value> {
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/cli/cases").join(from);
    let mut command = Command::new(env!("CARGO_BIN_EXE_rendezvip"));
    command.current_dir(cases).args(["import", from, "--try", "--format", "json"]).args(arguments);
    let output = command.output().unwrap();
    let complaints = String::from_utf8_lossy(&output.stderr).into_owned();
    if complaints.contains("error[RV0380]") {
        needs::skip(needs::NO_NAMESPACES);
        return None;
    }
    assert!(
        output.status.success(),
        "{arguments:?}: {}\n{complaints}",
        String::from_utf8_lossy(&output.stdout)
    );
    Some(serde_json::from_slice(&output.stdout).unwrap())
}

/// One network, two networks with different interfaces, both families, node selectors, and hosts
/// with unusual names.
#[test]
#[ignore = "long: takes about 15 s"]
fn imported_vips_survive_every_host() {
    let _turn = Turn::take(Turn::HALF);
    for (from, files, hosts) in [
        ("keepalived", &["pair/lb1.conf", "pair/lb2.conf"][..], 2),
        ("keepalived", &["sync/gw1.conf", "sync/gw2.conf"], 2),
        ("keepalived", &["dual/dns1.conf", "dual/dns2.conf", "dual/dns3.conf"], 3),
        ("metallb", &["current.yaml", "cluster.yaml"], 3),
        ("keepalived", &["names/1.conf", NAMED_AT_LENGTH], 2),
    ] {
        let Some(trial) = attempt(from, files) else { return };
        assert_eq!(trial["passed"], true, "{trial:#}");
        let rounds = trial["rounds"].as_array().unwrap();
        assert_eq!(rounds.len(), hosts + 1, "{trial:#}");
        for round in rounds {
            let vips = round["vips"].as_array().unwrap();
            let is_served = |vip: &Value| vip["after"].is_string() && vip["after"] != round["dead"];
            assert!(!vips.is_empty() && vips.iter().all(is_served), "{trial:#}");
        }
    }
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn lonely_host_has_no_successor() {
    let _turn = Turn::take(Turn::HALF);
    let Some(trial) = attempt("keepalived", &["multicast/keepalived.conf"]) else { return };
    let last = &trial["rounds"][1]["vips"][0];
    assert_eq!(
        (&last["after"], &last["expected"]),
        (&Value::Null, &Value::Bool(false)),
        "{trial:#}"
    );
    assert!(last["reason"].as_str().unwrap().contains("the only node"), "{trial:#}");
}
