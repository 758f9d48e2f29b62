//! Every kind of fault, at random times and aimed at view changes, breaks no promise while no rule
//! is missing.

use std::time::Duration;

use rendezvip_manifest::desired::Spread;
use rendezvip_sim::{Faults, Options, run};

use crate::sweep::sample;

fn minutes(nodes: usize, seed: u64, minutes: u64) -> Options {
    Options { nodes, seed, span: Duration::from_secs(minutes * 60), ..Options::default() }
}

fn is_clean(options: &Options) {
    let report = run(options);
    assert!(
        report.is_clean(),
        "{} violations, {} unanswered, {:?}; replay: rendezvip simulate --nodes {} --hours 1 --seed {:#x}",
        report.violations.len(),
        report.unanswered.len(),
        report.breaches.first(),
        options.nodes,
        options.seed
    );
}

/// Never two owners at once, and every VIP is answered for after healing.
#[test]
fn three_nodes_keep_one_owner() {
    for seed in sample(1..=3) {
        is_clean(&minutes(3, seed, 3));
    }
}

/// As with three nodes.
#[test]
#[ignore = "long: simulates five nodes for minutes"]
fn five_nodes_keep_one_owner() {
    is_clean(&minutes(5, 11, 3));
}

/// A planned stop also costs no lease, and `may-stop` approves it.
#[test]
fn takeover_lasts_one_heartbeat() {
    let leaves = run(&Options { faults: Faults::Leaves, loss: Some(0), ..minutes(3, 7, 3) });
    assert!(leaves.is_clean() && leaves.false_takeovers == 0);
    assert_eq!(leaves.approved_stops, leaves.episodes);
    let crashes = run(&Options { faults: Faults::Crashes, loss: Some(0), ..minutes(3, 7, 5) });
    assert!(crashes.is_clean() && crashes.takeovers > 0 && crashes.false_takeovers == 0);
    let outage = crashes.outage();
    assert!(outage.p50 <= 100 && outage.max <= 150, "{outage:?}");
}

/// A node whose cable is bad again and again loses its VIPs each time, and gets them back later
/// each time.
#[test]
#[ignore = "long: needs much simulated time"]
fn bad_cable_moves_vips_seldom() {
    is_clean(&Options { faults: Faults::Cables, loss: Some(0), ..minutes(3, 7, 30) });
}

#[test]
fn same_seed_repeats_the_trace() {
    let options = minutes(3, 0x9f3c21, 1);
    assert_eq!(run(&options).trace, run(&options).trace);
}

/// After a planned stop each open connection still reaches its server, and no other node resets it.
#[test]
#[ignore = "long: repeats its story many times"]
fn spread_connections_outlast_planned_stops() {
    for nodes in 3..=5 {
        let options = Options {
            faults: Faults::Leaves,
            loss: Some(0),
            spread: Spread::Flows,
            ..minutes(nodes, 7, 3)
        };
        let report = run(&options);
        assert_eq!(report.lost_flows, [], "{nodes} nodes");
        assert_eq!(report.hung_flows, [], "{nodes} nodes");
        assert!(report.is_clean());
    }
}
