//! Faults of a former gateway that still has open connections: new traffic of the network does not
//! depend on it.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream, UdpSocket};
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, PORT, serve};
use rendezvip_lab::link::Links;
use rendezvip_lab::namespace::Host;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::handover::connections::moved_to;
use crate::handover::gateway::{POOL, connect, translate};
use crate::hosts::drift::slow;
use crate::in_a_patient_lab;
use crate::support::stages::{PATIENCE, run, stage, within};

/// The server on the uplink.
const SERVER: [&str; 2] = ["10.73.0.1", "fd73::1"];

fn gateways(layout: Layout) -> Stage {
    stage(layout, &[("pools/gateway.yaml", POOL)])
}

/// Gives the first two nodes an uplink without a VIP, to a server. They translate to their own
/// addresses there.
fn uplinks(stage: &Stage) -> Host {
    let server = Host::new("server").unwrap();
    server.run(|| Links::open().unwrap().bridge("wan").unwrap());
    for line in [
        "link set wan up",
        "address add 10.73.0.1/24 dev wan",
        "address add fd73::1/64 dev wan nodad",
    ] {
        run(&server, &format!("ip {line}"));
    }
    serve(&server, b's').unwrap();
    for (name, last) in [("edge-a", 10), ("edge-b", 11)] {
        let node = stage.cluster.segment.node(name).host();
        let inner = node.network().try_clone().unwrap();
        server.run(move || {
            Links::open().unwrap().veth(name, "wan0", [2, 0, 0, 0, 73, last], &inner).unwrap()
        });
        run(&server, &format!("ip link set {name} up master wan"));
        for line in [
            "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.wan0.accept_dad=0",
            "ip link set wan0 up",
            &format!("ip address add 10.73.0.{last}/24 dev wan0"),
            &format!("ip address add fd73::{last}/64 dev wan0 nodad"),
            "nft add table inet site",
            "nft add chain inet site out { type nat hook postrouting priority 100 ; }",
            &format!("nft add rule inet site out oifname wan0 snat ip to 10.73.0.{last}"),
            &format!("nft add rule inet site out oifname wan0 snat ip6 to fd73::{last}"),
        ] {
            run(node, line);
        }
    }
    run(stage.cluster.segment.client(), "ip route add 10.73.0.0/24 via 10.99.0.104");
    run(stage.cluster.segment.client(), "ip route add fd73::/64 via fd99::104");
    server
}

/// A UDP socket of the client for each address of the server.
fn flows(stage: &Stage) -> [UdpSocket; 2] {
    let open = |server: &str| {
        let server: IpAddr = server.parse().unwrap();
        let any: IpAddr = if server.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = UdpSocket::bind((any, 0)).unwrap();
        socket.connect((server, PORT)).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        socket
    };
    stage.cluster.segment.client().run(move || SERVER.map(open))
}

/// Whether the server answers each flow, and sees it come from the node whose uplink address ends
/// in this number.
fn leave_by(flows: &[UdpSocket; 2], last: u8) -> bool {
    flows.iter().zip([format!("10.73.0.{last}]"), format!("fd73::{last}]")]).all(
        |(flow, sender)| {
            let mut answer = [0; 64];
            let length = flow.send(b"x").and_then(|_| flow.recv(&mut answer)).unwrap_or_default();
            String::from_utf8_lossy(&answer[..length]).contains(&sender)
        },
    )
}

/// Opens connections and flows through the first node, and moves the gateway to the second one in
/// this way.
fn moved(stage: &mut Stage, how: impl FnOnce(&mut Stage)) -> (OpenConnections, [UdpSocket; 2]) {
    let old = flows(stage);
    assert!(within(PATIENCE, || leave_by(&old, 10)), "{}", stage.logs());
    let server = SERVER.map(|address| address.parse().unwrap());
    let connections = OpenConnections::open(stage.cluster.segment.client(), server, 1).unwrap();
    how(stage);
    moved_to(stage, "edge-b");
    assert!(within(PATIENCE, || leave_by(&old, 10)), "open flows stay\n{}", stage.logs());
    (connections, old)
}

fn drain(stage: &mut Stage) {
    stage.command("edge-a", &["drain"]).unwrap();
}

