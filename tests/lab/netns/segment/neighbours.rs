//! Neighbours that ignore announcements follow a VIP, and the status names a router that does not.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_agent::segment::next_hop;
use rendezvip_lab::frame::{Asker, question};
use rendezvip_lab::link::mac_text;
use rendezvip_lab::namespace::Host;
use rendezvip_manifest::check::NextHop;
use rendezvip_stage::segment::Segment;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::handover::connections::moved_to;
use crate::hosts::drift::slow;
use crate::in_a_patient_lab;
use crate::segment::routed_clients::plug;
use crate::support::stages::{NODES, PATIENCE, run, start_up, within};

pub(super) const VIPS: [&str; 2] = ["10.99.0.104", "fd99::104"];
const ROUTER: [&str; 2] = ["10.99.0.60", "fd99::60"];

/// A stage whose VIPs are on edge-a, and next on edge-b. No daemon runs yet.
pub(super) fn prepared(more: &str) -> Stage {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  activeActive: true\n  addresses: {VIPS:?}\n  \
         prefer: [edge-a, edge-b]\n{more}"
    );
    Stage::new(&NODES, slow(), &[("pools/web.yaml", &pool)]).unwrap()
}

/// Makes a host ignore announcements, and keep its entries for longer than a test lasts.
fn harden(host: &Host, interface: &str) {
    for setting in [
        "ipv4.conf.IF.drop_gratuitous_arp=1",
        "ipv6.conf.IF.drop_unsolicited_na=1",
        "ipv4.neigh.IF.base_reachable_time_ms=600000",
        "ipv6.neigh.IF.base_reachable_time_ms=600000",
        "ipv4.neigh.IF.delay_first_probe_time=600",
        "ipv6.neigh.IF.delay_first_probe_time=600",
        // Otherwise a request for any address corrects an IPv4 entry.
        "ipv4.neigh.IF.locktime=60000",
    ] {
        run(host, &format!("sysctl -qw net.{}", setting.replace("IF", interface)));
    }
}

/// Connects the default gateway of all nodes.
fn router(stage: &Stage) -> Host {
    let router = Host::new("router").unwrap();
    plug(&stage.cluster.segment, &router, "eth0", 60);
    run(&router, "ip address add 10.99.0.60/16 dev eth0");
    run(&router, "ip address add fd99::60/64 dev eth0 nodad");
    for (name, gateway) in NODES.into_iter().flat_map(|name| ROUTER.map(|gateway| (name, gateway)))
    {
        run(
            stage.cluster.segment.node(name).host(),
            &format!("ip route add default via {gateway}"),
        );
    }
    router
}

/// Whether a host has this MAC address for both VIPs.
pub(super) fn sends_to(host: &Host, mac: &str) -> bool {
    VIPS.iter().all(|vip| run(host, &format!("ip neighbour show {vip}")).contains(mac))
}

/// The client asked only the first owner, and the router has never asked.
#[test]
#[ignore = "long: takes about 15 s"]
fn deaf_neighbours_follow_a_takeover() {
    in_a_patient_lab(|| {
        let stage = &mut prepared("  failback: {after: 1s}\n");
        let router = router(stage);
        harden(&router, "eth0");
        harden(stage.cluster.segment.client(), "eth0");
        start_up(stage);
        // A daemon that starts later has seen no request of the client.
        stage.cluster.stop_daemon("edge-b").unwrap();
        stage.cluster.start("edge-b").unwrap();
        crate::support::stages::settle(stage);
        // The owner names all users a second after a new view.
        std::thread::sleep(Duration::from_secs(3));
        let [old, new] = ["edge-a", "edge-b"].map(|name| mac_text(stage.mac(name)));
        assert!(
            sends_to(&router, &old) && sends_to(stage.cluster.segment.client(), &old),
            "{}",
            stage.logs()
        );
        stage.cluster.segment.power_off("edge-a").unwrap();
        assert!(within(PATIENCE, || sends_to(&router, &new)), "{}", stage.logs());
        assert!(
            within(PATIENCE, || sends_to(stage.cluster.segment.client(), &new)),
            "{}",
            stage.logs()
        );
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
    });
}

/// The VIPs whose note names their router.
fn lagging(status: &Snapshot) -> BTreeSet<IpAddr> {
    let names = |note: &str| {
        ROUTER.iter().any(|router| note.contains(&format!("the router {router} sends")))
    };
    let lagging =
        status.vips.iter().filter(|vip| vip.note.as_ref().is_some_and(|note| names(&note.message)));
    lagging.map(|vip| vip.vip.address()).collect()
}

