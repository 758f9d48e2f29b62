//! Open TCP connections during planned changes: each continues at the node that accepted it.
//!
//! The tests use IPv4 and IPv6. After a change, the client sends a word on every connection, and
//! the right node must answer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, PORT, serve};
use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::link::{Mac, mac_text};
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::support::privileges;
use crate::support::stages::{
    NODES, PATIENCE, on, one_owner, run, settle, start_up, terminate_these, within,
};
use crate::{in_a_lab, in_a_patient_lab, needs};

/// Connections to each of the two VIPs.
const COUNT: usize = 20;

/// Port of a service that ends each connection after its answer.
const BRIEF: u16 = 7009;

/// Connections stay open, unless `more` says otherwise. The last release runs the pool too.
pub(crate) fn pool(attach: &str, more: &str) -> String {
    let has_handover = more.contains("handover") || more.contains("singleInstance");
    let handover = if has_handover { "" } else { "  handover: {linger: 10h}\n" };
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  addresses: [10.99.0.104, \"fd99::100\"]\n  \
         attach: {attach}\n  together: true\n  prefer: [edge-a, edge-b]\n  failback: {{after: 1s}}\n{handover}{more}"
    )
}

/// Three nodes with a service each. The first owns both VIPs.
pub(crate) fn served(attach: &str, more: &str) -> Stage {
    let mut stage = served_as(&pool(attach, more));
    if more.contains("spread: flows") {
        await_spread(&mut stage);
    }
    stage
}

/// Waits until new connections reach all nodes. An owner answers for a VIP before it shares the
/// connections.
#[track_caller]
pub(crate) fn await_spread(stage: &mut Stage) {
    let reaches_all = || {
        let connections =
            OpenConnections::open(stage.cluster.segment.client(), stage.vips(), COUNT);
        connections.is_ok_and(|open| open.report().by_server.len() == NODES.len())
    };
    assert!(within(PATIENCE, reaches_all), "{}", stage.logs());
}

pub(crate) fn served_as(pool: &str) -> Stage {
    let mut stage = Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", pool)]).unwrap();
    if pool.contains("attach: none") {
        NODES.iter().for_each(|name| terminate_these(&stage, name, &["10.99.0.104", "fd99::100"]));
    }
    start_up(&mut stage);
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        serve(stage.cluster.segment.node(name).host(), initial).unwrap();
    }
    stage
}

pub(crate) fn open(stage: &Stage) -> OpenConnections {
    OpenConnections::open(stage.cluster.segment.client(), stage.vips(), COUNT).unwrap()
}

/// Waits until this node answers for all VIPs, and until the client has sent two more words on each
/// connection.
#[track_caller]
pub(crate) fn moved_to(stage: &mut Stage, name: &str) {
    let mac = stage.mac(name);
    let count = stage.vips().len();
    let all = |who: &BTreeMap<IpAddr, Mac>| who.len() == count && who.values().all(|at| *at == mac);
    assert!(
        stage.bystander.wait(PATIENCE, all).is_some(),
        "{name} does not take over\n{}",
        stage.logs()
    );
    std::thread::sleep(Duration::from_millis(1_500));
}

#[track_caller]
pub(crate) fn go_on(stage: &mut Stage, what: &str, connections: &[&OpenConnections]) {
    for (number, one) in connections.iter().enumerate() {
        let report = one.report();
        println!("{what}: {report:?}");
        assert!(
            report.all_go_on(),
            "{what}, connections of round {number}: {report:?}\n{}",
            stage.logs()
        );
    }
}

/// Whether nodes that share the connections of a VIP can reset a client. If the kernel denies that,
/// `doctor` must say so, and the status must not call it a problem.
#[track_caller]
fn can_agree_on_resets(stage: &Stage, node: &str) -> bool {
    if privileges::allows_rewrites() {
        return true;
    }
    let output =
        |command| String::from_utf8(stage.cluster.ask(node, command).unwrap().stdout).unwrap();
    let limit = "lets no rule rewrite packets";
    let doctor = || output(&["doctor", "--for", "100ms"]);
    assert!(within(PATIENCE, || doctor().contains(limit)), "{}", doctor());
    // The daemon looks at its host every five seconds.
    let status = || output(&["status"]);
    assert!(!within(Duration::from_secs(6), || status().contains(limit)), "{}", status());
    privileges::skip("the kernel refuses the rules by which nodes agree on a reset");
    false
}

