//! Open connections and UDP flows through a pair of gateways: a VIP is the way out for a network,
//! and another one the way back.
//!
//! IPv4 addresses are translated, IPv6 addresses are not. All nodes filter packets, and let nobody
//! begin in the middle of a connection.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, PORT, serve};
use rendezvip_lab::namespace::{Host, ROOT};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::gateways;
use rendezvip_stage::segment::Segment;
use rendezvip_stage::stage::Stage;

use crate::handover::connections::moved_to;
use crate::segment::routed_clients::{behind, plug};
use crate::support::stages::{NODES, PATIENCE, run, settle, stage, within};
use crate::{in_a_patient_lab, needs};

pub(crate) const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: gateway}\nspec:\n  addresses: [10.99.0.104, \
                    \"fd99::104\", 10.99.0.105, \"fd99::105\"]\n  together: true\n  gateway: true\n  prefer: [edge-a, edge-b]\n  \
                    failback: {after: 1s}\n";
/// TCP connections of each family, and as many UDP flows.
const COUNT: usize = 50;

/// Has the nodes route between the client and a server behind a router. Returns these two hosts.
pub(crate) fn connect(segment: &Segment) -> [Host; 2] {
    let router = Host::new("router").unwrap();
    plug(segment, &router, "lan0", 60);
    run(&router, "ip address add 10.99.0.60/16 dev lan0");
    run(&router, "ip address add fd99::60/64 dev lan0 nodad");
    run(&router, "ip route add fd99::240 via fd99::105");
    let server = behind(&router, "server", "office0", 72);
    serve(&server, b's').unwrap();
    for place in NODES.map(|name| segment.node(name).host()) {
        for setting in [
            "ipv4.ip_forward=1",
            "ipv4.conf.all.send_redirects=0",
            "ipv4.conf.eth0.send_redirects=0",
            "ipv6.conf.all.forwarding=1",
        ] {
            run(place, &format!("sysctl -qw net.{setting}"));
        }
        run(place, "ip route add default via 10.99.0.60");
        run(place, "ip route add fd72::/64 via fd99::60");
    }
    [router, server]
}

/// Has them translate and filter, and the client use the gateway.
pub(crate) fn translate(stage: &Stage, translate: &str) {
    let segment = &stage.cluster.segment;
    for (name, ports) in NODES.into_iter().zip(["10000-29999", "30000-49999", "50000-65535"]) {
        let place = segment.node(name).host();
        run(place, "nft add table inet site");
        run(place, "nft add chain inet site out { type nat hook postrouting priority 100 ; }");
        for protocol in ["tcp", "udp"] {
            let matches = format!("ip protocol {protocol} ip daddr 10.72.0.0/24");
            run(place, &format!("nft add rule inet site out {matches} {translate}:{ports}"));
        }
        run(
            place,
            "nft add chain inet site through { type filter hook forward priority 0 ; policy drop ; }",
        );
        run(place, "nft add rule inet site through ct state established,related accept");
        run(place, "nft add rule inet site through tcp flags & (syn | ack) == syn accept");
        run(place, &format!("nft add rule inet site through udp dport {PORT} accept"));
    }
    let client = segment.client();
    for interface in ["all", "eth0"] {
        run(client, &format!("sysctl -qw net.ipv6.conf.{interface}.accept_redirects=0"));
    }
    run(client, "ip route add 10.72.0.0/24 via 10.99.0.104");
    run(client, "ip route add fd72::/64 via fd99::104");
}

fn move_the_gateway(address: &str, restarted: &[&str]) {
    let stage = &mut stage(Layout::default(), &[("pools/gateway.yaml", POOL)]);
    let _hosts = connect(&stage.cluster.segment);
    translate(stage, address);
    let open = |stage: &Stage| {
        let server: [IpAddr; 2] = ["10.72.0.2".parse().unwrap(), "fd72::2".parse().unwrap()];
        let client = stage.cluster.segment.client();
        [
            OpenConnections::open(client, server, COUNT),
            OpenConnections::open_flows(client, server, COUNT),
        ]
        .map(Result::unwrap)
    };
    let go_on = |stage: &mut Stage, what: &str, connections: &[&[OpenConnections; 2]]| {
        for one in connections.iter().copied().flatten() {
            println!("{what}: {:?}", one.report());
            assert!(
                within(PATIENCE, || one.report().unanswered == 0),
                "{what}: {:?}\n{}",
                one.report(),
                stage.logs()
            );
            assert!(one.report().all_go_on(), "{what}: {:?}\n{}", one.report(), stage.logs());
        }
    };
    let first = open(stage);
    stage.command("edge-a", &["drain"]).unwrap();
    moved_to(stage, "edge-b");
    go_on(stage, "drain", &[&first]);
    let second = open(stage);
    // Connections are counted every two seconds.
    std::thread::sleep(Duration::from_secs(4));
    go_on(stage, "some time later", &[&first, &second]);
    stage.command("edge-a", &["resume"]).unwrap();
    moved_to(stage, "edge-a");
    go_on(stage, "resume", &[&first, &second]);
    for name in restarted {
        let ended = stage.cluster.stop_daemon(name).unwrap();
        assert!(ended.success(), "{ended}\n{}", stage.logs());
        std::thread::sleep(Duration::from_secs(2));
        go_on(stage, &format!("{name} is stopped"), &[&first, &second]);
        stage.cluster.start(name).unwrap();
        settle(stage);
        std::thread::sleep(Duration::from_secs(4));
        go_on(stage, &format!("{name} is back"), &[&first, &second]);
    }
}

/// The outside VIP moves together with the inside one.
#[test]
#[ignore = "long: takes about 30 s"]
fn connections_outlive_a_move_of_both_vips() {
    in_a_patient_lab(|| move_the_gateway("snat ip to 10.99.0.105", &["edge-a", "edge-b"]));
}

/// Each node translates to its own address.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn masqueraded_connections_outlive_a_move() {
    in_a_patient_lab(|| move_the_gateway("masquerade to ", &[]));
}

