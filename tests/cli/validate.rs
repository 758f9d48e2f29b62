//! `rendezvip validate`: one broken repository in every output format, and every exit code.

use crate::{rendezvip, run, top};

const BROKEN: &str = "tests/cli/cases/broken";

#[test]
fn findings_in_every_format() {
    for format in ["human", "json", "github", "gitlab", "sarif", "markdown"] {
        insta::assert_snapshot!(
            format!("broken-{format}"),
            run(&["validate", BROKEN, "--format", format])
        );
    }
}

#[test]
fn valid_repository_exits_0() {
    insta::assert_snapshot!(run(&["validate", "examples/minimal-lab"]), @r#"
        exit: 0
        ----- stdout -----
        fine: cluster lab, 3 nodes, 1 pool, 6 VIPs (sha256:3025e4e68b2f)
        ----- stderr -----
        "#);
    insta::assert_snapshot!(run(&["validate", "examples/minimal-lab", "--format", "json"]), @r#"
        exit: 0
        ----- stdout -----
        {
          "diagnostics": []
        }
        ----- stderr -----
        "#);
}

#[test]
fn missing_directory_exits_1() {
    insta::assert_snapshot!(run(&["validate", "no/such/directory"]), @r"
    exit: 1
    ----- stdout -----
    .:1:1: error[RV0108]: cannot read no/such/directory: No such file or directory (os error 2)
      = help: name an existing, readable directory

    1 error
    ----- stderr -----
    ");
    insta::assert_snapshot!(run(&["validate", "no/such/directory", "--format", "json"]), @r#"
        exit: 1
        ----- stdout -----
        {
          "diagnostics": [
            {
              "code": "RV0108",
              "severity": "error",
              "file": ".",
              "line": 1,
              "column": 1,
              "message": "cannot read no/such/directory: No such file or directory (os error 2)",
              "help": "name an existing, readable directory"
            }
          ]
        }
        ----- stderr -----
        "#);
}

#[test]
fn wrong_command_line_exits_64() {
    for arguments in [
        &["validate", "--format", "xml", "."][..],
        &["validate", ".", "--agent", "x"],
        &["frobnicate"],
    ] {
        assert!(
            run(arguments).starts_with("exit: 64\n----- stdout -----\n----- stderr -----\nerror: "),
            "{arguments:?}"
        );
    }
}

#[test]
fn config_option_equals_its_earlier_names() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("node.yaml");
    let text = "apiVersion: rendezvip/v1\nkind: Agent\nsource: {directory: /srv/vips}\n\
                allow: {prefixes: []}\n";
    std::fs::write(&path, text).expect("it is written");
    let file = path.to_str().expect("UTF-8");

    let alone = run(&["validate", "--config", file]);
    assert!(alone.contains("follows /srv/vips"), "{alone}");
    assert_eq!(alone, run(&["validate", "--agent", file]));

    let with_manifests = run(&["validate", "examples/minimal-lab", "--config", file]);
    assert!(with_manifests.contains("RV0297"), "{with_manifests}");
    assert_eq!(with_manifests, run(&["validate", "examples/minimal-lab", "--node-file", file]));
}

#[test]
fn every_named_configuration_is_checked() {
    let files = ["--config", "packaging/node.yaml", "--config", "missing.yaml"];
    for command in [&["validate"][..], &["validate", "examples/minimal-lab"]] {
        let shown = run(&[command, &files].concat());
        assert!(shown.starts_with("exit: 1\n") && shown.contains("missing.yaml"), "{shown}");
    }
}

#[test]
fn agent_option_checks_node_file() {
    insta::assert_snapshot!(run(&["validate", "--agent", "examples/node.yaml"]), @r"
    exit: 0
    ----- stdout -----
    examples/node.yaml:9:10: warning[RV0298]: the URL is a placeholder: no server has a name in `.example`
      |
    9 |     url: ssh://git@git.example/vips.git
      |          ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
      = help: enter the URL of the repository that holds the manifests

    fine: node edge-a follows main of ssh://git@git.example/vips.git, with 1 warning
    ----- stderr -----
    ");
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.yaml");
    std::fs::write(
        &file,
        "apiVersion: rendezvip/v1\nkind: Agent\nnode: edge-a\nsource:\n  git:\n    url: http://u:secret@git.example/vips.git\n    poll: 15\nhtpp: 127.0.0.1:9747\n",
    )
    .expect("it is written");
    let output = rendezvip()
        .args(["validate", "--agent", "node.yaml"])
        .current_dir(dir.path())
        .output()
        .expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    insta::assert_snapshot!(String::from_utf8_lossy(&output.stdout), @r#"
        node.yaml:6:10: error[RV0508]: url cannot be `http://********@git.example/vips.git`
          |
        6 |     url: http://********@git.example/vips.git
          |          ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
          = help: this protocol is not encrypted: use ssh or https

        node.yaml:7:11: error[RV0126]: poll `15` has no unit
          |
        7 |     poll: 15
          |           ^^
          = help: write `15s` or `15ms`

        node.yaml:8:1: error[RV0120]: unknown key `htpp` in an Agent
          |
        8 | htpp: 127.0.0.1:9747
          | ^^^^
          = help: did you mean `http`?

        3 errors
        "#);
}

#[test]
fn node_file_in_repository_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::copy(crate::top().join("examples/node.yaml"), dir.path().join("node.yaml"))
        .expect("it is copied");
    let output =
        rendezvip().args(["validate", "."]).current_dir(dir.path()).output().expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    insta::assert_snapshot!(String::from_utf8_lossy(&output.stdout), @r"
    node.yaml:5:7: error[RV0113]: an Agent is a node configuration, which nodes never take from git
      |
    5 | kind: Agent
      |       ^^^^^
      = help: keep it on the node as /etc/rendezvip/node.yaml, and check it by `rendezvip validate --config FILE`

    1 error
    ");
}

/// Writes the manifests of `examples/minimal-lab` by `write`, and validates them.
fn validate_rewritten(write: impl Fn(&str) -> Vec<u8>) -> String {
    let dir = tempfile::tempdir().expect("a folder");
    for path in [
        "cluster.yaml",
        "nodes/edge-a.yaml",
        "nodes/edge-b.yaml",
        "nodes/edge-c.yaml",
        "pools/web.yaml",
    ] {
        let text = std::fs::read_to_string(top().join("examples/minimal-lab").join(path))
            .expect("a manifest");
        std::fs::create_dir_all(dir.path().join(path).parent().expect("a folder"))
            .expect("a folder");
        std::fs::write(dir.path().join(path), write(&text)).expect("it is written");
    }
    run(&["validate", dir.path().to_str().expect("UTF-8")])
}

/// Windows PowerShell writes UTF-16 when it redirects output. The digest is that of the same text
/// in UTF-8, and findings show the right line.
#[test]
fn utf16_equals_utf8() {
    let wrong = |text: &str| text.replace("addresses:", "adresses:");
    let utf8 =
        [validate_rewritten(|text| text.into()), validate_rewritten(|text| wrong(text).into())];
    assert!(utf8[0].contains("fine: cluster lab") && utf8[1].contains("adresses: ["), "{utf8:?}");
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let utf16 = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect();
        assert_eq!(
            [validate_rewritten(utf16), validate_rewritten(|text| utf16(&wrong(text)))],
            utf8
        );
    }
    let cut = validate_rewritten(|text| {
        [b"\xff\xfe".to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).skip(1).collect()]
            .concat()
    });
    assert!(cut.contains("a byte is not UTF-16"), "{cut}");
}

/// Text from a web page can contain spaces that YAML treats as letters.
#[test]
fn non_breaking_space_is_named() {
    for (place, odd) in [
        ("kind: ", "kind:\u{a0}"),
        ("metadata: {", "metadata:\u{a0}{"),
        ("{name: ", "{name:\u{a0}"),
    ] {
        let shown = validate_rewritten(|text| text.replace(place, odd).into());
        assert!(shown.contains("a non-breaking space (U+00A0)"), "{odd:?}: {shown}");
    }
    let shown = validate_rewritten(|text| {
        text.replace("{name: web}", "{name: Web} #\u{a0}a remark").into()
    });
    assert!(shown.contains("RV0124") && !shown.contains("non-breaking"), "{shown}");
}

/// The importer writes these addresses for nodes whose address is in none of the files.
#[test]
fn placeholders_are_warnings() {
    let shown =
        validate_rewritten(|text| text.replace("address: 10.99.0.11", "address: 192.0.2.1").into());
    assert!(shown.starts_with("exit: 0") && shown.contains("with 1 warning"), "{shown}");
    assert!(
        shown.contains("nodes/edge-b.yaml:")
            && shown.contains("warning[RV0298]: `192.0.2.1` is a placeholder"),
        "{shown}"
    );
}

/// Each file has one mistake, which would otherwise cost a pool or need a search.
#[test]
fn typing_mistakes_are_named() {
    let pool = |name: &str, address: &str| {
        format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {{addresses: [{address}]}}\n"
        )
    };
    let db = pool("db", "10.99.0.110");
    for (text, cause) in [
        (
            db.clone() + &pool("mail", "10.99.0.111"),
            "x.yaml:5:1: error[RV0107]: a second manifest begins here",
        ),
        (
            format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{}}\n{db}"),
            "put a line with `---` above this one",
        ),
        (
            pool("db", "10.99.0.110\u{2013}10.99.0.112"),
            "a typographic dash instead of `-` (U+2013)",
        ),
        (pool("db", "10.99.0.110\u{2014}10.99.0.112"), "write `10.99.0.110-10.99.0.112`"),
        (pool("db", "\u{201c}fd99::1\u{201d}"), "a typographic quote"),
        (
            db.replace("rendezvip", "rendevip"),
            "error[RV0114]: apiVersion `rendevip/v1` is not that of a VipPool",
        ),
        (db.replace("rendezvip", "rendezvip.io"), "did you mean `rendezvip/v1`?"),
    ] {
        let folder = tempfile::tempdir().expect("a scratch directory");
        crate::sections::copy(&top().join("examples/minimal-lab"), folder.path());
        std::fs::write(folder.path().join("x.yaml"), text).expect("a file");
        let shown = run(&["validate", folder.path().to_str().expect("a path of UTF-8")]);
        assert!(
            shown.starts_with("exit: 1") && shown.contains(cause) && shown.contains("\n1 error"),
            "{shown}"
        );
    }
}

/// The output of `validate` for one node, and a pool with these fields.
fn verdict_on_pool(fields: &str) -> String {
    let head = "---\napiVersion: rendezvip/v1\nmetadata: {name: a}\nkind:";
    let text = format!(
        "{head} Cluster\n{head} Node\nspec: {{address: 10.0.0.1}}\n{head} VipPool\nspec: {{{fields}}}"
    );
    crate::home::Home::new().run(&format!("echo '{text}' >all.yaml; rendezvip validate . || true"))
}

#[test]
fn manual_pool_on_two_links_gets_advice() {
    for (fields, is_advised) in [
        ("addresses: [10.0.0.9, 10.0.1.9]", true),
        ("addresses: [10.0.0.9, 10.0.1.9], together: true", false),
        ("addresses: [10.0.0.9, 10.0.1.9], interfaces: [eth0]", false),
        ("addresses: [10.0.0.250-10.0.1.9, 10.0.0.9, \"fd00::9\"]", false),
    ] {
        let verdict = verdict_on_pool(&format!("activeActive: true, failback: manual, {fields}"));
        assert!(verdict.contains("fine: "), "{verdict}");
        assert_eq!(verdict.contains("add `together: true`"), is_advised, "{verdict}");
    }
}

#[test]
fn command_in_a_pool_is_one_error() {
    let verdict = verdict_on_pool("addresses: [10.0.0.9], health: [{exec: [/bin/true]}]");
    assert!(verdict.matches("error[").count() == 1 && verdict.contains("node.yaml"), "{verdict}");
}
