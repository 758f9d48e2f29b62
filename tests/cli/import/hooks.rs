//! The programs that keepalived runs on a new master or backup, as hooks of the node configuration.

use super::{assert_has, file, import_texts, instance};
use crate::executable;
use crate::home::Home;

/// The report for one host whose scripts do not run as root.
fn imported(text: &str) -> String {
    let text = format!("{text}global_defs {{\n script_user nobody\n}}\n");
    import_texts("keepalived", &[("one.conf", &text)], &[])
}

/// Most scripts restart a service, which the daemon's user may not do.
#[test]
fn scripts_of_root_get_the_unit_of_the_manual() {
    let body = " notify_master /usr/local/sbin/on-master\n notify_backup /usr/local/sbin/on-backup\n \
                virtual_ipaddress {\n  10.5.0.9\n }";
    let text = instance("web", 3, body);
    let report = import_texts("keepalived", &[("one.conf", &text)], &[]);
    let manual = std::fs::read_to_string(crate::top().join("docs/systemd.md")).unwrap();
    let start = "ExecStopPost=-+systemctl --no-block start rendezvip-backup-web.service";
    let hooks = file(&report, "hosts/one.rendezvip-hooks-web.service").trim();
    assert_has(hooks, &[start]);
    let hooks = hooks.replace(start, r#"ExecStopPost=-/bin/sh -c "/usr/local/sbin/on-backup""#);
    let database = text.replace("on-master", "promote");
    let of_database = import_texts("keepalived", &[("one.conf", &database)], &[]);
    let backup = file(&of_database, "hosts/one.rendezvip-backup-web.service").trim();
    for block in [start, &hooks, backup] {
        assert_has(&manual, &[&format!("```ini\n{block}\n```")]);
    }
    // Only a database's exit code counts.
    assert_has(file(&report, "hosts/one.rendezvip-backup-web.service"), &["\nExecStart=-timeout"]);
    assert!(!file(&report, "hosts/one.yaml").contains("hooks"), "{report}");
    assert!(!imported(&text).contains("rendezvip-hooks"), "another user gains no privileges");
}

/// keepalived runs no shell. In a hook, `&` ended the URL, and an escaped quotation mark ended the
/// command.
#[test]
fn hooks_get_the_arguments_of_keepalived() {
    let notify = |command: &str| {
        let body = format!(" notify_master {command}\n virtual_ipaddress {{\n  10.5.0.9\n }}");
        imported(&instance("web", 3, &body))
    };
    let url = notify(r#""/opt/call https://chat.lan/?host=one&state=up""#);
    assert_has(
        file(&url, "hosts/one.acquired"),
        &[") /opt/call 'https://chat.lan/?host=one&state=up' ;;"],
    );
    let quoted = notify(r#""/opt/tell \"one is up\" now""#);
    assert_has(file(&quoted, "hosts/one.acquired"), &[") /opt/tell 'one is up' now ;;"]);
    assert_has(
        &quoted,
        &[r#"one.conf:4: notify_master /opt/tell …: `\"` encloses an argument here"#],
    );
    let odd = notify(r#""/opt/tell@lan.sh master""#);
    assert_has(file(&odd, "hosts/one.acquired"), &[") /opt/tell@lan.sh master ;;"]);
    assert_has(&notify("/opt/tell master"), &["`master` is the user here, not an argument"]);
    assert_has(
        &notify(r#""/opt/tell ${_ENV SITE}""#),
        &["only the host knows the value of this definition"],
    );
}

/// A promotion cannot be undone, so its pool waits for a paused owner. A proxy with the same
/// weighted check fails over at once.
#[test]
fn promoting_hook_makes_single_instance_pool() {
    let with = |check: &str, hook: &str| {
        let script = format!("vrrp_script {check} {{\n script \"/opt/{check}\"\n weight -60\n}}\n");
        let body = format!(
            " track_script {{\n  {check}\n }}\n notify_master {hook}\n virtual_ipaddress {{\n  10.5.0.9\n }}"
        );
        imported(&(script + &instance("main", 3, &body)))
    };
    for report in [with("alive", "/opt/promote.sh"), with("chk_mysql", "/opt/up.sh")] {
        assert_has(&report, &["\n  singleInstance: true", "its hook seems to promote a database"]);
    }
    let proxy = with("chk_haproxy", "/opt/tell.sh");
    assert!(!proxy.contains("\n  singleInstance"), "{proxy}");
}

/// A later commit may add a pool, whose VIP must not promote the replica.
#[test]
fn single_instance_ignores_other_pools() {
    let home = Home::new();
    executable::write(home.path("promote"), "#!/bin/sh\necho promoted\n");
    let promote = home.path("promote").display().to_string();
    let body = format!(" notify_master {promote} nobody\n virtual_ipaddress {{\n  10.5.0.9\n }}");
    std::fs::write(home.path("one.conf"), instance("db", 3, &body)).unwrap();
    home.run("rendezvip import keepalived one.conf --out vips");
    assert_has(&home.read("vips/hosts/one.yaml"), &["acquired: [/etc/rendezvip/acquired]\n"]);
    assert_eq!(home.run("sh vips/hosts/one.acquired 10.5.0.90 110.5.0.9"), "");
    assert_eq!(home.run("sh vips/hosts/one.acquired 10.5.0.8 10.5.0.9"), "promoted\n");
}

/// A pool can move without the other pools of its instance. The new owner then had the VIP without
/// the route and the firewall rules.
#[test]
fn hooks_run_for_each_pool_of_an_instance() {
    let gateway = " notify_master \"/opt/nat on\"\n virtual_routes {\n  10.9.0.0/16 via 10.5.0.1 dev eth0\n }\n virtual_ipaddress {\n  \
                   10.5.0.9\n  198.51.100.9 dev wan0\n  203.0.113.9 dev wan1\n }";
    let other = instance("dmz", 4, " virtual_ipaddress {\n  10.6.0.9\n }");
    let report = imported(&(instance("gw", 3, gateway) + &other));
    let case = "case \" $* \" in *\" 10.5.0.9 \"*|*\" 198.51.100.9 \"*)";
    let route = format!(
        "{case} ip route prepend protocol 120 10.9.0.0/16 via 10.5.0.1 dev eth0 onlink ;; esac\n"
    );
    assert_has(
        file(&report, "hosts/one.acquired"),
        &[&format!("{case} /opt/nat on ;; esac\n"), &route],
    );
}

/// Providers of virtual machines often move an address by a script, without a VIP in the file. The
/// report called the script carried over.
#[test]
fn hooks_without_vips_are_lost() {
    let floating = instance("floating", 3, " notify_master /opt/take-address.sh");
    let web = instance("web", 4, " virtual_ipaddress {\n  10.5.0.9\n }");
    let report = imported(&(floating.clone() + &web));
    assert_has(
        &report,
        &[
            "one.conf:4: notify_master /opt/take-address.sh: no VIP here moves with it, so no node runs it; keep keepalived for it",
            "On one: keep keepalived with the instances that run `/opt/take-address.sh` (one.conf:4)",
        ],
    );
    assert!(!report.contains("runs from `hooks`"), "{report}");
    // In a sync group, the VIPs of the other instance move with it.
    let group = "vrrp_sync_group all {\n group {\n  floating\n  web\n }\n}\n".to_owned();
    let tied = imported(&(group + &floating + &web));
    assert_has(file(&tied, "hosts/one.acquired"), &[") /opt/take-address.sh ;;"]);
}

/// keepalived takes the first of them.
#[test]
fn second_program_is_ignored() {
    let body = " notify_master /opt/one.sh\n notify_master /opt/two.sh\n virtual_ipaddress {\n  10.5.0.9\n }";
    let report = imported(&instance("web", 3, body));
    assert_has(file(&report, "hosts/one.acquired"), &[") /opt/one.sh ;;"]);
    assert_has(
        &report,
        &[
            "one.conf:5: notify_master /opt/two.sh: keepalived ignores it, as line 4 has a `notify_master`",
        ],
    );
}
