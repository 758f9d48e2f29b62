//! The pools that routers, firewalls and databases get from keepalived.conf.

use super::{assert_has, file, import_texts, instance};

const ROUTER: &str = include_str!("../cases/keepalived/router/keepalived.conf");
const FIREWALL: &str = include_str!("../cases/keepalived/firewall/keepalived.conf");
const THIRD_MACHINE: &str = "--url=git@10.250.0.1:vips.git";

/// The report for two hosts that share a file.
fn pair(text: &str, flag: &str) -> String {
    let nodes = "--nodes=edge-a=10.99.0.10,edge-b=10.99.0.11";
    import_texts("keepalived", &[("keepalived.conf", text)], &[nodes, flag])
}

/// An instance of both hosts, whose VIP ends in `number`.
fn service(name: &str, number: u8, body: &str) -> String {
    let priorities = "@edge-a priority 101\n@edge-b priority 100";
    let vip = format!("virtual_ipaddress {{\n10.99.0.{number}\n}}");
    instance(name, number, &format!("{priorities}\n{body}\n{vip}"))
}

#[test]
fn router_gets_one_pool_with_an_uplink() {
    for text in [
        ROUTER.to_owned(),
        ROUTER.replace("0.0.0.0/0 via 203.0.113.1 dev wan0", "default gw 203.0.113.1"),
        ROUTER.replace("/30", ""),
    ] {
        let report = pair(&text, THIRD_MACHINE);
        assert_has(&report, &["Ready to migrate"]);
        let pool = file(&report, "pools/router.yaml");
        assert_has(pool, &["interfaces: [eth0]", "interface: wan0", "gateways: [203.0.113.1]"]);
        assert_has(pool, &["- 203.0.113.2", "gateway: true", "together: true"]);
    }
}

#[test]
fn route_of_another_table_is_no_default() {
    let report = pair(&ROUTER.replace(".1 dev wan0", ".1 dev wan0 table 7"), THIRD_MACHINE);
    assert!(!file(&report, "pools/router.yaml").contains("gateways"), "{report}");
}

#[test]
fn third_interface_must_be_solved_first() {
    let text = ROUTER.replace("10.99.0.1/16", "10.99.0.1/16\n10.98.0.1/24 dev wlan0");
    let report = pair(&text, THIRD_MACHINE);
    assert_has(file(&report, "pools/router.yaml"), &["interface: wan0"]);
    assert_has(
        &report,
        &["Solve first", "no owner: each host needs an address of its own on wlan0"],
    );
}

#[test]
fn conntrackd_is_no_database() {
    let report = pair(FIREWALL, THIRD_MACHINE);
    let pool = file(&report, "pools/firewall.yaml");
    assert_has(pool, &["gateway: true", "together: true", "partition: available"]);
    assert!(!pool.contains("linger") && !pool.contains("singleInstance"), "{pool}");
}

#[test]
fn conntrackd_gets_units_for_root() {
    let report = pair(FIREWALL, THIRD_MACHINE);
    assert_has(&report, &["script of `notify_fault", "enable conntrackd-primary-firewall.service"]);
    assert!(!file(&report, "hosts/edge-a.yaml").contains("hooks"), "{report}");
    let unit = file(&report, "hosts/edge-a.conntrackd-primary-firewall.service");
    assert_has(unit, &["WantedBy=rendezvip-pool@firewall.target"]);
    let commands = file(&report, "hosts/edge-a.conntrackd-primary-firewall.env");
    assert_has(commands, &[".sh primary", ".sh backup"]);
    assert_has(file(&report, "hosts/edge-a.conntrackd-boot-firewall.env"), &[".sh backup"]);

    let report = pair(&FIREWALL.replace("\"\n", "\" nobody\n"), THIRD_MACHINE);
    assert!(!report.contains("conntrackd-primary"), "{report}");
    assert_has(&report, &["hooks run without root"]);
}

#[test]
fn only_the_database_depends_on_git() {
    let text = service("db", 100, "notify_master /opt/promote") + &service("web", 101, "");
    let report = pair(&text, THIRD_MACHINE);
    assert_has(file(&report, "cluster.yaml"), &["tieBreaker: git"]);
    assert_has(file(&report, "pools/db.yaml"), &["singleInstance: true", "failback: {after"]);
    assert_has(file(&report, "pools/web.yaml"), &["partition: available"]);
    assert!(!report.contains("cannot tell"), "{report}");

    // Without a third machine, a strict pool would stop with either host.
    let report = pair(&text, "--url=git@edge-b:vips.git");
    assert_has(file(&report, "pools/db.yaml"), &["partition: available", "patience"]);
    assert!(!report.contains("activeActive:"), "{report}");
    assert_has(&report, &["add a third machine"]);
}

