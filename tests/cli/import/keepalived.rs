//! keepalived.conf of one or more hosts: which nodes and pools they become, and who owns them.

use super::{assert_has, file, import_texts, instance, pair};

/// Two routers that speak VRRP by unicast on the inside and on the outside have two addresses each.
/// With a node for each address, neither side would have a majority.
#[test]
fn host_in_two_networks_is_one_node() {
    let router = |priority: u8, own: u8, peer: u8| {
        let side = |name: &str, id: u8, iface: &str, net: &str| {
            format!(
                "vrrp_instance {name} {{\n interface {iface}\n virtual_router_id {id}\n priority {priority}\n unicast_src_ip \
                 {net}.{own}/24\n unicast_peer {{\n  {net}.{peer}/24\n }}\n virtual_ipaddress {{\n  {net}.254/24\n }}\n}}\n"
            )
        };
        side("inside", 7, "lan0", "10.8.0") + &side("outside", 8, "wan0", "203.0.113")
    };
    let (left, right) = (router(140, 2, 3), router(90, 3, 2));
    let both = import_texts("keepalived", &[("left.conf", &left), ("right.conf", &right)], &[]);
    assert_eq!(both.matches("----- nodes/").count(), 2, "{both}");
    for pool in ["pools/inside.yaml", "pools/outside.yaml"] {
        assert_has(file(&both, pool), &["prefer: [left, right]", "partition: available"]);
    }
    assert_has(file(&both, "nodes/right.yaml"), &["address: 10.8.0.3"]);
    let alone = import_texts("keepalived", &[("left.conf", &left)], &[]);
    assert_eq!(alone.matches("----- nodes/").count(), 2, "{alone}");
    assert_has(&alone, &["left.conf:13: peer 203.0.113.3: probably the same host as 10.8.0.3"]);
}

/// `interfaces` applies to a whole pool. With both addresses in one pool, the second one was on the
/// wrong interface. Only one further interface can be the uplink.
#[test]
fn addresses_elsewhere_get_their_pool() {
    let body = " priority 150\n virtual_ipaddress {\n  10.5.0.9\n  10.5.0.10\n  198.51.100.7/32 dev dmz0\n  203.0.113.7 dev wan0\n }";
    let report = import_texts("keepalived", &[("one.conf", &instance("gw", 3, body))], &[]);
    assert_has(
        file(&report, "pools/gw.yaml"),
        &["10.5.0.10", "interfaces: [eth0]", "together: true"],
    );
    assert_has(file(&report, "pools/gw-dmz0.yaml"), &["- 198.51.100.7", "interfaces: [dmz0]"]);
    assert_has(&report, &["one.conf:8: 198.51.100.7: on dmz0, so it has its own pool, gw-dmz0"]);
}

/// keepalived clears `nopreempt` where the host starts as master, and so the master takes its VIPs
/// back.
#[test]
fn masters_ignore_nopreempt() {
    let host = |state: &str, priority: u8| {
        let body = format!(
            " state {state}\n priority {priority}\n nopreempt\n virtual_ipaddress {{\n  10.5.0.9\n }}"
        );
        instance("web", 3, &body)
    };
    let master = import_texts(
        "keepalived",
        &[("one.conf", &host("MASTER", 120)), ("two.conf", &host("BACKUP", 80))],
        &[],
    );
    assert!(!file(&master, "pools/web.yaml").contains("failback"), "{master}");
    assert_has(&master, &["one.conf:6: nopreempt: keepalived ignores it"]);
    let backups = import_texts(
        "keepalived",
        &[("one.conf", &host("BACKUP", 120)), ("two.conf", &host("BACKUP", 80))],
        &[],
    );
    assert_has(file(&backups, "pools/web.yaml"), &["failback: manual"]);
}

