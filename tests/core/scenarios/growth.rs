//! The set of voters shrinks and grows while nodes restart, go deaf or cannot write.

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_membership::protocol::NoVote;

use crate::lan::{Lan, MORE, NAMES, VIPS, WEB, generation, generation_of, generation_where};
use crate::sweep::sample;

/// The one node that was left has a view of a generation that the returning nodes never loaded. Its
/// step to the newest generation must not wait for the next voters, whose majority waits for that
/// step (found by seed 0x4e22, after 6 h).
#[test]
fn shrunk_cluster_grows_again() {
    let mut lan = Lan::serving(&generation(1));
    let one = generation_of(2, &NAMES[1..2]);
    lan.load(&one);
    lan.run(Duration::from_secs(20));
    assert_eq!([0, 1, 2].map(|node| lan.held[node].len()), [0, VIPS, 0]);

    let (again, newest) = (generation(3), generation(4));
    lan.step(1, Event::Loaded(again));
    for node in [0, 2] {
        lan.kill(node);
        lan.boot(node, &newest);
    }
    (0..3).for_each(|node| lan.step(node, Event::MayForm(newest.names(), Forming::ByHand)));
    lan.run(Duration::from_secs(20));
    lan.step(1, Event::Loaded(newest));
    lan.run(Duration::from_secs(20));
    assert_eq!([0, 1, 2].map(|node| lan.runs(node)), ["edition 4"; 3]);
    assert_eq!(lan.served(), VIPS);
    assert!(lan.held.iter().all(|held| !held.is_empty()), "{:?}", lan.held);
}

/// The majority of the new voters may need the added nodes, which acknowledge nobody before they
/// have accepted a view.
#[test]
fn added_nodes_cost_no_lease() {
    for old in 1..3 {
        for new in old + 1..4 {
            let mut lan = Lan::serving(&generation_of(1, &NAMES[..old]));
            lan.load(&generation_of(2, &NAMES[..new]));
            lan.run(Duration::from_secs(20));
            let serve = lan.held.iter().filter(|held| !held.is_empty()).count();
            assert_eq!((lan.served(), serve), (VIPS, new), "{old} to {new}: {:?}", lan.held);
            assert!(
                lan.gap < Duration::from_millis(20),
                "{old} to {new}: a VIP was unserved for {:?}",
                lan.gap
            );
        }
    }
}

/// An old node does not hear the new ones, so it cannot keep its lease by the new voters. It
/// accepts the view all the same, or nothing could start. Its old knowledge of the others must not
/// bring back the generation of then.
#[test]
fn node_deaf_to_newcomers_delays_nobody() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    for new in 3..6 {
        lan.cut(2, new);
        lan.cut(new, 2);
    }
    lan.load(&generation_of(2, &MORE));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!([3, 4, 5].iter().all(|node| !lan.held[*node].is_empty()), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(20), "a VIP was unserved for {:?}", lan.gap);
    let view = lan.view(0);
    lan.run(Duration::from_secs(10));
    assert_eq!(lan.view(0), view);
}

/// Three nodes are to become six. The new ones write the new voters and vanish. The old ones must
/// go on without them, even when each of them restarts.
#[test]
#[ignore = "long: repeats its story many times"]
fn vanished_newcomers_harm_nobody() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    let all = generation_of(2, &MORE);
    lan.load(&all);
    assert!((0..100_000).any(|_| {
        lan.run(Duration::from_micros(50));
        (3..6).any(|node| lan.number(node) == 1)
    }));
    (3..6).for_each(|node| lan.isolate(node));
    lan.run(Duration::from_secs(20));
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
    for node in 0..3 {
        lan.kill(node);
        lan.run(Duration::from_secs(1));
        lan.boot(node, &all);
        lan.run(Duration::from_secs(20));
        assert_eq!(lan.served(), VIPS, "after {node}: {:?}", lan.held);
    }
    (3..6).for_each(|node| lan.join(node));
    lan.run(Duration::from_secs(30));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.held.iter().all(|held| !held.is_empty()), "{:?}", lan.held);
}

/// An old node that restarts must not write voters by which nobody could hold anything.
#[test]
#[ignore = "long: repeats its story many times"]
fn newcomers_with_full_disks_harm_nobody() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    let all = generation_of(2, &MORE);
    (3..6).for_each(|node| lan.fill_disk(node, true));
    lan.load(&all);
    lan.run(Duration::from_secs(5));
    for node in 0..3 {
        lan.kill(node);
        lan.run(Duration::from_secs(1));
        lan.boot(node, &all);
        lan.run(Duration::from_secs(20));
        assert_eq!(lan.served(), VIPS, "after {node}: {:?}", lan.held);
    }
}

/// One node becomes two, the disk of the second hangs, and the first restarts.
#[test]
fn restarted_owner_ignores_newcomer_disk() {
    let mut lan = Lan::serving(&generation_of(1, &NAMES[..1]));
    let two = generation_of(2, &NAMES[..2]);
    lan.fill_disk(1, true);
    (0..2).for_each(|node| lan.step(node, Event::Loaded(two.clone())));
    lan.run(Duration::from_secs(5));
    lan.kill(0);
    lan.boot(0, &two);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The new nodes may have another key: the others hear them, and they hear nobody.
#[test]
fn deaf_newcomers_cost_no_lease() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    for (old, new) in (0..3).flat_map(|old| (3..6).map(move |new| (old, new))) {
        lan.cut(old, new);
    }
    lan.load(&generation_of(2, &MORE));
    lan.run(Duration::from_secs(30));
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
    assert_eq!([0, 1, 2].map(|node| lan.runs(node)), ["edition 2"; 3]);
}

