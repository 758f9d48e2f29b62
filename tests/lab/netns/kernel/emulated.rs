//! Whole clusters without time limits, for emulated machines (`tests/kernels/run`). Their kernels
//! have modules that others may lack.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, PORT, serve};
use rendezvip_lab::link::{Links, Mac};
use rendezvip_lab::namespace::Host;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::handover::connections::pool;
use crate::in_a_patient_lab;
use crate::segment::routed_clients::{behind, plug};
use crate::support::stages::{NODES, announced, one_owner, run, within};

const LIMIT: Duration = Duration::from_secs(120);

fn started(pool: &str) -> Stage {
    let layout =
        Layout { heartbeat: Some(Duration::from_secs(2)), directory: true, ..Layout::default() };
    let mut stage = Stage::new(&NODES, layout, &[("pools/web.yaml", pool)]).unwrap();
    stage.start_all().unwrap();
    let wanted = stage.wanted().clone();
    assert!(stage.bystander.wait(LIMIT, |who| *who == wanted).is_some(), "{}", stage.logs());
    stage
}

/// A kernel without this part cannot run the test. Those of `tests/kernels/run` have all parts.
fn lacks(part: &str) {
    assert!(std::env::var_os("EMULATED").is_none(), "the kernel has no {part}");
    crate::needs::skip(format_args!(
        "this kernel has no {part}, and tests/kernels/run has one with it"
    ));
}

/// Runs a program in the namespace of this test. Whether it succeeded.
fn succeeds(program: &str, arguments: &str) -> bool {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).output().is_ok_and(|output| output.status.success())
}

/// Connects a client to the segment like a virtual machine, by a tap device. Returns it with the
/// program that carries its frames.
fn virtual_machine(stage: &Stage) -> (Host, Child) {
    let (guest, switch) = (Host::new("guest").unwrap(), stage.cluster.segment.switch());
    let inner = guest.network().try_clone().unwrap();
    switch.run(move || {
        let mut links = Links::open().unwrap();
        links.veth("cable-61", "eth0", [2, 0, 0, 0, 0, 61], &inner).unwrap();
        links.up("cable-61").unwrap();
    });
    let mut carry = Command::new("python3");
    carry
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/lab/netns/support/tap.py"))
        .args(["tap-61", "cable-61"]);
    carry.stdout(Stdio::piped());
    let mut carry = switch.spawn(carry).unwrap();
    let mut said = String::new();
    BufReader::new(carry.stdout.take().unwrap()).read_line(&mut said).unwrap();
    assert_eq!(said, "ready\n");
    run(switch, "ip link set tap-61 up master lan");
    for line in [
        "link set lo up",
        "link set eth0 up",
        "address add 10.99.0.61/16 dev eth0",
        "address add fd99::61/64 dev eth0 nodad",
    ] {
        run(&guest, &format!("ip {line}"));
    }
    (guest, carry)
}

/// Drains the first node, and waits until the second has its VIPs.
fn drain(stage: &mut Stage) {
    stage.command("edge-a", &["drain"]).unwrap();
    let mac = stage.mac("edge-b");
    let moved = |who: &BTreeMap<IpAddr, Mac>| who.len() == 2 && who.values().all(|at| *at == mac);
    assert!(stage.bystander.wait(LIMIT, moved).is_some(), "{}", stage.logs());
    std::thread::sleep(Duration::from_secs(3));
}