/// The addresses of both hosts are unknown, so the files do not show who wins the election. A peer
/// without a file wins over a host that calls itself the backup.
#[test]
fn unclear_masters_are_reported() {
    let host =
        |body: &str| instance("web", 3, &format!("{body}\n virtual_ipaddress {{\n  10.5.0.9\n }}"));
    let (one, two) = (host(" state BACKUP\n priority 100"), host(" state MASTER\n priority 100"));
    let equal = import_texts("keepalived", &[("one.conf", &one), ("two.conf", &two)], &[]);
    assert_has(&equal, &["prefer: [two, one]", "two and one have the same priority"]);
    let backup = host(
        " state BACKUP\n priority 200\n unicast_src_ip 10.5.0.1\n unicast_peer {\n  10.5.0.2\n }",
    );
    let backup = import_texts("keepalived", &[("one.conf", &backup)], &[]);
    assert_has(&backup, &["prefer: [node-10-5-0-2, one]"]);
}

/// Files from Windows begin with a byte order mark. Templates can define whole instances. A copied
/// folder contains its included files under other paths than `include` names.
#[test]
fn copied_and_generated_files_are_read() {
    let marked = format!("\u{feff}{}", instance("web", 3, " virtual_ipaddress {\n  10.5.0.9\n }"));
    assert_has(
        &import_texts("keepalived", &[("one.conf", &marked)], &[]),
        &["----- pools/web.yaml"],
    );

    let template = "$VIP= \\\nvrrp_instance vip${ID} { \\\n interface eth0 \\\n virtual_router_id ${ID} \\\n virtual_ipaddress { \\\n  \
                    10.5.0.${ID} \\\n } \\\n}\n$ID=21\n$VIP\n$ID=22\n$VIP\n";
    let templated = import_texts("keepalived", &[("one.conf", template)], &[]);
    assert_has(file(&templated, "pools/vip21.yaml"), &["- 10.5.0.21"]);
    assert_has(file(&templated, "pools/vip22.yaml"), &["- 10.5.0.22"]);

    let part = |priority: u8| {
        instance("web", 3, &format!(" priority {priority}\n virtual_ipaddress {{\n  10.5.0.9\n }}"))
    };
    let main = "include /etc/keepalived/conf.d/*.conf\n";
    let files = [
        ("one/keepalived.conf", main),
        ("one/conf.d/web.conf", &part(70)),
        ("two/keepalived.conf", main),
        ("two/conf.d/web.conf", &part(130)),
    ];
    assert_has(&import_texts("keepalived", &files, &[]), &["prefer: [two, one]"]);
}

/// Both hosts have a file called `keepalived.conf`, until somebody copies them to one place.
#[test]
fn copies_are_named_after_their_hosts() {
    let (one, two) = (&pair()[0], &pair()[1]);
    for (names, prefer) in [
        (["keepalived.conf.master", "keepalived.conf.backup"], "[master, backup]"),
        (["lb1-keepalived.conf", "lb2-keepalived.conf"], "[lb1, lb2]"),
        (["keepalived_lb1.conf.txt", "keepalived_lb2.conf.bak"], "[lb1, lb2]"),
        (["LB1.CONF", "LB2.CONF"], "[lb1, lb2]"),
        (
            ["lb1/etc/keepalived/keepalived.conf", "lb2/etc/keepalived/keepalived.conf"],
            "[lb1, lb2]",
        ),
    ] {
        let report = import_texts("keepalived", &[(names[0], one), (names[1], two)], &[]);
        assert_has(file(&report, "pools/web.yaml"), &[&format!("prefer: {prefer}")]);
    }
}

/// Included files may be copied with or without their folders.
#[test]
fn includes_of_another_host_are_found() {
    let main = "include /opt/ha/conf.d/*.conf\n";
    let part = &pair()[0];
    for place in
        ["lb1/opt/ha/conf.d/web.conf", "lb1/etc/conf.d/web.conf", "lb1/etc/ha/conf.d/web.conf"]
    {
        let report =
            import_texts("keepalived", &[("lb1/etc/keepalived.conf", main), (place, part)], &[]);
        assert_has(file(&report, "pools/web.yaml"), &["- 10.5.0.9"]);
    }
}

