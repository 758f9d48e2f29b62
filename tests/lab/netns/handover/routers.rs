//! The recipe for a pair of routers: one public address, a link-local gateway that radvd
//! advertises, and a check of the next hop.

use std::collections::BTreeSet;

use rendezvip_lab::client::Client;
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::link::mac_text;
use rendezvip_stage::cluster::Cluster;
use rendezvip_stage::routers::{self, SERVER};
use rendezvip_status::snapshot::Snapshot;

use crate::hosts::drift::slow;
use crate::support::stages::{NODES, PATIENCE, run, within};
use crate::{in_a_patient_lab, needs};

/// Waits until a router has all VIPs, and the LAN reaches the server through it.
#[track_caller]
fn routes(cluster: &Cluster, client: &Client, name: &str) {
    let logs = || NODES.map(|name| cluster.log_tail(name)).join("\n");
    let is_there = |status: &Snapshot| {
        let there = status
            .vips
            .iter()
            .filter(|vip| vip.actual.as_ref().is_some_and(|owner| owner.as_str() == name));
        there.count() == 4
    };
    assert!(
        cluster.wait_status("edge-c", PATIENCE, is_there).is_some(),
        "{:?}\n{}",
        cluster.status("edge-c"),
        logs()
    );
    assert!(
        client.answered(&BTreeSet::from(SERVER), PATIENCE),
        "{name}: {:?}\n{}",
        client.report(),
        logs()
    );
    let mac = mac_text(cluster.segment.node(name).seat().mac());
    let mut entry = String::new();
    let has_followed = within(PATIENCE, || {
        entry = run(cluster.segment.client(), "ip neighbour show fe80::1");
        entry.contains(&mac) && entry.contains("router")
    });
    assert!(has_followed, "{name}: {entry}");
}

#[test]
fn lan_stays_online_through_every_fault() {
    in_a_patient_lab(|| {
        let Some(radvd) = needs::program("radvd", "radvd") else { return };
        let Some(_) = needs::program("nftables", "nft") else { return };
        let mut cluster = Cluster::new(&NODES, slow()).unwrap();
        let provider = routers::connect(&cluster, &radvd, |text| text).unwrap();
        serve(&provider, b's').unwrap();
        let mut files = cluster.base_manifests();
        files.push((
            "pools/router.yaml".to_owned(),
            routers::read("pools/router.yaml").unwrap() + "  failback: manual\n",
        ));
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        cluster.repository.push("A pair of routers", &files).unwrap();
        NODES.iter().for_each(|name| cluster.start(name).unwrap());
        let client = Client::start(cluster.segment.client()).unwrap();
        client.watch(&SERVER.into());
        let has_passed = |status: &Snapshot| {
            let failing = status.members.iter().filter(|member| !member.failing_checks.is_empty());
            failing.map(|member| member.node.as_str()).eq(["edge-c"])
                && status.vips.iter().any(|it| it.actual.is_some())
        };
        // The router whose uplink comes up first keeps the VIPs.
        let status = cluster.wait_status("edge-c", PATIENCE, has_passed).unwrap();
        let is_at_a = status
            .vips
            .iter()
            .filter_map(|vip| vip.actual.as_ref())
            .any(|it| it.as_str() == "edge-a");
        let [first, second] = if is_at_a { ["edge-a", "edge-b"] } else { ["edge-b", "edge-a"] };
        routes(&cluster, &client, first);
        assert!(run(cluster.segment.client(), "ip -6 route show default").contains("via fe80::1 "));
        let has_routes = |cluster: &Cluster, name: &str| {
            let on_uplink = |line| run(cluster.segment.node(name).host(), line);
            (on_uplink("ip -4 route show dev wan0") + &on_uplink("ip -4 address show dev wan0"))
                .contains('/')
        };
        assert!(!has_routes(&cluster, second));

        let open = OpenConnections::open(cluster.segment.client(), SERVER, 4).unwrap();
        cluster.tell(first, &["drain"]).unwrap();
        routes(&cluster, &client, second);
        let go_on = || open.report().unanswered == 0 && open.report().all_go_on();
        assert!(within(PATIENCE, go_on), "{:?}", open.report());
        cluster.tell(first, &["resume"]).unwrap();

        // The link stays up.
        run(&provider, &format!("ip link set {second} nomaster arp off"));
        routes(&cluster, &client, first);
        run(&provider, &format!("ip link set {second} master wan arp on"));
        assert!(cluster.wait_status("edge-c", PATIENCE, has_passed).is_some());

        cluster.segment.power_off(first).unwrap();
        routes(&cluster, &client, second);
        cluster.kill_daemon(second).unwrap();
        assert!(
            within(PATIENCE, || !has_routes(&cluster, second)),
            "the cleanup helper removes the routes"
        );
    });
}
