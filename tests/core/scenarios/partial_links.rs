//! Some links work in one direction only or not at all, for long.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Configuration;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::NodeName;

use crate::lan::{
    Lan, MORE, NAMES, VIPS, generation, generation_of, generation_where, generation_with,
};
use crate::sweep::sample;

/// A node no longer hears one of two others, and the third hears both. The old eligibility that it
/// remembers must not replace the newer one again and again (found by the model checker).
#[test]
fn old_eligibility_withdraws_no_newer_one() {
    let mut lan = Lan::serving(&generation(1));
    for other in [1, 2] {
        lan.cut(other, 0);
    }
    lan.run(Duration::from_millis(500));
    lan.cut(0, 2);
    for other in [0, 2] {
        lan.mend(1, other);
    }
    lan.run(Duration::from_secs(10));
    let before = lan.view(1);
    lan.run(Duration::from_secs(10));
    assert!(lan.view(1) <= before + 2, "view {before} became {}", lan.view(1));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// A node that hears nobody can accept no view, so a view that names it would never be settled. The
/// others go on without it and can take over from each other.
#[test]
fn deaf_node_does_not_block_takeover() {
    let mut lan = Lan::serving(&generation(1));
    for other in [0, 1] {
        lan.cut(other, 2);
    }
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.served(), lan.held[2].len()), (VIPS, 0), "{:?}", lan.held);
    for node in [0, 1] {
        lan.interface(node, false);
        lan.run(Duration::from_secs(1));
        assert_eq!(lan.held[1 - node].len(), VIPS, "{:?}", lan.held);
        lan.interface(node, true);
        lan.run(Duration::from_secs(1));
    }
    assert!(lan.gap < Duration::from_millis(300), "a VIP was unserved for {:?}", lan.gap);
    for other in [0, 1] {
        lan.mend(other, 2);
    }
    lan.run(Duration::from_secs(30));
    assert!(!lan.held[2].is_empty(), "{:?}", lan.held);
}

/// The node goes deaf at any moment of its return.
#[test]
#[ignore = "long: repeats its story many times"]
fn returning_node_that_goes_deaf_stays_out() {
    let web = generation(1);
    for late in (0..800).step_by(10) {
        let mut lan = Lan::serving(&web);
        lan.kill(2);
        lan.run(Duration::from_secs(1));
        lan.boot(2, &web);
        lan.run(Duration::from_millis(1_800 + late));
        (0..2).for_each(|other| lan.cut(other, 2));
        lan.run(Duration::from_secs(5));
        lan.interface(0, false);
        lan.run(Duration::from_secs(1));
        assert_eq!(lan.served(), VIPS, "{late} ms late: {:?}", lan.held);
        assert!(
            lan.gap < Duration::from_millis(300),
            "{late} ms late: a VIP was unserved for {:?}",
            lan.gap
        );
    }
}

/// All nodes boot, and one of them hears nobody.
#[test]
fn cluster_forms_without_deaf_node() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    (0..3).for_each(|node| lan.kill(node));
    (0..2).for_each(|other| lan.cut(other, 2));
    (0..3).for_each(|node| lan.boot(node, &web));
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.served(), lan.held[2].len()), (VIPS, 0), "{:?}", lan.held);
}

/// The voters cannot change while an added node hears nobody. The others still take over from each
/// other.
#[test]
fn deaf_newcomer_does_not_block_takeover() {
    for (old, new) in sample([(3, 4), (3, 5), (2, 3)]) {
        let mut lan = Lan::serving_among(new, &generation_of(1, &MORE[..old]));
        (0..new - 1).for_each(|other| lan.cut(other, new - 1));
        (0..new).for_each(|node| lan.step(node, Event::Loaded(generation_of(2, &MORE[..new]))));
        lan.run(Duration::from_secs(20));
        lan.interface(0, false);
        lan.run(Duration::from_secs(1));
        assert_eq!(lan.served(), VIPS, "{old} to {new}: {:?}", lan.held);
        assert!(
            lan.gap < Duration::from_millis(300),
            "{old} to {new}: a VIP was unserved for {:?}",
            lan.gap
        );
    }
}

