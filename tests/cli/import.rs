//! `rendezvip import`: real configurations, the outcome of each setting, and unchanged owners.

mod announcers;
mod commands;
mod hooks;
mod incomplete;
mod interfaces;
mod keepalived;
mod metallb;
mod moving;
mod on_demand;
mod passwords;
mod readiness;
mod release;
mod services;
mod ties;
mod tolerance;

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::run;
use metallb::POOL;

/// Imports files of `tests/cli/cases/`, without the migration plan, which has its own tests.
fn import(from: &str, arguments: &[&str]) -> String {
    let whole = import_with_plan(from, arguments);
    let is_text = !arguments.contains(&"json");
    if is_text { whole.replacen(plan(&whole), "", 1) } else { whole }
}

/// Imports files of `tests/cli/cases/`.
fn import_with_plan(from: &str, arguments: &[&str]) -> String {
    let cases = format!("tests/cli/cases/{from}/");
    let is_file = |one: &str| one.ends_with(".conf") || one.ends_with(".yaml");
    let path = |one: &&str| if is_file(one) { cases.clone() + one } else { (*one).to_owned() };
    report(from, &arguments.iter().map(path).collect::<Vec<_>>()).replace(&cases, "")
}

/// Imports files with these paths and texts.
fn import_texts(from: &str, files: &[(&str, &str)], arguments: &[&str]) -> String {
    let scratch = TempDir::new().expect("a scratch directory");
    let mut all: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    for (path, text) in files {
        let full = scratch.path().join(path);
        fs::create_dir_all(full.parent().expect("a folder")).expect("a folder");
        fs::write(&full, text).expect("a file");
        // An included file is not an argument, because the importer finds it.
        if !path.contains("conf.d") {
            all.push(full.to_str().expect("a path of UTF-8").to_owned());
        }
    }
    report(from, &all).replace(&format!("{}/", scratch.path().display()), "")
}

/// The report of an import and the files that it wrote, which all other commands accept.
fn report(from: &str, arguments: &[String]) -> String {
    let scratch = TempDir::new().expect("a scratch directory");
    let out = scratch.path().join("out");
    let dir = out.to_str().expect("a path of UTF-8");
    let mut all = vec!["import", from];
    all.extend(arguments.iter().map(String::as_str));
    all.extend(["--out", dir]);
    let mut shown = run(&all);
    let mut files = Vec::new();
    list(&out, &mut files);
    files.sort();
    for file in files {
        let text = fs::read_to_string(out.join(&file)).expect("a file that was just written");
        shown += &format!("\n----- {file} -----\n{text}");
        let is_supported = cfg!(feature = "kubernetes") || !text.contains("\nkubernetes:");
        if file.starts_with("hosts/") && file.ends_with(".yaml") && is_supported {
            let path = out.join(&file);
            assert!(
                run(&["validate", "--agent", path.to_str().unwrap()]).starts_with("exit: 0"),
                "{file}"
            );
        }
    }
    if shown.starts_with("exit: 0") && !all.contains(&"--helm") {
        let validated = run(&["validate", dir]);
        assert!(validated.starts_with("exit: 0"), "{validated}");
    }
    shown.replace(dir, "OUT")
}

/// The text of one written file.
fn file<'a>(report: &'a str, path: &str) -> &'a str {
    let (_, after) = report
        .split_once(&format!("----- {path} -----\n"))
        .unwrap_or_else(|| panic!("no {path}:\n{report}"));
    after.split("\n----- ").next().unwrap_or(after)
}

/// Fails with the whole report if it lacks one of these texts.
fn assert_has(report: &str, texts: &[&str]) {
    for text in texts {
        assert!(report.contains(text), "no `{text}` in:\n{report}");
    }
}

fn list(folder: &Path, files: &mut Vec<String>) {
    let mut folders = vec![folder.to_path_buf()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).into_iter().flatten().flatten() {
            if entry.path().is_dir() {
                folders.push(entry.path());
            } else {
                let path = entry.path();
                files.push(path.strip_prefix(folder).unwrap().to_str().unwrap().to_owned());
            }
        }
    }
}

#[test]
fn pair_keeps_its_master() {
    insta::assert_snapshot!(
        "keepalived-pair",
        import("keepalived", &["pair/lb1.conf", "pair/lb2.conf"])
    );
}

#[test]
fn pair_of_proxies_needs_no_git() {
    for url in ["git@10.250.0.1:vips.git", "git@lb2:vips.git"] {
        let report =
            import_with_plan("keepalived", &["pair/lb1.conf", "pair/lb2.conf", "--url", url]);
        assert!(!file(&report, "cluster.yaml").contains("tieBreaker"), "{report}");
        assert_has(&report, &["\n  partition: available\n"]);
        assert!(
            file(&report, "hosts/lb1.yaml").contains(url) && !report.contains("git.example"),
            "{report}"
        );
    }
}

