//! An import outlasts the faults that keepalived outlasts, or it is not ready.

use super::{assert_has, file, import_texts, instance};

/// A pair of the hosts a and b. `top` precedes the instance.
fn pair(top: &str, body: &str) -> String {
    let body =
        format!("@a priority 150\n@b priority 140\n{body}\nvirtual_ipaddress {{\n10.5.0.9\n}}");
    let text = format!("{top}\n{}", instance("web", 3, &body));
    import_texts("keepalived", &[("keepalived.conf", &text)], &[])
}

/// A pair whose check `alive` has these settings.
fn with_check(settings: &str, body: &str) -> String {
    let script = format!("vrrp_script alive {{\nscript \"pidof app\"\n{settings}\n}}");
    pair(&script, &format!("track_script {{\nalive\n}}\n{body}"))
}

const PROMOTES: &str = "notify_master /opt/promote";
const DECIDE: &str = "1. Decide whether the check alive moves the VIPs";

#[test]
fn weighted_check_outlasts_three_adverts() {
    for (settings, body, fall) in [
        ("interval 2\nweight 20", "", 3),
        ("interval 1\nweight -20\nfall 2", "", 5),
        ("interval 2\nweight 20", "advert_int 4", 7),
        ("interval 2\nweight 20", "down_timer_adverts 8", 5),
        ("interval 2\nweight 20", "@b preempt_delay 10", 8),
        ("interval 2\nweight 20", "@a preempt_delay 10", 3),
        // One failed run lowers the priority for a minute.
        ("interval 60\nweight 20", "", 1),
        ("interval 2", "", 1),
    ] {
        let report = with_check(settings, body);
        assert_has(file(&report, "hosts/a.yaml"), &[&format!("fall: {fall},")]);
        assert_has(&report, &["Ready to migrate"]);
    }
}

#[test]
fn other_trackers_keep_their_tolerance() {
    let process = "track_process {\napp\n}";
    for (top, body, counts) in [
        ("", "track_interface {\nwan0 weight -20\n}", "fall: 4, rise: 1"),
        ("track_file app {\nfile /run/app\n}", "track_file {\napp\n}", "fall: 4, rise: 1"),
        ("vrrp_track_process app {\nweight 20\n}", process, "fall: 4, rise: 1"),
        ("vrrp_track_process app {\nterminate_delay 1.5\n}", process, "fall: 3, rise: 1"),
        ("vrrp_track_process app {\nfork_delay 2\n}", process, "fall: 1, rise: 3"),
        ("vrrp_track_process app {\ndelay 1e9\n}", process, "fall: 1000, rise: 1000"),
    ] {
        assert_has(file(&pair(top, body), "hosts/a.yaml"), &[counts]);
    }
}

#[test]
fn shared_check_keeps_the_greater_fall() {
    let body = "track_script {\nalive\n}\nvirtual_ipaddress {\n10.5.0.10\n}";
    for other in [instance("dns", 4, body), instance("www", 2, body)] {
        let top = format!("vrrp_script alive {{\nscript \"pidof app\"\n}}\n{other}");
        let report = pair(&top, "track_script {\nalive weight 20\n}");
        assert_has(file(&report, "hosts/a.yaml"), &["fall: 4,"]);
    }
}

#[test]
fn idle_weight_promotes_no_database() {
    let report = with_check("weight -20", &format!("{PROMOTES}\nnopreempt"));
    assert_has(&report, &["Not ready", DECIDE, "add it to `health`"]);
    assert_has(file(&report, "hosts/a.yaml"), &["  alive: {"]);
    let pool = file(&report, "pools/web.yaml");
    assert!(!pool.contains("health") && !pool.contains("ifAllFail"), "{pool}");
}

/// The first pool is no database, and a tie moves nothing. In the last pool, only b preempts.
#[test]
fn other_idle_weights_need_a_decision() {
    let one_way = format!("{PROMOTES}\n@a nopreempt");
    for (settings, body) in
        [("weight -20", "nopreempt"), ("weight -10", PROMOTES), ("weight -20", one_way.as_str())]
    {
        let report = with_check(settings, body);
        assert_has(&report, &["Not ready", DECIDE, "remove the check from `health`"]);
        assert_has(file(&report, "pools/web.yaml"), &["health: [alive]", "ifAllFail: takeOver"]);
    }
}

#[test]
fn failback_waits_as_long_as_preemption() {
    for (body, after) in [("preempt_delay 5", "9s"), ("advert_int 5", "16s")] {
        let failback = format!("failback: {{after: {after}}}");
        assert_has(file(&pair("", body), "pools/web.yaml"), &[&failback]);
    }
}

#[test]
fn startup_delay_becomes_a_unit() {
    const UNIT: &str = "rendezvip-start-delay.service";
    let report = pair("global_defs {\nvrrp_startup_delay 19.5\n@b vrrp_delay_after_boot 30\n}", "");
    assert_has(&report, &["Ready to migrate", &format!("systemctl enable {UNIT}")]);
    assert_has(file(&report, &format!("hosts/a.{UNIT}")), &["ExecStart=sleep 20\n"]);
    assert_has(file(&report, &format!("hosts/b.{UNIT}")), &["ExecStart=sleep 30\n"]);
    assert!(!pair("", "").contains(UNIT));
}

#[test]
fn lost_tolerance_is_a_step() {
    for (report, step) in [
        (pair("", "advert_int 20"), "1. Review the failover time of web"),
        (pair("", "dont_track_primary"), "1. Review `dont_track_primary"),
        (pair("interface_up_down_delays {\neth0 2\n}", ""), "1. Review `interface_up_down"),
        (pair("global_defs {\nvrrp_startup_delay $X\n}", ""), "1. Review `vrrp_startup_delay"),
        (with_check("interval 0.1\nweight 20", "preempt_delay 300"), "1. Slow down the check"),
    ] {
        assert_has(&report, &["Not ready", step]);
    }
}