/// keepalived adds a weight to the priority while the check passes. Without it, the importer chose
/// the wrong master.
#[test]
fn weights_decide_master() {
    let script = "vrrp_script ha {\n script \"pidof haproxy\"\n}\n";
    let host = |body: &str| {
        script.to_owned()
            + &instance("web", 3, &format!("{body}\n virtual_ipaddress {{\n  10.5.0.9\n }}"))
    };
    let tracks = |weight: i16| format!(" track_script {{\n  ha weight {weight}\n }}");
    let (one, two) = (host(&format!(" priority 100\n{}", tracks(50))), host(" priority 120"));
    let bonus = import_texts("keepalived", &[("one.conf", &one), ("two.conf", &two)], &[]);
    assert_has(file(&bonus, "pools/web.yaml"), &["prefer: [one, two]"]);
}

/// The importer silently used a priority of 100 for a template.
#[test]
fn templates_are_refused_and_gaps_reported() {
    let pool = " virtual_ipaddress {\n  10.5.0.9\n }";
    let jinja = instance("web", 3, &format!(" priority {{{{ prio }}}}\n{pool}"));
    let refused = import_texts("keepalived", &[("one.conf", &jinja)], &[]);
    assert_has(&refused, &["exit: 1", "error[RV0650]: one.conf:4: `{{` belongs to a template"]);
    let gap = instance("web", 3, &format!(" priority ${{PRIORITY}}\n{pool}"));
    let gap = import_texts("keepalived", &[("one.conf", &gap)], &[]);
    assert_has(
        &gap,
        &["one.conf:4: priority ${PRIORITY}: no given file defines this value; the default counts"],
    );
    let quoted = format!(
        "vrrp_script up {{\n script \"docker inspect -f '{{{{.State.Running}}}}' web\"\n}}\n{}",
        instance("web", 3, pool)
    );
    assert_has(&import_texts("keepalived", &[("one.conf", &quoted)], &[]), &["exit: 0"]);
}

/// Two pairs on two networks, both made from the same example.
#[test]
fn unrelated_pairs_stay_apart() {
    let host = |priority: u8, vip: &str| {
        instance("VI_1", 51, &format!(" priority {priority}\n virtual_ipaddress {{\n  {vip}\n }}"))
    };
    let files = [
        ("lb1.conf", &*host(150, "10.5.0.9")),
        ("lb2.conf", &*host(100, "10.5.0.9")),
        ("db1.conf", &*host(150, "10.6.0.9")),
        ("db2.conf", &*host(100, "10.6.0.9")),
    ];
    let report = import_texts("keepalived", &files, &[]);
    assert_has(file(&report, "pools/vi-1.yaml"), &["- 10.5.0.9", "prefer: [lb1, lb2]"]);
    assert_has(file(&report, "pools/vi-1-51.yaml"), &["- 10.6.0.9", "prefer: [db1, db2]"]);
    assert_has(&report, &["These hosts have no VIP in common: db1, db2 | lb1, lb2"]);
}

/// Both pairs took the group from the same example.
#[test]
fn groups_of_unrelated_pairs_stay_apart() {
    let host = |priority: u8, vip: &str| {
        let instance = instance(
            "VI_1",
            51,
            &format!(" priority {priority}\n virtual_ipaddress {{\n  {vip}\n }}"),
        );
        format!("vrrp_sync_group VG1 {{\n group {{\n  VI_1\n }}\n}}\n{instance}")
    };
    let files = [
        ("lb1.conf", &*host(150, "10.5.0.9")),
        ("lb2.conf", &*host(100, "10.5.0.9")),
        ("db1.conf", &*host(150, "10.6.0.9")),
        ("db2.conf", &*host(100, "10.6.0.9")),
    ];
    let report = import_texts("keepalived", &files, &[]);
    assert_has(&report, &["prefer: [lb1, lb2]", "prefer: [db1, db2]"]);
}

