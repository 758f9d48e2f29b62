//! A change of the voters was cut short: nodes come back with different next voters on their disks.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::{Configuration, Forming};
use rendezvip_types::name::NodeName;

use crate::lan::{Lan, MORE, NAMES, VIPS, generation, generation_of, generation_with};

fn names(nodes: &[usize]) -> BTreeSet<NodeName> {
    nodes.iter().map(|node| NodeName::new(NAMES[*node]).unwrap()).collect()
}

/// Nodes without power, of which each of the voters `from` has written other next voters.
fn rivals(from: &[usize], choices: &[&[usize]]) -> Lan {
    let mut lan = Lan::new();
    (0..3).for_each(|node| lan.kill(node));
    for (node, next) in choices.iter().enumerate() {
        lan.remembers(node, Configuration::first(names(from)).towards(names(next)));
    }
    lan
}

/// These nodes boot, with a repository that declares all three.
fn come_back(lan: &mut Lan, nodes: &[usize]) {
    let newest = generation(1);
    for node in nodes {
        lan.boot(*node, &newest);
        lan.step(*node, Event::MayForm(newest.names(), Forming::ByHand));
    }
    lan.run(Duration::from_secs(30));
}

fn all_serve(lan: &Lan) {
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.held.iter().all(|held| !held.is_empty()), "{:?}", lan.held);
}

/// Two commits raced with a power failure. Each of two nodes wrote another change of the voters,
/// and neither change can get a majority.
#[test]
fn two_rival_voter_sets_reunite() {
    for choices in [[&[0, 1, 2][..], &[1][..]], [&[1], &[0, 1, 2]]] {
        let mut lan = rivals(&[0, 1], &choices);
        come_back(&mut lan, &[0, 1, 2]);
        all_serve(&lan);
    }
}

/// Three of five completed a change, while the other two wrote a rival one. One of the three is
/// installed anew beside the two, and is no voter of either change's end.
#[test]
fn empty_disk_joins_no_rival_change() {
    let five = generation_of(1, &MORE[..5]);
    let all = Configuration::first(five.names());
    let named =
        |nodes: &[usize]| nodes.iter().map(|node| NodeName::new(MORE[*node]).unwrap()).collect();
    let mut lan = Lan::new_among(5);
    (0..5).for_each(|node| lan.kill(node));
    (0..2)
        .for_each(|node| lan.remembers(node, all.towards(named(&[0, 1, 2])).completed().unwrap()));
    (3..5).for_each(|node| lan.remembers(node, all.towards(named(&[0, 3, 4]))));
    for (one, other) in [(0, 2), (0, 3), (0, 4), (1, 2), (1, 3), (1, 4)] {
        lan.cut(one, other);
        lan.cut(other, one);
    }
    (0..5).for_each(|node| lan.boot(node, &five));
    lan.run(Duration::from_secs(30));
    assert_eq!(lan.held[0].len() + lan.held[1].len(), VIPS, "{:?}", lan.held);
}

/// The new voters of the majority may need the node that wrote others (found by seed 0xc356 with
/// five nodes, after 20 h).
#[test]
fn outvoted_node_adopts_majority_voters() {
    let mut lan = rivals(&[0, 1, 2], &[&[0, 2], &[0, 1], &[0, 1]]);
    come_back(&mut lan, &[0, 1, 2]);
    all_serve(&lan);
}

