//! Heartbeats by multicast: the node joins the group wherever its address is, and says whether it
//! uses it.

use std::fs;
use std::time::Duration;

use rendezvip_agent::segment::group::{Group, Membership};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::hosts::drift::logs;
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, WEB, run, web, within};

const JOINED: &str = "joined the multicast group";

#[track_caller]
fn uses_multicast(stage: &mut Stage, is_used: bool) {
    let word = if is_used { "heartbeats by multicast" } else { "heartbeats by unicast" };
    let says = || {
        stage
            .cluster
            .ask("edge-a", &["status", "--verbose"])
            .is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains(word))
    };
    assert!(within(PATIENCE, says), "{}", stage.logs());
    // With three nodes, all use it or none does.
    let nodes = if is_used { 3 } else { 0 };
    assert!(within(PATIENCE, || stage.total("rendezvip_multicast") == nodes), "{}", stage.logs());
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn multicast_starts_on_a_bound_ipv6_address() {
    in_a_patient_lab(|| {
        let stage = &mut Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        for name in NODES {
            let address = format!("\"[{}]:7847\"", stage.cluster.segment.node(name).seat().v6());
            let node = format!(
                "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: {address}}}\n"
            );
            stage.push("Use IPv6", &[(&format!("nodes/{name}.yaml"), &node)], None).unwrap();
            let config = fs::read_to_string(stage.cluster.config(name)).unwrap();
            fs::write(
                stage.cluster.config(name),
                config.replace("gossip: {", &format!("gossip: {{bind: {address}, ")),
            )
            .unwrap();
        }
        stage.start_all().unwrap();
        logs(stage, "edge-a", JOINED, 1);
        uses_multicast(stage, true);
        logs(stage, "edge-a", "heartbeats use multicast", 1);
        assert_eq!(
            stage.total("rendezvip_host_repairs_total{part=\"multicast\"}"),
            0,
            "{}",
            stage.logs()
        );
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn multicast_returns_with_the_address() {
    in_a_patient_lab(|| {
        let stage = &mut Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        stage.start_all().unwrap();
        logs(stage, "edge-a", JOINED, 1);
        let on_a =
            |stage: &Stage, line: &str| run(stage.cluster.segment.node("edge-a").host(), line);
        on_a(stage, "ip link add br9 up type bridge");
        for (from, to, joins) in [("eth0", "br9", 2), ("br9", "eth0", 3)] {
            on_a(stage, &format!("ip address del 10.99.0.10/16 dev {from}"));
            on_a(stage, &format!("ip address add 10.99.0.10/16 dev {to}"));
            logs(stage, "edge-a", JOINED, joins);
        }
        uses_multicast(stage, true);
        on_a(stage, "nft add table ip site");
        on_a(stage, "nft add chain ip site in { type filter hook input priority 0 ; }");
        on_a(stage, "nft add rule ip site in ip daddr 239.255.0.0/16 drop");
        uses_multicast(stage, false);
        logs(stage, "edge-a", "heartbeats use unicast", 1);
        assert_eq!(
            stage.total("rendezvip_host_repairs_total{part=\"multicast\"}"),
            0,
            "{}",
            stage.logs()
        );
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn dead_host_is_no_multicast_fault() {
    in_a_patient_lab(|| {
        let stage = &mut web();
        logs(stage, "edge-a", "heartbeats use multicast", 1);
        stage.cluster.segment.power_off("edge-c").unwrap();
        uses_multicast(stage, false);
        let path = stage.cluster.log("edge-a");
        let log = || fs::read_to_string(&path).unwrap();
        // The log reports a change after five seconds.
        assert!(!within(Duration::from_secs(8), || log().contains("unicast")), "{}", log());
        stage.cluster.segment.power_on("edge-c").unwrap();
        stage.cluster.start("edge-c").unwrap();
        uses_multicast(stage, true);
        assert!(!log().contains("unicast"), "{}", log());
    });
}

/// Each move loses some heartbeats, as storm control would.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn multicast_survives_moves_to_a_bridge() {
    in_a_patient_lab(|| {
        let stage = &mut Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", WEB)]).unwrap();
        stage.start_all().unwrap();
        uses_multicast(stage, true);
        let node = stage.cluster.segment.node("edge-a").host();
        run(node, "ip link add br9 up type bridge");
        for (from, to, port) in
            [("eth0", "br9", "master br9"), ("br9", "eth0", "nomaster")].repeat(2)
        {
            run(node, &format!("ip address del 10.99.0.10/16 dev {from}"));
            run(node, &format!("ip link set eth0 {port}"));
            std::thread::sleep(Duration::from_millis(100));
            run(node, &format!("ip address add 10.99.0.10/16 dev {to}"));
            std::thread::sleep(Duration::from_secs(1));
        }
        uses_multicast(stage, true);
    });
}

#[test]
fn lost_membership_differs() {
    crate::support::namespace::within(|| {
        let index = crate::support::namespace::veth();
        crate::support::namespace::ip("link set lo up");
        for (own, bind) in [("127.0.0.1", "0.0.0.0:0"), ("fd99::1", "[::]:0")] {
            let socket = std::net::UdpSocket::bind(bind).unwrap();
            let membership = Membership::new(&"lab".parse().unwrap(), own.parse().unwrap(), index);
            assert!(membership.compare().is_err());
            Group::join(membership, &socket, socket.local_addr().unwrap()).unwrap();
            assert_eq!(membership.compare(), Ok(()));
            assert!(Membership { index: 1, ..membership }.compare().is_err(), "another interface");
            membership.leave(&socket);
            assert!(membership.compare().is_err());
        }
    });
}