/// A list of peers that is the same on all hosts gives one node for each host.
#[test]
fn hosts_in_their_own_peers_are_one_node() {
    let host = |priority: u8| {
        let body = format!(
            " priority {priority}\n unicast_peer {{\n  10.5.0.1\n  10.5.0.2\n }}\n virtual_ipaddress {{\n  10.5.0.9\n }}"
        );
        instance("web", 3, &body)
    };
    let report =
        import_texts("keepalived", &[("one.conf", &host(150)), ("two.conf", &host(100))], &[]);
    assert_eq!(report.matches("----- nodes/").count(), 2, "{report}");
    assert_has(&report, &["10.5.0.1, 10.5.0.2 are the given hosts themselves"]);
}

/// File names without a meaning do not become nodes in addition to the named ones.
#[test]
fn files_follow_order_of_nodes() {
    let [one, two] = pair();
    let files = [("first.conf", &*one), ("second.conf", &*two)];
    let report = import_texts("keepalived", &files, &["--nodes", "lb1=10.5.0.1,lb2=10.5.0.2"]);
    assert_eq!(report.matches("----- nodes/").count(), 2, "{report}");
    assert_has(file(&report, "pools/web.yaml"), &["prefer: [lb1, lb2]"]);
    assert_has(&report, &["first.conf:1: taken for node lb1, the next of --nodes"]);
}

/// Conditions for one host do not show whether another host exists.
#[test]
fn single_condition_means_two_hosts() {
    let text = instance(
        "web",
        3,
        " priority 100\n @lb1 priority 150\n virtual_ipaddress {\n  10.5.0.9\n }",
    );
    let report = import_texts(
        "keepalived",
        &[("all.conf", &text)],
        &["--nodes", "lb1=10.5.0.1,lb2=10.5.0.2"],
    );
    assert_has(file(&report, "pools/web.yaml"), &["prefer: [lb1, lb2]", "partition: available"]);
}

/// Every host has the same file, with conditions for all of them. Each copy gave all hosts again.
#[test]
fn copies_with_conditions_are_one_cluster() {
    let body = "@lb1 priority 150\n@lb2 priority 100\n@lb1 unicast_src_ip 10.5.0.1\n@lb2 unicast_src_ip 10.5.0.2\n unicast_peer {\n\
                @lb1 10.5.0.2\n@lb2 10.5.0.1\n }\n virtual_ipaddress {\n  10.5.0.9\n }";
    let text = instance("web", 3, body);
    let same = import_texts("keepalived", &[("lb1.conf", &text), ("lb2.conf", &text)], &[]);
    assert_eq!(same.matches("----- nodes/").count(), 2, "{same}");
    assert_has(file(&same, "pools/web.yaml"), &["prefer: [lb1, lb2]", "partition: available"]);
    assert_has(file(&same, "nodes/lb2.yaml"), &["address: 10.5.0.2"]);
    // If the copies differ, the host's own counts.
    let newer = text.replace("@lb2 priority 100", "@lb2 priority 200");
    let differ = import_texts("keepalived", &[("lb1.conf", &text), ("lb2.conf", &newer)], &[]);
    assert_has(file(&differ, "pools/web.yaml"), &["prefer: [lb2, lb1]"]);
}

/// The name of the other copy is the name of the other host.
#[test]
fn copies_name_hosts_without_conditions() {
    let text = instance(
        "web",
        3,
        " priority 100\n @lb1 priority 150\n virtual_ipaddress {\n  10.5.0.9\n }",
    );
    let report = import_texts("keepalived", &[("lb1.conf", &text), ("lb2.conf", &text)], &[]);
    assert_eq!(report.matches("----- nodes/").count(), 2, "{report}");
    assert_has(file(&report, "pools/web.yaml"), &["prefer: [lb1, lb2]", "partition: available"]);
    assert!(!report.contains("conditions name only"), "{report}");
}

