//! Runs the recipes of tests/support/error-recipes.md, and compares their output with
//! docs/errors.md.
//!
//! | block | input |
//! | --- | --- |
//! | `yaml` | files that are added to a copy of `examples/minimal-lab`, each after a comment with its path |
//! | `yaml alone` | the same in an empty folder |
//! | `yaml agent` | a node configuration |
//! | `sh` | a script in a copy of `examples/minimal-lab` |
//! | `sh recordings` | the same, with a recording of a simulated node and one that leads to other actions |
//!
//! `tests/lab/netns/operation/errors.rs` runs the recipes that need a daemon or a kernel.

use std::path::Path;
use std::process::Command;

use rendezvip_manifest::diagnostic::Code;

use crate::replay::{of_another_engine, recording};
use crate::sections::{Example, compare, copy, sections};
use crate::{needs, top};

/// The blocks that `tests/lab/netns/operation/errors.rs` runs.
const ON_HOSTS: [&str; 2] = ["sh host", "sh cluster"];

/// Codes whose examples cannot run here, and the reason. Unit tests compare the manual with most of
/// their messages.
const NOT_PROVOKED: [(&str, &str); 19] = [
    ("RV0305", "the kernel has to have no nf_tables"),
    ("RV0306", "the kernel has to lack hooks of nftables"),
    (
        "RV0320",
        "another process has to block the host at real-time priority, which no user namespace allows",
    ),
    ("RV0323", "the host's wall clock has to be set back by years, and namespaces share it"),
    ("RV0330", "the rate of the host's clocks has to change, and namespaces share them"),
    ("RV0331", "the kernel has to lack modules"),
    ("RV0332", "the network card has to merge packets, and virtual ones do not"),
    ("RV0333", "the kernel has to have VRFs, as in `tests/machines/run vrf:doctor`"),
    ("RV0340", "a service manager has to start a process as its service"),
    ("RV0342", "a service manager has to fail at starting the unit"),
    ("RV0350", "the one host has no address of the repository that it could lose"),
    ("RV0351", "the wall clocks of two hosts have to differ, and namespaces share one"),
    (
        "RV0360",
        "a process has to own an nftables table, as in `refused_connection_table_is_not_ready`",
    ),
    ("RV0442", "the cluster has to be a pair, as in `pair_needs_no_server_until_a_tie`"),
    ("RV0601", "a command has to arrive at the moment in which the daemon ends"),
    ("RV0612", "a handover has to take longer than the wait for it"),
    ("RV0683", "the host has to run systemd, as in `tests/rollout/two_hosts.py`"),
    ("RV0706", "a seccomp filter has to refuse random bytes"),
    ("RV0711", "a fourth host has to use the name of one of the three"),
];

/// Writes the files of a block. Each starts with a comment that contains its path.
fn write(root: &Path, block: &str) {
    let path_of = |line: &str| {
        let path = line.strip_prefix("# ")?;
        (path.ends_with(".yaml") && !path.contains(' ')).then(|| path.to_owned())
    };
    let mut files: Vec<(String, String)> = Vec::new();
    for line in block.lines() {
        if let Some(path) = path_of(line) {
            files.push((path, String::new()));
        }
        let (_, text) = files.last_mut().expect("a block of files begins with a path");
        text.push_str(line);
        text.push('\n');
    }
    for (path, text) in files {
        let path = root.join(path);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        std::fs::write(path, text).expect("it is written");
    }
}

fn output(info: &str, block: &str) -> String {
    let root = tempfile::tempdir().expect("a folder");
    if info != "yaml alone" {
        copy(&top().join("examples/minimal-lab"), root.path());
    }
    let binary = Path::new(env!("CARGO_BIN_EXE_rendezvip"));
    let mut command = Command::new(binary);
    match info {
        "yaml" | "yaml alone" => {
            write(root.path(), block);
            command.args(["validate", "."]);
        }
        "yaml agent" => {
            std::fs::write(root.path().join("node.yaml"), block).expect("it is written");
            command.args(["validate", "--agent", "node.yaml"]);
        }
        "sh" | "sh recordings" => {
            if info == "sh recordings" {
                std::fs::write(root.path().join("edge-b.recording"), recording())
                    .expect("it is written");
                std::fs::write(root.path().join("another.recording"), of_another_engine())
                    .expect("it is written");
            }
            let path = std::env::var("PATH").unwrap_or_default();
            let folder = binary.parent().expect("a folder").display().to_string();
            command = Command::new("sh");
            command.args(["-c", block]).env("PATH", format!("{folder}:{path}"));
        }
        _ => panic!("a block of `{info}` is not run"),
    }
    let output = command.current_dir(root.path()).output().expect("it runs");
    String::from_utf8(output.stdout).expect("stdout is UTF-8")
}

#[test]
fn examples_print_the_output_in_the_manual() {
    let examples = sections().into_iter().flat_map(|section| section.examples());
    let printed: Vec<(Example, String)> = examples
        .filter(|example| !ON_HOSTS.contains(&&*example.kind))
        .filter(|example| {
            !example.output.contains("ssh-keygen")
                || needs::program("openssh-client", "ssh-keygen").is_some()
        })
        .map(|example| {
            let found = output(&example.kind, &example.input);
            (example, found)
        })
        .collect();
    compare(&printed);
    assert!(printed.len() >= Code::ALL.len());
}

#[test]
fn every_section_has_an_example_or_an_exemption() {
    let without: Vec<String> = sections()
        .iter()
        .filter(|section| section.examples().is_empty())
        .map(|section| section.code().to_owned())
        .collect();
    assert_eq!(without, NOT_PROVOKED.map(|(code, _)| code));
}

#[test]
fn every_manifest_code_has_a_section() {
    let headings: Vec<String> = sections().iter().map(|section| section.heading.clone()).collect();
    for code in Code::ALL {
        let heading = format!("{code}: {}", code.title());
        assert!(headings.contains(&heading), "docs/errors.md has no section `## {heading}`");
    }
    assert!(headings.is_sorted(), "sections are in order of their codes");
}
