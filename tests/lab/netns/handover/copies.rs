//! One packet of a client causes at most one copy for each node.
//!
//! The hosts are set up as kube-proxy does it: they forward, have no VIP as an address, and
//! translate the service's port. So no host claims a packet for another port.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, PORT, serve};
use rendezvip_lab::link::{Mac, mac_text};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use socket2::{Domain, Protocol, Socket, Type};

use super::connections::pool;
use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, run, within};

/// A port without a service.
const CLOSED: u16 = 9;
/// Source ports of the stray packets. They fall into buckets of all nodes.
const SOURCES: std::ops::Range<u16> = 2_000..2_016;

fn forwarding_cluster(fields: &str) -> Stage {
    let layout = Layout {
        heartbeat: Some(Duration::from_millis(500)),
        directory: true,
        ..Layout::default()
    };
    let mut stage =
        Stage::new(&NODES, layout, &[("pools/web.yaml", &pool("none", fields))]).unwrap();
    stage.client.pause(true);
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        let node = stage.cluster.segment.node(name);
        let host = node.host();
        serve(host, initial).unwrap();
        run(host, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1");
        run(host, "nft add table inet proxy");
        run(host, "nft add chain inet proxy services { type nat hook prerouting priority -100 ; }");
        run(
            host,
            &format!(
                "nft add rule inet proxy services tcp dport {PORT} dnat ip to {}",
                node.seat().v4()
            ),
        );
        run(
            host,
            &format!(
                "nft add rule inet proxy services tcp dport {PORT} dnat ip6 to {}",
                node.seat().v6()
            ),
        );
        run(
            host,
            "nft add chain inet proxy arrivals { type filter hook prerouting priority -500 ; }",
        );
    }
    stage.start_all().unwrap();
    wait_for_owner(&mut stage, "edge-a");
    stage
}

pub(super) fn wait_for_owner(stage: &mut Stage, name: &str) {
    let mac = stage.mac(name);
    let has_both = |owners: &BTreeMap<IpAddr, Mac>| {
        owners.len() == 2 && owners.values().all(|owner| *owner == mac)
    };
    assert!(stage.bystander.wait(PATIENCE, has_both).is_some(), "{}", stage.logs());
}

/// Leaves the first two nodes with open connections, and the third with the VIPs.
fn drain_two_owners(stage: &mut Stage) -> [OpenConnections; 2] {
    [("edge-a", "edge-b"), ("edge-b", "edge-c")].map(|(owner, successor)| {
        send_to(stage, owner);
        let connections =
            OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 16).unwrap();
        stage.command(owner, &["drain"]).unwrap();
        wait_for_owner(stage, successor);
        connections
    })
}

/// Makes the client send its packets for the VIPs to this node.
pub(super) fn send_to(stage: &Stage, name: &str) {
    let mac = mac_text(stage.mac(name));
    for vip in stage.vips() {
        run(
            stage.cluster.segment.client(),
            &format!("ip neighbour replace {vip} lladdr {mac} dev eth0"),
        );
    }
}

fn send_resets(vip: IpAddr, ttl: u32) {
    let to = SocketAddr::new(vip, 0);
    let socket = Socket::new(Domain::for_address(to), Type::RAW, Some(Protocol::TCP)).unwrap();
    if vip.is_ipv4() { socket.set_ttl_v4(ttl) } else { socket.set_unicast_hops_v6(ttl) }.unwrap();
    for source in SOURCES {
        let reset =
            [&source.to_be_bytes()[..], &CLOSED.to_be_bytes(), &[0; 8], &[0x50, 0x04], &[0; 6]]
                .concat();
        socket.send_to(&reset, &to.into()).unwrap();
    }
}

/// Sends a late reset from each source port to each VIP. Returns how many packets arrive at each
/// node.
fn count_arrivals(stage: &Stage, ttl: u32) -> [usize; 3] {
    let hosts = NODES.map(|name| stage.cluster.segment.node(name).host());
    for host in hosts {
        run(host, "nft flush chain inet proxy arrivals");
        run(host, &format!("nft add rule inet proxy arrivals tcp dport {CLOSED} counter"));
        // Ends a loop early, which would otherwise stall the machine.
        run(host, &format!("nft add rule inet proxy arrivals tcp dport {CLOSED} ip ttl < 56 drop"));
        run(
            host,
            &format!("nft add rule inet proxy arrivals tcp dport {CLOSED} ip6 hoplimit < 56 drop"),
        );
    }
    for vip in stage.vips() {
        stage.cluster.segment.client().run(move || send_resets(vip, ttl));
    }
    // A host that routes a packet back has to resolve the VIP first.
    std::thread::sleep(Duration::from_millis(300));
    hosts.map(|host| {
        let listed = run(host, "nft list chain inet proxy arrivals");
        listed.split_once("packets ").unwrap().1.split(' ').next().unwrap().parse().unwrap()
    })
}

/// Checks that every node gets packets that the client sends to `receiver`, and none gets more than
/// the client sent.
#[track_caller]
fn assert_single_copies(stage: &mut Stage, receiver: &str, ttl: u32) {
    send_to(stage, receiver);
    let sent = 2 * SOURCES.len();
    let mut arrivals = [0; 3];
    // The nodes need a moment to learn of each other's connections.
    let holds = within(PATIENCE, || {
        arrivals = count_arrivals(stage, ttl);
        arrivals.iter().all(|count| (1..=sent).contains(count))
    });
    assert!(holds, "{sent} packets to {receiver} caused {arrivals:?} arrivals\n{}", stage.logs());
}

#[test]
fn former_owners_get_one_copy_each() {
    in_a_patient_lab(|| {
        let stage = &mut forwarding_cluster("");
        let connections = drain_two_owners(stage);
        assert_single_copies(stage, "edge-c", 64);
        // These copies have the TTL of a new packet.
        assert_single_copies(stage, "edge-c", 65);
        assert!(
            within(PATIENCE, || connections.iter().all(|open| open.report().all_go_on())),
            "{}",
            stage.logs()
        );
        // The client has missed the announcements.
        assert_single_copies(stage, "edge-a", 64);
    });
}

#[test]
fn spread_servers_get_one_copy_each() {
    in_a_patient_lab(|| {
        let stage = &mut forwarding_cluster("  spread: flows\n");
        assert_single_copies(stage, "edge-a", 64);
        let _connections = drain_two_owners(stage);
        assert_single_copies(stage, "edge-c", 64);
        assert_single_copies(stage, "edge-c", 65);
    });
}

/// The nodes route the VIPs to their default gateway, as they do with VIPs outside their subnets.
/// The client's host is that gateway.
#[test]
fn default_gateway_returns_no_copy() {
    in_a_patient_lab(|| {
        let stage = &mut forwarding_cluster("  spread: flows\n");
        let router = stage.cluster.segment.client();
        run(
            router,
            "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.accept_local=1 net.ipv6.conf.all.forwarding=1",
        );
        for (vip, gateway) in [("10.99.0.104", "10.99.0.60"), ("fd99::100", "fd99::60")] {
            run(router, &format!("ip address add {gateway} dev eth0 nodad"));
            for host in NODES.map(|name| stage.cluster.segment.node(name).host()) {
                run(host, &format!("ip route replace default via {gateway}"));
                run(host, &format!("ip route add {vip} via {gateway}"));
            }
        }
        assert_single_copies(stage, "edge-a", 64);
    });
}