/// The packet scheduler `fq` takes the time stamp of a packet for the time to send it at. Packets
/// get one on arrival while any program asks for that, as the client of this lab does.
#[test]
#[ignore = "long: made for emulated machines"]
fn copies_pass_fair_queueing() {
    in_a_patient_lab(|| {
        if !succeeds("tc", "qdisc replace dev lo root fq") {
            return lacks("fq");
        }
        let stage = &mut started(&pool("interface", ""));
        for (name, initial) in NODES.into_iter().zip(*b"abc") {
            let host = stage.cluster.segment.node(name).host();
            serve(host, initial).unwrap();
            run(host, "tc qdisc replace dev eth0 root fq");
        }
        let (guest, mut carry) = virtual_machine(stage);
        let connections = OpenConnections::open(&guest, stage.vips(), 4).unwrap();
        drain(stage);
        assert!(
            within(LIMIT, || connections.report().all_go_on()),
            "{:?}\n{}",
            connections.report(),
            stage.logs()
        );
        // Without the mark, copies keep their time.
        let owner = stage.cluster.segment.node("edge-b").host();
        run(owner, "nft add table netdev spoiled");
        run(
            owner,
            "nft add chain netdev spoiled copies { type filter hook egress device eth0 priority -10 ; }",
        );
        run(owner, "nft add rule netdev spoiled copies meta mark 118 meta mark set 0");
        let all_wait = || connections.report().unanswered == 8;
        assert!(
            within(LIMIT, all_wait),
            "fq drops nothing, so this proves nothing: {:?}",
            connections.report()
        );
        println!("fq drops copies that keep the time of their arrival");
        run(owner, "nft delete table netdev spoiled");
        assert!(
            within(LIMIT, || connections.report().all_go_on()),
            "{:?}\n{}",
            connections.report(),
            stage.logs()
        );
        carry.kill().and_then(|()| carry.wait()).unwrap();
    });
}

/// The hosts are set up as by kube-proxy in IPVS mode, with a pod each. The owner's IPVS must not
/// take the packets that the owner forwards.
#[test]
#[ignore = "long: made for emulated machines"]
fn spread_passes_the_owners_balancer() {
    in_a_patient_lab(|| {
        if !succeeds("ipvsadm", "-Ln") {
            return lacks("IPVS");
        }
        let stage = &mut started(&pool("none", "  spread: flows\n"));
        stage.client.pause(true);
        stage.bystander.pause(true);
        let segment = &stage.cluster.segment;
        let mut pods = Vec::new();
        for ((node, initial), network) in segment.nodes().iter().zip(*b"abc").zip(70..) {
            let host = node.host();
            let pod = behind(host, &format!("pod-{network}"), "pod0", network);
            serve(&pod, initial).unwrap();
            pods.push(pod);
            run(host, "ip link add kube-ipvs0 arp off type bridge");
            for vip in stage.vips() {
                run(host, &format!("ip address add {vip} dev kube-ipvs0 nodad"));
                let service = SocketAddr::new(vip, PORT);
                let server = if vip.is_ipv4() {
                    format!("10.{network}.0.2")
                } else {
                    format!("[fd{network}::2]")
                };
                run(host, &format!("ipvsadm -A -t {service} -s rr"));
                run(host, &format!("ipvsadm -a -t {service} -r {server}:{PORT} -m"));
            }
        }
        for vip in stage.vips() {
            let mut shares = BTreeMap::new();
            let reaches_all = within(Duration::from_secs(10), || {
                let connections = OpenConnections::open(segment.client(), [vip], 20).unwrap();
                std::thread::sleep(Duration::from_secs(2));
                let report = connections.report();
                assert!(report.all_go_on(), "{report:?}");
                shares = report.by_server;
                shares.len() == NODES.len()
            });
            assert!(reaches_all, "{vip} is served by {shares:?}");
        }
    });
}