/// A deaf node keeps the last view and cannot pass it on. The others restart, and a node that boots
/// accepts a view only from another node.
#[test]
fn restarted_majority_ignores_old_view() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    (0..2).for_each(|other| lan.cut(other, 2));
    lan.run(Duration::from_secs(5));
    (0..2).for_each(|node| lan.kill(node));
    (0..2).for_each(|node| lan.boot(node, &web));
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.served(), lan.held[2].len()), (VIPS, 0), "{:?}", lan.held);
}

/// A node hears one peer and is heard by the other, so it never gets an answer. Named in a view, it
/// could not accept it.
#[test]
fn crossed_links_do_not_block_takeover() {
    let mut lan = Lan::serving(&generation(1));
    lan.cut(0, 2);
    lan.cut(2, 1);
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.served(), lan.held[2].len()), (VIPS, 0), "{:?}", lan.held);
    lan.interface(0, false);
    lan.run(Duration::from_secs(1));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
    lan.interface(0, true);
    lan.mend(0, 2);
    lan.run(Duration::from_secs(30));
    assert!(!lan.held[2].is_empty(), "{:?}", lan.held);
}

/// A hypervisor gives the node only a part of the time. Silence during a pause is no evidence, but
/// silence over all the times in between is.
#[test]
fn stuttering_node_detects_a_dead_peer() {
    for (on, off) in [(60, 40), (30, 30), (170, 50), (15, 45)] {
        let mut lan = Lan::serving(&generation(1));
        lan.stutter(0, Duration::from_millis(on), Duration::from_millis(off));
        lan.run(Duration::from_secs(5));
        lan.kill(2);
        lan.run(Duration::from_secs(2));
        assert_eq!(lan.served(), VIPS, "{on} ms on, {off} ms off: {:?}", lan.held);
    }
}

/// One of three nodes is deaf, and another leaves and comes back. While it is gone there is no
/// majority.
#[test]
fn restarted_node_joins_beside_deaf_one() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    (0..2).for_each(|other| lan.cut(other, 2));
    lan.run(Duration::from_secs(5));
    lan.step(0, Event::Leave);
    lan.run(Duration::from_millis(700));
    lan.kill(0);
    lan.boot(0, &web);
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.served(), lan.held[2].len()), (VIPS, 0), "{:?}", lan.held);
}

/// The node reported that it hears the others, was named in a view for that, and never received the
/// view.
#[test]
#[ignore = "long: repeats its story many times"]
fn node_deaf_when_named_starts_over() {
    let web = generation(1);
    for millis in (0..300).step_by(4) {
        let mut lan = Lan::serving(&web);
        (0..3).for_each(|node| lan.kill(node));
        (0..3).for_each(|node| lan.boot(node, &web));
        lan.run(Duration::from_millis(millis));
        (0..2).for_each(|other| lan.cut(other, 2));
        lan.run(Duration::from_secs(10));
        assert_eq!(lan.served(), VIPS, "deaf after {millis} ms: {:?}", lan.held);
    }
}

/// A change of the voters was cut short, and the others complete it. The node lacks a majority by
/// the voters that it knows, and has one by those that name it (found by seed 0x509620c with 4
/// nodes).
#[test]
#[ignore = "long: repeats its story many times"]
fn node_deaf_during_voter_change_starts_over() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.2.1-10.99.2.9]}\n";
    let all = generation_with(1, &MORE[..4], pool);
    let two = [0, 2].map(|node| NodeName::new(MORE[node]).unwrap());
    let configuration = Configuration::first(two.into()).towards(all.names());
    for millis in (1_900..2_200).step_by(4) {
        let mut lan = Lan::serving_among(4, &all);
        (0..4).for_each(|node| lan.kill(node));
        lan.run(Duration::from_secs(1));
        lan.cut(2, 1);
        for node in 0..4 {
            lan.remembers(node, configuration.clone());
            lan.boot(node, &all);
        }
        lan.run(Duration::from_millis(millis));
        [0, 3].into_iter().for_each(|other| lan.cut(other, 1));
        lan.run(Duration::from_secs(10));
        assert_eq!(
            (lan.number(0), lan.served()),
            (2, VIPS),
            "deaf after {millis} ms: {:?}",
            lan.held
        );
    }
}

