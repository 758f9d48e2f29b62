//! Directories for `rendezvip lab DIR` with their results, for real and for simulated hosts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The examples that the lab refuses, with a part of the refusal.
const REFUSED: [(&str, &str); 3] = [
    ("kubernetes-services", "the lab has no Kubernetes"),
    ("three-sites", "choose one with --cluster NAME: berlin, paris, staging"),
    ("two-sites", "choose one with --cluster NAME: berlin, paris"),
];

/// The clusters in `tests/cli/cases/lab/`, with a part of their reports.
const UNUSUAL: [(&str, &str); 6] = [
    ("gateway-pair", "The lab lets all checks pass: nexthop://default."),
    ("git-pair", "takes 1 VIP"),
    ("mistyped-address", "No Node is in 10.11.0.0/24."),
    ("only-pools", "The lab supplies a Cluster and the Nodes edge-a, edge-b, lb1."),
    ("single-node", "Pool web stops by design: no other node may own it."),
    ("strict-pair", "Pool strict stops by design: it is strict, and 1 of 2 nodes is no quorum."),
];

/// One run of the lab.
pub(super) struct Case {
    directory: PathBuf,
    cluster: Option<&'static str>,
    /// A part of the report, or of the refusal.
    expected: Result<&'static str, &'static str>,
}

fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Every directory of `examples/`, and one cluster of those that have several.
pub(super) fn examples() -> Vec<Case> {
    const RUNS: Result<&str, &str> = Ok(", as planned. The client");
    let examples = top().join("examples");
    let mut cases = Vec::new();
    for entry in fs::read_dir(&examples).unwrap().map(Result::unwrap) {
        let refused = REFUSED.iter().find(|(name, _)| entry.file_name() == *name);
        let expected = refused.map_or(RUNS, |(_, refusal)| Err(*refusal));
        if entry.path().is_dir() {
            cases.push(Case { directory: entry.path(), cluster: None, expected });
        }
    }
    assert!(cases.len() > REFUSED.len());
    let directory = examples.join("two-sites");
    cases.push(Case { directory, cluster: Some("paris"), expected: Ok("paris-a loses power") });
    // This cluster includes a pool from beside its directory.
    let directory = examples.join("three-sites/berlin");
    cases.push(Case { directory, cluster: None, expected: Ok("10.53.53.53") });
    cases
}

/// Pairs, a single node, and pools of every kind.
pub(super) fn unusual() -> Vec<Case> {
    let case = |(name, part): (&str, &'static str)| Case {
        directory: top().join("tests/cli/cases/lab").join(name),
        cluster: None,
        expected: Ok(part),
    };
    UNUSUAL.map(case).into()
}

impl Case {
    /// Runs the lab with these options, and checks the result.
    pub(super) fn check(&self, options: &[&str]) {
        let mut lab = Command::new(env!("CARGO_BIN_EXE_rendezvip"));
        lab.arg("lab").arg(&self.directory).args(options).stdin(Stdio::null());
        let output =
            lab.args(self.cluster.map(|name| format!("--cluster={name}"))).output().unwrap();
        let [report, errors] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        let is_right = match self.expected {
            Ok(part) => output.status.success() && report.contains(part),
            Err(part) => {
                output.status.code() == Some(1) && report.is_empty() && errors.contains(part)
            }
        };
        assert!(is_right, "{}: {}\n{errors}{report}", self.directory.display(), output.status);
    }
}

/// Runs the lab in a clone whose git settings name commands. Each would leave a file.
pub(super) fn check_untouched(options: &[&str]) {
    const SET_UP: &str = r#"
        git init --quiet --bare remote.git
        git clone --quiet remote.git clone
        cd clone
        cp -r "$1"/* .
        git add .
        git -c user.name=ada -c user.email=ada@example.org commit --quiet --message 'Add pools'
        git push --quiet origin HEAD:main
        printf '#!/bin/sh\ntouch "%s/ran"\n' "$PWD" >../trace
        chmod +x ../trace
        mkdir -p .git/hooks ../remote.git/hooks
        for hook in pre-commit pre-push post-checkout reference-transaction pre-receive; do
            cp ../trace .git/hooks/$hook
            cp ../trace ../remote.git/hooks/$hook
        done
        echo '* filter=trace' >.gitattributes
        for key in core.fsmonitor filter.trace.clean filter.trace.smudge; do
            git config $key "$PWD/../trace"
        done"#;
    const FINGERPRINT: &str =
        "find . -printf '%p %m %T@\\n' | sort; find . -type f -exec sha256sum {} + | sort";
    let root = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script, "sh"]).arg(top().join("examples/minimal-lab"));
        let output = shell.current_dir(&root).env("HOME", root.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    shell(SET_UP);
    let before = shell(FINGERPRINT);
    let directory = root.path().join("clone");
    Case { directory, cluster: None, expected: Ok("edge-c loses power") }.check(options);
    assert_eq!(shell(FINGERPRINT), before);
}

/// Real nodes refuse the address, so no lab may pass.
pub(super) fn check_broadcast_address(options: &[&str]) {
    let mut lab = Command::new(env!("CARGO_BIN_EXE_rendezvip"));
    lab.arg("lab").arg(top().join("tests/cli/cases/lab/broadcast-address"));
    let output = lab.args(options).stdin(Stdio::null()).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{report}");
    assert!(report.contains("10.1.1.255 is the broadcast address of 10.1.1.0/24"), "{report}");
}
