//! The standby of a pair of routers, with the settings that such hosts often have.

use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::namespace::Host;
use rendezvip_stage::cluster::Cluster;
use rendezvip_stage::routers::{self, SERVER, shell};

use crate::hosts::drift::slow;
use crate::support::routers::{PAIR, assert_echo, assert_owner, connect, start_pair};
use crate::support::stages::{PATIENCE, run, within};
use crate::{in_a_patient_lab, needs};

/// Starts the recipe's routers after these commands on both. Returns them with their provider.
fn routers_after(commands: &str) -> Option<(Cluster, Host)> {
    let radvd = needs::program("radvd", "radvd")?;
    needs::program("nftables", "nft")?;
    let mut cluster = Cluster::new(&PAIR, slow()).unwrap();
    let provider = routers::connect(&cluster, &radvd, |text| text).unwrap();
    serve(&provider, b's').unwrap();
    for name in PAIR {
        shell(cluster.segment.node(name).host(), commands).unwrap();
    }
    // Without the check, the tests need not wait for it.
    let mut pool = String::new();
    for line in routers::read("pools/router.yaml").unwrap().split_inclusive('\n') {
        if !line.contains("health:") && !line.contains("ifAllFail:") {
            pool += line;
        }
    }
    start_pair(&mut cluster, &(pool + "  failback: {after: 1s}\n"));
    Some((cluster, provider))
}

/// The rules, routes and neighbours that keep open connections on the uplink.
fn leftovers(cluster: &Cluster, name: &str) -> String {
    let list = "{ ip rule; ip -6 rule; ip route show table all; ip neighbour; } |
        grep -E '^3276[34]:|784700119|PERMANENT proto 119' || true";
    shell(cluster.segment.node(name).host(), list).unwrap()
}

#[test]
fn public_vips_expose_no_listener() {
    in_a_patient_lab(|| {
        let Some((cluster, provider)) = routers_after("true") else { return };
        let router = cluster.segment.node("edge-a").host();
        let _ssh = router.run(|| TcpListener::bind("[::]:22")).unwrap();
        let reaches = |host: &Host, address: &str| {
            let address = address.parse().unwrap();
            host.run(move || TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok())
        };
        SERVER.map(|server| connect(&cluster, server)).iter().for_each(assert_echo);
        assert!(within(PATIENCE, || reaches(cluster.segment.client(), "10.99.0.1:22")));
        for address in ["203.0.113.2:22", "[2001:db8:1::2]:22"] {
            assert!(!reaches(&provider, address), "{address}");
        }
    });
}

#[test]
fn default_route_through_vip_breaks_nothing() {
    in_a_patient_lab(|| {
        let routes = "ip route add default via 10.99.0.1 metric 40000
            ip route add default via fe80::1 dev eth0 metric 40000";
        let Some((mut cluster, _provider)) = routers_after(routes) else { return };
        let mut open = Vec::new();
        for (command, owner, standby) in
            [("drain", "edge-b", "edge-a"), ("resume", "edge-a", "edge-b")]
        {
            open.extend(SERVER.map(|server| connect(&cluster, server)));
            cluster.tell("edge-a", &[command]).unwrap();
            assert_owner(&cluster, owner);
            open.iter().for_each(assert_echo);
            let host = cluster.segment.node(standby).host();
            assert!(within(PATIENCE, || OpenConnections::open(host, SERVER, 1).is_ok()));
            assert!(within(PATIENCE, || leftovers(&cluster, owner).is_empty()));
        }
        assert_ne!(leftovers(&cluster, "edge-b"), "");
        cluster.kill_daemon("edge-b").unwrap();
        assert!(within(PATIENCE, || leftovers(&cluster, "edge-b").is_empty()));
    });
}

#[test]
fn harmful_settings_are_named() {
    in_a_patient_lab(|| {
        let settings = "ip link set wan0 address 02:00:00:00:73:99
            ip route add default via 10.99.0.1";
        let Some((cluster, _provider)) = routers_after(settings) else { return };
        let owner = cluster.segment.node("edge-a").host();
        let assert_logged = |text: &str| {
            let log = || std::fs::read_to_string(cluster.log("edge-a")).unwrap();
            assert!(within(PATIENCE, || log().contains(text)), "{text}:\n{}", log());
        };
        assert_logged("edge-b also has the MAC address of the uplink wan0");
        assert_logged("the default route through the VIP 10.99.0.1 hides the uplink");

        run(owner, "sysctl -qw net.ipv4.ip_nonlocal_bind=1");
        let _name_server = owner.run(|| UdpSocket::bind("10.99.0.1:53")).unwrap();
        cluster.tell("edge-a", &["drain"]).unwrap();
        assert_logged("a name server has bound a VIP");
    });
}