/// One node is to replace all three, and one of these does not hear it.
#[test]
fn unheard_successor_still_replaces_all() {
    let mut lan = Lan::serving(&generation(1));
    lan.cut(0, 1);
    lan.cut(1, 0);
    lan.run(Duration::from_secs(5));
    let alone = generation_of(2, &MORE[1..2]);
    (0..3).for_each(|node| lan.step(node, Event::Loaded(alone.clone())));
    lan.run(Duration::from_secs(10));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
}

/// A node has a majority only together with a peer that cannot accept the view, because that peer
/// has loaded only the next commit (found by seed 0x4b571d0).
#[test]
fn node_lacking_commit_does_not_block_next() {
    // Each of the five nodes has a share of these VIPs.
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.2.1-10.99.2.9]}\n";
    let [first, second] = [1, 2].map(|edition| generation_with(edition, &MORE[..5], pool));
    let mut lan = Lan::serving_among(5, &first);
    [2, 4].into_iter().for_each(|node| lan.kill(node));
    lan.run(Duration::from_secs(2));
    lan.cut(3, 2);
    lan.cut(2, 0);
    lan.boot(4, &second);
    lan.boot(2, &first);
    lan.run(Duration::from_secs(5));
    (0..4).for_each(|node| lan.step(node, Event::Loaded(second.clone())));
    lan.run(Duration::from_secs(10));
    assert_eq!([0, 1, 2, 3, 4].map(|node| lan.runs(node)), ["edition 2"; 5]);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// One of four nodes is removed, and two others do not hear each other. Without it there is no
/// majority of the four; with it the change is not complete (found by seed 0x49873f9).
#[test]
fn removed_node_stays_while_needed() {
    let of = |nodes: &[usize], edition| {
        generation_of(edition, &nodes.iter().map(|node| MORE[*node]).collect::<Vec<_>>())
    };
    let mut lan = Lan::serving_among(5, &of(&[0, 2, 3, 4], 1));
    lan.cut(2, 3);
    lan.cut(3, 2);
    lan.run(Duration::from_secs(5));
    let fewer = of(&[2, 3, 4], 2);
    (0..5).for_each(|node| lan.step(node, Event::Loaded(fewer.clone())));
    lan.run(Duration::from_secs(5));
    assert_eq!((lan.number(2), lan.served(), lan.held[0].len()), (2, VIPS, 0), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
}

/// Two nodes are removed at once. If they left one after the other, there would be no majority in
/// between (found by seed 0x496ed62).
#[test]
fn removed_nodes_leave_together() {
    let of = |names: [usize; 3], edition| generation_of(edition, &names.map(|node| MORE[node]));
    let mut lan = Lan::serving_among(MORE.len(), &of([1, 3, 5], 1));
    lan.cut(5, 0);
    let next = of([0, 5, 2], 2);
    (0..MORE.len()).for_each(|node| lan.step(node, Event::Loaded(next.clone())));
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.number(2), lan.served()), (2, VIPS), "{:?}", lan.held);
    assert!([1, 3].iter().all(|node| lan.held[*node].is_empty()), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
}

/// Two of four nodes are removed while the others do not hear each other. A node that left before
/// all had accepted the current view was left out of the next one, and there was no majority (found
/// by seed 7 with 5 nodes, after 29 h).
#[test]
fn leaving_node_votes_while_needed() {
    let mut lan = two_deaf_to_each_other();
    lan.interface(1, false);
    lan.run(Duration::from_secs(5));
    lan.gap = Duration::ZERO;
    (0..5).for_each(|node| lan.step(node, Event::Loaded(generation_of(2, &MORE[..3]))));
    lan.run(Duration::from_secs(1));
    // Its share returns in a separate view as soon as there can be one.
    lan.interface(1, true);
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.number(1), lan.served()), (2, VIPS), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(300), "a VIP was unserved for {:?}", lan.gap);
}