fn drain_and_resume(attach: &str) {
    let stage = &mut served(attach, "");
    let first = open(stage);
    assert_eq!(first.report().by_server, [('a', 2 * COUNT)].into());
    stage.command("edge-a", &["drain"]).unwrap();
    moved_to(stage, "edge-b");
    go_on(stage, "drain", &[&first]);
    let second = open(stage);
    assert_eq!(
        second.report().by_server,
        [('b', 2 * COUNT)].into(),
        "new connections go to the new owner"
    );
    // A third node knows of neither move.
    stage.command("edge-b", &["drain"]).unwrap();
    moved_to(stage, "edge-c");
    go_on(stage, "another drain", &[&first, &second]);
    let counts = |stage: &Stage, name: &str| -> Vec<Option<usize>> {
        stage
            .cluster
            .status(name)
            .unwrap()
            .members
            .iter()
            .map(|member| member.connections)
            .collect()
    };
    let all_know = || {
        NODES.iter().all(|name| counts(stage, name) == [Some(2 * COUNT), Some(2 * COUNT), Some(0)])
    };
    assert!(within(PATIENCE, all_know), "{:?}\n{}", counts(stage, "edge-c"), stage.logs());
    stage.command("edge-a", &["resume"]).unwrap();
    moved_to(stage, "edge-a");
    go_on(stage, "resume", &[&first, &second]);
}