/// Addresses on `lo` cannot be announced from there.
#[test]
fn unusual_addresses_are_explained() {
    let body = " virtual_ipaddress {\n  10.5.0.9/32 dev lo\n  10.5.0.10 10.5.0.11\n }";
    let report = import_texts("keepalived", &[("one.conf", &instance("web", 3, body))], &[]);
    assert_has(file(&report, "pools/web.yaml"), &["10.5.0.9", "10.5.0.10", "interfaces: [eth0]"]);
    assert_has(
        &report,
        &[
            "one.conf:5: dev lo of 10.5.0.9: nobody announces an address that is only on `lo`",
            "keepalived ignores what follows the first address",
        ],
    );
}

/// The folders tell the hosts apart where the files have one name.
#[test]
fn folders_name_hosts_with_equal_files() {
    let [one, two] = pair();
    let files = [("left/keepalived.conf.site", &*one), ("right/keepalived.conf.site", &*two)];
    assert_has(
        file(&import_texts("keepalived", &files, &[]), "pools/web.yaml"),
        &["prefer: [left, right]"],
    );
}

/// The files do not tell who has the VIPs today: a host that calls itself the backup, hosts that
/// never give way, and hosts with the same priority.
#[test]
fn unknown_owners_are_reported() {
    let host =
        |body: &str| instance("web", 3, &format!("{body}\n virtual_ipaddress {{\n  10.5.0.9\n }}"));
    let backup =
        import_texts("keepalived", &[("one.conf", &host(" state BACKUP\n priority 100"))], &[]);
    assert_has(&backup, &["10.5.0.9  web   -                   one   unknown"]);
    let stays = |priority: u8| host(&format!(" state BACKUP\n priority {priority}\n nopreempt"));
    let stays =
        import_texts("keepalived", &[("one.conf", &stays(150)), ("two.conf", &stays(100))], &[]);
    assert_has(
        &stays,
        &[
            "with `nopreempt`, the host that took the VIPs last keeps them, so today's owner may not be one",
            "10.5.0.9  web   -                   one   unknown",
        ],
    );
    let equal = |own: u8, peer: u8| {
        host(&format!(
            " priority 100\n unicast_src_ip 10.5.0.{own}\n unicast_peer {{\n  10.5.0.{peer}\n }}"
        ))
    };
    let equal =
        import_texts("keepalived", &[("one.conf", &equal(1, 2)), ("two.conf", &equal(2, 1))], &[]);
    assert_has(
        &equal,
        &["two and one have the same priority", "today's owner may be one", "two   unknown"],
    );
    // Two of three hosts have no file.
    let third = host(
        " state BACKUP\n priority 100\n unicast_src_ip 10.5.0.1\n unicast_peer {\n  10.5.0.2\n  10.5.0.3\n }",
    );
    let third = import_texts("keepalived", &[("one.conf", &third)], &[]);
    assert_has(&third, &["10.5.0.9  web   -                   node-10-5-0-3  unknown"]);
}

/// Routers often use one number on both of their networks.
#[test]
fn groups_may_repeat_router_ids() {
    let side = |name: &str, iface: &str, vip: &str| {
        instance(name, 9, &format!(" priority 100\n virtual_ipaddress {{\n  {vip}\n }}"))
            .replace("eth0", iface)
    };
    let group = "vrrp_sync_group gw {\n group {\n  inside\n  outside\n  dmz\n }\n}\n";
    let text =
        [group, &side("inside", "lan0", "10.5.0.9"), &side("outside", "wan0", "203.0.113.9")]
            .concat();
    let report = import_texts("keepalived", &[("one.conf", &text)], &[]);
    assert!(!report.contains("missing on some hosts"), "{report}");
    assert_has(
        &report,
        &[
            "gw: on lan0, wan0; each VIP goes to the interface",
            "no given file defines its instance dmz; look for a typo",
        ],
    );
}