/// Only a new node hears both of the others, and it is down. Without a third voter they could hold
/// nothing, so one of the nodes that leave keeps its vote until the new one comes.
#[test]
fn voters_change_once_next_ones_can() {
    let mut lan = two_deaf_to_each_other();
    lan.kill(0);
    let next = generation_of(2, &MORE[..3]);
    (1..5).for_each(|node| lan.step(node, Event::Loaded(next.clone())));
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.report(1).voters.len(), lan.served()), (3, VIPS), "{:?}", lan.held);
    lan.boot(0, &next);
    lan.run(Duration::from_secs(20));
    assert_eq!(
        (lan.report(1).voters, lan.served()),
        (next.names().into_iter().collect(), VIPS),
        "{:?}",
        lan.held
    );
    assert!((3..5).all(|node| lan.held[node].is_empty()), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(300), "a VIP was unserved for {:?}", lan.gap);
}

/// The only node that may own the pool exchanges heartbeats with two of four others, and a commit
/// removes one of these two (found by the seed 901955 with 5 nodes).
#[test]
fn voters_keep_the_last_possible_owner() {
    let mut lan = Lan::formed_among(5, &owned_by(1, &MORE[..5], &MORE[..1]));
    lan.cut(2, 0);
    lan.cut(0, 1);
    lan.run(Duration::from_secs(5));
    lan.gap = Duration::ZERO;
    lan.load(&owned_by(2, &MORE[..4], &MORE[..1]));
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.runs(0), lan.report(0).voters.len()), ("edition 2", 5));
    lan.mend(0, 1);
    lan.run(Duration::from_secs(10));
    assert_eq!(lan.report(0).voters.len(), 4);
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
}

/// The owner would hear no majority of four, but the fourth node can take its place.
#[test]
fn new_voter_succeeds_the_last_owner() {
    let mut lan = Lan::formed_among(4, &owned_by(1, &MORE[..3], &MORE[..1]));
    [2, 3].iter().for_each(|other| lan.cut(0, *other));
    lan.run(Duration::from_secs(5));
    lan.load(&owned_by(2, &MORE[..4], &[MORE[0], MORE[3]]));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[3].len(), VIPS, "{:?}", lan.held);
}

/// A desired state in which only these nodes may own the pool.
fn owned_by(edition: u32, nodes: &[&str], owners: &[&str]) -> Arc<Generation> {
    let pool = "kind: VipPool\nmetadata: {name: web}\n\
                spec: {addresses: [10.99.1.1-10.99.1.9], nodeSelector: {matchLabels: {owns: web}}}\n";
    let label = |text: String, name| {
        text.replace(&format!("{name}, labels: {{"), &format!("{name}, labels: {{owns: web, "))
    };
    generation_where(edition, nodes, pool, |text| owners.iter().fold(text.to_owned(), label))
}

/// Five nodes, of which all but the first are declared. The first two of these do not hear each
/// other.
fn two_deaf_to_each_other() -> Lan {
    let mut lan = Lan::serving_among(5, &generation_of(1, &MORE[1..5]));
    lan.cut(1, 2);
    lan.cut(2, 1);
    lan.run(Duration::from_secs(5));
    lan
}

/// edge-c is cut off and announces all VIPs of an `available` pool. The others never lose theirs.
#[test]
fn owners_speak_last_after_a_split() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], partition: available}\n";
    let mut lan = Lan::serving(&generation_with(1, &NAMES, pool));
    lan.isolate(2);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[2].len(), VIPS);
    lan.join(2);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.served(), VIPS);
    assert!(
        lan.announcers.iter().all(|(vip, node)| lan.held[*node].contains(vip)),
        "{:?}",
        lan.announcers
    );
}
