//! A password in the node configuration appears in no output.

use std::process::Command;

/// The first URLs are refused because git would show the password. The last ones are valid, and
/// another mistake is in their line.
#[test]
fn password_is_shown_nowhere() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.yaml");
    for source in [
        r#"{git: {url: "https://bot:PASS/WORD@127.0.0.1:1/v.git"}}"#,
        r#"{git: {url: "https://bot:12/PASS@127.0.0.1:1/v.git"}}"#,
        r#"{git: {url: "ssh://git:PASS@127.0.0.1:1/v.git"}}"#,
        r#"{git: {url: "http://bot:PASS@127.0.0.1:1/v.git"}}"#,
        r#"{git: {url: "https://bot:PASS WORD@127.0.0.1:1/v.git"}}"#,
        r#"{git: {url: "https://bot:12 PASS@127.0.0.1:1/v.git"}}"#,
        r#"{git: {url: "https://bot:P@SS WORD@127.0.0.1:1/v.git"}}"#,
        r#"{git: {url: /v.git, proxy: "bot:PASS WORD@127.0.0.1:1"}}"#,
        r#"{git: {url: https://bot:PASS,WORD@127.0.0.1:1/v.git}}"#,
        r#"{git: {url: /v.git, proxy: "http://bot:PASS/WORD@127.0.0.1:1"}}"#,
        r#"{git: {url: /v.git, proxy: "bot:PASS@127.0.0.1:1"}}"#,
        r#"https://bot:PASS@127.0.0.1:1/v.git"#,
        r#"{git: {url: "https://bot:PASS@127.0.0.1:1/v.git", pol: 1s}}"#,
        r#"{git: {url: "https://bot:PASS@127.0.0.1:1/v.git}}"#,
    ] {
        std::fs::write(&file, format!("apiVersion: rendezvip/v1\nkind: Agent\nsource: {source}\n"))
            .unwrap();
        for arguments in [
            &["validate", "--agent"][..],
            &["validate", "--format", "json", "--agent"],
            &["status", "--config"],
        ] {
            let output = Command::new(env!("CARGO_BIN_EXE_rendezvip"))
                .args(arguments)
                .arg(&file)
                .output()
                .unwrap();
            let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(output.status.code(), Some(1), "{source}: {shown}");
            assert!(
                shown.contains("node.yaml") && !shown.contains("PASS") && !shown.contains("WORD"),
                "{source}: {shown}"
            );
        }
    }
}
