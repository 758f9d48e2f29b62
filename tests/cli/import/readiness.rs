//! An import is not ready if the files show that a script loses its effect. Things that the files do
//! not show are advice.

use super::{assert_has, file, import_texts, instance};

fn pair(top: &str, body: &str, flags: &[&str]) -> String {
    let body =
        format!("@a priority 150\n@b priority 100\n{body}\nvirtual_ipaddress {{\n10.5.0.9\n}}");
    let text = format!("{top}\n{}", instance("web", 3, &body));
    let files = [
        ("keepalived.conf", text.as_str()),
        ("conf.d/docker.sh", "# Does not stop keepalived.\ndocker ps | grep box"),
        ("conf.d/heal.sh", "pidof haproxy || systemctl stop keepalived"),
        ("conf.d/logs.sh", "pidof haproxy || { date >> /var/log/check; exit 1; }"),
        ("conf.d/state.sh", "grep -q MASTER /tmp/state || exit 0\npidof haproxy"),
        ("conf.d/page.sh", "curl -so /tmp/page http://localhost/ && grep ok /tmp/page"),
        ("conf.d/scratch.sh", "pidof haproxy >/tmp/pids && [ -s /tmp/pids ]"),
        ("conf.d/flag.sh", "pidof haproxy >/tmp/healthy"),
        ("conf.d/heals.sh", "case $3 in\nFAULT) systemctl restart haproxy ;;\nesac"),
        (
            "conf.d/cold.sh",
            "case $3 in\nMASTER) service a start ;;\n*BACKUP) service a stop ;;\nesac",
        ),
        (
            "conf.d/warm.sh",
            "case $3 in\nMASTER) service a restart ;;\nFAULT) service a stop ;;\nesac",
        ),
        ("conf.d/curl.sh", "# Needs no sudo.\ncurl -s http://localhost/ >/dev/null 2>&1 || exit 1"),
    ];
    import_texts("keepalived", &files, flags)
}

fn with_check(command: &str, flags: &[&str]) -> String {
    let script = format!("vrrp_script alive {{\nscript \"{command}\"\ninterval 2\nfall 2\n}}");
    pair(&script, "track_script {\nalive\n}", flags)
}

/// A pair with a check of this weight, and a `notify` script in conf.d.
fn with_notify(weight: u8, script: &str) -> String {
    let check = format!("vrrp_script alive {{\nscript \"pidof a\"\nweight {weight}\n}}");
    let body = format!("track_script {{\nalive\n}}\nnotify /etc/keepalived/conf.d/{script}");
    pair(&check, &body, &[])
}

const FAULT: &str = "notify_backup /opt/a\nnotify_fault /opt/b";
const AS_ROOT: &[&str] = &["--root-checks=alive"];

#[test]
fn each_difference_is_a_step() {
    for (report, step) in [
        (pair("", &format!("notify_master /opt/promote\n{FAULT}"), &[]), "1. Review `notify_fault"),
        (pair("", "notify_stop /opt/b", &[]), "1. Review `notify_stop"),
        (pair("", "notify /opt/redis-role", &[]), "never gets FAULT or STOP"),
        (pair("", "notify_backup /opt/a redis", &[]), "instead of redis"),
        (pair("virtual_server 10.5.0.9 80 {\n}", "", &[]), "1. Review `virtual_server"),
        (with_check("/var/tmp/alive.sh", &[]), ". Move /var/tmp/alive.sh"),
        (with_check("/etc/keepalived/conf.d/docker.sh", &[]), "use `docker`"),
        (with_check("/etc/keepalived/conf.d/logs.sh", &[]), "use `/var/log/check`"),
        (with_check("kill -0 $(cat /run/app.pid)", &[]), "use `kill`"),
        (with_check("pidof a || systemctl start a", &[]), "--root-checks=alive"),
        (with_check("curl --unix-socket /run/docker.sock a", &[]), "--root-checks=alive"),
        (with_check("pidof a >>/var/log/check", &[]), "--root-checks=alive"),
        (with_check("wget --private-key=/etc/key a", &[]), "--root-checks=alive"),
        (with_check("/etc/keepalived/conf.d/state.sh", &[]), "reads /tmp/state"),
        (with_check("/etc/keepalived/conf.d/flag.sh", &[]), "use `/tmp/healthy`"),
        (with_notify(0, "heals.sh"), "`Restart=always`"),
        (pair("", "notify_deleted /opt/b", &[]), "1. Review `notify_deleted"),
        (with_check("/etc/keepalived/conf.d/heal.sh", AS_ROOT), "1. Edit the check alive"),
    ] {
        assert_has(&report, &["exit: 0", "Not ready", step]);
        assert!(!report.contains("Ready to migrate"), "{report}");
    }
}

