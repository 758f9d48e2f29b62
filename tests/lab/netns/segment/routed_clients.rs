//! Clients that do not share the VIP's segment, or reach it through a node: containers and guests
//! of a node, hosts behind routers, and programs on the nodes themselves.

use std::io::Read as _;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, PORT, serve};
use rendezvip_lab::link::Links;
use rendezvip_lab::namespace::Host;
use rendezvip_stage::segment::Segment;
use rendezvip_stage::stage::Stage;

use crate::handover::connections::{moved_to, pool, served, served_as};
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, run, within};

/// A router asks for IPv6 neighbours from its link-local address. Duplicate address detection would
/// delay that by up to two seconds, and the kernel gives up on a neighbour after three.
fn skip_address_detection(interface: &str) {
    std::fs::write(format!("/proc/sys/net/ipv6/conf/{interface}/accept_dad"), "0").unwrap();
}

/// Connects a new host by a cable to `port` of another one. Each side gets the address of its
/// network with its own last digit: 1 for the port, 2 for the new host, which also sends everything
/// else there.
pub(crate) fn behind(router: &Host, name: &str, port: &str, network: u8) -> Host {
    let namespace = Host::new(name).unwrap();
    let addresses =
        move |last: u8| [format!("10.{network}.0.{last}/24"), format!("fd{network}::{last}/64")];
    let (inner, outer) = (namespace.network().try_clone().unwrap(), port.to_owned());
    let connect = move |links: &mut Links, interface: &str, last: u8| {
        skip_address_detection(interface);
        links.up(interface).unwrap();
        addresses(last)
            .iter()
            .for_each(|one| links.add_address(interface, one.parse().unwrap()).unwrap());
    };
    router.run(move || {
        let mut links = Links::open().unwrap();
        links.veth(&outer, "eth0", [2, 0, 0, 0, 0, network], &inner).unwrap();
        connect(&mut links, &outer, 1);
        for setting in ["ipv4/ip_forward", "ipv6/conf/all/forwarding"] {
            std::fs::write(format!("/proc/sys/net/{setting}"), "1").unwrap();
        }
    });
    namespace.run(move || {
        let mut links = Links::open().unwrap();
        links.up("lo").unwrap();
        connect(&mut links, "eth0", 2);
    });
    run(&namespace, &format!("ip route add default via 10.{network}.0.1"));
    run(&namespace, &format!("ip route add default via fd{network}::1"));
    namespace
}

/// Connects a host to the VIPs' segment by a new interface, without addresses.
pub(crate) fn plug(segment: &Segment, namespace: &Host, interface: &'static str, number: u8) {
    let (inner, port) = (namespace.network().try_clone().unwrap(), format!("lan-{number}"));
    segment.switch().run(move || {
        let mut links = Links::open().unwrap();
        links.veth(&port, interface, [2, 0, 0, 0, 0, number], &inner).unwrap();
        links.enslave(&port, "lan").unwrap();
        links.up(&port).unwrap();
    });
    namespace.run(move || skip_address_detection(interface));
    run(namespace, "ip link set lo up");
    run(namespace, &format!("ip link set {interface} up"));
}

/// The servers that answer new connections to the VIPs.
fn answers(namespace: &Host, vips: impl IntoIterator<Item = IpAddr>) -> Vec<Option<char>> {
    let vips: Vec<IpAddr> = vips.into_iter().collect();
    let ask = |vip: IpAddr| {
        let mut stream =
            TcpStream::connect_timeout(&SocketAddr::new(vip, PORT), Duration::from_secs(2)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
        let mut server = [0; 1];
        stream.read_exact(&mut server).ok()?;
        Some(char::from(server[0]))
    };
    namespace.run(move || vips.into_iter().map(ask).collect())
}

/// Restarts the daemon of the first node. Its VIPs stay at the second one.
#[track_caller]
fn restart(stage: &mut Stage) {
    stage.cluster.stop_daemon("edge-a").unwrap();
    moved_to(stage, "edge-b");
    stage.cluster.start("edge-a").unwrap();
    std::thread::sleep(Duration::from_secs(2));
    moved_to(stage, "edge-b");
}

/// The VIPs of a restarted node stay there for their connections, and it serves no new client of
/// the segment. Its containers reach the VIP through this host alone.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn containers_reach_a_vip_that_moved_away() {
    in_a_patient_lab(|| {
        let stage = &mut served_as(&pool("interface", "").replace("{after: 1s}", "manual"));
        let kept = OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 1).unwrap();
        restart(stage);
        let container =
            behind(stage.cluster.segment.node("edge-a").host(), "container", "box0", 70);
        let reaches =
            within(Duration::from_secs(8), || answers(&container, stage.vips()) == [Some('a'); 2]);
        assert!(reaches, "{:?}\n{}", answers(&container, stage.vips()), stage.logs());
        assert!(kept.report().all_go_on(), "{:?}", kept.report());
    });
}

