//! The VIP as the sender: new connections of its owner leave from it, and nobody else's.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::namespace::Host;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::condition::Truth;

use crate::handover::connections::moved_to;
use crate::hosts::drift::{ready, slow};
use crate::segment::routed_clients::{behind, plug};
use crate::support::stages::{NODES, PATIENCE, run, stage, within};
use crate::{in_a_patient_lab, in_an_idle_lab};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: mail}\nspec:\n  activeActive: true\n  addresses: [10.99.0.104, \
                    \"fd99::104\"]\n  together: true\n  prefer: [edge-a, edge-b]\n  failback: manual\n  source: {to: any}\n";
/// Connections of each family.
const COUNT: usize = 10;

/// The routing table of the daemon.
const TABLE: &str = "784700118";

const SERVER: [&str; 2] = ["10.72.0.2", "fd72::2"];
const VIPS: [&str; 2] = ["10.99.0.104", "fd99::104"];

/// A server behind a router, to which all nodes have a route.
fn server(stage: &Stage) -> [Host; 2] {
    let segment = &stage.cluster.segment;
    let router = Host::new("router").unwrap();
    plug(segment, &router, "lan0", 60);
    for address in ["10.99.0.60/16", "10.99.0.61/16", "fd99::60/64 nodad", "fd99::61/64 nodad"] {
        run(&router, &format!("ip address add {address} dev lan0"));
    }
    let server = behind(&router, "server", "office0", 72);
    serve(&server, b's').unwrap();
    // Answers a datagram with the address that it came from.
    let echo = server.run(|| UdpSocket::bind("[::]:7002")).unwrap();
    std::thread::spawn(move || {
        let mut word = [0; 8];
        while let Ok((_, from)) = echo.recv_from(&mut word) {
            let _ = echo.send_to(from.ip().to_canonical().to_string().as_bytes(), from);
        }
    });
    for name in NODES {
        run(segment.node(name).host(), "ip route add 10.72.0.0/24 via 10.99.0.60");
        run(segment.node(name).host(), "ip route add fd72::/64 via fd99::60");
    }
    [router, server]
}

fn unspecified(to: IpAddr) -> IpAddr {
    if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// The address from which the host connects there. No packet leaves.
fn source(stage: &Stage, name: &str, to: &str, bound: Option<&str>) -> String {
    let to: IpAddr = to.parse().unwrap();
    let bound = bound.map_or_else(|| unspecified(to), |address| address.parse().unwrap());
    let connect = move || {
        let socket = UdpSocket::bind(SocketAddr::new(bound, 0)).unwrap();
        socket.connect(SocketAddr::new(to, 9)).unwrap();
        socket.local_addr().unwrap().ip().to_string()
    };
    stage.cluster.segment.node(name).host().run(connect)
}

/// The address from which a datagram of an unconnected socket reached the server.
fn seen(stage: &Stage, name: &str, to: &str) -> Option<String> {
    let to = SocketAddr::new(to.parse().unwrap(), 7002);
    let ask = move || {
        let socket = UdpSocket::bind(SocketAddr::new(unspecified(to.ip()), 0)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        socket.send_to(b"who?", to).ok()?;
        let mut answer = [0; 64];
        let length = socket.recv(&mut answer).ok()?;
        Some(String::from_utf8_lossy(&answer[..length]).into_owned())
    };
    stage.cluster.segment.node(name).host().run(ask)
}

#[track_caller]
fn sends(stage: &mut Stage, name: &str, from: [&str; 2]) {
    let of = |stage: &Stage| SERVER.map(|to| source(stage, name, to, None));
    assert!(within(PATIENCE, || of(stage) == from), "{name}: {:?}\n{}", of(stage), stage.logs());
    for (to, from) in SERVER.into_iter().zip(from) {
        // The first datagram may get lost while neighbours look for each other.
        let mut answer = None;
        let is_seen = within(PATIENCE, || {
            answer = seen(stage, name, to);
            answer.is_some()
        });
        assert!(is_seen && answer.as_deref() == Some(from), "{name}: {answer:?}\n{}", stage.logs());
    }
}

/// Connections from the VIP to a server go on when it moves, and new ones leave from it at its new
/// owner. Programs that bind an address, the nodes among themselves and the main routing table
/// notice nothing.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
#[expect(clippy::too_many_lines, reason = "one story, in order")]
fn new_connections_leave_from_the_vip() {
    in_a_patient_lab(|| {
        let stage = &mut stage(Layout::default(), &[("pools/mail.yaml", POOL)]);
        let _hosts = server(stage);
        let own = |stage: &Stage, name: &str| {
            let seat = stage.cluster.segment.node(name).seat();
            [seat.v4().to_string(), seat.v6().to_string()]
        };
        let [a, b, _] = NODES.map(|name| own(stage, name));
        let words =
            |own: &'_ [String; 2]| own.each_ref().map(|address| address.clone().leak() as &str);
        sends(stage, "edge-a", VIPS);
        sends(stage, "edge-b", words(&b));
        for (to, own) in SERVER.into_iter().zip(&a) {
            assert_eq!(source(stage, "edge-a", to, Some(own)), *own, "a program has bound it");
        }
        assert_eq!(
            source(stage, "edge-a", &b[0], None),
            a[0],
            "heartbeats leave from the node's own address"
        );

        let open = |stage: &Stage, name: &str| {
            let server = SERVER.map(|address| address.parse().unwrap());
            OpenConnections::open(stage.cluster.segment.node(name).host(), server, COUNT).unwrap()
        };
        let first = open(stage, "edge-a");
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        sends(stage, "edge-a", words(&a));
        sends(stage, "edge-b", VIPS);
        let why = || stage.command("edge-b", &["why", VIPS[0]]).unwrap();
        let explains =
            || why().contains("new connections of edge-b itself to any network leave from it");
        assert!(within(PATIENCE, explains), "{}", why());
        let second = open(stage, "edge-b");
        std::thread::sleep(Duration::from_secs(4));
        for (what, connections) in [("before", &first), ("after", &second)] {
            let report = connections.report();
            println!("{what}: {report:?}");
            assert!(report.all_go_on(), "{what}: {report:?}\n{}", stage.logs());
        }

        // The next hop changes.
        let on_b =
            |stage: &Stage, line: &str| run(stage.cluster.segment.node("edge-b").host(), line);
        let table = |stage: &Stage| {
            ["-4", "-6"].map(|family| on_b(stage, &format!("ip {family} route show table {TABLE}")))
        };
        on_b(stage, "ip route replace 10.72.0.0/24 via 10.99.0.61");
        on_b(stage, "ip route replace fd72::/64 via fd99::61");
        let follows =
            |[v4, v6]: [String; 2]| v4.contains("via 10.99.0.61") && v6.contains("via fd99::61");
        assert!(within(PATIENCE, || follows(table(stage))), "{:?}", table(stage));
        sends(stage, "edge-b", VIPS);

        // Another program removes our rules and routes, as systemd-networkd does when it starts.
        for family in ["-4", "-6"] {
            on_b(stage, &format!("ip {family} route flush table {TABLE}"));
            on_b(stage, &format!("ip {family} rule del lookup {TABLE}"));
        }
        sends(stage, "edge-b", VIPS);
        // The former owner still has the VIP for its connections, and could not answer it.
        let reaches = || {
            let _ = seen(stage, "edge-b", &a[1]);
            source(stage, "edge-b", &a[1], None) == b[1]
        };
        assert!(within(PATIENCE, reaches), "{:?}", table(stage));

        // A host that hangs opens no connection from the VIP once its lease is over.
        let process =
            nix::unistd::Pid::from_raw(stage.cluster.process("edge-b").unwrap().cast_signed());
        nix::sys::signal::kill(process, nix::sys::signal::Signal::SIGSTOP).unwrap();
        moved_to(stage, "edge-c");
        let connects = |stage: &Stage, name: &str| {
            let connect = || {
                TcpStream::connect_timeout(
                    &"10.72.0.2:7001".parse().unwrap(),
                    Duration::from_secs(1),
                )
                .is_ok()
            };
            stage.cluster.segment.node(name).host().run(connect)
        };
        assert_eq!(
            ["edge-b", "edge-c"].map(|name| connects(stage, name)),
            [false, true],
            "{}",
            stage.logs()
        );

        // Without its daemon, the host sends from its own address.
        stage.cluster.kill_daemon("edge-b").unwrap();
        sends(stage, "edge-b", words(&b));
        sends(stage, "edge-c", VIPS);
        let is_clean = |stage: &Stage| !on_b(stage, "ip rule").contains(TABLE);
        assert!(within(PATIENCE, || is_clean(stage)), "{}", on_b(stage, "ip rule"));
        // If the cleanup helper dies as well, the next start removes what is left.
        on_b(
            stage,
            &format!(
                "ip route add 10.72.0.0/24 via 10.99.0.61 src 10.99.0.11 table {TABLE} protocol 118"
            ),
        );
        on_b(
            stage,
            &format!(
                "ip rule add from 0.0.0.0/32 iif lo lookup {TABLE} protocol 118 priority 32765"
            ),
        );
        stage.cluster.start("edge-b").unwrap();
        assert!(within(PATIENCE, || is_clean(stage)), "{}", on_b(stage, "ip rule"));
    });
}

/// Hosts behind a second card have no route back to the VIP.
#[test]
fn other_cards_keep_their_own_address() {
    in_an_idle_lab(|| {
        let stage = &mut stage(slow(), &[("pools/mail.yaml", POOL)]);
        let _storage = behind(stage.cluster.segment.node("edge-a").host(), "storage", "san0", 74);
        // The daemon copies these later routes together with those of the card.
        let _hosts = server(stage);
        sends(stage, "edge-a", VIPS);
        let sources = ["10.74.0.2", "fd74::2"].map(|to| source(stage, "edge-a", to, None));
        assert_eq!(sources, ["10.74.0.1", "fd74::1"]);
    });
}

/// The first rule is an exception that an operator wants. The second is that of wg-quick.
#[test]
#[ignore = "long: takes about 15 s"]
fn overruled_source_is_not_ready() {
    in_an_idle_lab(|| {
        let stage = &mut stage(slow(), &[("pools/mail.yaml", POOL)]);
        let _hosts = server(stage);
        sends(stage, "edge-a", VIPS);
        let on_a =
            |stage: &Stage, line: &str| run(stage.cluster.segment.node("edge-a").host(), line);
        on_a(stage, "ip -4 rule add to 10.72.0.0/24 lookup main");
        on_a(stage, "ip -6 rule add lookup main suppress_prefixlength 0");
        let message = ready(stage, Truth::False, "HostDrift");
        assert!(
            message.contains("source-routes: connections to fd72::/64 do not leave from fd99::104"),
            "{message}"
        );
        on_a(stage, "ip -6 rule del lookup main suppress_prefixlength 0");
        ready(stage, Truth::True, "");
    });
}
