//! A person forms the cluster from the nodes that are left. The others return where nobody hears
//! those, and read on the status branch which voters count now.
//!
//! `Lan::step` fails as soon as two nodes serve one VIP.

mod reunion;

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::{Configuration, Forming, Recorded};
use rendezvip_types::name::NodeName;

use crate::lan::{Lan, MORE, NAMES, VIPS, generation, generation_of};
use crate::sweep::sample;

const A_WHILE: Duration = Duration::from_secs(25);

fn names(nodes: &[usize]) -> BTreeSet<NodeName> {
    nodes.iter().map(|node| NodeName::new(NAMES[*node]).unwrap()).collect()
}

/// The voters by which a node goes on, as the status branch names them.
fn record(lan: &Lan, node: usize) -> Event {
    Event::Recorded(Recorded::Voters(
        lan.report(node).view.map(|view| view.configuration().clone()),
    ))
}

/// Three nodes serve. Two of them die, and a person forms the cluster from `edge-a`, which is cut
/// off from then on.
fn formed_by_a_person() -> Lan {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(1);
    lan.kill(2);
    lan.run(Duration::from_secs(5));
    lan.step(0, Event::Form(names(&[0])));
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    lan.isolate(0);
    lan
}

/// The link between the two parts works again.
fn reunite(mut lan: Lan) {
    lan.join(0);
    lan.run(A_WHILE);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.held.iter().all(|held| !held.is_empty()), "{:?}", lan.held);
}

#[test]
fn returning_nodes_revive_no_old_majority() {
    let mut lan = formed_by_a_person();
    let record = record(&lan, 0);
    for node in [1, 2] {
        lan.boot(node, &generation(1));
        lan.step(node, record.clone());
    }
    lan.run(A_WHILE);
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    assert_eq!(
        lan.ready(1),
        "NoQuorum by the status branch, the cluster went on with edge-a as voters, which may run out of reach: this node takes \
         nothing over until it reaches them; if they are off for good or lost their disks, run \
         `rendezvip form --nodes edge-b,edge-c` on edge-b"
    );
    reunite(lan);
}

/// One of the two cannot read the branch. Neither can go on without the other.
#[test]
fn one_reader_is_enough() {
    let mut lan = formed_by_a_person();
    let record = record(&lan, 0);
    for (node, event) in [(1, record), (2, Event::Recorded(Recorded::Unreadable))] {
        lan.boot(node, &generation(1));
        lan.step(node, event);
    }
    lan.run(A_WHILE);
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    reunite(lan);
}

#[test]
fn reinstalled_nodes_found_no_second_cluster() {
    let mut lan = formed_by_a_person();
    let record = record(&lan, 0);
    for node in [1, 2] {
        lan.wipe(node);
        lan.boot(node, &generation(1));
        lan.step(node, record.clone());
        lan.step(node, Event::MayForm(generation(1).names(), Forming::Majority));
    }
    lan.run(A_WHILE);
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    reunite(lan);
}

/// The cut ends for a moment, and the daemon of the recorded voter dies. Its goodbye names no disk,
/// which is no empty disk (found by the seed 901854 with 3 nodes).
#[test]
fn dead_daemon_has_no_empty_disk() {
    for (are_wiped, heard_for) in sample([(false, 0), (false, 70), (true, 0), (true, 70)]) {
        let mut lan = formed_by_a_person();
        let record = record(&lan, 0);
        for node in [1, 2] {
            if are_wiped {
                lan.wipe(node);
            }
            lan.boot(node, &generation(1));
            lan.step(node, record.clone());
            lan.step(node, Event::MayForm(generation(1).names(), Forming::Majority));
        }
        lan.run(A_WHILE);
        lan.join(0);
        lan.run(Duration::from_millis(heard_for));
        lan.crash(0);
        lan.run(Duration::from_secs(1));
        lan.isolate(0);
        lan.boot(0, &generation(1));
        lan.run(A_WHILE);
        assert_eq!(
            lan.held[0].len(),
            VIPS,
            "wiped: {are_wiped}, heard for {heard_for} ms: {:?}",
            lan.held
        );
        reunite(lan);
    }
}