/// keepalived skips an instance whose name is taken. Both were pools, as if the host had them.
#[test]
fn repeated_instances_are_skipped() {
    let one = |vip: &str| instance("web", 3, &format!(" virtual_ipaddress {{\n  {vip}\n }}"));
    let report =
        import_texts("keepalived", &[("one.conf", &(one("10.5.0.9") + &one("10.5.0.10")))], &[]);
    assert_has(
        &report,
        &["one.conf:8: vrrp_instance web: keepalived skips this block, as line 1 defines"],
    );
    assert!(!report.contains("pools/web-3.yaml"), "{report}");
}

/// The instances of the second group do not move with those of the first.
#[test]
fn repeated_groups_are_skipped() {
    let one = |name: &str, router: u8| {
        let group = format!("vrrp_sync_group all {{\n group {{\n  {name}\n }}\n}}\n");
        group + &instance(name, router, &format!(" virtual_ipaddress {{\n  10.5.0.{router}\n }}"))
    };
    let report = import_texts("keepalived", &[("one.conf", &(one("web", 3) + &one("db", 4)))], &[]);
    assert_has(file(&report, "pools/all.yaml"), &["addresses:\n    - 10.5.0.3\n  interfaces"]);
    assert_has(file(&report, "pools/db.yaml"), &["- 10.5.0.4"]);
    assert_has(
        &report,
        &[
            "vrrp_sync_group all: keepalived skips this block, as line 1 defines a group of this name",
        ],
    );
}

/// The placeholder was the last of many notes on other things.
#[test]
fn placeholders_are_the_reason() {
    let text = instance(
        "web",
        3,
        " advert_int 1\n authentication {\n  auth_type PASS\n }\n virtual_ipaddress {\n  MY_VIP\n }",
    );
    let report = import_texts("keepalived", &[("one.conf", &text)], &[]);
    assert_has(
        &report,
        &["take over\n  one.conf:9: MY_VIP: not a possible VIP", "help: enter real addresses"],
    );
    assert!(!report.contains("placeholder"), "{report}");
}

/// One file names three hosts by their addresses on two networks. They were five nodes, of which
/// the two others could not all exist.
#[test]
fn peers_on_two_networks_are_matched() {
    let side = |name: &str, iface: &str, net: &str, peers: [u8; 2]| {
        let peers = peers.map(|peer| format!("  {net}.{peer}\n")).concat();
        let body = format!(
            " unicast_src_ip {net}.2\n unicast_peer {{\n{peers} }}\n virtual_ipaddress {{\n  {net}.254\n }}"
        );
        instance(name, 7, &body).replace("eth0", iface)
    };
    let both = |outside: [u8; 2]| {
        let text = side("inside", "lan0", "10.8.0", [3, 4])
            + &side("outside", "wan0", "203.0.113", outside);
        import_texts("keepalived", &[("one.conf", &text)], &[])
    };
    let same = both([3, 4]);
    assert_eq!(same.matches("----- nodes/").count(), 3, "{same}");
    assert_has(file(&same, "pools/outside.yaml"), &["prefer: [node-10-8-0-4, node-10-8-0-3, one]"]);
    assert_has(&both([7, 8]), &["on different networks, so some may belong to one host"]);
}

/// An instance without an interface has one for each address.
#[test]
fn addresses_decide_without_interface() {
    let text = "vrrp_instance gw {\n virtual_router_id 7\n virtual_ipaddress {\n  10.8.0.254/24 dev lan0\n  203.0.113.254/32 dev wan0\n }\n}\n";
    let report = import_texts("keepalived", &[("one.conf", text)], &[]);
    assert_has(file(&report, "pools/gw.yaml"), &["- 10.8.0.254", "interfaces: [lan0]"]);
    assert_has(file(&report, "pools/gw.yaml"), &["- 203.0.113.254", "interface: wan0"]);
}

