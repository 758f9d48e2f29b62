//! The number of ARP frames that a daemon sends in a second. Switches with ARP inspection disable a
//! port above 15.

use std::net::Ipv4Addr;
use std::time::Duration;

use rendezvip_announce::frames::question;
use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_lease::Forming;
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp::{Operation, Repr};
use rendezvip_wire::frame::Body;

use crate::lan::{GATEWAY, Lan, MORE, generation_where, mac};
use crate::sweep::sample;

const DEFAULT_RATE: u32 = 10_000;
const CLIENTS: u8 = 20;
const FIRST_NODE: &str = "prefer: [edge-a, edge-b], failback: manual";

/// A cluster at rest whose hosts have two cards and a gateway. Two nodes break their tie with git.
fn cluster(nodes: usize, vips: usize, rate: u32, fields: &str) -> Lan {
    cluster_with_heartbeats_on(99, nodes, vips, rate, fields)
}

/// The VIPs are in subnet 99, and the second cards in 98.
fn cluster_with_heartbeats_on(
    subnet: u8,
    nodes: usize,
    vips: usize,
    rate: u32,
    fields: &str,
) -> Lan {
    let addresses: Vec<String> = (1..=vips).map(|host| format!("10.99.1.{host}")).collect();
    let pool = format!(
        "kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: {addresses:?}, {fields}}}\n"
    );
    let spec = if nodes == 2 { "{name: lab}\nspec: {tieBreaker: git}" } else { "{name: lab}" };
    let generation = generation_where(1, &MORE[..nodes], &pool, |text| {
        text.replace("{name: lab}", spec)
            .replace("address: \"10.99.", &format!("address: \"10.{subnet}."))
    });
    let mut lan = Lan::new_among(nodes).announcing(rate);
    lan.frames = Some(Vec::new());
    lan.passes_frames = true;
    lan.add_gateway();
    for node in 0..nodes {
        let cards = [
            ("eth0", card(node, 99, 10 + node as u8)),
            ("eth1", card(50 + node, 98, 10 + node as u8)),
        ];
        lan.step(
            node,
            Event::Interfaces(cards.map(|(name, card)| (name.parse().unwrap(), card)).into()),
        );
        lan.step(node, Event::MayForm(generation.names(), Forming::All));
    }
    lan.load(&generation);
    lan.run(Duration::from_secs(25));
    assert_eq!(lan.served(), vips);
    lan
}

fn card(number: usize, subnet: u8, host: u8) -> LocalInterface {
    LocalInterface {
        own: vec![[10, subnet, 0, host].into()],
        subnets: [format!("10.{subnet}.0.0/16").parse().unwrap()].into(),
        ..LocalInterface::with_mac(mac(number))
    }
}

/// Each client asks the first node for each of its VIPs.
fn add_clients(lan: &mut Lan) {
    let vips: Vec<Vip> = lan.held[0].iter().copied().collect();
    for host in 100..100 + CLIENTS {
        for vip in &vips {
            let bytes = question(*vip, &card(host.into(), 99, host)).unwrap().to_bytes();
            lan.step(0, Event::Frame { interface: "eth0".parse().unwrap(), bytes });
        }
    }
    lan.run(Duration::from_secs(5));
}

/// The highest number of ARP frames within one second, among those that `counts` selects by sender
/// and content. Replies to requests do not count, as the hosts that ask determine their number.
fn busiest_second(lan: &Lan, counts: impl Fn(usize, &Repr) -> bool) -> usize {
    let mut times = Vec::new();
    for (at, node, frame) in lan.frames.iter().flatten() {
        let Body::Arp(arp) = &frame.body else { continue };
        let is_reply = arp.operation == Operation::Reply && !arp.is_gratuitous();
        if !is_reply && counts(*node, arp) {
            times.push(*at);
        }
    }
    let from = |first: usize| {
        times[first..].partition_point(|at| *at < times[first] + Duration::from_secs(1))
    };
    (0..times.len()).map(from).max().unwrap_or(0)
}

fn busiest_port(lan: &Lan) -> usize {
    (0..lan.held.len())
        .map(|node| busiest_second(lan, |sender, _| sender == node))
        .max()
        .unwrap_or(0)
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Death,
    Drain,
    Freeze(u64),
}

const FAULTS: [Fault; 4] = [Fault::Death, Fault::Drain, Fault::Freeze(700), Fault::Freeze(5_000)];