/// The second owner has connections of one VIP only. It gets a copy of each packet for the other
/// VIP, too.
fn former_owner_resets_nothing(attach: &str) {
    let stage = &mut served(attach, "");
    let first = open(stage);
    stage.command("edge-a", &["drain"]).unwrap();
    moved_to(stage, "edge-b");
    let vips: BTreeSet<IpAddr> = stage.vips().into_iter().filter(IpAddr::is_ipv4).collect();
    let second = OpenConnections::open(stage.cluster.segment.client(), vips, COUNT).unwrap();
    stage.command("edge-b", &["drain"]).unwrap();
    moved_to(stage, "edge-c");
    // Connections are counted every two seconds.
    std::thread::sleep(Duration::from_secs(5));
    go_on(stage, "two drains", &[&first, &second]);
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn former_owner_resets_no_foreign_connection() {
    in_a_patient_lab(|| former_owner_resets_nothing("interface"));
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn former_owner_on_loopback_resets_no_foreign_connection() {
    in_a_patient_lab(|| former_owner_resets_nothing("loopback"));
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_survive_drain_and_resume() {
    in_a_patient_lab(|| drain_and_resume("interface"));
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_survive_drain_on_loopback() {
    in_a_patient_lab(|| drain_and_resume("loopback"));
}

/// From now on the bystander ignores announcements.
fn pin_to(stage: &Stage, mac: Mac) {
    for vip in &stage.vips() {
        run(
            stage.cluster.segment.bystander(),
            &format!("ip neigh replace {vip} lladdr {} nud permanent dev eth0", mac_text(mac)),
        );
    }
}

/// Whether the bystander can open a connection to each VIP.
fn connect(stage: &Stage) -> Vec<bool> {
    let vips = stage.vips();
    let is_served = |vip: IpAddr| {
        TcpStream::connect_timeout(&SocketAddr::new(vip, PORT), Duration::from_millis(500)).is_ok()
    };
    stage.cluster.segment.bystander().run(move || vips.into_iter().map(is_served).collect())
}

/// An upgrade: the VIPs move away, stay on the host without an answer to ARP, and return. If an
/// earlier release starts there next, it does not know what this one left for the connections, so
/// that must not stop new clients.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_survive_a_restart() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "");
        pin_to(stage, stage.mac("edge-a"));
        let first = open(stage);
        let ended = stage.cluster.stop_daemon("edge-a").unwrap();
        assert!(ended.success(), "{ended}\n{}", stage.logs());
        moved_to(stage, "edge-b");
        go_on(stage, "stopped", &[&first]);
        assert_eq!(on(stage, "edge-a", "lo"), stage.vips(), "they wait for the next daemon");
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!(connect(stage), [true; 2]);
        let second = open(stage);
        stage.cluster.start("edge-a").unwrap();
        settle(stage);
        moved_to(stage, "edge-a");
        go_on(stage, "started", &[&first, &second]);
        // The kernel no longer counts down for them.
        assert_eq!(on(stage, "edge-a", "lo"), Default::default());
    });
}

/// The machine of the owner stands still for longer than a lease, and its kernel goes on. Another
/// node takes the VIPs over, and all connections go on where they are. The host without a lease
/// serves no new client, even one that has not heard of the new owner.
fn lose_the_lease(attach: &str) {
    let stage = &mut served(attach, "");
    let first = open(stage);
    pin_to(stage, stage.mac("edge-a"));
    assert_eq!(connect(stage), [true; 2]);
    let processes = |stage: &Stage, continues: bool| {
        let place = stage.cluster.segment.node("edge-a").host();
        let done = if continues { place.continue_all() } else { place.stop_all() };
        done.unwrap();
    };
    processes(stage, false);
    moved_to(stage, "edge-b");
    go_on(stage, "stands still", &[&first]);
    assert_eq!(connect(stage), [false; 2], "the lease is over");
    let second = open(stage);
    // After a shorter pause, it would have its VIPs back at once.
    std::thread::sleep(rendezvip_manifest::kinds::cluster::PATIENCE);
    processes(stage, true);
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(connect(stage), [false; 2], "it knows that the lease is over");
    go_on(stage, "runs again", &[&first, &second]);
    settle(stage);
    moved_to(stage, "edge-a");
    go_on(stage, "has its VIPs back", &[&first, &second]);
    assert_eq!(connect(stage), [true; 2]);
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn connections_survive_a_lost_lease() {
    in_a_lab(|| lose_the_lease("interface"));
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn connections_survive_a_lost_lease_on_loopback() {
    in_a_lab(|| lose_the_lease("loopback"));
}

/// A firewall that reloads removes all tables that no process owns.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_survive_a_flushed_ruleset() {
    in_a_patient_lab(|| {
        if needs::program("nftables", "nft").is_none() {
            return;
        }
        let stage = &mut served("interface", "");
        let first = open(stage);
        let flush = |stage: &Stage, name: &str| {
            run(stage.cluster.segment.node(name).host(), "nft flush ruleset")
        };
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        flush(stage, "edge-a");
        flush(stage, "edge-b");
        std::thread::sleep(Duration::from_millis(1_500));
        go_on(stage, "flushed", &[&first]);
        // Without a daemon, nobody restores the fence.
        let ended = stage.cluster.stop_daemon("edge-a").unwrap();
        assert!(ended.success(), "{ended}\n{}", stage.logs());
        let start = now();
        flush(stage, "edge-a");
        run(stage.cluster.segment.client(), "ip neighbour flush dev eth0");
        std::thread::sleep(Duration::from_secs(2));
        one_owner(stage, start);
        go_on(stage, "stopped and flushed", &[&first]);
    });
}

/// The client's packets come through a node, as those of its containers do.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_through_a_node_survive_a_drain() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "");
        let router = stage.cluster.segment.node("edge-c");
        for setting in ["ip_forward=1", "conf.all.send_redirects=0", "conf.eth0.send_redirects=0"] {
            run(router.host(), &format!("sysctl -qw net.ipv4.{setting}"));
        }
        let way = format!("ip route add 10.99.0.104 via {}", router.seat().v4());
        run(stage.cluster.segment.client(), &way);
        let first = open(stage);
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        go_on(stage, "drain", &[&first]);
    });
}

/// Without connections, no VIP stays on a stopped node. After a crash, none stays either.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn unused_vips_leave_the_host() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "");
        stage.cluster.stop_daemon("edge-a").unwrap();
        moved_to(stage, "edge-b");
        assert_eq!(on(stage, "edge-a", "lo"), Default::default());
        stage.cluster.start("edge-a").unwrap();
        moved_to(stage, "edge-a");
        let connections = open(stage);
        stage.cluster.kill_daemon("edge-a").unwrap();
        moved_to(stage, "edge-b");
        assert_eq!(on(stage, "edge-a", "lo"), Default::default());
        let all_broken = || connections.report().broken == 2 * COUNT;
        assert!(within(PATIENCE, all_broken), "{:?}\n{}", connections.report(), stage.logs());
    });
}

/// For a service of which only one instance may work.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn pool_without_linger_ends_connections() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "  handover: {linger: 0s}\n");
        let connections = open(stage);
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        let all_broken = || connections.report().broken == 2 * COUNT;
        assert!(within(PATIENCE, all_broken), "{:?}\n{}", connections.report(), stage.logs());
    });
}

