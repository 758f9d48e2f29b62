//! Neighbours that ignore announcements follow a VIP, and the status names a router that does not.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_core::status::snapshot::Snapshot;
use rendezvip_lab::link::mac_text;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::stage::Stage;

use crate::handover::connections::moved_to;
use crate::hosts::drift::slow;
use crate::in_a_patient_lab;
use crate::segment::routed_clients::plug;
use crate::support::stages::{NODES, PATIENCE, run, start_up, within};

pub const VIPS: [&str; 2] = ["10.99.0.104", "fd99::104"];
const ROUTER: [&str; 2] = ["10.99.0.60", "fd99::60"];

/// A stage whose VIPs are on edge-a, and next on edge-b. No daemon runs yet.
pub fn prepared(more: &str) -> Stage {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  addresses: {VIPS:?}\n  \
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
    for (name, gateway) in NODES.into_iter().flat_map(|name| ROUTER.map(|gateway| (name, gateway))) {
        run(stage.cluster.segment.node(name).host(), &format!("ip route add default via {gateway}"));
    }
    router
}

/// Whether a host has this MAC address for both VIPs.
pub fn sends_to(host: &Host, mac: &str) -> bool {
    VIPS.iter().all(|vip| run(host, &format!("ip neighbour show {vip}")).contains(mac))
}

/// The client asked only the first owner, and the router has never asked.
#[test]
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
        assert!(sends_to(&router, &old) && sends_to(stage.cluster.segment.client(), &old), "{}", stage.logs());
        stage.cluster.segment.power_off("edge-a").unwrap();
        assert!(within(PATIENCE, || sends_to(&router, &new)), "{}", stage.logs());
        assert!(within(PATIENCE, || sends_to(stage.cluster.segment.client(), &new)), "{}", stage.logs());
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
    });
}

/// The VIPs whose note names their router.
fn lagging(status: &Snapshot) -> BTreeSet<IpAddr> {
    let names = |note: &str| ROUTER.iter().any(|router| note.contains(&format!("the router {router} sends")));
    let lagging = status.vips.iter().filter(|vip| vip.note.as_ref().is_some_and(|note| names(&note.message)));
    lagging.map(|vip| vip.vip.address()).collect()
}

#[test]
fn status_names_a_router_that_stays() {
    in_a_patient_lab(|| {
        let stage = &mut prepared("  failback: {after: 1s}\n");
        let router = router(stage);
        let old = mac_text(stage.mac("edge-a"));
        for vip in VIPS {
            run(&router, &format!("ip neighbour replace {vip} lladdr {old} dev eth0 nud permanent"));
        }
        start_up(stage);
        stage.cluster.segment.power_off("edge-a").unwrap();
        moved_to(stage, "edge-b");
        let named = stage.cluster.wait_status("edge-c", PATIENCE, |status| lagging(status) == stage.vips());
        assert!(named.is_some(), "{:?}\n{}", stage.cluster.status("edge-c"), stage.logs());
        let why = stage.cluster.ask("edge-c", &["why", VIPS[0]]).unwrap();
        assert!(String::from_utf8_lossy(&why.stdout).contains("the router 10.99.0.60"), "{why:?}");
        let history = || stage.command("edge-b", &["history"]).unwrap();
        let has = |parts: &[&str]| within(PATIENCE, || parts.iter().all(|part| history().contains(part)));
        assert!(has(&["the router 10.99.0.60 does not send to edge-b", "did not follow"]), "{}", history());
        assert!(!history().contains("does not send to edge-a"), "{}", history());

        for vip in VIPS {
            run(&router, &format!("ip neighbour replace {vip} lladdr {old} dev eth0 nud stale"));
        }
        assert!(has(&["the router fd99::60 sends to edge-b", "had no answer for at most"]), "{}", history());
        let cleared = stage.cluster.wait_status("edge-c", PATIENCE, |status| lagging(status).is_empty());
        assert!(cleared.is_some(), "{:?}", stage.cluster.status("edge-c"));
    });
}