/// With br_netfilter, the packet filter of a host sees what its bridges forward between guests and
/// the segment.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn bridged_packets_are_left_alone() {
    in_a_patient_lab(|| {
        let stage = &mut served_as(&pool("interface", "").replace("{after: 1s}", "manual"));
        let kept = OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 1).unwrap();
        let host = stage.cluster.segment.node("edge-a").host();
        let [guest, owner] = ["guest", "owner"].map(|name| Host::new(name).unwrap());
        for (number, namespace) in [(1, &guest), (2, &owner)] {
            let (port, inner) = (format!("port{number}"), namespace.network().try_clone().unwrap());
            host.run(move || {
                let mut links = Links::open().unwrap();
                let _ = links.bridge("br9");
                links.veth(&port, "eth0", [2, 0, 0, 0, 9, number], &inner).unwrap();
                links.enslave(&port, "br9").unwrap();
                links.up(&port).unwrap();
            });
            run(namespace, "ip link set lo up");
            run(namespace, "ip link set eth0 up");
            run(namespace, &format!("ip address add 10.99.0.{}/16 dev eth0", 50 + number));
            run(namespace, &format!("ip address add fd99::{}/64 dev eth0 nodad", 50 + number));
        }
        // As the fence does on a bridge that leads to the segment.
        run(host, "ip link set br9 arp off");
        for vip in stage.vips() {
            run(&owner, &format!("ip address add {vip} dev eth0 nodad"));
        }
        serve(&owner, b'o').unwrap();
        assert_eq!(answers(&guest, stage.vips()), [Some('o'); 2], "the bridge works");
        restart(stage);
        assert_eq!(answers(&guest, stage.vips()), [Some('o'); 2], "{}", stage.logs());
        assert!(kept.report().all_go_on(), "{:?}", kept.report());
    });
}

/// A client behind a router, which is behind a node. That router is on the VIPs' segment as well,
/// and answers take this shorter way.
fn behind_two_routers(stage: &Stage, node: &str) -> (Host, Host) {
    let segment = &stage.cluster.segment;
    let router = behind(segment.node(node).host(), "router", "uplink0", 71);
    let client = behind(&router, "far", "office0", 72);
    plug(segment, &router, "lan0", 60);
    run(&router, "ip address add 10.99.0.60/32 dev lan0");
    run(&router, "ip address add fd99::60/128 dev lan0 nodad");
    for name in NODES {
        let (namespace, seat) = (segment.node(name).host(), segment.node(name).seat());
        run(namespace, "ip route add 10.72.0.0/24 via 10.99.0.60");
        run(namespace, "ip route add fd72::/64 via fd99::60");
        run(&router, &format!("ip route add {} dev lan0", seat.v4()));
        run(&router, &format!("ip route add {} dev lan0", seat.v6()));
    }
    (router, client)
}

/// A node routes for the client, which is behind one more router. So its packets have an unusual
/// TTL, and the MAC address of a node.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn connections_from_behind_two_routers_survive() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "");
        let (_router, client) = behind_two_routers(stage, "edge-c");
        let first = OpenConnections::open(&client, stage.vips(), 4).unwrap();
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        assert!(first.report().all_go_on(), "{:?}\n{}", first.report(), stage.logs());
        let second = OpenConnections::open(&client, stage.vips(), 4).unwrap();
        // From now on the node that routes is the owner.
        stage.command("edge-b", &["drain"]).unwrap();
        moved_to(stage, "edge-c");
        for report in [first.report(), second.report()] {
            assert!(report.all_go_on(), "{report:?}\n{}", stage.logs());
        }
    });
}

/// Gives the uplink of the first node its addresses after the last change of its link, as DHCP
/// does.
fn renumber_uplink(stage: &Stage) {
    let host = stage.cluster.segment.node("edge-a").host();
    run(host, "ip address flush dev uplink0 scope global");
    run(host, "ip link set uplink0 address 02:00:00:00:71:01");
    // The kernel reports a new carrier up to a second late.
    std::thread::sleep(Duration::from_millis(1_200));
    run(host, "ip address add 10.71.0.1/24 dev uplink0");
    run(host, "ip address add fd71::1/64 dev uplink0 nodad");
}

/// The packets of a client reach the owner by another interface than before. There it serves all
/// clients itself, so it has to pass on what other nodes accepted. An earlier release had them
/// accept such clients at any time.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn spread_connections_survive_another_path() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "  spread: flows\n");
        for order in ["drain", "resume"] {
            stage.command("edge-c", &[order]).unwrap();
            std::thread::sleep(Duration::from_secs(3));
        }
        let (router, client) = behind_two_routers(stage, "edge-a");
        let ways = |change: &str| {
            stage
                .vips()
                .iter()
                .for_each(|vip| drop(run(&router, &format!("ip route {change} {vip} dev lan0"))));
        };
        ways("add");
        renumber_uplink(stage);
        let connections = OpenConnections::open(&client, stage.vips(), 20).unwrap();
        assert!(
            connections.report().by_server.len() == 3,
            "{:?}\n{}",
            connections.report(),
            stage.logs()
        );
        ways("del");
        std::thread::sleep(Duration::from_secs(2));
        assert!(connections.report().all_go_on(), "{:?}\n{}", connections.report(), stage.logs());
        assert_eq!(
            answers(&client, stage.vips()),
            [Some('a'); 2],
            "the owner serves new ones itself"
        );
    });
}

/// Packets that a node passes on are not translated, so another node could not answer a container.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn containers_reach_a_spread_vip() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "  spread: flows\n");
        let container =
            behind(stage.cluster.segment.node("edge-a").host(), "container", "box0", 70);
        let vips: Vec<IpAddr> = stage.vips().into_iter().collect();
        assert_eq!(answers(&container, vips.repeat(6)), [Some('a'); 12], "{}", stage.logs());
    });
}

/// A program on a node has a connection to another one. When the VIP moves to its own node it
/// connects anew, and must hear that at once.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn own_connections_are_reset_when_vip_arrives() {
    in_a_patient_lab(|| {
        let stage = &mut served("interface", "");
        let kept = OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 1).unwrap();
        let own =
            OpenConnections::open(stage.cluster.segment.node("edge-b").host(), stage.vips(), 4)
                .unwrap();
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        assert!(
            within(Duration::from_secs(3), || own.report().broken == 8),
            "{:?}\n{}",
            own.report(),
            stage.logs()
        );
        assert!(kept.report().all_go_on(), "{:?}", kept.report());
    });
}
