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
        "\n  git:\n    url: http://bot:P@SS #WORD@127.0.0.1:1/v.git",
        "\n  git:\n    url: https://bot:P@PASS #WORD@127.0.0.1:1/v.git",
        "\n  git:\n    url: https://bot:PASS #WORD@127.0.0.1:1/v.git",
        "{directory: /srv}\nchecks:\n  db: {exec: [/bin/mysqladmin, -pPASS, ping}",
        "{directory: /srv}\nchecks:\n  db: {exec: /bin/mysqladmin -pPASS,WORD}",
        "{directory: /srv}\nchecks:\n  db: {http: \"http://name/?token=PASS\"}",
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

/// bash quotes the line with a syntax error, and other programs quote a URL.
#[test]
fn failing_check_shows_no_password() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.yaml");
    let script = folder.path().join("check");
    std::fs::write(&script, "echo 'cannot reach redis://bot:PA/SS #WORD@db:1' >&2; exit 1")
        .unwrap();
    let text = format!(
        "apiVersion: rendezvip/v1\nkind: Agent\nnode: edge-a\nhttp: 127.0.0.1:1\n\
         source: {{directory: {0}}}\nstateDir: {0}\nchecks:\n  \
         one: {{exec: [/bin/bash, -c, 'mysql -pWORD )'], timeout: 9s, interval: 9s}}\n  \
         two: {{exec: [/bin/sh, {0}/check], timeout: 9s, interval: 9s}}\n",
        folder.path().display()
    );
    std::fs::write(&file, text).unwrap();
    let mut doctor = crate::rendezvip();
    // This hides the `systemctl` of this machine, which may have the unit.
    doctor.env("PATH", folder.path()).args(["doctor", "--for", "10ms", "--config"]).arg(&file);
    let shown = String::from_utf8(doctor.output().unwrap().stdout).unwrap();
    assert!(!shown.contains("WORD"), "{shown}");
    assert!(shown.contains("`***'") && shown.contains("redis://***@db:1"), "{shown}");
}
