//! The nodes' own checks of the forwarding: their notes, their memory, the options of `doctor`, and
//! faults that must raise no alarm.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rendezvip_lab::connections::{PORT, serve};
use rendezvip_lab::namespace::Host;
use rendezvip_stage::stage::Stage;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::forwarding::findings::{Family, Findings, PathState};
use rendezvip_wire::tcp_probe::TcpProbe;
use socket2::{Domain, Protocol, Socket, Type};

use super::connections::{go_on, moved_to, open, pool};
use super::leftovers::{self, assert_all_work, open_sessions};
use crate::hosts::drift::slow;
use crate::support::stages::{NODES, PATIENCE, run, settle, stage, within};
use crate::{in_an_idle_lab, needs};

fn cluster() -> Option<Stage> {
    cluster_with("")
}

/// `more` has further lines of the pool's spec.
fn cluster_with(more: &str) -> Option<Stage> {
    needs::program("nftables", "nft")?;
    let stage = stage(slow(), &[("pools/web.yaml", &pool("interface", more))]);
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        serve(host(&stage, name), initial).unwrap();
    }
    Some(stage)
}

fn host<'a>(stage: &'a Stage, name: &str) -> &'a Host {
    stage.cluster.segment.node(name).host()
}

fn load(stage: &Stage, place: &Host, ruleset: &str) {
    let file = stage.cluster.segment.node("edge-a").disk().join("rules.nft");
    std::fs::write(&file, ruleset).unwrap();
    run(place, &format!("nft -f {}", file.display()));
}

/// Lets the switch drop those TCP packets from edge-b to the VIPs that match `condition`.
fn filter_port(stage: &Stage, condition: &str) {
    let port = stage.cluster.segment.node("edge-b").port();
    let ruleset = format!(
        "table netdev port {{\n chain port {{\n type filter hook ingress device {port} priority 0\n\
         ip daddr 10.99.0.104 meta l4proto tcp {condition} drop\n\
         ip6 daddr fd99::100 meta l4proto tcp {condition} drop\n }}\n}}\n"
    );
    load(stage, stage.cluster.segment.switch(), &ruleset);
}

fn open_port(stage: &Stage) {
    run(stage.cluster.segment.switch(), "nft delete table netdev port");
}

/// Gives edge-b an output firewall that passes forwarded TCP packets only to this port.
fn allow_only(stage: &Stage, port: u16) {
    let firewall = format!(
        "table inet wall {{\n chain out {{\n type filter hook output priority 0\n\
         ct state untracked tcp dport != {port} counter drop\n }}\n}}\n"
    );
    load(stage, host(stage, "edge-b"), &firewall);
}

fn doctor(stage: &Stage, options: &[&str]) -> String {
    let arguments = [&["doctor", "--for", "100ms"], options].concat();
    String::from_utf8(stage.cluster.ask("edge-b", &arguments).unwrap().stdout).unwrap()
}

#[track_caller]
fn doctor_says(stage: &Stage, options: &[&str], text: &str) {
    assert!(within(PATIENCE, || doctor(stage, options).contains(text)), "{}", doctor(stage, &[]));
}

/// The findings of edge-b, which is the second choice for the VIPs.
fn findings(stage: &Stage) -> Option<Findings> {
    stage.cluster.status("edge-b").ok()?.members.get(1)?.forwarding.clone()
}

#[track_caller]
fn await_paths(stage: &mut Stage, state: Option<&PathState>) {
    let to = "edge-a".parse().unwrap();
    let is_right = |seen: Findings| Family::ALL.iter().all(|it| seen.path(&to, *it) == state);
    let has_state = within(PATIENCE, || findings(stage).is_some_and(is_right));
    assert!(has_state, "{:?}\n{}", findings(stage), stage.logs());
}

/// The firewall allows the service's port, so real copies pass although the probe does not.
#[test]
fn probe_names_obstacles_and_resets_nothing() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster() else { return };
        doctor_says(stage, &[], "no obstacle is known");
        run(host(stage, "edge-b"), "ip route add 255.0.0.0/8 via 10.99.0.10 table 7");
        run(host(stage, "edge-b"), "ip rule add priority 100 lookup 7");
        doctor_says(
            stage,
            &[],
            "open IPv4 connections may end when a VIP moves here from a peer: a routing rule",
        );
        run(host(stage, "edge-b"), "ip rule del priority 100");
        doctor_says(stage, &[], "no obstacle is known");

        allow_only(stage, PORT);
        doctor_says(
            stage,
            &[],
            "and IPv6 connections may end when a VIP moves here from a peer: the output firewall",
        );
        let connections = open(stage);
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        await_paths(stage, Some(&PathState::Works));
        go_on(stage, "drain", &[&connections]);
    });
}