#[test]
fn crossed_instances_keep_their_masters() {
    let shown = import("keepalived", &["cross/web-1.conf", "cross/web-2.conf", "cross/web-3.conf"]);
    insta::assert_snapshot!("keepalived-cross", shown);
}

#[test]
fn sync_group_moves_as_one() {
    let nodes = [
        "sync/gw1.conf",
        "sync/gw2.conf",
        "--nodes",
        "gw1=192.0.2.11,gw2=192.0.2.12,witness=192.0.2.13",
    ];
    insta::assert_snapshot!("keepalived-sync", import("keepalived", &nodes));
}

/// Link-local addresses cannot be VIPs and are reported.
#[test]
fn both_families_are_carried_over() {
    insta::assert_snapshot!(
        "keepalived-dual",
        import("keepalived", &["dual/dns1.conf", "dual/dns2.conf", "dual/dns3.conf"])
    );
}

/// The peers, whose files are not given, become nodes too.
#[test]
fn scripts_become_checks_of_nodes() {
    insta::assert_snapshot!(
        "keepalived-script",
        import("keepalived", &["script/keepalived-api-1.conf"])
    );
}

#[test]
fn includes_and_definitions_are_followed() {
    let shown =
        import("keepalived", &["include/node-a/keepalived.conf", "include/node-b/keepalived.conf"]);
    insta::assert_snapshot!("keepalived-include", shown);
}

#[test]
fn conditions_name_several_hosts() {
    insta::assert_snapshot!(
        "keepalived-conditions",
        import("keepalived", &["conditions/keepalived.conf"])
    );
}

#[test]
fn metallb_owners_and_addresses_stay() {
    insta::assert_snapshot!(
        "metallb-current",
        import("metallb", &["current.yaml", "cluster.yaml"])
    );
}

#[test]
fn metallb_without_services_takes_pools() {
    let nodes = "worker-1=10.0.0.2,worker-2=10.0.0.3,cp-1=10.0.0.1";
    insta::assert_snapshot!(
        "metallb-pools",
        import("metallb", &["current.yaml", "--nodes", nodes])
    );
}

/// With the address on the host, its sshd answered at the address of every Service.
#[test]
fn metallb_pools_expose_no_listener() {
    let fixed = import_texts("metallb", &[("pool.yaml", POOL)], &[]);
    assert_has(&fixed, &["\n  attach: none\n", "\n  activeActive: true\n"]);
    // Both are the defaults of a pool with `services`.
    let on_demand = import_texts("metallb", &[("pool.yaml", POOL)], &["--services"]);
    assert!(!on_demand.contains("attach:") && !on_demand.contains("activeActive"), "{on_demand}");
}

/// A `router_id` often differs from the host name. It must not become a further node.
#[test]
fn named_nodes_win_over_router_id() {
    let files = ["ids/lb1.conf", "ids/lb2.conf", "--nodes", "lb1=10.0.0.2,lb2=10.0.0.3"];
    let written = import("keepalived", &files);
    assert!(written.contains("nodes/lb1.yaml") && written.contains("nodes/lb2.yaml"), "{written}");
    assert!(!written.contains("lb-master") && !written.contains("lb-backup"), "{written}");
    assert!(written.contains("partition: available"), "{written}");
}

/// A /64 is an ordinary pool of MetalLB, and more than a repository holds.
#[test]
fn wide_pool_keeps_used_addresses() {
    let written =
        import("metallb", &["wide.yaml", "--nodes", "a=10.20.0.1,b=10.20.0.2,c=10.20.0.3"]);
    for address in ["2001:db8:1::7", "10.22.0.7"] {
        assert!(written.contains(address), "{written}");
    }
    assert!(!written.contains("no Service uses"), "{written}");
}

#[test]
fn old_metallb_config_map_is_read() {
    let nodes = "a=192.168.1.10,b=192.168.1.11,c=192.168.1.12";
    insta::assert_snapshot!(
        "metallb-configmap",
        import("metallb", &["configmap.yaml", "--nodes", nodes, "--format", "json"])
    );
}

#[test]
fn missing_nodes_become_marked_examples() {
    insta::assert_snapshot!(
        "keepalived-multicast",
        import("keepalived", &["multicast/keepalived.conf"])
    );
    insta::assert_snapshot!("metallb-alone", import("metallb", &["alone.yaml"]));
}

