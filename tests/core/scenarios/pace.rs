//! How often the nodes send, and which stalls their leases survive, with multicast and without it.

use std::time::Duration;

use rendezvip_core::manifest::desired::{Failover, Profile};
use rendezvip_core::sim::{Faults, Options, run};

use super::lan::{Lan, MORE, WEB, generation, generation_where};

const DECLARED: Failover = Failover::declared(Duration::from_millis(100), Profile::Default);

/// Datagrams that a node of a calm cluster sends in a second, once it has formed.
fn rate(nodes: usize, failover: Failover) -> u64 {
    let [formed, later] = [30, 60].map(Duration::from_secs).map(|span| {
        let report = run(&Options { nodes, failover, span, faults: Faults::None, loss: Some(0), ..Options::default() });
        assert!(report.is_clean() && report.false_takeovers == 0);
        report.datagrams
    });
    (later - formed) / 30 / nodes as u64
}

#[test]
fn rate_ignores_the_node_count() {
    for nodes in [3, 4, 6] {
        let rate = rate(nodes, Failover::default());
        assert!((19..=22).contains(&rate), "{nodes} nodes: {rate} a second");
    }
}

/// Two nodes do so too, and so does a cluster that declares its heartbeat.
#[test]
fn small_cluster_sends_in_pairs() {
    // With an even number, half of the nodes begin one more pair, so that the acknowledgements of a majority are fresh.
    // Of four nodes, two pairs begin at both ends. Each saves an answer if its heartbeats cross.
    for (nodes, failover, expected) in
        [(2, Failover::default(), 14..=17), (3, DECLARED, 19..=22), (4, DECLARED, 34..=40), (5, DECLARED, 39..=42)]
    {
        let rate = rate(nodes, failover);
        assert!(expected.contains(&rate), "{nodes} nodes: {rate} a second");
    }
}

/// Switches may drop multicast after a while, and pass it again.
#[test]
fn dropped_multicast_costs_no_lease() {
    let mut lan = Lan::serving(&generation(1));
    let starts = lan.starts;
    let mut rest = |passes_multicast: bool| {
        lan.passes_multicast = passes_multicast;
        lan.run(Duration::from_secs(30));
        (lan.sent, lan.slack) = (0, Duration::MAX);
        lan.run(Duration::from_secs(10));
        assert_eq!((lan.starts, lan.gap), (starts, Duration::ZERO));
        (lan.sent / 30, lan.slack.as_millis())
    };
    // The leases survive these stalls at any time (docs/internals/protocol.md).
    assert_eq!(rest(false), (20, 64));
    assert_eq!(rest(true), (20, 40));
    assert_eq!(rest(false), (20, 64));
}

/// A host that stalls again and again soon asks for longer leases.
#[test]
fn stalling_host_keeps_its_lease() {
    let mut lan = Lan::serving(&generation(1));
    lan.passes_multicast = true;
    lan.run(Duration::from_secs(30));
    lan.stutter(0, Duration::from_secs(7), Duration::from_millis(50));
    lan.run(Duration::from_secs(60));
    let starts = lan.starts;
    lan.run(Duration::from_secs(500));
    assert_eq!(lan.starts, starts);
}

/// Peers miss no heartbeat of a node that stands still for less than D minus half a heartbeat. Its lease may have ended by then.
#[test]
fn first_stall_moves_no_vip() {
    for phase in (0..50).step_by(5) {
        let mut lan = Lan::serving(&generation(1));
        lan.passes_multicast = true;
        lan.run(Duration::from_secs(30));
        let starts = lan.starts;
        lan.stutter(0, Duration::from_millis(31_945 + phase), Duration::from_millis(58));
        lan.run(Duration::from_secs(33));
        assert_eq!(lan.starts, starts, "{phase} ms into the round");
    }
}

/// A hypervisor stops all guests at once. No node has left another out, so all go on as before.
#[test]
fn stall_of_all_nodes_moves_no_vip() {
    let mut lan = Lan::serving(&generation(1));
    let (starts, view) = (lan.starts, lan.view(0));
    (0..3).for_each(|node| lan.stutter(node, Duration::from_secs(7), Duration::from_millis(900)));
    lan.run(Duration::from_secs(30));
    assert_eq!((lan.starts, lan.view(0)), (starts, view));
}

/// Faults rarely come alone, and a longer lease survives more of them. With `profile: fast` it stays short.
#[test]
fn lease_is_longer_after_a_change_of_members() {
    let is_short = |profile: &str| {
        let spec = format!("metadata: {{name: lab}}\nspec: {{failover: {{profile: {profile}}}}}\n");
        let generation = generation_where(1, &MORE[..4], WEB, |text| text.replace("metadata: {name: lab}\n", &spec));
        let mut lan = Lan::formed_among(4, &generation);
        lan.passes_multicast = true;
        lan.run(Duration::from_secs(30));
        let rest = |lan: &mut Lan| {
            lan.slack = Duration::MAX;
            lan.run(Duration::from_secs(8));
            lan.slack < Duration::from_millis(42)
        };
        let before = rest(&mut lan);
        lan.kill(3);
        lan.run(Duration::from_secs(1));
        [before, rest(&mut lan)]
    };
    assert_eq!(is_short("default"), [true, false]);
    assert_eq!(is_short("fast"), [true, true]);
}