/// IPVS keeps the connections that it balances in a table of its own. IPv4 goes by address
/// translation to a container of each node, IPv6 directly to a host of the segment.
#[test]
#[ignore = "long: made for emulated machines"]
fn balanced_connections_survive_a_drain() {
    in_a_patient_lab(|| {
        if !succeeds("ipvsadm", "-Ln") {
            return lacks("IPVS");
        }
        let stage = &mut started(&pool("interface", ""));
        let segment = &stage.cluster.segment;
        let direct = Host::new("direct").unwrap();
        plug(segment, &direct, "eth0", 60);
        run(&direct, "ip address add fd99::60/64 dev eth0 nodad");
        run(&direct, "ip address add fd99::100/128 dev lo");
        serve(&direct, b'd').unwrap();
        let containers =
            [("edge-a", b'a', 70), ("edge-b", b'b', 71)].map(|(name, initial, network)| {
                let host = segment.node(name).host();
                let container = behind(host, &format!("container-{initial}"), "box0", network);
                serve(&container, initial).unwrap();
                let services = [
                    ("10.99.0.104", format!("10.{network}.0.2"), "-m"),
                    ("[fd99::100]", "[fd99::60]".to_owned(), "-g"),
                ];
                for (vip, server, method) in services {
                    run(host, &format!("ipvsadm -A -t {vip}:{PORT} -s rr"));
                    run(host, &format!("ipvsadm -a -t {vip}:{PORT} -r {server}:{PORT} {method}"));
                }
                container
            });
        let first = OpenConnections::open(segment.client(), stage.vips(), 4).unwrap();
        assert_eq!(first.report().by_server, [('a', 4), ('d', 4)].into());
        drain(stage);
        assert!(
            within(LIMIT, || first.report().all_go_on()),
            "{:?}\n{}",
            first.report(),
            stage.logs()
        );
        let second =
            OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 4).unwrap();
        assert_eq!(
            second.report().by_server,
            [('b', 4), ('d', 4)].into(),
            "the next owner balances new ones"
        );
        // Connections are counted every two seconds.
        std::thread::sleep(Duration::from_secs(6));
        let counts: Vec<Option<usize>> = stage
            .cluster
            .status("edge-a")
            .unwrap()
            .members
            .iter()
            .map(|member| member.connections)
            .collect();
        println!("connections on each node: {counts:?}");
        assert_eq!(counts[0], Some(8));
        for connections in [&first, &second] {
            assert!(
                within(LIMIT, || connections.report().all_go_on()),
                "{:?}\n{}",
                connections.report(),
                stage.logs()
            );
        }
        drop(containers);
    });
}

#[test]
#[ignore = "long: made for emulated machines"]
fn announced_vip_moves_to_another_node() {
    in_a_patient_lab(|| {
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {activeActive: true, addresses: [10.99.0.100, \"fd99::100\"]}\n";
        let layout = Layout {
            heartbeat: Some(Duration::from_secs(5)),
            directory: true,
            ..Layout::default()
        };
        let stage = &mut Stage::new(&NODES, layout, &[("pools/web.yaml", pool)]).unwrap();
        stage.client.pause(true);
        stage.bystander.pace(Duration::from_millis(100));
        let start = now();
        stage.start_all().unwrap();
        let wanted = stage.wanted().clone();
        assert!(stage.bystander.wait(LIMIT, |who| *who == wanted).is_some(), "{}", stage.logs());
        println!("three nodes serve the VIPs after {} ms", now().since(start).as_millis());
        let owner = stage.name(*wanted.values().next().unwrap());
        let (mac, its) = (stage.mac(&owner), stage.vips_of(&owner));
        assert!(within(LIMIT, || announced(stage, mac, start).is_superset(&its)));
        let node = stage.cluster.segment.node(&owner);
        let saved = node.disk().join("saved.nft");
        std::fs::write(&saved, run(node.host(), "nft list ruleset")).unwrap();
        run(node.host(), &format!("nft -c -f {}", saved.display()));
        let struck = now();
        stage.cluster.segment.power_off(&owner).unwrap();
        let others = NODES.iter().filter(|name| **name != owner).map(|name| stage.mac(name));
        let others: Vec<_> = others.collect();
        let moved = within(LIMIT, || {
            let announced = others.iter().flat_map(|mac| announced(stage, *mac, struck));
            its.is_subset(&announced.collect())
        });
        assert!(moved, "{}", stage.logs());
        println!(
            "another node announces the VIPs {} ms after the power went",
            now().since(struck).as_millis()
        );
        one_owner(stage, start);
    });
}