/// The node does not hear one of the two that outvoted it, or that one is dead.
#[test]
fn outvoted_node_learns_by_hearsay() {
    let mut lan = rivals(&[0, 1, 2], &[&[0], &[0, 1], &[0, 1]]);
    lan.cut(0, 2);
    lan.cut(2, 0);
    come_back(&mut lan, &[0, 1, 2]);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);

    let mut lan = rivals(&[0, 1, 2], &[&[0], &[0, 1], &[0, 1]]);
    come_back(&mut lan, &[1, 2]);
    lan.kill(2);
    come_back(&mut lan, &[0]);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The node had accepted a view by its own voters before it heard the others (found by seed 0xc35b,
/// after 27 h).
#[test]
fn outvoted_view_delays_nobody() {
    let mut lan = rivals(&[0, 1, 2], &[&[0, 2], &[1, 2], &[1, 2]]);
    come_back(&mut lan, &[0, 2]);
    come_back(&mut lan, &[1]);
    all_serve(&lan);
}

/// Two nodes with rival voters outbid each other. The third could decide between them, but has only
/// the newest generation (found by seed 0xaae68, after 40 h).
#[test]
fn newest_generation_suffices_to_arbitrate() {
    let mut lan = Lan::serving(&generation(1));
    // The first node was left out, and a commit that declares it alone is about to bring it back.
    lan.isolate(0);
    lan.run(Duration::from_secs(1));
    let (first, last) = (generation_of(2, &NAMES[..1]), generation_of(3, &NAMES[2..]));
    lan.join(0);
    lan.load(&first);
    assert!((0..100_000).any(|_| {
        lan.run(Duration::from_micros(50));
        (0..3).any(|node| lan.number(node) == 1)
    }));
    // No node received that. The last one is declared alone, and the middle one leaves before it
    // writes.
    lan.isolate(0);
    lan.step(2, Event::Loaded(last));
    lan.step(1, Event::Leave);
    lan.run(Duration::from_millis(50));
    lan.kill(1);
    lan.run(Duration::from_millis(100));
    let newest = generation(4);
    lan.join(0);
    lan.run(Duration::from_secs(1));
    [0, 2].iter().for_each(|node| lan.step(*node, Event::Loaded(newest.clone())));
    lan.boot(1, &newest);
    lan.step(1, Event::MayForm(newest.names(), Forming::ByHand));
    lan.run(Duration::from_secs(30));
    all_serve(&lan);
}

/// Two nodes with the voters `even` are about to add a third, which has a view with them.
fn joined_by_a_third(even: &Configuration) -> Lan {
    let mut lan = Lan::new();
    (0..3).for_each(|node| lan.kill(node));
    let all = generation(1);
    for node in 0..3 {
        if node < 2 {
            lan.remembers(node, even.towards(names(&[0, 1, 2])));
        }
        lan.boot(node, &all);
        lan.step(node, Event::MayForm(all.names(), Forming::ByHand));
    }
    assert!((0..100_000).any(|_| {
        lan.run(Duration::from_micros(50));
        [0, 2].iter().all(|node| lan.view(*node) > 0)
    }));
    lan
}

/// Two nodes lose contact and write different changes of the voters. One returns from a power
/// failure with only the newest generation, which does not declare the third node of the other's
/// view (found by seed 0x6acfff, after 20 h). The configuration decides which voters stay.
#[test]
#[ignore = "long: repeats its story many times"]
fn rival_node_rejoins_a_changed_cluster() {
    let mut even = Configuration::first(names(&[0, 1]));
    for (newest, third_lives) in
        [(1..2, true), (0..2, true), (0..2, false)].into_iter().cycle().take(18)
    {
        let (mut lan, last) = (joined_by_a_third(&even), generation_of(2, &NAMES[newest.clone()]));
        lan.isolate(1);
        lan.kill(1);
        lan.remembers(1, even.towards(names(&[1])));
        lan.run(Duration::from_secs(1));
        lan.join(1);
        if !third_lives {
            lan.kill(2);
        }
        lan.boot(1, &last);
        lan.step(1, Event::MayForm(last.names(), Forming::ByHand));
        (0..3).for_each(|node| lan.step(node, Event::Loaded(last.clone())));
        lan.run(Duration::from_secs(30));
        let held = [0, 1, 2].map(|node| lan.held[node].len());
        let serve = [0, 1, 2].map(|node| newest.contains(&node));
        assert_eq!(
            (lan.served(), held.map(|held| held > 0)),
            (VIPS, serve),
            "from configuration {}, {newest:?}",
            even.number
        );
        even = even.towards(names(&[0, 1])).completed().unwrap();
    }
}

/// The third node accepted a view by voters that are given up, and the voters that replace them do
/// not contain it.
#[test]
fn yielding_outsider_delays_nobody() {
    let mut even = Configuration::first(names(&[0, 1]));
    for _ in 0..6 {
        let mut lan = joined_by_a_third(&even);
        (0..2).for_each(|node| lan.kill(node));
        lan.remembers(0, even.towards(names(&[0, 1, 2])));
        lan.remembers(1, even.towards(names(&[1])));
        lan.run(Duration::from_secs(1));
        come_back(&mut lan, &[0, 1]);
        all_serve(&lan);
        even = even.towards(names(&[0, 1])).completed().unwrap();
    }
}

/// It wrote no change of the voters, has only the newest generation, and so can accept no existing
/// view. The others need its report to know what was written.
#[test]
fn undecided_voter_arbitrates() {
    let mut lan = Lan::serving(&generation(1));
    let (first, second) = (generation_of(2, &NAMES[..2]), generation_of(3, &NAMES[1..]));
    [1, 2].iter().for_each(|node| lan.step(*node, Event::Loaded(first.clone())));
    lan.run(Duration::from_millis(200));
    lan.step(0, Event::Loaded(first));
    while lan.number(0) == 0 {
        lan.run(Duration::from_micros(50));
    }
    lan.isolate(0);
    assert_eq!([1, 2].map(|node| lan.number(node)), [0, 0]);
    lan.run(Duration::from_secs(5));
    [1, 2].iter().for_each(|node| lan.step(*node, Event::Loaded(second.clone())));
    assert!((0..100_000).any(|_| {
        lan.run(Duration::from_micros(50));
        [1, 2].iter().any(|node| lan.number(*node) == 1)
    }));
    [1, 2].iter().for_each(|node| lan.kill(*node));
    lan.run(Duration::from_secs(1));
    lan.join(0);
    lan.step(0, Event::Loaded(generation(4)));
    let newest = generation(4);
    for node in [1, 2] {
        lan.boot(node, &newest);
        lan.step(node, Event::MayForm(newest.names(), Forming::ByHand));
    }
    lan.run(Duration::from_secs(30));
    all_serve(&lan);
}

/// A change was cut short: this node alone wrote that another one replaces all, and that one is
/// down.
fn wrote_alone(lan: &mut Lan, node: usize, by: usize) {
    lan.kill(by);
    lan.kill(node);
    lan.remembers(node, lan.voters(node).towards([NodeName::new(MORE[by]).unwrap()].into()));
    lan.run(Duration::from_secs(1));
}

/// The node alone wrote that a dead node replaces all.
#[test]
fn node_with_impossible_voters_rejoins() {
    let web = generation(1);
    let mut lan = Lan::serving_among(4, &web);
    wrote_alone(&mut lan, 2, 3);
    lan.boot(2, &web);
    lan.run(Duration::from_secs(20));
    assert!((0..3).all(|node| !lan.held[node].is_empty()), "{:?}", lan.held);
    lan.interface(0, false);
    lan.interface(2, false);
    lan.run(Duration::from_secs(1));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
}

/// One node alone wrote that a dead node replaces all, and the others restart.
#[test]
fn restarted_majority_ignores_impossible_voters() {
    let web = generation(1);
    let mut lan = Lan::serving_among(4, &web);
    wrote_alone(&mut lan, 2, 3);
    (0..2).for_each(|node| lan.kill(node));
    (0..3).for_each(|node| lan.boot(node, &web));
    lan.run(Duration::from_secs(15));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// One node alone wrote that a dead node replaces all, and the next commit declares other nodes.
#[test]
fn impossible_change_does_not_block_next() {
    let web = generation(1);
    let mut lan = Lan::serving_among(MORE.len(), &web);
    wrote_alone(&mut lan, 2, 3);
    lan.boot(2, &web);
    lan.load(&generation_of(2, &MORE[4..]));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[4].len() + lan.held[5].len(), VIPS, "{:?}", lan.held);
}

/// One of five nodes alone wrote that a dead node replaces all, and another one was isolated for a
/// second.
#[test]
fn isolated_node_returns_beside_impossible_voters() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.2.1-10.99.2.9]}\n";
    let five = generation_with(1, &MORE[..5], pool);
    let mut lan = Lan::serving_among(6, &five);
    wrote_alone(&mut lan, 4, 5);
    lan.boot(4, &five);
    lan.isolate(1);
    lan.run(Duration::from_secs(1));
    lan.join(1);
    lan.run(Duration::from_secs(15));
    assert!(!lan.held[1].is_empty(), "{:?}", lan.held);
    lan.interface(0, false);
    lan.run(Duration::from_secs(1));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The successor wrote a change by which it came together with another node, which is down for good