/// Every node serves a share. A planned change keeps all connections, and a dead host ends only its
/// own.
#[test]
#[ignore = "long: takes about 25 s"]
fn all_nodes_serve_a_spread_vip() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "  spread: flows\n");
        let first = open(stage);
        let shares = first.report().by_server;
        assert!(
            shares.len() == 3 && shares.values().all(|count| *count >= 4),
            "{shares:?}\n{}",
            stage.logs()
        );
        // The kernel forgets the routes to the other servers.
        for state in ["down", "up"] {
            run(stage.cluster.segment.node("edge-a").host(), &format!("ip link set eth0 {state}"));
        }
        std::thread::sleep(Duration::from_secs(4));
        go_on(stage, "the owner's link flaps", &[&first]);
        let vips = stage.vips();
        for vip in vips.iter().copied().cycle().take(8) {
            let (client, server) = stage.cluster.segment.client().run(move || {
                let mut stream = TcpStream::connect((vip, PORT)).unwrap();
                let mut server = [0; 1];
                stream.read_exact(&mut server).unwrap();
                (stream.local_addr().unwrap(), char::from(server[0]))
            });
            let why = stage
                .command("edge-b", &["why", &vip.to_string(), "--client", &client.to_string()])
                .unwrap();
            assert!(why.contains(&format!("{client} is served by edge-{server}\n")), "{why}");
        }
        stage.command("edge-c", &["drain"]).unwrap();
        std::thread::sleep(Duration::from_secs(3));
        go_on(stage, "a server drains", &[&first]);
        let second = open(stage);
        assert_eq!(second.report().by_server.len(), 2, "a drained node gets no new connection");
        stage.command("edge-c", &["resume"]).unwrap();
        std::thread::sleep(Duration::from_secs(4));
        go_on(stage, "a server returns", &[&first, &second]);
        // Some of these were accepted while the third node was away.
        stage.command("edge-b", &["drain"]).unwrap();
        std::thread::sleep(Duration::from_secs(3));
        stage.command("edge-b", &["resume"]).unwrap();
        std::thread::sleep(Duration::from_secs(4));
        go_on(stage, "another server was away", &[&first, &second]);
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        go_on(stage, "the owner drains", &[&first, &second]);

        let third = open(stage);
        let shares = third.report().by_server;
        assert!(shares.len() == 2 && shares.contains_key(&'c'), "{shares:?}");
        if !can_agree_on_resets(stage, "edge-b") {
            return;
        }
        stage.cluster.segment.power_off("edge-c").unwrap();
        let its_are_reset = || third.report().broken == shares[&'c'];
        assert!(within(PATIENCE, its_are_reset), "{:?}\n{}", third.report(), stage.logs());
        std::thread::sleep(Duration::from_millis(1_500));
        assert_eq!(third.report().lost(), shares[&'c'], "{:?}\n{}", third.report(), stage.logs());
    });
}

