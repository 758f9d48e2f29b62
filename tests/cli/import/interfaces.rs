//! The interfaces of keepalived.conf: which of them carries a VIP on each host, and whose link it
//! needs.

use super::{assert_has, file, import_texts, instance};

/// The report for one host.
fn imported(text: &str) -> String {
    import_texts("keepalived", &[("one.conf", text)], &[])
}

/// An instance with this text above its VIP.
fn with_vip(body: &str, vip: &str) -> String {
    instance("gw", 7, &format!("{body}\n virtual_ipaddress {{\n  {vip}\n }}"))
}

/// `interfaces` holds for all hosts. A host with both interfaces got the VIP on the one that comes
/// first, without a word.
#[test]
fn different_names_of_interfaces_are_reported() {
    let host = |interface: &str, priority: u8| {
        with_vip(&format!(" priority {priority}"), "198.51.100.9").replace("eth0", interface)
    };
    let files = [("one.conf", &*host("lan1", 150)), ("two.conf", &*host("lan0", 100))];
    let report = import_texts("keepalived", &files, &[]);
    assert_has(file(&report, "pools/gw.yaml"), &["interfaces: [lan0, lan1]"]);
    assert_has(
        &report,
        &[
            "one.conf:6: gw: on lan1 of one, lan0 of two",
            "`allow: {interfaces: [lan1]}` in hosts/one.yaml",
        ],
    );
}

/// keepalived makes these interfaces and removes them when it ends, so no node could carry the VIP
/// after the move.
#[test]
fn interfaces_of_keepalived_stand_for_those_below() {
    let routes = " virtual_routes {\n  10.9.0.0/16 via 10.5.0.1 dev NAME\n }\n track_interface {\n  NAME\n }";
    for (made, name) in [
        ("use_vmac mac.7", "mac.7"),
        ("use_vmac 00:00:5e:00:01:07 netlink_notify_msg", "vrrp.7"),
        ("use_ipvlan 10.5.0.8/24 name over bridge", "over"),
    ] {
        let text = with_vip(
            &format!(" {made}\n{}", routes.replace("NAME", name)),
            &format!("10.5.0.9 dev {name}"),
        );
        let report = imported(&text);
        assert_has(file(&report, "pools/gw.yaml"), &["interfaces: [eth0]"]);
        assert_has(file(&report, "hosts/one.acquired"), &["via 10.5.0.1 dev eth0 onlink ;;"]);
        assert!(!file(&report, "pools/gw.yaml").contains("health"), "{report}");
    }
    // Another instance may use the interface as well.
    let other = instance(
        "dmz",
        8,
        " track_interface {\n  vrrp.7\n }\n virtual_ipaddress {\n  10.6.0.9\n }",
    );
    let both =
        with_vip(" use_vmac", "10.5.0.9") + &other.replace("interface eth0", "interface eth1");
    assert_has(file(&imported(&both), "pools/dmz.yaml"), &["health: [link-eth0]"]);
}

#[test]
fn virtual_mac_address_is_kept() {
    for (line, addresses, mac) in [
        ("use_vmac", "10.5.0.9", "00:00:5e:00:01:07"),
        ("use_vmac", "fe80::1/64\n  fd05::9", "00:00:5e:00:02:07"),
        ("use_vmac mac.7 02:00:00:00:00:99", "10.5.0.9", "02:00:00:00:00:99"),
        ("use_vmac 02:00:00:00:01:", "10.5.0.9", "02:00:00:00:01:07"),
    ] {
        let report = imported(&with_vip(&format!(" {line}"), addresses));
        assert_has(file(&report, "pools/gw.yaml"), &[&format!("virtualMac: \"{mac}\"")]);
    }
    // Another network may have a router with the same number.
    let other = instance("dmz", 7, " use_vmac dmz.7\n virtual_ipaddress {\n  10.6.0.9\n }");
    let report = imported(
        &(with_vip(" use_vmac", "10.5.0.9") + &other.replace("interface eth0", "interface eth1")),
    );
    assert_has(&report, &["exit: 0", "10.6.0.9 loses 00:00:5e:00:01:07: another pool has it"]);
}

/// keepalived 2.2.7 gave its interfaces these MAC addresses.
#[test]
fn single_vips_keep_virtual_mac_addresses() {
    let other_family = " virtual_ipaddress_excluded {\n  fd05::9\n }";
    for (body, addresses, pool, kept) in [
        ("", "10.5.0.9 use_vmac\n  10.5.0.10", "gw", "\"10.5.0.9\": \"00:00:5e:00:01:07\""),
        ("", "10.5.0.9\n  10.6.0.9 dev eth1 use_vmac", "gw", "\"10.6.0.9\": \"00:00:5e:00:01:07\""),
        (
            " use_vmac_addr",
            "10.5.0.9\n  10.6.0.9 dev eth1",
            "gw",
            "\"10.6.0.9\": \"00:00:5e:00:01:07\"",
        ),
        (
            &format!(" use_vmac_addr\n{other_family}"),
            "10.5.0.9",
            "gw",
            "\"fd05::9\": \"00:00:5e:00:02:07\"",
        ),
    ] {
        let report = imported(&with_vip(body, addresses));
        assert_has(file(&report, &format!("pools/{pool}.yaml")), &[kept]);
        assert_eq!(report.matches("\"00:00:5e").count(), 1, "no other VIP gets one: {report}");
    }
}

/// keepalived adds such a VIP to the default interface. The pool had none, so only an interface
/// with the VIP's subnet could carry it.
#[test]
fn missing_interface_is_the_default_one() {
    let text =
        with_vip(" unicast_src_ip 10.5.0.1\n unicast_peer {\n  10.5.0.2\n }", "198.51.100.9/32");
    let text = text.replace("    interface eth0\n", "");
    assert_has(file(&imported(&text), "pools/gw.yaml"), &["interfaces: [eth0]"]);
    let named = text + "global_defs {\n default_interface lan0\n}\n";
    assert_has(file(&imported(&named), "pools/gw.yaml"), &["interfaces: [lan0]"]);
}

/// keepalived gives up all VIPs of an instance if one of its links is down, that of its own
/// interface too.
#[test]
fn links_without_vips_become_checks() {
    let elsewhere = imported(&with_vip(" track_interface {\n  eth0\n }", "198.51.100.9 dev wan0"));
    assert_has(file(&elsewhere, "pools/gw.yaml"), &["interfaces: [wan0]", "health: [link-eth0]"]);
    assert_has(file(&elsewhere, "hosts/one.yaml"), &["/sys/class/net/eth0/carrier"]);
    assert_has(
        &elsewhere,
        &["198.51.100.9: on another interface than `vrrp_instance gw`; each host needs an address"],
    );
    let both = imported(&with_vip("", "10.5.0.9\n  198.51.100.9 dev wan0"));
    assert_has(file(&both, "pools/gw.yaml"), &["health: [link-eth0, link-wan0]"]);
    let ignored =
        imported(&with_vip(" dont_track_primary", "10.5.0.9\n  198.51.100.9 dev wan0 no_track"));
    assert!(!file(&ignored, "pools/gw.yaml").contains("health"), "{ignored}");
}

/// keepalived ignores such a line. The import took its first name for a check.
#[test]
fn one_line_tracks_one_interface() {
    let report = imported(&with_vip(" track_interface { wan0 wan1 }", "10.5.0.9"));
    assert!(!file(&report, "pools/gw.yaml").contains("health"), "{report}");
    assert_has(&report, &["one.conf:4: wan0 wan1: keepalived ignores this line"]);
}