/// (found by seed 0x50df5ed with 3 nodes, after 28 h).
#[test]
fn successor_with_impossible_voters_takes_over() {
    let mut lan = Lan::serving(&generation_of(1, &NAMES[..1]));
    (1..3).for_each(|node| lan.kill(node));
    lan.remembers(1, lan.voters(0).towards(names(&[1, 2])));
    let next = generation_of(2, &NAMES[1..2]);
    lan.boot(1, &next);
    lan.step(0, Event::Loaded(next));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(500), "a VIP was unserved for {:?}", lan.gap);
}

/// Two nodes have no majority without each other. One of them wrote that a dead node replaces both.
#[test]
fn pair_recovers_from_impossible_voters() {
    let mut even = Configuration::first(names(&[0, 1]));
    for _ in 0..6 {
        let mut lan = Lan::new();
        (0..3).for_each(|node| lan.kill(node));
        lan.remembers(0, even.clone());
        lan.remembers(1, even.towards(names(&[2])));
        let both = generation_of(1, &NAMES[..2]);
        for node in 0..2 {
            lan.boot(node, &both);
            lan.step(node, Event::MayForm(both.names(), Forming::ByHand));
        }
        lan.run(Duration::from_secs(30));
        assert_eq!(lan.served(), VIPS, "from configuration {}: {:?}", even.number, lan.held);
        even = even.towards(names(&[0, 1])).completed().unwrap();
    }
}