#[test]
fn unclear_service_stays_available() {
    for (name, body) in [("mysql", ""), ("app", "notify_master \"/opt/state.sh primary\"")] {
        let report = pair(&service(name, 100, body), THIRD_MACHINE);
        assert_has(file(&report, &format!("pools/{name}.yaml")), &["partition: available"]);
        assert_has(&report, &["cannot tell whether its service may run twice"]);
    }
}

#[test]
fn ranked_roles_must_be_solved_first() {
    for (checks, verdict) in [
        ([("replica", 10), ("writer", 5)], "remove writer from `health`"),
        ([("replica", -10), ("writer", -5)], "remove writer from `health`"),
        ([("readonly", 10), ("mysql", 5)], "remove mysql from `health`"),
        ([("haproxy", -10), ("nginx", -5)], "Ready to migrate"),
        ([("haproxy", 10), ("ready", 2)], "Ready to migrate"),
    ] {
        let mut text = String::new();
        for (name, weight) in checks {
            text +=
                &format!("vrrp_script {name} {{\nscript \"pidof {name}\"\nweight {weight}\n}}\n");
        }
        let tracked = checks.map(|(name, _)| name).join("\n");
        text += &service("readers", 100, &format!("track_script {{\n{tracked}\n}}"));
        assert_has(&pair(&text, THIRD_MACHINE), &[verdict]);
    }
}

const ACTIVE_STANDBY: [&str; 2] = ["partition: available", "patience: 3600ms"];

/// Neither the name of a check nor the number of hosts changes how VRRP behaved.
#[test]
fn unknown_service_behaves_as_with_vrrp() {
    for program in ["mosquitto", "mysql", "haproxy"] {
        for third_host in ["", "@edge-c priority 99"] {
            let check = format!("chk_{program}");
            let mut text = format!("vrrp_script {check} {{\nscript \"pidof {program}\"\n}}\n");
            text += &service("app", 100, &format!("{third_host}\ntrack_script {{\n{check}\n}}"));
            let report = pair(&text, THIRD_MACHINE);
            assert_has(file(&report, "pools/app.yaml"), &ACTIVE_STANDBY);
            assert!(!report.contains("activeActive:"), "{report}");
            assert_has(&report, &["as active-standby", "short pause", "prefer --active-active"]);
            assert!(!report.contains("no node takes a VIP over"), "{report}");
        }
    }
}

#[test]
fn pools_keep_the_tolerance_of_keepalived() {
    for (body, flag, patience) in [
        ("advert_int 5", THIRD_MACHINE, "15600ms"),
        ("advert_int 5\nversion 3", THIRD_MACHINE, "18s"),
        ("advert_int 0.1\nversion 3", THIRD_MACHINE, "400ms"),
        ("advert_int 0.1", THIRD_MACHINE, "3600ms"),
        ("down_timer_adverts 5", THIRD_MACHINE, "5600ms"),
        ("advert_int 9999999999999999", THIRD_MACHINE, "30s"),
        ("advert_int 5", "--active-active", "15600ms"),
        ("advert_int 5\nnotify_master /opt/promote", THIRD_MACHINE, "15600ms"),
        ("advert_int 0.1\nversion 3\nnotify_master /opt/promote", THIRD_MACHINE, "3s"),
    ] {
        let report = pair(&service("app", 100, body), flag);
        assert_has(file(&report, "pools/app.yaml"), &[&format!("{{patience: {patience}}}")]);
    }
}

fn three_services() -> String {
    service("db", 100, "notify_master /opt/promote")
        + &service("web", 101, "@edge-c priority 99")
        + &service("mqtt", 102, "")
}

#[test]
fn only_the_flag_keeps_connections() {
    for (flag, chosen) in [
        ("--active-active", &["web", "mqtt"][..]),
        ("--active-active=web, mqtt", &["web", "mqtt"]),
        ("--active-active=web", &["web"]),
    ] {
        let report = pair(&three_services(), flag);
        assert_has(&report, &["as active-active", "no node takes a VIP of db over"]);
        assert_has(file(&report, "pools/db.yaml"), &["singleInstance: true"]);
        for name in ["web", "mqtt"] {
            let pool = file(&report, &format!("pools/{name}.yaml"));
            assert_has(pool, &["partition: available"]);
            let is_chosen = chosen.contains(&name);
            assert_eq!(pool.contains("activeActive: true"), is_chosen, "{flag}: {pool}");
            assert_eq!(pool.contains("patience"), !is_chosen, "{flag}: {pool}");
        }
    }
}

#[test]
fn flag_refuses_unsuitable_pools() {
    for (name, reason) in [("wbe", "no imported pool"), ("db", "promote a database")] {
        let report = pair(&three_services(), &format!("--active-active={name}"));
        assert_has(&report, &["exit: 1", "RV0650", reason]);
        assert!(!report.contains("cluster.yaml"), "{report}");
    }
}
