//! Two clusters run after a mistaken `rendezvip form`, and then their nodes reach each other again.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Configuration;
use rendezvip_types::name::NodeName;

use crate::lan::{Lan, MORE, VIPS, generation, generation_of};
use crate::sweep::sample;

/// The manual promises one owner within this time.
const BOUND: Duration = Duration::from_secs(3);
const A_WHILE: Duration = Duration::from_secs(25);

fn names(nodes: &[usize]) -> BTreeSet<NodeName> {
    nodes.iter().map(|node| NodeName::new(MORE[*node]).unwrap()).collect()
}

/// Cuts all links between `side` and the other nodes.
fn partition(lan: &mut Lan, side: &[usize]) {
    for other in (0..lan.held.len()).filter(|node| !side.contains(node)) {
        for node in side {
            lan.cut(*node, other);
            lan.cut(other, *node);
        }
    }
    lan.may_overlap = true;
}

fn form(lan: &mut Lan, nodes: &[usize]) {
    lan.step(nodes[0], Event::Form(names(nodes)));
    lan.run(Duration::from_secs(10));
}

/// `edge-b` and `edge-c` lose power, and an operator forms the cluster from `edge-a`.
fn formed_from_one() -> Lan {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(1);
    lan.kill(2);
    lan.run(Duration::from_secs(5));
    form(&mut lan, &[0]);
    lan
}

fn boot_the_lost(lan: &mut Lan) {
    lan.boot(1, &generation(1));
    lan.boot(2, &generation(1));
    lan.run(A_WHILE);
}

/// Each VIP has exactly one owner, and that owner announced it last.
#[track_caller]
fn assert_one_owner(lan: &Lan) {
    let served: BTreeSet<_> = lan.held.iter().flatten().collect();
    assert_eq!((lan.answers(), served.len()), (VIPS, VIPS), "{:?}", lan.held);
    for (vip, node) in &lan.announcers {
        assert!(lan.held[*node].contains(vip), "clients send {vip} to {}", MORE[*node]);
    }
}

/// Mends all links between two serving clusters. One owner remains, and no VIP is unserved for
/// longer than in a failover.
#[track_caller]
fn heal(lan: &mut Lan) {
    assert_eq!(lan.answers(), VIPS * 2, "the story needs a split brain: {:?}", lan.held);
    for node in 0..lan.held.len() {
        lan.join(node);
    }
    lan.gap = Duration::ZERO;
    lan.run(BOUND);
    assert_one_owner(lan);
    lan.may_overlap = false;
    lan.run(A_WHILE);
    assert_one_owner(lan);
    assert!(lan.gap < Duration::from_millis(300), "a VIP was unserved for {:?}", lan.gap);
}

#[track_caller]
fn assert_all_vote(lan: &Lan) {
    for node in 0..lan.held.len() {
        assert_eq!(lan.report(node).voters.len(), lan.held.len(), "{}", lan.ready(node));
        assert_eq!(lan.ready(node), "Running ");
    }
}

/// The lost nodes boot before their uplink works, so they cannot read the status branch.
#[test]
fn revived_majority_yields_and_joins() {
    for passes_multicast in sample([false, true]) {
        let mut lan = formed_from_one();
        lan.passes_multicast = passes_multicast;
        partition(&mut lan, &[0]);
        boot_the_lost(&mut lan);
        heal(&mut lan);
        assert_all_vote(&lan);
    }
}

/// The survivor sends no heartbeats to removed nodes, and these never fetch the commit.
#[test]
fn removed_nodes_yield_for_good() {
    let mut lan = formed_from_one();
    lan.load(&generation_of(2, &MORE[..1]));
    partition(&mut lan, &[0]);
    boot_the_lost(&mut lan);
    heal(&mut lan);
    for node in [1, 2] {
        let ready = lan.ready(node);
        assert!(ready.starts_with("NoQuorum edge-a runs the cluster with later voters"), "{ready}");
        lan.kill(node);
    }
    lan.isolate(0);
    boot_the_lost(&mut lan);
    assert_one_owner(&lan);
}

/// Only the git server is out of reach. `Lan` fails at the first instant with two owners.
#[test]
fn reachable_survivor_prevents_second_cluster() {
    for declared in [1, 3] {
        let mut lan = formed_from_one();
        lan.load(&generation_of(2, &MORE[..declared]));
        boot_the_lost(&mut lan);
        assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    }
}

/// The survivor is down while the lost nodes revive their cluster, and then boots beside it.
#[test]
fn booting_survivor_waits_for_the_yield() {
    let mut lan = formed_from_one();
    lan.kill(0);
    boot_the_lost(&mut lan);
    lan.boot(0, &generation(1));
    lan.run(A_WHILE);
    assert_one_owner(&lan);
    assert_all_vote(&lan);
}

/// Without a second `form`, the majority simply kept running. With one, both configurations have
/// the same number.
#[test]
#[ignore = "long: repeats its story many times"]
fn every_split_leaves_one_cluster() {
    let splits: [(&[usize], &[usize]); 5] = [
        (&[0], &[1]),
        (&[0], &[1, 2]),
        (&[2], &[0, 1]),
        (&[0, 1], &[2, 3, 4]),
        (&[3], &[0, 1, 2, 4]),
    ];
    for (one, other) in splits {
        let nodes = one.len() + other.len();
        for (both_form, removes) in [(false, false), (false, true), (true, false), (true, true)] {
            println!(
                "{one:?} and {other:?}; both form: {both_form}, a commit removes the second side: {removes}"
            );
            let mut lan = Lan::formed_among(nodes, &generation_of(1, &MORE[..nodes]));
            lan.passes_multicast = true;
            partition(&mut lan, one);
            lan.run(Duration::from_secs(5));
            form(&mut lan, one);
            if both_form || nodes == 2 {
                form(&mut lan, other);
            }
            if removes {
                let declared: Vec<&str> = one.iter().map(|node| MORE[*node]).collect();
                for node in one {
                    lan.step(*node, Event::Loaded(generation_of(2, &declared)));
                }
            }
            lan.run(A_WHILE);
            heal(&mut lan);
            lan.load(&generation_of(3, &MORE[..nodes]));
            lan.run(A_WHILE);
            assert_one_owner(&lan);
            assert_all_vote(&lan);
        }
    }
}

/// The later voters include the node that has formed a cluster of its own.
#[test]
fn voter_of_both_clusters_yields() {
    let mut lan = Lan::serving(&generation(1));
    partition(&mut lan, &[0]);
    form(&mut lan, &[0]);
    form(&mut lan, &[1, 2]);
    form(&mut lan, &[1, 2, 0]);
    heal(&mut lan);
    assert_all_vote(&lan);
}

/// A copied repository gives two clusters one name, key and multicast group, and different nodes.
#[test]
fn unrelated_cluster_stops_nobody() {
    let mut lan = Lan::new_among(6);
    lan.passes_multicast = true;
    lan.may_overlap = true;
    for (number, nodes) in [(0, 0..3), (1_000, 3..6)] {
        let own = generation_of(1, &MORE[nodes.clone()]);
        for node in nodes {
            lan.kill(node);
            lan.remembers(node, Configuration { number, ..Configuration::first(own.names()) });
            lan.boot(node, &own);
        }
    }
    lan.run(A_WHILE);
    assert_eq!(lan.answers(), VIPS * 2, "{:?}", lan.held);
}