/// The VIPs have older connections on another node. Clients of the node that loses power hear of
/// it, and no other client does.
fn lose_power_beside_old_connections(attach: &str) {
    let stage = &mut served(attach, "");
    let old = open(stage);
    stage.command("edge-a", &["drain"]).unwrap();
    moved_to(stage, "edge-b");
    let lost = open(stage);
    assert_eq!(lost.report().by_server, [('b', 2 * COUNT)].into());
    let start = now();
    stage.cluster.segment.power_off("edge-b").unwrap();
    if !can_agree_on_resets(stage, "edge-c") {
        moved_to(stage, "edge-c");
        return go_on(stage, "another node lost power", &[&old]);
    }
    let all_broken = || lost.report().broken == 2 * COUNT;
    assert!(within(PATIENCE, all_broken), "{:?}\n{}", lost.report(), stage.logs());
    println!("all connections of the dead node were reset after {:?}", now().since(start));
    go_on(stage, "another node lost power", &[&old]);
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn dead_nodes_clients_are_reset_beside_old_connections() {
    in_a_patient_lab(|| lose_power_beside_old_connections("interface"));
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn dead_nodes_clients_are_reset_on_loopback() {
    in_a_patient_lab(|| lose_power_beside_old_connections("loopback"));
}

/// Each node was restarted once, and got connections that others accepted before. Then one loses
/// power.
#[test]
#[ignore = "long: takes about 25 s"]
fn dead_nodes_clients_are_reset_after_an_upgrade() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "  spread: flows\n");
        let old = open(stage);
        for name in NODES {
            let ended = stage.cluster.stop_daemon(name).unwrap();
            assert!(ended.success(), "{ended}\n{}", stage.logs());
            std::thread::sleep(Duration::from_millis(1_500));
            stage.cluster.start(name).unwrap();
            settle(stage);
            std::thread::sleep(Duration::from_millis(1_500));
            go_on(stage, &format!("{name} was restarted"), &[&old]);
        }
        if !can_agree_on_resets(stage, "edge-a") {
            return;
        }
        let new = open(stage);
        let its = [&old, &new].map(|connections| connections.report().by_server[&'b']);
        let start = now();
        stage.cluster.segment.power_off("edge-b").unwrap();
        let broken = || [&old, &new].map(|connections| connections.report().broken);
        assert!(
            within(PATIENCE, || broken() == its),
            "{its:?} {:?} {:?}\n{}",
            old.report(),
            new.report(),
            stage.logs()
        );
        println!("all connections of the dead node were reset after {:?}", now().since(start));
        std::thread::sleep(Duration::from_millis(1_500));
        assert_eq!(
            [&old, &new].map(|connections| connections.report().lost()),
            its,
            "{}",
            stage.logs()
        );
    });
}

/// The network answers ARP for its hosts, as EVPN does with ARP suppression. The port of the dead
/// host stays up.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn arp_suppression_hides_no_dead_host() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "");
        let lost = open(stage);
        let dead = stage.cluster.segment.node("edge-a").seat();
        let switch = stage.cluster.segment.switch();
        run(switch, "bridge link set dev lan-10 neigh_suppress on");
        run(
            switch,
            &format!(
                "ip neigh replace {} lladdr {} nud permanent dev lan",
                dead.v4(),
                mac_text(dead.mac())
            ),
        );
        for direction in [Direction::In, Direction::Out] {
            stage.cluster.segment.lose("edge-a", direction, Frames::All, 100).unwrap();
        }
        run(stage.cluster.segment.client(), &format!("ip neigh flush to {}", dead.v4()));
        let ask = move || {
            let _ =
                std::net::UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"x", (dead.v4(), DISCARD));
        };
        stage.cluster.segment.client().run(ask);
        let known = || run(stage.cluster.segment.client(), &format!("ip neigh show {}", dead.v4()));
        assert!(
            within(PATIENCE, || known().contains("lladdr")),
            "the network does not answer: {}",
            known()
        );
        let all_broken = || lost.report().broken == 2 * COUNT;
        assert!(within(PATIENCE, all_broken), "{:?}\n{}", lost.report(), stage.logs());
    });
}

/// The daemon of the node with older connections does not run, as during a long repair.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn stopped_daemon_lets_unknown_connections_end() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "");
        let old = open(stage);
        let ended = stage.cluster.stop_daemon("edge-a").unwrap();
        assert!(ended.success(), "{ended}\n{}", stage.logs());
        moved_to(stage, "edge-b");
        if !can_agree_on_resets(stage, "edge-b") {
            return go_on(stage, "stopped", &[&old]);
        }
        // The service forgets its connections, and the client does not hear of it.
        let lost = open(stage);
        let server = stage.cluster.segment.node("edge-b").host();
        run(server, "nft add table inet silence");
        run(server, "nft add chain inet silence output { type filter hook output priority 0 ; }");
        run(server, "nft add rule inet silence output tcp flags & (rst | ack) == (rst | ack) drop");
        run(server, "ss -K sport = 7001");
        let all_broken = || lost.report().broken == 2 * COUNT;
        assert!(within(PATIENCE, all_broken), "{:?}\n{}", lost.report(), stage.logs());
        go_on(stage, "another node forgot its connections", &[&old]);
    });
}

/// A port without a service.
const DISCARD: u16 = 9;

/// Counts ICMP errors and datagrams to that port on each node.
fn count_received(stage: &Stage) {
    for place in NODES.map(|name| stage.cluster.segment.node(name).host()) {
        run(place, "nft add table ip received");
        run(place, "nft add chain ip received input { type filter hook input priority 0 ; }");
        run(place, "nft add rule ip received input icmp type destination-unreachable counter");
        run(place, &format!("nft add rule ip received input udp dport {DISCARD} counter"));
    }
}

