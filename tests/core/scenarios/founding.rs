//! A cluster forms for the first time, or a host is installed anew, while others are off or cut
//! off: there is never a second cluster.
//!
//! `Lan::step` fails as soon as two nodes serve one VIP.

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::{Configuration, Forming};
use rendezvip_membership::protocol::outlives;
use rendezvip_types::name::NodeName;

use crate::lan::{Lan, MORE, NAMES, VIPS, every, generation, generation_of};
use crate::sweep::sample;

/// Longer than a majority of the declared nodes waits for the others.
const FORMED: Duration = Duration::from_secs(25);

fn may_form(lan: &mut Lan, nodes: &[usize], forming: Forming) {
    nodes.iter().for_each(|node| lan.step(*node, Event::MayForm(generation(1).names(), forming)));
}

/// Cuts the links between two groups.
fn split(lan: &mut Lan, group: &[usize], others: &[usize]) {
    for (one, other) in group.iter().flat_map(|one| others.iter().map(move |other| (*one, *other)))
    {
        lan.cut(one, other);
        lan.cut(other, one);
    }
}

/// The host is installed anew, and boots with the commit that it fetches.
fn reinstall(lan: &mut Lan, node: usize) {
    lan.kill(node);
    lan.wipe(node);
    lan.boot(node, &generation(1));
    may_form(lan, &[node], Forming::Majority);
}