/// A former owner still has connections. Its daemon stops, and then somebody switches the host off:
/// new flows need it no more.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn switched_off_gateway_stops_nobody() {
    in_a_patient_lab(|| {
        let stage = &mut stage(Layout::default(), &[("pools/gateway.yaml", POOL)]);
        let _hosts = connect(&stage.cluster.segment);
        translate(stage, "snat ip to 10.99.0.105");
        let server: IpAddr = "10.72.0.2".parse().unwrap();
        let connections =
            OpenConnections::open(stage.cluster.segment.client(), [server], COUNT).unwrap();
        let ended = stage.cluster.stop_daemon("edge-a").unwrap();
        assert!(ended.success(), "{ended}\n{}", stage.logs());
        std::thread::sleep(Duration::from_secs(3));
        assert!(connections.report().all_go_on(), "{:?}\n{}", connections.report(), stage.logs());
        stage.cluster.segment.power_off("edge-a").unwrap();
        let begins =
            || OpenConnections::open_flows(stage.cluster.segment.client(), [server], 1).is_ok();
        assert!(within(PATIENCE, begins), "{}", stage.logs());
    });
}

/// Three nodes, two of which have the files of the recipe with conntrackd. Hooks stand for systemd.
fn with_conntrackd(nft: &Path, conntrackd: &Path) -> (Stage, [Host; 2]) {
    let [arrival, departure] = gateways::scripts(conntrackd).unwrap();
    let agent = format!(
        "hooks: {{acquired: [{}], released: [{}]}}\n",
        arrival.display(),
        departure.display()
    );
    let layout = Layout { agent, ..Layout::default() };
    let files = [("pools/gateway.yaml", gateways::POOL), gateways::WITNESS];
    let mut stage = Stage::new(&NODES, layout, &files).unwrap();
    let hosts = connect(&stage.cluster.segment);
    gateways::start(&stage.cluster.segment, nft, Some(conntrackd)).unwrap();
    run(stage.cluster.segment.client(), "ip route add 10.72.0.0/24 via 10.99.0.106");
    stage.start_all().unwrap();
    settle(&mut stage);
    (stage, hosts)
}

/// With conntrackd, connections also outlive the death of the host that routes them, or that routed
/// them before a planned move.
fn lose_a_gateway(drains: bool) {
    let Some(conntrackd) = needs::program("conntrackd", "conntrackd") else { return };
    let Some(nft) = needs::program("nftables", "nft") else { return };
    let (mut stage, _hosts) = with_conntrackd(&nft, &conntrackd);
    let (client, server): (&Host, [IpAddr; 1]) =
        (stage.cluster.segment.client(), ["10.72.0.2".parse().unwrap()]);
    let connections = [
        OpenConnections::open(client, server, COUNT),
        OpenConnections::open_flows(client, server, COUNT),
    ]
    .map(Result::unwrap);
    // A UDP flow counts as open after two seconds.
    std::thread::sleep(Duration::from_secs(3));
    if drains {
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(&mut stage, "edge-b");
    }
    stage.cluster.segment.power_off("edge-a").unwrap();
    moved_to(&mut stage, "edge-b");
    for one in &connections {
        println!("edge-a is off: {:?}", one.report());
        let mut logs = || {
            let log = fs::read_to_string(Path::new(ROOT).join("edge-b.log")).unwrap_or_default();
            format!("{:?}\n{log}\n{}", one.report(), stage.logs())
        };
        assert!(within(PATIENCE, || one.report().unanswered == 0), "{}", logs());
        assert!(one.report().all_go_on(), "{}", logs());
    }
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_outlive_a_dead_gateway() {
    in_a_patient_lab(|| lose_a_gateway(false));
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_outlive_a_reboot_after_a_drain() {
    in_a_patient_lab(|| lose_a_gateway(true));
}