fn received(stage: &Stage, name: &str) -> Vec<u64> {
    let listed = run(stage.cluster.segment.node(name).host(), "nft list chain ip received input");
    let counts = listed.split("counter packets ").skip(1);
    counts.map(|rest| rest.split(' ').next().unwrap().parse().unwrap()).collect()
}

/// A router on the way to the client has a small MTU. Connections are placed by their ports,
/// datagrams are not.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn icmp_error_reaches_the_sender_of_a_datagram() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "  spread: flows\n");
        count_received(stage);
        stage.cluster.segment.client().run(|| {
            let vip = std::net::Ipv4Addr::new(10, 99, 0, 104);
            let raw = socket2::Socket::new(
                socket2::Domain::IPV4,
                socket2::Type::RAW,
                Some(socket2::Protocol::ICMPV4),
            );
            for _ in 0..16 {
                let datagram = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
                datagram.connect((vip, DISCARD)).unwrap();
                datagram.send(b"x").unwrap();
                let SocketAddr::V4(client) = datagram.local_addr().unwrap() else {
                    panic!("not IPv4")
                };
                // Type 3, code 4, MTU 1400; then the header of a datagram from port 9 of the VIP to
                // the client.
                let mut error =
                    vec![3, 4, 0, 0, 0, 0, 5, 120, 69, 0, 5, 220, 0, 0, 64, 0, 64, 17, 0, 0];
                error.extend(vip.octets());
                error.extend(client.ip().octets());
                error.extend([0, 9]);
                error.extend(client.port().to_be_bytes());
                error.extend([5, 200, 0, 0]);
                let sum: u32 =
                    error.chunks(2).map(|two| u32::from(two[0]) << 8 | u32::from(two[1])).sum();
                let sum = (sum & 0xffff) + (sum >> 16);
                let sum = (sum & 0xffff) + (sum >> 16);
                error[2..4].copy_from_slice(&(!(sum as u16)).to_be_bytes());
                let to = SocketAddr::from((vip, 0));
                raw.as_ref().unwrap().send_to(&error, &to.into()).unwrap();
            }
        });
        std::thread::sleep(Duration::from_millis(500));
        let of_nodes = NODES.map(|name| received(stage, name));
        let some: Vec<&Vec<u64>> = of_nodes.iter().filter(|counts| **counts != [0, 0]).collect();
        assert_eq!(
            some,
            [&[16, 16]],
            "the node that gets the client's datagrams gets the errors, too\n{}",
            stage.logs()
        );
    });
}

/// Requests that the server ends, from few ports, so that hosts remember an earlier connection of
/// the same port. Returns the errors.
fn requests(stage: &Stage, count: usize) -> Vec<String> {
    let vips: Vec<IpAddr> = stage.vips().into_iter().collect();
    let request = move |vip: &IpAddr| -> std::io::Result<()> {
        let mut stream = TcpStream::connect((*vip, BRIEF))?;
        stream.set_read_timeout(Some(Duration::from_secs(3)))?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).map(drop)
    };
    stage.cluster.segment.client().run(move || {
        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40099").unwrap();
        let some = vips.iter().cycle().take(count);
        some.filter_map(|vip| request(vip).err().map(|error| format!("{vip}: {error}"))).collect()
    })
}

/// The connections of a drained node have ended, and it says so. The others still send it copies
/// for a while, also of packets of new connections.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn node_without_connections_resets_none() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "  spread: flows\n");
        for name in NODES {
            let listener = stage
                .cluster
                .segment
                .node(name)
                .host()
                .run(|| TcpListener::bind(("::", BRIEF)))
                .unwrap();
            let answer = |mut stream: TcpStream| _ = stream.write_all(&[b'x'; 50_000]);
            std::thread::spawn(move || listener.incoming().flatten().for_each(answer));
        }
        let first = open(stage);
        stage.command("edge-c", &["drain"]).unwrap();
        std::thread::sleep(Duration::from_secs(2));
        drop(first);
        let start = now();
        while now().since(start) < Duration::from_secs(7) {
            let failed = requests(stage, 200);
            assert_eq!(
                failed.len(),
                0,
                "after {:?}: {failed:?}\n{}",
                now().since(start),
                stage.logs()
            );
        }
    });
}
