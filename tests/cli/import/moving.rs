//! The steps of a move from keepalived: the commands do on a host's file what the report says.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::{PAIR, assert_has, import_texts, instance};
use crate::home::Home;

const FILE: &str = "/etc/keepalived/keepalived.conf";

/// The plan of an import of these hosts.
fn plan(hosts: &[(&str, &str)]) -> Value {
    let report = import_texts("keepalived", hosts, &["--format", "json"]);
    let text = report
        .split("----- stdout -----\n")
        .nth(1)
        .and_then(|text| text.split("----- stderr").next());
    serde_json::from_str::<Value>(text.expect("stdout")).unwrap_or_else(|_| panic!("{report}"))["plan"].take()
}

/// Runs the commands for a host's file on a copy of it. Returns the file after each task.
fn follow(plan: &Value, steps: &str, host: &str, folder: &TempDir) -> Vec<String> {
    let file = folder.path().join("keepalived.conf");
    let mut versions = Vec::new();
    for task in
        plan[steps].as_array().unwrap().iter().flat_map(|step| step["tasks"].as_array().unwrap())
    {
        if task["node"] != host {
            continue;
        }
        for command in task["commands"].as_array().unwrap().iter().filter_map(Value::as_str) {
            if command.starts_with("systemctl ") {
                continue;
            }
            let command = command.replace(FILE, file.to_str().unwrap());
            assert!(
                Command::new("sh").args(["-c", &command]).status().unwrap().success(),
                "{command}"
            );
        }
        versions.push(fs::read_to_string(&file).unwrap());
    }
    versions
}

/// The file of a host whose gateway has a link-local address, which cannot be a VIP. The step
/// removed the whole instance, and with it the gateway of all IPv6 clients.
#[test]
fn impossible_addresses_stay_in_their_instance() {
    let host = |body: &str| {
        let gateway = "\n notify /opt/tell.sh\n virtual_ipaddress {\n  fe80::1/64\n  2001:DB8::1/64\n  2001:db8::1:5/64\n }";
        let other = instance("web", 4, &format!("{body}\n virtual_ipaddress {{\n  10.5.0.9\n }}"));
        format!(
            "global_defs {{\n router_id x\n}}\n{}{other}",
            instance("gw", 3, &format!("{body}{gateway}"))
        )
    };
    let (one, two) = (host(PAIR[0]), host(PAIR[1]));
    let plan = plan(&[("one.conf", &one), ("two.conf", &two)]);
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("keepalived.conf"), &one).unwrap();
    let versions = follow(&plan, "steps", "one", &folder);
    // keepalived would run the program with FAULT, so its line goes first.
    let silent = one.replace(" notify /opt/tell.sh\n", "");
    let bare = silent.replace("  2001:DB8::1/64\n  2001:db8::1:5/64\n", "");
    let rest = bare.split("vrrp_instance web").next().unwrap().to_owned();
    assert_eq!(versions, [silent, bare, rest]);
    let back = follow(&plan, "back", "one", &folder);
    let mut lines: Vec<&str> = back.last().unwrap().lines().collect();
    let mut wanted: Vec<&str> = one.lines().collect();
    lines.sort_unstable();
    wanted.sort_unstable();
    assert_eq!(lines, wanted, "the file has everything again");
}

/// A pattern would find too much or too little in such a file.
#[test]
fn unusual_layouts_need_an_editor() {
    let plain = instance("web", 3, &format!("{}\n virtual_ipaddress {{\n  10.5.0.9\n }}", PAIR[0]));
    let commands = |text: &str| plan(&[("one.conf", text)])["steps"].to_string();
    assert!(
        commands(&plain).contains("sed -i -E '/^vrrp_instance web /,/^}/d'"),
        "{}",
        commands(&plain)
    );
    let odd = [
        plain.replace("\n }", "\n}"),
        plain.replace("vrrp_instance web {", "vrrp_instance web\n{"),
        plain.replace("vrrp_instance web", "vrrp_instance \"web\""),
        plain.replace("vrrp_instance", " vrrp_instance"),
        format!("$X=3\n{}", plain.replace("web", "web${X}")),
    ];
    for text in odd {
        let commands = commands(&text);
        assert!(
            commands.contains("${EDITOR:-vi}") && !commands.contains("sed -i -E"),
            "{text}{commands}"
        );
    }
}