#[test]
fn founders_that_do_not_hear_each_other_share_one_cluster() {
    let mut lan = Lan::new();
    lan.cut(0, 1);
    lan.cut(1, 0);
    may_form(&mut lan, &[0, 1, 2], Forming::Majority);
    lan.load(&generation(1));
    lan.run(FORMED);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    lan.join(0);
    lan.run(FORMED);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// Two of three form the cluster. One of them loses its disk and forms another with the third,
/// which has a lower view.
#[test]
fn second_founding_replaces_the_first() {
    let mut lan = Lan::new();
    lan.kill(2);
    may_form(&mut lan, &[0, 1], Forming::Majority);
    lan.load(&generation(1));
    lan.run(FORMED);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    // Views with higher numbers than the second cluster will have.
    for edition in 2..6 {
        lan.load(&generation(edition));
        lan.run(Duration::from_secs(1));
    }
    lan.isolate(0);
    reinstall(&mut lan, 1);
    lan.boot(2, &generation(1));
    may_form(&mut lan, &[2], Forming::Majority);
    lan.run(FORMED);
    assert_eq!((lan.held[0].len(), lan.served()), (0, VIPS), "{:?}", lan.held);
    lan.join(0);
    lan.run(FORMED);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// One host is off, and another is installed anew. If other nodes were declared before, there may
/// be later voters, so a person decides. Otherwise the two go on.
#[test]
fn reinstalled_host_beside_one_that_is_off() {
    for forming in [Forming::Majority, Forming::All] {
        let mut lan = Lan::serving(&generation(1));
        may_form(&mut lan, &[0], forming);
        lan.kill(1);
        reinstall(&mut lan, 2);
        may_form(&mut lan, &[2], forming);
        lan.run(FORMED);
        if forming == Forming::All {
            assert_eq!(lan.served(), 0, "{:?}", lan.held);
            for node in [0, 2] {
                assert_eq!(
                    lan.ready(node),
                    "NoQuorum edge-c does not vote: its disk is empty, and it reaches too few voters to rule out \
                     later ones; start or reconnect edge-b (`rendezvip doctor` checks the gossip \
                     key and the port); only if every unreachable node is off and stays off, run \
                     `rendezvip form --nodes edge-a,edge-c` on edge-a"
                );
            }
            lan.step(
                0,
                Event::Form([NAMES[0], NAMES[2]].map(|name| NodeName::new(name).unwrap()).into()),
            );
            lan.run(FORMED);
        }
        assert_eq!(lan.served(), VIPS, "{forming:?}: {:?}", lan.held);
    }
}

/// A person formed the cluster on a node that nobody heard, and whose clock is behind. The others
/// changed their voters meanwhile, and reached the same number. Neither side ever gave way.
#[test]
fn formed_voters_outrank_later_changes() {
    let grown = generation_of(2, &MORE[..4]);
    let mut lan = Lan::new_among(4);
    lan.set_clock(2, -3_600_000);
    lan.boot(2, &generation(1));
    may_form(&mut lan, &[0, 1, 2, 3], Forming::All);
    lan.load(&generation(1));
    lan.run(FORMED);
    lan.isolate(2);
    lan.step(2, Event::Form([NAMES[1], NAMES[2]].map(|name| NodeName::new(name).unwrap()).into()));
    lan.load(&grown);
    lan.run(FORMED);
    lan.join(2);
    lan.run(FORMED);
    assert_eq!(lan.served(), VIPS);
    assert!((0..4).all(|node| *lan.voters(node).current == grown.names()), "{:?}", lan.voters(2));
}

/// The voters changed while one node was cut off. A host of the new voters is installed anew, and
/// hears only that node.
#[test]
fn reinstalled_host_revives_no_old_majority() {
    let new = generation_of(2, &["edge-a", "edge-b", "edge-d"]);
    let mut lan = Lan::serving_among(4, &generation(1));
    lan.isolate(2);
    [0, 1, 3].iter().for_each(|node| lan.step(*node, Event::Loaded(new.clone())));
    lan.run(FORMED);
    lan.kill(1);
    lan.wipe(1);
    lan.join(2);
    split(&mut lan, &[1, 2], &[0, 3]);
    lan.boot(1, &new);
    lan.step(1, Event::MayForm(new.names(), Forming::All));
    lan.run(FORMED);
    assert_eq!(lan.held[0].len() + lan.held[3].len(), VIPS, "{:?}", lan.held);
}

/// One of two nodes is cut off, and the other one is installed anew and forms a cluster with two
/// new nodes. The first must not bring it back to the voters of before.
#[test]
fn later_cluster_outranks_the_last_one() {
    let names =
        |nodes: &[usize]| nodes.iter().map(|node| NodeName::new(MORE[*node]).unwrap()).collect();
    let new = generation_of(1, &MORE[1..4]);
    let mut lan = Lan::new_among(4);
    lan.kill(0);
    lan.remembers(
        0,
        Configuration::first(names(&[1])).towards(names(&[0, 1])).completed().unwrap(),
    );
    for node in 1..4 {
        lan.step(node, Event::MayForm(new.names(), Forming::All));
        lan.step(node, Event::Loaded(new.clone()));
    }
    lan.run(FORMED);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    split(&mut lan, &[0, 1], &[2, 3]);
    lan.boot(0, &new);
    lan.run(FORMED);
    assert_eq!(lan.held[2].len() + lan.held[3].len(), VIPS, "{:?}", lan.held);
}

/// Two of three declared hosts start with an old commit. The third has the newest one, which
/// replaces them. The history tells it that they may run as a cluster.
#[test]
fn newest_commit_forms_no_cluster_beside_an_old_one() {
    let (old, new) = (generation_of(1, &MORE[1..4]), generation_of(2, &MORE[..2]));
    assert!(outlives(&old.names(), &new.names()));
    let mut lan = Lan::new_among(4);
    split(&mut lan, &[0, 1], &[2, 3]);
    for (nodes, commit, forming) in
        [([0, 1], &new, Forming::ByHand), ([2, 3], &old, Forming::Majority)]
    {
        for node in nodes {
            lan.step(node, Event::MayForm(commit.names(), forming));
            lan.step(node, Event::Loaded(commit.clone()));
        }
    }
    lan.run(FORMED);
    assert_eq!(lan.held[2].len() + lan.held[3].len(), VIPS, "{:?}", lan.held);
}

/// The voters changed while `edge-b` was cut off. `edge-c` forgot that with its disk. The next
/// commit replaces `edge-a`, which is cut off now. That the others are the declared nodes does not
/// prove that there are no later voters.
#[test]
fn declared_nodes_replace_no_proof() {
    let [three, two] = [generation_of(1, &MORE[..3]), generation_of(2, &[MORE[0], MORE[2]])];
    let mut lan = Lan::serving_among(4, &three);
    lan.kill(0);
    lan.run(Duration::from_secs(3));
    lan.isolate(1);
    lan.boot(0, &three);
    for commit in [&two, &generation_of(3, &MORE[..3])] {
        [0, 2].iter().for_each(|node| lan.step(*node, Event::Loaded(commit.clone())));
        lan.run(FORMED);
    }
    assert_eq!(
        (lan.number(0), lan.number(1), lan.number(2)),
        (2, 0, 2),
        "a node that is cut off gets no vote"
    );
    lan.kill(2);
    lan.wipe(2);
    lan.join(1);
    split(&mut lan, &[0], &[1, 2, 3]);
    let new = generation_of(4, &MORE[1..4]);
    lan.boot(2, &new);
    for node in 0..4 {
        lan.step(node, Event::MayForm(new.names(), Forming::All));
        lan.step(node, Event::Loaded(new.clone()));
    }
    lan.run(FORMED);
    lan.join(0);
    split(&mut lan, &[0, 2], &[1, 3]);
    lan.run(FORMED);
    (0..4).for_each(|node| lan.join(node));
    lan.run(FORMED);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// A commit replaces one node after the other. No voters that no commit declared may have a
/// majority of their own.
#[test]
#[ignore = "long: repeats its story many times"]
fn no_majority_stands_between_two_commits() {
    // The nodes of the second commit, and one side of a split that leaves neither commit a
    // majority. In the second case, that side would be a majority of a, b and c, which no commit
    // declares.
    for (declared, side) in [([2, 3], [0, 2]), ([0, 2], [1, 2])] {
        let [first, second] = [
            generation_of(1, &MORE[..2]),
            generation_of(2, &declared.map(|node: usize| MORE[node])),
        ];
        for apart in (0..2_000).step_by(100) {
            let mut lan = Lan::serving_among(4, &first);
            lan.load(&second);
            lan.run(Duration::from_millis(apart));
            for one in side {
                for other in (0..4).filter(|other| !side.contains(other)) {
                    lan.cut(one, other);
                    lan.cut(other, one);
                }
            }
            lan.run(Duration::from_secs(5));
            assert_eq!(lan.served(), 0, "{declared:?} after {apart} ms: {:?}", lan.held);
            (0..4).for_each(|node| lan.join(node));
            lan.run(FORMED);
            assert_eq!(lan.served(), VIPS, "{declared:?} after {apart} ms: {:?}", lan.held);
        }
    }
}

/// Hosts are installed anew one after the other, each while another is off.
#[test]
fn reinstalled_hosts_join_the_cluster_that_runs() {
    let mut lan = Lan::serving(&generation(1));
    for node in 0..3 {
        let off = (node + 1) % 3;
        reinstall(&mut lan, node);
        lan.run(FORMED);
        lan.kill(off);
        lan.run(Duration::from_secs(5));
        assert_eq!(lan.served(), VIPS, "without {}: {:?}", NAMES[off], lan.held);
        lan.boot(off, &generation(1));
        lan.run(FORMED);
        assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    }
}

/// The clock of one host was two hours ahead when the cluster formed. The voters changed while that
/// host was cut off, and then another one is installed anew, with a clock that is a day behind. No
/// clock may make the first voters look new.
#[test]
fn wrong_clocks_revive_no_old_majority() {
    const HOUR: i64 = 3_600_000;
    let three = generation(1);
    for after in sample((200..4_000).step_by(every(1_400))) {
        let mut lan = Lan::new();
        lan.kill(1);
        lan.set_clock(1, 2 * HOUR);
        lan.boot(1, &three);
        may_form(&mut lan, &[0, 1, 2], Forming::Majority);
        lan.load(&three);
        lan.run(FORMED);
        assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
        lan.isolate(1);
        lan.run(Duration::from_secs(1));
        let one = generation_of(2, &NAMES[..1]);
        [0, 2].iter().for_each(|node| lan.step(*node, Event::Loaded(one.clone())));
        lan.run(FORMED);
        lan.kill(2);
        lan.wipe(2);
        lan.set_clock(2, -24 * HOUR);
        lan.mend(1, 2);
        lan.mend(2, 1);
        let again = generation_of(3, &NAMES);
        lan.boot(2, &again);
        (0..3).for_each(|node| lan.step(node, Event::MayForm(again.names(), Forming::All)));
        lan.load(&again);
        lan.run(Duration::from_millis(after));
        split(&mut lan, &[0], &[2]);
        lan.run(FORMED);
        lan.join(0);
        lan.run(FORMED);
        assert_eq!(lan.served(), VIPS, "after {after} ms: {:?}", lan.held);
    }
}

/// Two nodes are replaced by a third, and that one by a fourth. Then the third is installed anew.
/// The first two remember a change that only its vote could complete, and its disk does not tell
/// that it did.
#[test]
fn empty_disk_completes_no_old_change() {
    let mut lan = Lan::formed_among(4, &generation_of(1, &MORE[..2]));
    for (edition, node) in [(2, 2), (3, 3)] {
        lan.load(&generation_of(edition, &MORE[node..=node]));
        lan.run(FORMED);
        assert_eq!(lan.held[node].len(), VIPS, "{:?}", lan.held);
    }
    lan.kill(2);
    lan.wipe(2);
    lan.run(FORMED);
    lan.isolate(3);
    lan.run(Duration::from_secs(1));
    let again = generation_of(4, &MORE[..3]);
    lan.boot(2, &again);
    for node in 0..3 {
        lan.step(node, Event::MayForm(again.names(), Forming::ByHand));
        lan.step(node, Event::Loaded(again.clone()));
    }
    lan.run(FORMED);
    assert_eq!(lan.held[3].len(), VIPS, "{:?}", lan.held);
}