/// The address from which a host speaks VRRP may be valid on one link only. The written cluster was
/// then invalid.
#[test]
fn nodes_have_addresses_that_others_reach() {
    let side = |name: &str, source: &str, vip: &str| {
        instance(name, 7, &format!(" mcast_src_ip {source}\n virtual_ipaddress {{\n  {vip}\n }}"))
    };
    let (six, four) = (side("six", "fe80::5", "fd05::9"), side("four", "10.5.0.1", "10.5.0.9"));
    let both = import_texts("keepalived", &[("one.conf", &(six.clone() + &four))], &[]);
    assert_has(file(&both, "nodes/one.yaml"), &["address: 10.5.0.1\n"]);
    let peer = six.replace(
        " mcast_src_ip fe80::5",
        " unicast_src_ip fe80::5\n unicast_peer {\n  fe80::6\n }",
    );
    let alone = import_texts("keepalived", &[("one.conf", &peer)], &[]);
    assert_has(
        &alone,
        &[
            "exit: 0",
            "one.conf:1: one: fe80::5 is valid on one link only, so nodes/ has a placeholder",
        ],
    );
}

/// Both remedies failed: the files were not found in the folder that the message named, and
/// `keepalived.conf` had no such instance.
#[test]
fn included_files_are_named_with_their_folder() {
    let main = "include /etc/keepalived/vips/*.conf\n";
    let missing = import_texts("keepalived", &[("lb1/keepalived.conf", main)], &[]);
    assert_has(&missing, &["copy what the host has there to lb1/vips\n"]);
    let main = "include /etc/keepalived/conf.d/*.conf\n";
    let script = "vrrp_script up {\n script ${_PWD}/up\n}\n".to_owned();
    let part = script
        + &instance("web", 3, " track_script {\n  up\n }\n virtual_ipaddress {\n  10.5.0.9\n }");
    let files = [("lb1/keepalived.conf", main), ("lb1/conf.d/web.conf", &*part)];
    let found = import_texts("keepalived", &files, &[]);
    assert_has(
        &found,
        &[
            "remove `vrrp_instance web` from /etc/keepalived/conf.d/web.conf.",
            "cp -n /etc/keepalived/conf.d/web.conf /etc/keepalived/conf.d/.web.conf.before",
            "back into /etc/keepalived/conf.d/web.conf, from /etc/keepalived/conf.d/.web.conf.before.",
        ],
    );
    // `${_PWD}` is the folder of the file that has it.
    assert_has(file(&found, "hosts/lb1.yaml"), &["up: {exec: [/etc/keepalived/conf.d/up]"]);
}

/// keepalived 2.2.7 reports each of these entries as "not found, ignoring".
#[test]
fn check_defined_too_late_stays_off() {
    let vip = "virtual_ipaddress {\n10.5.0.9\n}";
    for (keyword, definition) in [
        ("track_script", "vrrp_script up {\nscript /bin/true\n}\n"),
        ("track_process", "vrrp_track_process up {\nprocess nginx\n}\n"),
        ("track_file", "track_file up {\nfile /run/up\n}\n"),
    ] {
        let entry = format!("{keyword} {{\nup\n}}\n");
        let group = format!("vrrp_sync_group web {{\ngroup {{\nweb\n}}\n{entry}}}\n");
        for user in [instance("web", 3, &(entry + vip)), group + &instance("web", 3, vip)] {
            let text = format!("{definition}{user}");
            let report = import_texts("keepalived", &[("one.conf", &text)], &[]);
            assert_has(file(&report, "pools/web.yaml"), &["health: [up]"]);

            let text = format!("{user}{definition}");
            let report = import_texts("keepalived", &[("one.conf", &text)], &[]);
            assert!(!file(&report, "pools/web.yaml").contains("health"), "{report}");
            assert_has(&report, &["keepalived ignores a check that is defined later (one.conf:"]);
        }
    }
}