/// The change was completed without the node, which wrote another one meanwhile. It named a peer
/// that had gone on, and was outbid for ever (found by seed 0x50fedd9 with 3 nodes, after 18 h).
#[test]
fn completed_change_is_not_undone() {
    for declared in [&NAMES[..], &NAMES[1..2]] {
        let mut lan = rivals(&[0, 1, 2], &[&[2], &[0, 1, 2]]);
        lan.remembers(
            2,
            Configuration::first(names(&[0, 1, 2])).towards(names(&[2])).completed().unwrap(),
        );
        let newest = generation_of(1, declared);
        for nodes in [0..2, 2..3] {
            for node in nodes {
                lan.boot(node, &newest);
                lan.step(node, Event::MayForm(newest.names(), Forming::ByHand));
            }
            lan.run(Duration::from_secs(20));
        }
        assert_eq!(lan.served(), VIPS, "{declared:?}: {:?}", lan.held);
        let view = lan.view(1);
        lan.run(Duration::from_secs(20));
        assert!(lan.view(1) < view + 5, "{declared:?}: from view {view} to {}", lan.view(1));
    }
}

/// The only node that completed the change is deaf. The others pass it on to a node that wrote
/// another change, because they need that node.
#[test]
fn completed_change_reaches_rival_voter() {
    let four = generation_of(1, &MORE[..4]);
    let even = Configuration::first(names(&[0, 1, 2]));
    let mut lan = Lan::new_among(4);
    (0..4).for_each(|node| lan.kill(node));
    lan.remembers(0, even.towards(names(&[0, 1])));
    lan.remembers(1, even.towards(four.names()).completed().unwrap());
    (2..4).for_each(|node| lan.remembers(node, even.towards(four.names())));
    [0, 2, 3].iter().for_each(|node| lan.cut(*node, 1));
    (0..4).for_each(|node| lan.boot(node, &four));
    lan.run(Duration::from_secs(30));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// A silent node may have written the same change as the first one, so the others may not give it
/// up.
#[test]
fn possible_change_is_awaited() {
    let mut lan = Lan::new_among(5);
    (0..5).for_each(|node| lan.kill(node));
    let five = generation_of(1, &MORE[..5]);
    let even = Configuration::first(names(&[0, 1, 2]));
    lan.remembers(0, even.towards(five.names()));
    [1, 3, 4].iter().for_each(|node| lan.remembers(*node, even.clone()));
    for nodes in [0..2, 3..5] {
        nodes.for_each(|node| lan.boot(node, &five));
        lan.run(Duration::from_secs(20));
    }
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// Only the third node could decide between two rivals, and it may have written either change. It
/// is off, or its disk hangs. The two wait without outbidding each other (found by seed 0x8, after
/// 130 h).
#[test]
#[ignore = "long: repeats its story many times"]
fn rivals_wait_for_third_or_operator() {
    let even = Configuration::first(names(&[0, 1, 2]));
    for (by_hand, hangs) in [(true, false), (false, false), (true, true), (false, true)] {
        let case = format!("by hand {by_hand}, the third hangs {hangs}");
        let mut lan = rivals(&[0, 1, 2], &[&[0], &[0, 1, 2]]);
        lan.remembers(2, even.clone());
        if hangs {
            lan.fill_disk(2, true);
            come_back(&mut lan, &[0, 1, 2]);
            lan.run(Duration::from_secs(60));
        } else {
            come_back(&mut lan, &[0, 1]);
        }
        assert_eq!(lan.served(), 0, "{case}: {:?}", lan.held);
        let view = lan.view(1);
        lan.run(Duration::from_secs(20));
        assert!(lan.view(1) < view + 5, "{case}: from view {view} to {}", lan.view(1));
        if by_hand {
            lan.step(0, Event::Form(names(&[0, 1])));
            lan.run(Duration::from_secs(30));
        } else {
            lan.fill_disk(2, false);
            lan.kill(2);
            come_back(&mut lan, &[2]);
        }
        assert_eq!(lan.served(), VIPS, "{case}: {:?}", lan.held);
    }
}

/// A node without any voters on disk reports at once what it is about to write. Counted as written,
/// that made a majority of nothing.
#[test]
fn unwritten_voters_make_no_majority() {
    let last = generation_of(2, &NAMES[2..]);
    let mut lan = rivals(&[0, 1, 2], &[&[0], &[2]]);
    lan.fill_disk(2, true);
    come_back(&mut lan, &[0, 2]);
    lan.kill(2);
    lan.isolate(0);
    lan.run(Duration::from_secs(1));
    lan.boot(2, &last);
    lan.fill_disk(2, false);
    lan.boot(1, &last);
    lan.run(Duration::from_secs(20));
    lan.join(0);
    lan.load(&generation(3));
    lan.run(Duration::from_secs(30));
    // The empty disk might have decided between the two changes.
    assert_eq!(lan.served(), 0, "{:?}", lan.held);
    lan.step(0, Event::Form(names(&[0, 1, 2])));
    lan.run(Duration::from_secs(30));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// A node hears a peer that wrote a change with it, and then no longer. Its incarnation ends, and
/// it goes on alone in the same step.
#[test]
fn sole_voter_outlives_lost_newcomer() {
    let alone = Configuration::first(names(&[0]));
    for millis in (20..160).step_by(20) {
        let mut lan = Lan::new();
        (0..3).for_each(|node| lan.kill(node));
        lan.remembers(1, alone.towards(names(&[0, 1])));
        lan.remembers(0, alone.clone());
        (0..2).for_each(|node| lan.boot(node, &generation_of(1, &NAMES[..2])));
        lan.run(Duration::from_millis(millis));
        lan.kill(1);
        lan.run(Duration::from_secs(20));
        assert_eq!(
            lan.held[0].len(),
            VIPS,
            "after {millis} ms, configuration {}: {:?}",
            lan.number(0),
            lan.held
        );
    }
}
