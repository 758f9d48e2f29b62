//! Texts from a repository stay text in every output.

use std::path::Path;
use std::process::Command;

use crate::sections::copy;
use crate::top;

const HEAD: &str = "apiVersion: rendezvip/v1\nkind: VipPool\n";

/// The output of a command for the minimal example with one more file.
fn output(file: &str, text: &str, arguments: &[&str]) -> String {
    let root = tempfile::tempdir().unwrap();
    copy(&top().join("examples/minimal-lab"), root.path());
    std::fs::write(root.path().join(file), text).unwrap();
    run(root.path(), arguments)
}

fn run(folder: &Path, arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_rendezvip"))
        .current_dir(folder)
        .args(arguments)
        .output()
        .unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// The parts of a page that are outside of code spans, without escaped characters.
fn markup(page: &str) -> String {
    let (mut found, mut signs, mut is_code) = (String::new(), page.chars(), false);
    while let Some(sign) = signs.next() {
        match sign {
            '`' => is_code = !is_code,
            _ if is_code => {}
            '\\' => _ = signs.next(),
            sign => found.push(sign),
        }
    }
    found
}

#[test]
fn comments_get_no_markup() {
    let pool = format!(
        "{HEAD}metadata: {{name: x}}\nspec: {{addresses: [10.99.0.9], \"a` ![i](u) @all `\": 1}}\n"
    );
    let findings =
        output("a`<img src=u> @all`.yaml", &pool, &["validate", ".", "--format", "markdown"]);
    let pool = format!(
        "{HEAD}metadata: {{name: x}}\nspec: {{addresses: [10.99.0.9], description: \"~~~ @all ![i](u)\"}}\n"
    );
    let plan =
        output("x.yaml", &pool, &["plan", ".", "--live", "edge-a,edge-c", "--format", "markdown"]);
    for page in [findings, plan] {
        let markup = markup(&page);
        assert!(
            page.contains("all")
                && !["<img", "![", "@all", "~~~"].iter().any(|it| markup.contains(it)),
            "{page}"
        );
    }
}

#[test]
fn file_name_is_no_workflow_command() {
    let name = "::error::x ##[error].yaml";
    let human = output(name, HEAD, &["validate", "."]);
    assert!(human.contains("error::x") && !human.contains("##["), "{human}");
    assert!(!human.lines().any(|line| line.trim_start().starts_with("::")), "{human}");
    let github = output(name, HEAD, &["validate", ".", "--format", "github"]);
    assert!(github.starts_with("::error file=%3A%3Aerror%3A%3Ax"), "{github}");
    let json: serde_json::Value =
        serde_json::from_str(&output(name, HEAD, &["validate", ".", "--format", "json"])).unwrap();
    assert!(json.to_string().contains(name), "{json}");
}

/// Anybody who can push to the status branch writes these texts.
#[test]
fn status_branch_sends_no_escape_sequence() {
    let root = tempfile::tempdir().unwrap();
    copy(&top().join("examples/minimal-lab"), root.path());
    let node = "apiVersion: rendezvip/v1\nkind: NodeStatus\nmetadata: {name: edge-a}\nstatus:\n  state: alive\n  \
                version: \"\\e[2Jv\"\n  note: {reason: \"\\e[31m\", message: \"\\e]0;title\\a\\x9b2J\"}\n  conditions: []\n";
    std::fs::create_dir_all(root.path().join("status/nodes")).unwrap();
    std::fs::write(root.path().join("status/nodes/edge-a.yaml"), node).unwrap();
    let commit = [
        "-c",
        "user.name=a",
        "-c",
        "user.email=a@lab.example",
        "commit",
        "-qm",
        "x\n\nRendezvip-Scribe: edge-a",
    ];
    for arguments in [&["init", "-q", "-b", "rendezvip/status"][..], &["add", "-A"], &commit] {
        let mut git = Command::new("git");
        assert!(
            git.current_dir(&root)
                .env("GIT_CONFIG_GLOBAL", "/dev/null")
                .args(arguments)
                .status()
                .unwrap()
                .success()
        );
    }
    for format in ["human", "json"] {
        let shown = run(root.path(), &["status", "--repo", ".", "--format", format]);
        assert!(
            shown.contains("title")
                && !shown.contains(|sign: char| sign.is_control() && sign != '\n'),
            "{shown:?}"
        );
    }
}
