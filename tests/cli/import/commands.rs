//! The programs that keepalived runs on a host, as checks and hooks of the node configuration.

use super::{assert_has, file, import_texts, instance};

/// A node without a check that its pool names never takes over.
#[test]
fn every_node_defines_every_check() {
    let script =
        |name: &str, command: &str| format!("vrrp_script {name} {{\n script \"{command}\"\n}}\n");
    let host = |priority: u8, check: Option<&str>| {
        let track = check.map_or(String::new(), |check| format!("track_script {{\n {check}\n }}"));
        instance(
            "db",
            3,
            &format!(" priority {priority}\n {track}\n virtual_ipaddress {{\n  10.5.0.9\n }}"),
        )
    };
    let checked = script("alive", "pidof postgres") + &host(120, Some("alive"));
    let unchecked =
        import_texts("keepalived", &[("one.conf", &checked), ("two.conf", &host(80, None))], &[]);
    assert_has(file(&unchecked, "pools/db.yaml"), &["health: [alive]"]);
    assert_has(file(&unchecked, "hosts/one.yaml"), &["alive: {process: postgres"]);
    assert_has(file(&unchecked, "hosts/two.yaml"), &["alive: {exec: [/bin/true]"]);

    let renamed = script("pg_up", "pidof postgres") + &host(80, Some("pg_up"));
    let renamed =
        import_texts("keepalived", &[("one.conf", &checked), ("two.conf", &renamed)], &[]);
    assert_has(file(&renamed, "pools/db.yaml"), &["health: [alive]"]);
    assert_has(file(&renamed, "hosts/two.yaml"), &["alive: {process: postgres"]);

    let other = script("disk", "/usr/local/bin/disk-ok") + &host(80, Some("disk"));
    let other = import_texts("keepalived", &[("one.conf", &checked), ("two.conf", &other)], &[]);
    assert_has(file(&other, "pools/db.yaml"), &["health: [alive, disk]"]);
    assert_has(
        file(&other, "hosts/one.yaml"),
        &["alive: {process: postgres", "disk: {exec: [/bin/true]"],
    );
    assert_has(
        file(&other, "hosts/two.yaml"),
        &["alive: {exec: [/bin/true]", "disk: {exec: [/usr/local/bin/disk-ok]"],
    );

    let peer = checked.replace(
        " priority",
        " unicast_src_ip 10.5.0.1\n unicast_peer {\n  10.5.0.2\n }\n priority",
    );
    let peer = import_texts("keepalived", &[("one.conf", &peer)], &[]);
    assert_has(file(&peer, "hosts/node-10-5-0-2.yaml"), &["alive: {process: postgres"]);
}