/// With 60 instances, the report had 2,606 lines: equal notes and equal steps, once for each.
#[test]
fn many_pools_move_together() {
    let host = |side: usize| -> String {
        let one = |number: usize| {
            let body = format!(
                " priority {}\n garp_interval 1",
                if (number + side).is_multiple_of(2) { 150 } else { 90 }
            );
            instance(
                &format!("vlan{number}"),
                number as u8,
                &format!("{body}\n virtual_ipaddress {{\n  10.{number}.0.9\n }}"),
            )
        };
        (1..=60).map(one).collect()
    };
    let (one, two) = (
        host(0),
        host(1).replacen(" garp_interval 1\n", " garp_interval 1\n notify_master /opt/up.sh\n", 1),
    );
    let files = [("one.conf", one.as_str()), ("two.conf", two.as_str())];
    let report = import_texts("keepalived", &files, &["--nodes", "one=10.0.0.1,two=10.0.0.2"]);
    let shown = report.split("----- stderr").next().unwrap();
    assert!(shown.lines().count() < 200, "{shown}");
    assert_has(
        shown,
        &[
            "one.conf:5, one.conf:14, one.conf:23 and 117 more: garp_interval 1: announcements have a fixed schedule",
            "60 in pools/",
        ],
    );
    let at = |text: &str| shown.find(text).unwrap_or_else(|| panic!("no {text} in {shown}"));
    assert!(
        at("notify_master /opt/up.sh") < at("garp_interval 1"),
        "the rare notes come first: {shown}"
    );
    let plan = plan(&files);
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("keepalived.conf"), &two).unwrap();
    let versions = follow(&plan, "steps", "two", &folder);
    // One moves alone, then those with one master, then those with the other.
    assert_eq!(
        versions.iter().map(|text| text.matches("vrrp_instance").count()).collect::<Vec<_>>(),
        [59, 29, 0]
    );
}

/// The service never started on the new owner, as its hook ran without root.
#[test]
fn hooks_of_root_are_open() {
    let body = format!(
        "{}\n notify_master \"/usr/bin/systemctl start nfs-server\" nobody\n virtual_ipaddress {{\n  10.5.0.9\n }}",
        PAIR[0]
    );
    let open = &plan(&[("one.conf", &instance("nfs", 3, &body))])["open"];
    let service = open
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["lacks"] == "service")
        .unwrap_or_else(|| panic!("{open}"));
    assert_eq!((&service["addresses"][0], &service["pool"]), (&"10.5.0.9".into(), &"nfs".into()));
    assert_has(
        service["reason"].as_str().unwrap(),
        &["cannot run `/usr/bin/systemctl …`", "docs/install.md"],
    );
}

/// keepalived serves with the last of three routers. The report's command restores that, and leaves
/// alone the pools that are available already, or must not be.
#[test]
fn majority_is_a_choice() {
    let pools = [("gw", "/usr/sbin/conntrackd -c"), ("db", "/opt/promote"), ("web", "/opt/log")];
    let mut text = String::new();
    for (number, (name, hook)) in (1..).zip(pools) {
        let priorities = "@a priority 90\n@b priority 80\n@c priority 70";
        let vip = format!("virtual_ipaddress {{\n10.5.0.{number}\n}}");
        text += &instance(name, number, &format!("{priorities}\nnotify_master \"{hook}\"\n{vip}"));
    }
    let report = import_texts("keepalived", &[("keepalived.conf", &text)], &[]);
    assert_has(
        &report,
        &["keepalived serves with the last host alive; here no node takes a VIP of db"],
    );
    let command = report
        .lines()
        .find(|line| line.contains("sed -i") && line.contains("partition: available"))
        .expect("a command");
    for (name, _) in pools {
        let home = Home::new();
        let path = format!("pools/{name}.yaml");
        let mut expected = super::file(&report, &path).to_owned();
        fs::create_dir(home.path("pools")).unwrap();
        fs::write(home.path(&path), &expected).unwrap();
        home.run(command);
        if name == "gw" {
            expected = expected.replace("spec:\n", "spec:\n  partition: available\n");
        }
        assert_eq!(home.read(&path), expected);
    }
}

/// The check passes on the primary of a database alone, and the hook promotes another. After the
/// primary's death, nobody took the VIP.
#[test]
fn weighted_checks_let_another_take_over() {
    let host = |weight: &str, body: &str| {
        let script = format!("vrrp_script primary {{\n script /opt/is-primary\n{weight}}}\n");
        let rest = "notify_master /opt/promote\n track_script {\n  primary\n }\n virtual_ipaddress {\n  10.5.0.9\n }";
        script + &instance("db", 3, &format!("{body}\n {rest}"))
    };
    let report = |weight: &str| {
        let hosts = PAIR.map(|body| host(weight, body));
        import_texts("keepalived", &[("one.conf", &hosts[0]), ("two.conf", &hosts[1])], &[])
    };
    assert_has(
        super::file(&report(" weight 20\n"), "pools/db.yaml"),
        &["health: [primary]", "ifAllFail: takeOver"],
    );
    // Without a weight, such a host never becomes the master in keepalived either.
    assert!(!super::file(&report(""), "pools/db.yaml").contains("ifAllFail"));
}