/// A person forms the cluster from two of five nodes. One of the two loses its disk, and meets the
/// other three before its partner.
#[test]
#[ignore = "long: repeats its story many times"]
fn emptied_voter_frees_no_old_majority() {
    let five = generation_of(1, &MORE[..5]);
    for are_wiped in [false, true] {
        let mut lan = Lan::formed_among(5, &five);
        (2..5).for_each(|node| lan.kill(node));
        lan.run(Duration::from_secs(5));
        lan.step(0, Event::Form(names(&[0, 1])));
        lan.run(Duration::from_secs(5));
        let record = record(&lan, 0);
        lan.isolate(0);
        lan.kill(1);
        (2..5).for_each(|node| lan.cut(node, 1));
        for node in 1..5 {
            if node == 1 || are_wiped {
                lan.wipe(node);
            }
            lan.boot(node, &five);
            lan.step(node, record.clone());
            lan.step(node, Event::MayForm(five.names(), Forming::Majority));
        }
        lan.run(A_WHILE);
        lan.isolate(1);
        lan.mend(0, 1);
        lan.mend(1, 0);
        lan.run(A_WHILE);
        assert_eq!(
            lan.held[0].len() + lan.held[1].len(),
            VIPS,
            "wiped: {are_wiped}: {:?}",
            lan.held
        );
        [0, 1].iter().for_each(|node| lan.join(*node));
        lan.run(A_WHILE);
        assert_eq!((lan.served(), lan.report(4).voters.len()), (VIPS, 5), "{:?}", lan.held);
    }
}

/// The sole recorded voter takes two nodes in and loses its disk, before the branch names the
/// three.
#[test]
fn emptied_voter_may_have_successors() {
    let five = generation_of(1, &MORE[..5]);
    let mut lan = Lan::formed_among(5, &five);
    (1..5).for_each(|node| lan.kill(node));
    lan.run(Duration::from_secs(5));
    lan.step(0, Event::Form(names(&[0])));
    lan.run(Duration::from_secs(5));
    let record = record(&lan, 0);
    [1, 2].iter().for_each(|node| lan.boot(*node, &five));
    lan.run(A_WHILE);
    lan.kill(0);
    lan.wipe(0);
    [1, 2].iter().for_each(|node| lan.isolate(*node));
    lan.mend(1, 2);
    lan.mend(2, 1);
    for node in [0, 3, 4] {
        lan.boot(node, &five);
        lan.step(node, record.clone());
        lan.step(node, Event::MayForm(five.names(), Forming::Majority));
    }
    lan.run(A_WHILE);
    assert_eq!(lan.held[1].len() + lan.held[2].len(), VIPS, "{:?}", lan.held);
    [1, 2].iter().for_each(|node| lan.join(*node));
    lan.run(A_WHILE);
    assert_eq!((lan.served(), lan.report(4).voters.len()), (VIPS, 5), "{:?}", lan.held);
}

/// A heartbeat from before the person came arrives late, and names the old voters.
#[test]
fn late_heartbeat_frees_no_old_majority() {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(1);
    lan.kill(2);
    lan.run(Duration::from_secs(5));
    let late = lan.catch_heartbeat(0);
    lan.step(0, Event::Form(names(&[0])));
    lan.run(Duration::from_secs(5));
    lan.isolate(0);
    let record = record(&lan, 0);
    for node in [1, 2] {
        lan.boot(node, &generation(1));
        lan.step(node, record.clone());
    }
    lan.run(A_WHILE);
    [1, 2].iter().for_each(|node| lan.step(*node, late.clone()));
    lan.run(A_WHILE);
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    reunite(lan);
}