#[track_caller]
fn new_flows_begin(stage: &mut Stage, limit: Duration) {
    assert!(
        within(limit, || leave_by(&flows(stage), 11)),
        "no new flow gets through\n{}",
        stage.logs()
    );
}

/// The cable is pulled, so the routes and the tracked connections of the drained node stay.
#[test]
fn flows_leave_a_gateway_without_uplink() {
    in_a_patient_lab(|| {
        let stage = &mut gateways(slow());
        let server = uplinks(stage);
        let (_connections, old) = moved(stage, drain);
        run(&server, "ip link set edge-a down");
        new_flows_begin(stage, PATIENCE);
        assert!(within(PATIENCE, || leave_by(&old, 11)), "open flows hang\n{}", stage.logs());
    });
}

/// The drained node keeps its links, so it still reports its connections.
#[test]
fn new_flows_need_no_route_at_former_gateway() {
    in_a_patient_lab(|| {
        let stage = &mut gateways(slow());
        let _server = uplinks(stage);
        let _open = moved(stage, drain);
        for subnet in ["10.73.0.0/24", "fd73::/64"] {
            run(stage.cluster.segment.node("edge-a").host(), &format!("ip route del {subnet}"));
        }
        new_flows_begin(stage, PATIENCE);
    });
}

#[test]
fn new_flows_need_no_uplink_at_stopped_gateway() {
    in_a_patient_lab(|| {
        let stage = &mut gateways(slow());
        let _server = uplinks(stage);
        let _open =
            moved(stage, |stage| assert!(stage.cluster.stop_daemon("edge-a").unwrap().success()));
        new_flows_begin(stage, PATIENCE);
        run(stage.cluster.segment.node("edge-a").host(), "ip link set wan0 down");
        new_flows_begin(stage, PATIENCE);
    });
}

/// The patience is longer than the test waits, and applies only to open connections.
#[test]
fn new_flows_wait_for_no_dead_gateway() {
    in_a_patient_lab(|| {
        let pool = format!("{POOL}  failover: {{patience: 30s}}\n");
        let stage = &mut stage(slow(), &[("pools/gateway.yaml", &pool)]);
        let _server = uplinks(stage);
        let _open = moved(stage, drain);
        stage.cluster.segment.power_off("edge-a").unwrap();
        new_flows_begin(stage, Duration::from_secs(15));
    });
}

/// ARP requests wait at each deadline of the owner. It lets them wait only if its deadlines are at
/// most 100 ms apart.
#[test]
#[ignore = "long: takes about 10 s"]
fn busy_segment_hides_no_dead_gateway() {
    in_a_patient_lab(|| {
        let stage = &mut gateways(Layout {
            heartbeat: Some(Duration::from_millis(200)),
            ..Layout::default()
        });
        let _server = uplinks(stage);
        stage.bystander.pace(Duration::from_millis(1));
        let _open = moved(stage, drain);
        // The owner must be at rest: just after a move, it has deadlines without a waiting request.
        std::thread::sleep(Duration::from_secs(2));
        stage.cluster.segment.power_off("edge-a").unwrap();
        new_flows_begin(stage, Duration::from_secs(5));
    });
}

/// The router beyond the gateway reports "packet too big" to the client. Only the drained node
/// knows the connection, and the filter of the owner drops errors about unknown ones.
#[test]
fn routed_connections_learn_a_smaller_mtu() {
    in_a_patient_lab(|| {
        let stage = &mut gateways(slow());
        let [router, _server] = &connect(&stage.cluster.segment);
        translate(stage, "snat ip to 10.99.0.105");
        // Not the MTU of the link: it would silently drop a large reply of the server, whose end of
        // the cable keeps its own.
        run(router, "ip route add fd72::2 dev office0 mtu lock 1280");
        let connect =
            || TcpStream::connect_timeout(&format!("[fd72::2]:{PORT}").parse().unwrap(), PATIENCE);
        let mut stream = stage.cluster.segment.client().run(connect).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.read_exact(&mut [0; 1]).unwrap();
        drain(stage);
        moved_to(stage, "edge-b");
        stream.write_all(&[b'x'; 1_400]).unwrap();
        assert!(stream.read_exact(&mut [0; 1_400]).is_ok(), "{}", stage.logs());
        let route = run(stage.cluster.segment.client(), "ip route get fd72::2");
        assert!(route.contains("mtu 1280"), "{route}");
    });
}