#[test]
fn refusals_name_the_remedy() {
    insta::assert_snapshot!(import("keepalived", &["missing.conf"]), @r#"
            exit: 1
            ----- stdout -----
            ----- stderr -----
            error[RV0650]: cannot read missing.conf: No such file or directory (os error 2)
              = help: name the keepalived.conf of each host
            "#);
    insta::assert_snapshot!(run(&["import", "keepalived", "tests/cli/cases/keepalived/pair/lb1.conf", "--out", "tests"]), @r#"
            exit: 1
            ----- stdout -----
            ----- stderr -----
            error[RV0652]: tests is not empty
              = help: choose a directory that does not exist yet with --out
            "#);
    let scratch = TempDir::new().unwrap();
    fs::write(scratch.path().join("empty.conf"), "global_defs { router_id a }\n").unwrap();
    let (file, out) = (scratch.path().join("empty.conf"), scratch.path().join("out"));
    let arguments = [
        "import",
        "keepalived",
        file.to_str().unwrap(),
        "--nodes",
        "a=10.0.0.1",
        "--out",
        out.to_str().unwrap(),
    ];
    insta::assert_snapshot!(run(&arguments), @r#"
            exit: 1
            ----- stdout -----
            ----- stderr -----
            error[RV0653]: these files declare no address that rendezvip can take over
              = help: name the files that declare the VIPs
            "#);
    fs::create_dir_all(out.join(".git")).unwrap();
    let into_new =
        ["import", "metallb", "tests/cli/cases/metallb/alone.yaml", "--out", out.to_str().unwrap()];
    assert!(
        run(&into_new).starts_with("exit: 0"),
        "a repository that was just made is as good as empty"
    );
    assert!(run(&into_new).contains("error[RV0652]"), "and is not any more");
    let wrong = ["import", "keepalived", "x", "--nodes", "a", "--out", "y"];
    assert!(run(&wrong).starts_with("exit: 64"));
}

/// An instance of keepalived as a host has it.
fn instance(name: &str, router: u8, body: &str) -> String {
    format!(
        "vrrp_instance {name} {{\n    interface eth0\n    virtual_router_id {router}\n{body}\n}}\n"
    )
}

const PAIR: [&str; 2] = [" state MASTER\n priority 150", " state BACKUP\n priority 90"];

/// One VIP on two hosts.
fn pair() -> [String; 2] {
    PAIR.map(|body| instance("web", 3, &format!("{body}\n virtual_ipaddress {{\n  10.5.0.9\n }}")))
}

/// `ssh lb1 cat … > lb1.conf` in Windows PowerShell writes UTF-16, and so does
/// `kubectl get … > cluster.yaml`.
#[test]
fn utf16_is_read() {
    let utf16 = |text: &str| -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let scratch = TempDir::new().expect("a scratch directory");
    let path = |name: &str| scratch.path().join(name).to_str().expect("UTF-8").to_owned();
    fs::write(path("one.conf"), utf16(&pair()[0].replace('\n', "\r\n"))).expect("a file");
    let report = report("keepalived", &[path("one.conf")]);
    assert_has(file(&report, "pools/web.yaml"), &["- 10.5.0.9", "interfaces: [eth0]"]);
    fs::write(path("pool.yaml"), utf16(POOL)).expect("a file");
    assert_has(&self::report("metallb", &[path("pool.yaml")]), &["- 172.20.1.0/28"]);
}

/// The migration plan: the part of a report after the owners. Empty after an error.
fn plan(report: &str) -> &str {
    let start = ["\nReady to migrate", "\nSolve first", "\nNot ready"]
        .iter()
        .find_map(|text| report.find(text));
    start.and_then(|start| report[start..].split("----- stderr").next()).unwrap_or_default()
}

#[test]
fn plan_leads_from_keepalived_to_last_pool() {
    let nodes = [
        "pair/lb1.conf",
        "pair/lb2.conf",
        "--nodes",
        "lb1=10.20.0.11,lb2=10.20.0.12,witness=10.20.0.13",
    ];
    insta::assert_snapshot!("plan-keepalived", plan(&import_with_plan("keepalived", &nodes)));
}

#[test]
fn plan_leads_from_metallb_to_last_pool() {
    insta::assert_snapshot!(
        "plan-metallb",
        plan(&import_with_plan("metallb", &["current.yaml", "cluster.yaml"]))
    );
}

/// The report names a VIP that no node would serve or take over, with the reason.
#[test]
fn open_questions_are_named() {
    let [one, two] = pair();
    let sound = import_texts(
        "keepalived",
        &[("one.conf", &one), ("two.conf", &two)],
        &["--format", "json"],
    );
    let json = |report: &str| -> serde_json::Value {
        let text = report
            .split("----- stdout -----\n")
            .nth(1)
            .and_then(|text| text.split("----- stderr").next());
        serde_json::from_str(text.expect("stdout")).expect("JSON")
    };
    assert_eq!(json(&sound)["plan"]["open"], serde_json::json!([]));
    let odd = one.replace("  10.5.0.9\n", "  10.5.0.9\n  fe80::9\n");
    let alone = import_texts("keepalived", &[("one.conf", &odd)], &["--format", "json"]);
    let open = &json(&alone)["plan"]["open"];
    assert_eq!(
        (&open[0]["addresses"][0], &open[0]["lacks"]),
        (&"fe80::9".into(), &"owner".into()),
        "{open}"
    );
    assert_eq!(
        (&open[1]["addresses"][0], &open[1]["lacks"]),
        (&"10.5.0.9".into(), &"successor".into()),
        "{open}"
    );
    assert!(
        open[1]["reason"].as_str().is_some_and(|why| why.starts_with("one is the only node")),
        "{open}"
    );
}