/// Two nodes were not dead, but cut off from everybody, and hear each other first.
#[test]
fn isolated_nodes_give_up_their_view() {
    let mut lan = Lan::serving(&generation(1));
    (0..3).for_each(|node| lan.isolate(node));
    lan.run(Duration::from_secs(5));
    lan.step(0, Event::Form(names(&[0])));
    lan.run(Duration::from_secs(5));
    let record = record(&lan, 0);
    [1, 2].iter().for_each(|node| lan.step(*node, record.clone()));
    lan.run(Duration::from_secs(5));
    lan.mend(1, 2);
    lan.mend(2, 1);
    lan.run(A_WHILE);
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    reunite(lan);
}

/// Two nodes run, and a commit replaces them. The new ones remember earlier voters, and of those
/// that run only one.
#[test]
fn superseded_nodes_meet_all_recorded_voters() {
    let voters = |number: u64, nodes: &[usize]| {
        let names = nodes.iter().map(|node| NodeName::new(MORE[*node]).unwrap()).collect();
        Configuration { number, ..Configuration::first(names) }
    };
    let (newest, latest) = (generation_of(1, &MORE[2..4]), voters(4, &[0, 1]));
    let mut lan = Lan::new_among(4);
    lan.passes_multicast = true;
    // Their first heartbeats arrive, and those to them get lost. Only those would name the voters.
    [(0, 2), (0, 3), (1, 2), (1, 3)].iter().for_each(|(from, to)| lan.cut(*from, *to));
    for (node, disk) in
        [&latest, &latest, &voters(2, &[0, 2]), &voters(0, &[0, 2, 3])].into_iter().enumerate()
    {
        lan.kill(node);
        lan.remembers(node, disk.clone());
        lan.boot(node, &newest);
        lan.step(node, Event::Recorded(Recorded::Voters(Some(latest.clone()))));
    }
    for (from, lasts) in [(0, 500), (1, 5_000)] {
        lan.run(Duration::from_millis(lasts));
        [2, 3].iter().for_each(|to| lan.mend(from, *to));
    }
    lan.run(A_WHILE);
    assert_eq!(lan.held[2].len() + lan.held[3].len(), VIPS, "{:?}", lan.held);
}

/// The node that a person left is off for good, too.
#[test]
fn person_overrules_the_record() {
    let mut lan = formed_by_a_person();
    let record = record(&lan, 0);
    lan.kill(0);
    for node in [1, 2] {
        lan.boot(node, &generation(1));
        lan.step(node, record.clone());
    }
    lan.run(A_WHILE);
    assert_eq!(lan.served(), 0, "{:?}", lan.held);
    lan.step(1, Event::Form(names(&[1, 2])));
    lan.run(A_WHILE);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The status branch was copied from another cluster of this name. No node that restarts is lost to
/// one that runs.
#[test]
fn wrong_record_costs_a_running_cluster_nothing() {
    let foreign =
        Configuration::formed([NodeName::new("core-a").unwrap()].into(), 9_000_000_000_000, None);
    let mut lan = Lan::serving(&generation(1));
    for node in 0..3 {
        lan.kill(node);
        lan.run(Duration::from_secs(1));
        lan.boot(node, &generation(1));
        lan.step(node, Event::Recorded(Recorded::Voters(Some(foreign.clone()))));
        lan.run(A_WHILE);
        assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    }
    assert!(lan.gap < Duration::from_millis(300), "a VIP was unserved for {:?}", lan.gap);
}

/// All nodes lose power, and the git server does not answer.
#[test]
fn silent_git_server_costs_two_seconds() {
    let mut lan = Lan::serving(&generation(1));
    (0..3).for_each(|node| lan.kill(node));
    lan.run(Duration::from_secs(1));
    for node in 0..3 {
        lan.boot(node, &generation(1));
        lan.step(node, Event::Recorded(Recorded::Awaited));
    }
    lan.run(Duration::from_millis(1_900));
    assert_eq!(lan.served(), 0, "{:?}", lan.held);
    lan.run(Duration::from_secs(2));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}