#[test]
#[ignore = "long: takes about 10 s"]
fn status_names_a_router_that_stays() {
    in_a_patient_lab(|| {
        let stage = &mut prepared("  failback: {after: 1s}\n");
        let router = router(stage);
        let old = mac_text(stage.mac("edge-a"));
        for vip in VIPS {
            run(
                &router,
                &format!("ip neighbour replace {vip} lladdr {old} dev eth0 nud permanent"),
            );
        }
        start_up(stage);
        stage.cluster.segment.power_off("edge-a").unwrap();
        moved_to(stage, "edge-b");
        let named =
            stage.cluster.wait_status("edge-c", PATIENCE, |status| lagging(status) == stage.vips());
        assert!(named.is_some(), "{:?}\n{}", stage.cluster.status("edge-c"), stage.logs());
        let why = stage.cluster.ask("edge-c", &["why", VIPS[0]]).unwrap();
        assert!(String::from_utf8_lossy(&why.stdout).contains("the router 10.99.0.60"), "{why:?}");
        let history = || stage.command("edge-b", &["history"]).unwrap();
        let has =
            |parts: &[&str]| within(PATIENCE, || parts.iter().all(|part| history().contains(part)));
        assert!(
            has(&["the router 10.99.0.60 does not send to edge-b", "did not follow"]),
            "{}",
            history()
        );
        assert!(!history().contains("does not send to edge-a"), "{}", history());

        for vip in VIPS {
            run(&router, &format!("ip neighbour replace {vip} lladdr {old} dev eth0 nud stale"));
        }
        assert!(
            has(&["the router fd99::60 sends to edge-b", "had no answer for at most"]),
            "{}",
            history()
        );
        let cleared =
            stage.cluster.wait_status("edge-c", PATIENCE, |status| lagging(status).is_empty());
        assert!(cleared.is_some(), "{:?}", stage.cluster.status("edge-c"));
    });
}

/// Adds rules for the frames that a node sends to this port of the switch.
fn inspect(segment: &Segment, port: &str, rules: &str) {
    let chain =
        format!("chain port {{ type filter hook ingress device {port} priority 0 ; {rules} ; }}");
    run(segment.switch(), &format!("nft add table netdev test {{ {chain} ; }}"));
}

/// The owner of a VIP with twenty clients dies, and the switch counts the successor's ARP frames
/// above its limit.
#[test]
#[ignore = "long: takes about 5 s"]
fn takeover_passes_arp_inspection() {
    in_a_patient_lab(|| {
        let stage = &mut prepared("  failback: {after: 1s}\n");
        start_up(stage);
        // The kernel's replies to the bystander alone would exceed the limit.
        stage.bystander.pause(true);
        for host in 1..=20 {
            let client = Asker { mac: [2, 0, 0, 0, 7, host], address: [10, 99, 7, host].into() };
            stage
                .bystander
                .send(&question(client, VIPS[0].parse().unwrap(), None).unwrap())
                .unwrap();
        }
        let rules = "ether type arp limit rate over 15/second burst 15 packets counter ; arp daddr ip 10.99.7.20 counter";
        inspect(&stage.cluster.segment, "lan-11", rules);
        stage.cluster.segment.power_off("edge-a").unwrap();
        let counted = || run(stage.cluster.segment.switch(), "nft list table netdev test");
        let has_asked_all = || !counted().contains("10.99.7.20 counter packets 0 ");
        assert!(within(PATIENCE, has_asked_all), "{}", stage.logs());
        assert!(counted().contains("packets counter packets 0 "), "{}", counted());
    });
}

/// A gateway that tests its address after a restart takes each broadcast from 0.0.0.0 for a
/// conflict.
#[test]
fn next_hop_check_broadcasts_once() {
    in_a_patient_lab(|| {
        let segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        let [node, gateway] = ["edge-a", "edge-b"].map(|name| segment.node(name).host());
        run(node, "ip -4 address flush dev eth0");
        inspect(&segment, "lan-10", "ether daddr ff:ff:ff:ff:ff:ff arp saddr ip 0.0.0.0 counter");
        let passes = || {
            let hop = NextHop::On([10, 99, 0, 11].into(), "eth0".parse().unwrap());
            node.run(move || next_hop::ask(&hop, Duration::from_secs(2), None)).is_ok()
        };
        assert!(passes() && passes());
        run(gateway, "ip -4 address flush dev eth0");
        assert!(!passes());
        run(gateway, "ip address add 10.99.0.11/16 dev eth0");
        assert!(passes());
        let counted = run(segment.switch(), "nft list table netdev test");
        assert!(counted.contains("counter packets 1 "), "{counted}");
    });
}

/// The host adds the VIP without an announcement. Only the node that probes the owner gets its
/// replies.
#[test]
#[ignore = "long: takes about 10 s"]
fn owner_records_a_silent_rival() {
    in_a_patient_lab(|| {
        let stage = &mut prepared("  failback: {after: 1s}\n");
        let rival = Host::new("rival").unwrap();
        plug(&stage.cluster.segment, &rival, "eth0", 60);
        run(&rival, "ip address add 10.99.0.60/16 dev eth0");
        run(&rival, "sysctl -qw net.ipv4.conf.eth0.arp_announce=2");
        start_up(stage);
        // A move brings the next probe forward. The rival comes after the move, or the successor
        // might refuse the VIP.
        stage.command("edge-a", &["drain"]).unwrap();
        let successor = stage.mac("edge-b");
        let moved = stage.bystander.wait(PATIENCE, |who| {
            who.values().filter(|mac| **mac == successor).count() == VIPS.len()
        });
        assert!(moved.is_some(), "{}", stage.logs());
        run(&rival, &format!("ip address add {}/32 dev eth0", VIPS[0]));
        let history = || stage.command("edge-b", &["history"]).unwrap();
        let claimed = format!("a foreign host claims {}", VIPS[0]);
        assert!(
            within(PATIENCE, || history().contains(&claimed)),
            "{}\n{}",
            history(),
            stage.logs()
        );
    });
}