#[test]
fn faithful_scripts_are_ready() {
    for report in [
        pair("", "notify_master /opt/a\nnotify_backup /opt/b\nnotify_fault /opt/b", &[]),
        with_check("/usr/bin/redis-cli ping", &[]),
        with_check("killall -0 nginx && systemctl -q is-active php >/dev/null 2>&1", &[]),
        with_check("/etc/keepalived/conf.d/docker.sh", AS_ROOT),
        with_check("/etc/keepalived/conf.d/state.sh", AS_ROOT),
        with_check("/etc/keepalived/conf.d/page.sh", &[]),
        with_check("/etc/keepalived/conf.d/scratch.sh", &[]),
        with_notify(0, "warm.sh"),
        // A weighted check never causes the state FAULT.
        with_notify(60, "heals.sh"),
    ] {
        assert_has(&report, &["Ready to migrate"]);
    }
}

/// The text of the step that the verdict asks the operator to read.
fn advice(report: &str) -> &str {
    assert_has(report, &["Ready to migrate", "Read step 2 before"]);
    let (_, rest) = report.split_once("  2. Read and decide\n").unwrap();
    rest.split_once("\n  3. ").unwrap().0
}

#[test]
fn doubts_are_only_advice() {
    for (report, text) in [
        (pair("", FAULT, &[]), "Read the script of `notify_fault /opt/b`. No node runs it"),
        (pair("", "notify /opt/a", &[]), "never gets FAULT or STOP"),
        (with_check("/opt/missing.sh", &[]), "--root-checks=alive"),
        (with_check("/opt/missing.sh", AS_ROOT), "Read the script of the check alive"),
        (with_check("/etc/keepalived/conf.d/curl.sh", &[]), "Mind the user of the check alive"),
    ] {
        assert_eq!(advice(&report).matches(text).count(), 1, "{report}");
    }
}

#[test]
fn leader_check_names_its_field() {
    const WORDS: [&str; 2] = ["`singleInstance: true`", "the VIPs stay on their last owner"];
    let patroni = with_check("/usr/bin/curl -sf http://localhost:8008/", &[]);
    assert_has(advice(&patroni), &WORDS);
    let unknown = with_check("/opt/missing.sh", &[]);
    assert_has(&unknown, &WORDS);
    assert!(!advice(&unknown).contains("Patroni"), "{unknown}");
    assert!(!with_check("killall -0 nginx", &[]).contains("Patroni"));
}

#[test]
fn ipv6_prefix_names_the_source() {
    const REMEDY: &str = "add `source: {to: any}` to the pool";
    assert_has(&pair("", "virtual_ipaddress_excluded {\nfd99::9/64\n}", &[]), &[REMEDY]);
    assert!(!pair("", "virtual_ipaddress_excluded {\n10.5.0.8/24\n}", &[]).contains(REMEDY));
}

#[test]
fn only_the_flag_gives_a_check_root() {
    const SCRIPT: &str = "/usr/local/sbin/alive";
    assert!(!with_check(SCRIPT, &[]).contains("rendezvip-check-"));
    assert_has(&with_check(SCRIPT, &["--root-checks=alvie"]), &["exit: 1", "RV0650"]);

    let report = with_check(SCRIPT, AS_ROOT);
    let manual = std::fs::read_to_string(crate::top().join("docs/systemd.md")).unwrap();
    let unit = file(&report, "hosts/a.rendezvip-check-alive.service");
    let (_, check) = file(&report, "hosts/a.yaml").split_once("checks:").unwrap();
    assert_has(&manual, &[unit.trim(), check.trim()]);
}

#[test]
fn check_of_another_user_gains_no_root() {
    let script = "vrrp_script alive {\nscript /opt/alive\nuser app\n}";
    let report = pair(script, "track_script {\nalive\n}", AS_ROOT);
    assert_has(file(&report, "hosts/a.rendezvip-check-alive.service"), &["\nUser=app\n"]);
}

#[test]
fn ignored_nopreempt_promises_no_failback() {
    let report = pair("", "@b state MASTER\nnopreempt", &[]);
    assert_has(file(&report, "pools/web.yaml"), &["failback: manual"]);
    assert!(!report.contains("takes its VIPs back"), "{report}");
}

#[test]
fn only_a_stopped_service_is_cold() {
    let cold = with_notify(60, "cold.sh");
    assert_has(&cold, &["Ready to migrate"]);
    assert_has(file(&cold, "pools/web.yaml"), &["coldStandby: true"]);
    assert!(!with_notify(60, "warm.sh").contains("coldStandby"));
    let unknown = with_notify(60, "missing.sh");
    assert_has(advice(&unknown), &["add `coldStandby: true`"]);
    assert!(!file(&unknown, "pools/web.yaml").contains("coldStandby"));
}

#[test]
fn check_for_keepalived_is_left_out() {
    for command in ["killall -0 keepalived", "pgrep keepalived", "systemctl is-active keepalived"] {
        let report = with_check(command, &[]);
        assert_has(&report, &["Ready to migrate", "only asks whether keepalived runs"]);
        assert!(!file(&report, "pools/web.yaml").contains("health"), "{report}");
    }
    let both = with_check("pidof keepalived-exporter", &[]);
    assert_has(file(&both, "pools/web.yaml"), &["health"]);
}