/// With `reverse` the instance fails while the script succeeds.
#[test]
fn reversed_checks_are_negated() {
    let script =
        "vrrp_script drained {\n script \"/usr/bin/test -f /etc/drain\"\n weight 0 reverse\n}\n";
    let tracks = |entry: &str| {
        let body =
            format!(" track_script {{\n  {entry}\n }}\n virtual_ipaddress {{\n  10.5.0.9\n }}");
        let text = script.to_owned() + &instance("web", 3, &body);
        import_texts("keepalived", &[("one.conf", &text)], &[])
    };
    assert_has(
        file(&tracks("drained"), "hosts/one.yaml"),
        &[r#"drained: {exec: [/bin/sh, "-c", "! /usr/bin/test -f /etc/drain"]"#],
    );
    // An entry keeps the direction of the script, unless it has its own.
    assert_has(file(&tracks("drained weight 0"), "pools/web.yaml"), &["health: [drained]"]);
    let plain = tracks("drained weight 0 noreverse");
    assert_has(
        file(&plain, "hosts/one.yaml"),
        &["with-drained: {exec: [/usr/bin/test, \"-f\", /etc/drain]"],
    );
    assert_has(file(&plain, "pools/web.yaml"), &["health: [with-drained]"]);
}

/// In a sync group, keepalived ignores scripts with a weight, unless the group has
/// `global_tracking`.
#[test]
fn ignored_checks_stay_out() {
    let text =
        "vrrp_script ha {\n script \"pidof haproxy\"\n weight 5\n}\nvrrp_sync_group all {\n group {\n  web\n }\n}\n"
            .to_owned()
            + &instance("web", 3, " track_script {\n  ha\n }\n virtual_ipaddress {\n  10.5.0.9\n }");
    let report = import_texts("keepalived", &[("one.conf", &text)], &[]);
    assert!(!file(&report, "pools/all.yaml").contains("health"), "{report}");
    assert_has(&report, &["ha: not imported, as keepalived ignores it here"]);
    let tracking =
        text.replace("vrrp_sync_group all {\n", "vrrp_sync_group all {\n global_tracking\n");
    let tracking = import_texts("keepalived", &[("one.conf", &tracking)], &[]);
    assert_has(file(&tracking, "pools/all.yaml"), &["health: [ha]"]);
}

/// In a sync group, keepalived ignores the weight of an interface and the default weight of a file,
/// and not the checks themselves.
#[test]
fn sync_group_keeps_links_and_files() {
    let above =
        "track_file drain {\n file /run/drain\n}\nvrrp_sync_group all {\n group {\n  web\n }\n}\n";
    let tracks = " track_interface {\n  wan0 weight -20\n }\n track_file {\n  drain\n }";
    let report = imported(&host(above, tracks));
    assert_has(file(&report, "pools/all.yaml"), &["health: [link-wan0, with-drain]"]);
    assert_has(
        file(&report, "hosts/one.yaml"),
        &["/sys/class/net/wan0/carrier", "$(cat /run/drain)\\\" -eq 0"],
    );
    let other = imported(&host(above, &tracks.replace("  drain", "  drain weight 2")));
    assert_has(file(&other, "pools/all.yaml"), &["health: [link-wan0]"]);
    let owner = imported(&host("", " priority 255\n track_interface {\n  wan0 weight -20\n }"));
    assert!(!file(&owner, "pools/web.yaml").contains("health"), "{owner}");
}

/// A router with a link inside and one outside gives up both addresses if either link is down.
#[test]
fn tracked_links_become_checks() {
    let body = " track_interface {\n  eth0\n  wan0\n }\n virtual_ipaddress {\n  10.5.0.9\n }";
    let report = import_texts("keepalived", &[("one.conf", &instance("gw", 3, body))], &[]);
    assert_has(file(&report, "pools/gw.yaml"), &["health: [link-wan0]"]);
    assert_has(
        file(&report, "hosts/one.yaml"),
        &["link-wan0: {exec: [/bin/grep, \"-q\", \"1\", /sys/class/net/wan0/carrier]"],
    );
}

/// The file of a host with one instance, and what is above it.
fn host(above: &str, body: &str) -> String {
    format!(
        "{above}{}",
        instance(
            "web",
            3,
            &format!(" priority 120\n{body}\n virtual_ipaddress {{\n  10.5.0.9\n }}")
        )
    )
}

/// The scripts of a host, and the report.
fn imported(text: &str) -> String {
    import_texts("keepalived", &[("one.conf", text)], &[])
}

/// One program for all states is what most people have.
#[test]
fn notify_gets_its_arguments() {
    let report = imported(&host(
        "",
        " notify \"/opt/state.sh -v\" nobody\n notify_master /opt/up.sh nobody",
    ));
    assert_has(
        file(&report, "hosts/one.acquired"),
        &[") /opt/state.sh -v INSTANCE web MASTER 120 ;;", ") /opt/up.sh ;;"],
    );
    assert_has(
        file(&report, "hosts/one.released"),
        &[") /opt/state.sh -v INSTANCE web BACKUP 120 ;;"],
    );
}

/// With both hosts active, a host ran the program of one address when it got the other.
#[test]
fn hooks_heed_their_instance() {
    let side = |name: &str, router: u8| {
        let body = format!(
            " notify_master \"/opt/{name}.sh up\" nobody\n virtual_ipaddress {{\n  10.5.0.{router}\n }}"
        );
        instance(name, router, &body)
    };
    let report = imported(&(side("web", 8) + &side("db", 9)));
    assert_has(
        file(&report, "hosts/one.acquired"),
        &[
            "case \" $* \" in *\" 10.5.0.8 \"*) /opt/web.sh up ;; esac\n",
            "10.5.0.9 \"*) /opt/db.sh up ;; esac\n",
        ],
    );
}

/// A firewall's master has the default route.
#[test]
fn routes_follow_their_vips() {
    let body = " virtual_routes {\n  src 10.5.0.9 to 10.9.0.0/16 gw 10.5.0.1 dev eth0 no_track\n  10.7.0.0/16 via 10.5.0.1 or 10.5.0.2\n \
                inet6 default dev eth0\n }\n virtual_rules {\n  from fd05::9 table 7 priority 50\n }";
    let report = imported(&host("", body));
    let route = "protocol 120 src 10.5.0.9 to 10.9.0.0/16 via 10.5.0.1 dev eth0 onlink";
    let rule = "protocol 120 from fd05::9 table 7 priority 50";
    assert_has(
        file(&report, "hosts/one.acquired"),
        &[
            &format!("ip route prepend {route} ;;"),
            &format!("ip -6 rule add {rule} ;;"),
            "ip -6 route prepend protocol 120 default dev eth0 ;;",
        ],
    );
    assert_has(
        file(&report, "hosts/one.released"),
        &[
            &format!("ip route del {route} || true ;;"),
            &format!("ip -6 rule del {rule} || true ;;"),
        ],
    );
    assert_has(
        &report,
        &["one.conf:7: 10.7.0.0/16 via 10.5.0.1 or 10.5.0.2: not imported; set it with `ip route`"],
    );
}

/// A number in a file takes a host out of service, or lowers its priority.
#[test]
fn tracked_files_become_checks() {
    let check = |weight: &str, entry: &str| {
        let above = format!("track_file drain {{\n file /run/drain\n{weight}\n}}\n");
        let report = imported(&host(&above, &format!(" track_file {{\n  {entry}\n }}")));
        let own = file(&report, "hosts/one.yaml").to_owned();
        own.lines()
            .find(|line| line.contains("/run/drain"))
            .unwrap_or_else(|| panic!("{report}"))
            .to_owned()
    };
    let test = |operator: &str| {
        format!("test ! -s /run/drain || test \\\"$(cat /run/drain)\\\" {operator} 0")
    };
    assert_has(&check(" weight 0", "drain"), &["  drain: {exec: [/bin/sh, \"-c\", ", &test("-eq")]);
    assert_has(&check(" weight 0 reverse", "drain"), &["test -s /run/drain && test"]);
    assert_has(&check("", "drain"), &[&test("-ge")]);
    assert_has(&check(" weight 0", "drain weight -20"), &["  with-drain: ", &test("-le")]);
}

/// Checks run without root, in a service that does not see every folder. Such a check failed for
/// ever, and nobody took the VIPs.
#[test]
fn checks_work_without_root() {
    let script =
        |command: &str| format!("vrrp_script up {{\n script \"{command}\"\n interval 7200\n}}\n");
    let check = |command: &str| imported(&host(&script(command), " track_script {\n  up\n }"));
    assert_has(
        file(&check("/usr/bin/pkill -0 named"), "hosts/one.yaml"),
        &["up: {exec: [/usr/bin/env, pgrep, named], interval: 3600s, timeout: 600s"],
    );
    let both = check("killall -0 nginx && killall -0 php");
    assert_has(file(&both, "hosts/one.yaml"), &["\"pidof nginx && pidof php\""]);
    assert_has(
        &check("kill -0 `cat /run/x.pid`"),
        &["one.conf:1: up: `kill -0` fails without root"],
    );
    let hidden = check("/root/UP.sh -q");
    assert_has(&hidden, &["one.conf:1: /root/UP.sh: the service does not see this directory"]);
    assert_has(
        &hidden,
        &[
            "'cp -p /root/UP.sh /usr/local/bin/UP.sh'",
            "'s|/root/UP.sh|/usr/local/bin/UP.sh|g' hosts/one.*",
        ],
    );
    assert_has(
        &hidden,
        &["Repair what `doctor` reports. It also runs each check as the service does."],
    );
}

/// keepalived ignores what it cannot find. The import made a check of it that always fails.
#[test]
fn incomplete_checks_are_ignored() {
    let above = "vrrp_script empty {\n interval 2\n}\nvrrp_script up {\n script /opt/first\n}\nvrrp_script up {\n script /opt/second\n}\n";
    let report = imported(&host(above, " track_script {\n  empty\n  up\n  gone\n }"));
    assert_has(file(&report, "pools/web.yaml"), &["health: [up]"]);
    assert_has(file(&report, "hosts/one.yaml"), &["up: {exec: [/opt/first]"]);
    assert_has(
        &report,
        &[
            "one.conf:1: vrrp_script empty: without a command, keepalived ignores it",
            "one.conf:7: up: defined twice; keepalived uses the definition in line 4",
            "gone: no given file of this host defines this check",
        ],
    );
}

/// The hosts run the same program at different intervals, under different names.
#[test]
fn equal_programs_are_one_check() {
    let side = |name: &str, interval: u8| {
        let script = format!("vrrp_script {name} {{\n script /opt/up\n interval {interval}\n}}\n");
        host(&script, &format!(" track_script {{\n  {name}\n }}"))
    };
    let files = [("one.conf", &*side("up", 2)), ("two.conf", &*side("alive", 5))];
    let report = import_texts("keepalived", &files, &[]);
    assert_has(file(&report, "pools/web.yaml"), &["health: [up]"]);
    assert_has(file(&report, "hosts/two.yaml"), &["up: {exec: [/opt/up], interval: 5s"]);
}

/// A host with this script, which its instance tracks.
fn with_script(script: &str) -> String {
    imported(&host(
        &format!("vrrp_script up {{\n script {script}\n}}\n"),
        " track_script {\n  up\n }",
    ))
}

/// keepalived runs no shell. With one, the part of the command before `&` always succeeded, and
/// `pgrep -f` found the shell itself.
#[test]
fn checks_run_without_a_shell() {
    let url = with_script(r#""/usr/bin/false http://[::1]/?deep=1&format=json""#);
    assert_has(
        file(&url, "hosts/one.yaml"),
        &[r#"up: {exec: [/usr/bin/false, "http://[::1]/?deep=1&format=json"], interval"#],
    );
    let found = with_script(r#""pgrep -f worker""#);
    assert_has(
        file(&found, "hosts/one.yaml"),
        &[r#"up: {exec: [/usr/bin/env, pgrep, "-f", worker], interval"#],
    );
    let older = with_script(r#""test -e /run/a || test -e /run/b""#);
    assert_has(
        file(&older, "hosts/one.yaml"),
        &[r#"[/bin/sh, "-c", "test -e /run/a || test -e /run/b"]"#],
    );
    assert_has(&older, &["one.conf:2: script test …: runs in a shell here"]);
}

/// The quotation marks ended the command, and the check failed on every host.
#[test]
fn escaped_quotes_enclose_arguments() {
    let report = with_script(r#""/bin/sh -c \"test -e /run/a\"""#);
    assert_has(
        file(&report, "hosts/one.yaml"),
        &[r#"up: {exec: [/bin/sh, "-c", "test -e /run/a"], interval"#],
    );
    assert_has(&report, &["later versions take it literally"]);
    let bare = with_script("/usr/bin/test -e /run/a");
    assert_has(
        &bare,
        &["keepalived ignores the arguments, as the command has no quotes; here they count"],
    );
}

/// `quorum_max 0` asks for no process at all, and the check asked for one.
#[test]
fn processes_are_counted() {
    let counted = |limits: &str| {
        let above = format!("vrrp_track_process job {{\n process backup\n{limits}\n}}\n");
        imported(&host(&above, " track_process {\n  job\n }"))
    };
    for (limits, command) in [
        (" quorum_max 0", "! pgrep -x backup"),
        (" quorum 2", r#"test \"$(pgrep -cx backup)\" -ge 2"#),
        (" quorum 2\n quorum_max 4", r#"test \"$number\" -ge 2 && test \"$number\" -le 4"#),
        (" quorum_max 0\n weight 0 reverse", "! ( ! pgrep -x backup )"),
    ] {
        assert_has(
            file(&counted(limits), "hosts/one.yaml"),
            &["  job: {exec: [/bin/sh, \"-c\", ", command],
        );
    }
    assert_has(file(&counted(" quorum 1"), "hosts/one.yaml"), &["job: {process: backup"]);
}

/// keepalived compares the names as they are written. The second script was taken for a copy of the
/// first.
#[test]
fn similar_names_are_different_checks() {
    let script = |name: &str| format!("vrrp_script {name} {{\n script \"/opt/up {name}\"\n}}\n");
    let side = |name: &str, router: u8| {
        let body = format!(
            " track_script {{\n  {name}\n }}\n virtual_ipaddress {{\n  10.5.0.{router}\n }}"
        );
        instance(&format!("v{router}"), router, &body)
    };
    let scripts = script("web_up") + &script("web-up");
    let report = imported(&(scripts + &side("web_up", 8) + &side("web-up", 9)));
    assert!(!report.contains("defined twice"), "{report}");
    let check = |pool: &str| {
        let text = file(&report, pool);
        text.split_once("health: [")
            .and_then(|(_, after)| after.split_once(']'))
            .expect("a check")
            .0
            .to_owned()
    };
    for (pool, name) in [("pools/v8.yaml", "web_up"), ("pools/v9.yaml", "web-up")] {
        assert_has(
            file(&report, "hosts/one.yaml"),
            &[&format!("  {}: {{exec: [/opt/up, {name}]", check(pool))],
        );
    }
}

/// Web pages change quotation marks, and the check of such a file can only fail.
#[test]
fn typographic_quotes_are_reported() {
    let report = with_script("“killall -0 nginx”");
    assert_has(
        &report,
        &["one.conf:2: `“` is an ordinary character for keepalived, not a quotation mark"],
    );
    assert!(!with_script("\"pidof nginx\" # “web”").contains("quotation mark"));
}