/// The first node has clients and a fault. Afterwards, its successor has asked every client.
fn fail_over(lan: &mut Lan, fault: Fault) {
    add_clients(lan);
    match fault {
        Fault::Death => lan.kill(0),
        Fault::Drain => lan.step(0, Event::Drain),
        Fault::Freeze(millis) => lan.freeze(0, Duration::from_millis(millis)),
    }
    lan.run(Duration::from_secs(40));
    if !matches!(fault, Fault::Freeze(_)) {
        assert!(
            (100..100 + CLIENTS).all(|host| lan.asked.contains(&(1, [10, 99, 0, host].into()))),
            "{fault:?}"
        );
    }
}

/// The count includes the first start.
#[test]
#[ignore = "long: repeats its story many times"]
fn three_vips_pass_arp_inspection() {
    for (nodes, vips, more) in
        [(3, 1, ""), (3, 2, ""), (3, 3, ""), (2, 3, ""), (3, 3, ", virtualMac: auto")]
    {
        for fault in FAULTS {
            let mut lan = cluster(nodes, vips, DEFAULT_RATE, &format!("{FIRST_NODE}{more}"));
            fail_over(&mut lan, fault);
            let frames = busiest_port(&lan);
            assert!(
                frames <= 14,
                "{frames} frames with {nodes} nodes and {vips} VIPs{more}: {fault:?}"
            );
        }
    }
}

#[test]
#[ignore = "long: repeats its story many times"]
fn failover_respects_a_lowered_rate() {
    for (nodes, vips) in [(3, 1), (2, 1), (3, 12), (2, 12)] {
        for fault in FAULTS {
            let mut lan = cluster(nodes, vips, 10, FIRST_NODE);
            fail_over(&mut lan, fault);
            let frames = busiest_port(&lan);
            assert!(frames <= 10, "{frames} frames with {nodes} nodes and {vips} VIPs: {fault:?}");
        }
    }
}

/// Each request draws a reply from the router's port, and several successors ask at the same time.
#[test]
#[ignore = "long: needs much simulated time"]
fn lowered_rate_protects_the_router() {
    let mut lan = cluster(6, 20, 10, "prefer: [edge-a], neighbours: {verify: false}");
    lan.frames = Some(Vec::new());
    lan.step(0, Event::Drain);
    lan.run(Duration::from_secs(30));
    let requests = busiest_second(&lan, |_, arp| arp.target_ip == Ipv4Addr::from(GATEWAY));
    assert!((1..=10).contains(&requests), "{requests} requests");
}

/// The standby asks for one VIP each second, because heartbeats use the other card.
#[test]
fn watched_port_passes_arp_inspection() {
    for fault in sample(FAULTS) {
        let mut lan = cluster_with_heartbeats_on(98, 2, 3, DEFAULT_RATE, FIRST_NODE);
        lan.frames = Some(Vec::new());
        rest(&mut lan, 20);
        assert!(busiest_port(&lan) <= 4, "{} frames at rest", busiest_port(&lan));
        assert!(lan.frames.iter().flatten().count() >= 20);
        fail_over(&mut lan, fault);
        assert!(busiest_port(&lan) <= 14, "{} frames: {fault:?}", busiest_port(&lan));
    }
}

#[test]
fn large_takeover_is_one_burst() {
    let mut lan = cluster(3, 100, DEFAULT_RATE, FIRST_NODE);
    lan.frames = Some(Vec::new());
    lan.step(0, Event::Drain);
    lan.run(Duration::from_millis(90));
    assert_eq!(busiest_second(&lan, |node, arp| node == 1 && arp.is_gratuitous()), 200);
    assert_eq!(
        busiest_second(&lan, |node, arp| node == 1 && arp.target_ip == Ipv4Addr::from(GATEWAY)),
        100
    );
}

/// Lets time pass. Each node reads its frames ten times a second, as the agent does.
fn rest(lan: &mut Lan, seconds: u32) {
    for _ in 0..seconds * 10 {
        lan.run(Duration::from_millis(100));
        for node in 0..lan.held.len() {
            lan.step(node, Event::Tick);
        }
    }
}

/// A node probes two VIPs of other owners, announces one of its own, and reminds the switches of
/// one virtual MAC address.
#[test]
fn resting_node_sends_few_frames() {
    for (fields, limit) in sample([("attach: none", 3), ("virtualMac: auto", 4)]) {
        let mut lan = cluster(3, 150, DEFAULT_RATE, fields);
        rest(&mut lan, 45);
        lan.frames = Some(Vec::new());
        rest(&mut lan, 65);
        let frames = busiest_port(&lan);
        assert!((1..=limit).contains(&frames), "{frames} frames with {fields}");
    }
}