/// In a new table the counters would start again, and the owner would take that for a loss.
#[test]
fn drained_server_keeps_its_counters() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster_with("  spread: flows\n") else { return };
        let _connections = open(stage);
        let handles = |stage: &Stage| {
            let ruleset = run(host(stage, "edge-c"), "nft --handle list ruleset ip");
            let tables =
                ruleset.lines().filter(|line| line.starts_with("table ip rendezvip-connections"));
            tables.map(str::to_owned).collect::<Vec<_>>()
        };
        let forwards = |stage: &Stage| {
            run(host(stage, "edge-c"), "nft list ruleset ip").contains("set not-here")
        };
        assert!(within(PATIENCE, || !handles(stage).is_empty() && !forwards(stage)));
        let before = handles(stage);
        stage.command("edge-c", &["drain"]).unwrap();
        assert!(within(PATIENCE, || forwards(stage)));
        assert_eq!(handles(stage), before);
    });
}

#[test]
fn blocked_path_is_remembered_until_cleared() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster() else { return };
        filter_port(stage, "");
        let _connections = open(stage);
        stage.command("edge-a", &["drain"]).unwrap();
        await_paths(stage, Some(&PathState::Blocked));
        stage.command("edge-a", &["resume"]).unwrap();
        assert!(stage.cluster.stop_daemon("edge-b").unwrap().success());
        open_port(stage);
        stage.cluster.start("edge-b").unwrap();
        await_paths(stage, Some(&PathState::Blocked));
        settle(stage);
        doctor_says(stage, &[], "port filter");

        doctor(stage, &["--retry-forwarding"]);
        await_paths(stage, None);
        let connections = open(stage);
        stage.command("edge-a", &["drain"]).unwrap();
        await_paths(stage, Some(&PathState::Works));
        go_on(stage, "drain", &[&connections]);
    });
}

#[test]
#[ignore = "long: each test of the doctor takes seconds"]
fn only_explicit_option_finds_a_filter_at_rest() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster() else { return };
        filter_port(stage, "counter");
        doctor_says(stage, &[], "no obstacle is known");
        let dropped = run(stage.cluster.segment.switch(), "nft list table netdev port");
        assert_eq!(dropped.matches("packets 0 ").count(), 2, "{dropped}");
        for state in [PathState::Doubtful, PathState::Works] {
            if state == PathState::Works {
                open_port(stage);
            }
            for source in ["10.99.0.77", "fd99::77"] {
                doctor(stage, &["--forward-from", source]);
            }
            await_paths(stage, Some(&state));
        }
        for name in NODES {
            let is_clean = || {
                let tables = run(host(stage, name), "nft list tables");
                !tables.replace("rendezvip-live", "").contains("rendezvip-")
            };
            assert!(within(PATIENCE, is_clean), "{name}");
        }
    });
}

/// The clients retransmit because their replies get lost, and the stopped daemon cannot say that
/// their packets arrive.
#[test]
fn retransmissions_blame_no_stopped_holder() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster() else { return };
        let mut healthy = open_sessions(stage, "edge-a", 2_000..2_005);
        let _unlucky = open(stage);
        assert!(stage.cluster.stop_daemon("edge-a").unwrap().success());
        moved_to(stage, "edge-b");
        let deafness = format!(
            "table inet deaf {{\n chain in {{\n type filter hook input priority 0\n\
             tcp sport {PORT} drop\n }}\n}}\n"
        );
        load(stage, stage.cluster.segment.client(), &deafness);
        let has_verdict = || findings(stage).is_some_and(|seen| seen.has_trouble());
        assert!(!within(Duration::from_secs(4), has_verdict), "{:?}", findings(stage));
        assert_all_work(stage, &mut healthy, 2);
    });
}

/// Sends acknowledgements to a port of the IPv4 VIP that has no service, for three seconds.
fn send_stray_packets(stage: &Stage) {
    const HEADERS: usize = 14 + 20;
    stage.cluster.segment.client().run(|| {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::TCP)).unwrap();
        let source = IpAddr::from([10, 99, 0, 240]);
        let destination = IpAddr::from([10, 99, 0, 104]);
        for source_port in 5_000..5_030 {
            let packet = TcpProbe { source, source_port, destination, port: 81 };
            let frame = packet.frame(MacAddr::ZERO, MacAddr::ZERO).unwrap();
            socket.send_to(&frame[HEADERS..], &SocketAddr::new(destination, 0).into()).unwrap();
            std::thread::sleep(Duration::from_millis(100));
        }
    });
}

#[test]
fn stray_packets_block_no_path() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster() else { return };
        stage.client.pause(true);
        allow_only(stage, leftovers::PORT);
        let mut idle = open_sessions(stage, "edge-a", 2_000..2_005);
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        send_stray_packets(stage);
        let firewall = run(host(stage, "edge-b"), "nft list table inet wall");
        assert!(!firewall.contains("packets 0 "), "{firewall}");
        assert_all_work(stage, &mut idle, 2);
    });
}

#[test]
#[ignore = "long: outlasts several verdicts"]
fn loss_and_pause_raise_no_alarm() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster() else { return };
        filter_port(stage, "numgen random mod 10 < 3");
        let connections = open(stage);
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        std::thread::sleep(Duration::from_secs(4));
        open_port(stage);
        stage.cluster.segment.pause("edge-a", Duration::from_secs(2)).unwrap();
        std::thread::sleep(Duration::from_secs(4));
        await_paths(stage, Some(&PathState::Works));
        assert_eq!(connections.report().broken, 0, "{}", stage.logs());
    });
}