/// Three nodes are to become five. The new hosts are installed only after one of the old ones has
/// died.
#[test]
fn hosts_installed_late_restore_the_majority() {
    let mut lan = Lan::serving_among(5, &generation(1));
    let five = generation_of(2, &MORE[..5]);
    (3..5).for_each(|node| lan.kill(node));
    lan.load(&five);
    lan.run(Duration::from_secs(20));
    lan.kill(2);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    for node in 3..5 {
        lan.wipe(node);
        lan.boot(node, &five);
    }
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert_eq!(lan.report(0).voters.len(), 5);
}

/// Three nodes become six, and none of the new ones runs at first.
#[test]
fn nodes_without_vote_are_reported() {
    let mut lan = Lan::serving_among(6, &generation(1));
    (3..6).for_each(|node| lan.kill(node));
    let six = generation_of(2, &MORE);
    lan.load(&six);
    lan.run(Duration::from_secs(10));
    let report = lan.report(0);
    assert_eq!(report.voters.iter().map(|name| name.as_str()).collect::<Vec<_>>(), NAMES);
    let reasons: Vec<_> =
        report.without_vote.iter().map(|(name, why)| (name.as_str(), *why)).collect();
    assert_eq!(
        reasons,
        MORE[3..].iter().map(|name| (*name, NoVote::Unreachable)).collect::<Vec<_>>()
    );
    lan.boot(3, &six);
    lan.run(Duration::from_secs(20));
    let report = lan.report(0);
    assert_eq!(
        (report.voters.len(), report.without_vote.len()),
        (4, 2),
        "only nodes that are there get a vote"
    );
}

/// A commit replaces a dead node by one that is not installed yet. Two voters would tolerate no
/// more failures than these three, and could not go on with the dead one when it returns.
#[test]
fn dead_voter_stays_until_replaced() {
    let next = generation_of(2, &[MORE[0], MORE[1], MORE[3]]);
    let mut lan = Lan::serving_among(4, &generation(1));
    [2, 3].into_iter().for_each(|node| lan.kill(node));
    lan.wipe(3);
    lan.load(&next);
    lan.run(Duration::from_secs(20));
    assert_eq!((lan.served(), lan.runs(0)), (VIPS, "edition 2"));

    lan.kill(1);
    lan.run(Duration::from_secs(5));
    [2, 3].into_iter().for_each(|node| lan.boot(node, &next));
    lan.run(Duration::from_secs(30));
    assert_eq!((lan.served(), lan.held[2].len()), (VIPS, 0), "{:?}", lan.held);
    assert_eq!(lan.voters(0).names(), next.names());
}

/// Two of five nodes are dead, and their successors are not installed yet. Their votes would raise
/// the quorum from two to three.
#[test]
fn dead_voters_never_raise_the_quorum() {
    let seven = |text: &str| text.replace("edge-d", "edge-g");
    let next = generation_where(2, &[MORE[0], MORE[1], MORE[2], MORE[3], MORE[5]], WEB, seven);
    let mut lan = Lan::formed_among(5, &generation_of(1, &MORE[..5]));
    [3, 4].into_iter().for_each(|node| lan.kill(node));
    lan.load(&next);
    lan.run(Duration::from_secs(20));
    lan.kill(2);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// A commit removes two nodes, one of which is cut off. Later these two reach only each other. The
/// one that was cut off proposes a view by the voters of the other, and cannot accept it. It must
/// not propose it again each time the other one does.
#[test]
fn removed_nodes_come_to_rest() {
    for (cut, other) in sample([(3, 2), (2, 3)]) {
        let mut lan = Lan::formed_among(5, &generation_of(1, &MORE[..5]));
        lan.isolate(cut);
        lan.run(Duration::from_secs(1));
        lan.load(&generation_of(2, &[MORE[0], MORE[1], MORE[4]]));
        lan.run(Duration::from_secs(5));
        let before = lan.view(other);
        lan.join(cut);
        lan.run(Duration::from_secs(10));
        assert!(lan.view(other) < before + 10, "view {before} became view {}", lan.view(other));
        assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    }
}

/// A reinstalled voter has only a commit that the others do not load.
#[test]
fn voter_without_the_running_commit_is_named() {
    let mut lan = Lan::serving(&generation(1));
    lan.kill(2);
    lan.wipe(2);
    lan.boot(2, &generation(2));
    lan.run(Duration::from_secs(10));
    let report = lan.report(0);
    let reasons: Vec<String> =
        report.without_vote.iter().map(|(name, why)| format!("{name}: {why}")).collect();
    assert_eq!(reasons, ["edge-c: it has not loaded the manifests that the cluster runs"]);
    assert_eq!(report.voters.len(), 2);
}
