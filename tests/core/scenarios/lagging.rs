//! One node cannot fetch, or cannot write to its disk: the others wait for it for a minute, then go
//! on without it.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{Event, Limits};
use rendezvip_lease::Forming;
use rendezvip_placement::generation::Generation;

use crate::lan::{
    CHECKED, Lan, MORE, NAMES, VIPS, WEB, generation, generation_of, generation_where,
    generation_with, nginx,
};
use crate::sweep::sample;

/// The last of three nodes could not fetch the second commit, and left after a minute.
fn with_lagging_node(second: &Arc<Generation>) -> Lan {
    let mut lan = Lan::serving(&generation(1));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(second.clone())));
    lan.run(Duration::from_secs(70));
    lan
}

/// The second node stops as planned and starts again. The first runs the newest commit all the
/// time.
fn restart_unnoticed(lan: &mut Lan, second: &Arc<Generation>) {
    lan.step(1, Event::Leave);
    lan.run(Duration::from_secs(1));
    lan.kill(1);
    lan.boot(1, second);
    for _ in 0..30 {
        lan.run(Duration::from_secs(1));
        assert_eq!(lan.runs(0), "edition 2");
    }
}

/// One node cannot fetch. The others wait for it for a minute, then go on without it. It returns
/// when it has the commit.
#[test]
fn lagging_node_does_not_block_commit() {
    let second = generation(2);
    let mut lan = Lan::serving(&generation(1));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(second.clone())));
    lan.run(Duration::from_secs(55));
    assert_eq!([0, 1, 2].map(|node| lan.runs(node)), ["edition 1"; 3], "they wait");
    lan.run(Duration::from_secs(10));
    assert_eq!([0, 1].map(|node| lan.runs(node)), ["edition 2"; 2], "65 s are over");
    assert!(lan.held[2].is_empty(), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(250), "a VIP was unserved for {:?}", lan.gap);
    assert_eq!(lan.served(), VIPS);

    // Two minutes later it can fetch again.
    lan.run(Duration::from_secs(120));
    assert!(lan.held[2].is_empty());
    lan.step(2, Event::Loaded(second));
    lan.run(Duration::from_secs(30));
    assert_eq!(lan.runs(2), "edition 2");
    assert!(lan.held.iter().all(|held| !held.is_empty()), "{:?}", lan.held);
}

/// An operator drained the node before it lagged behind.
#[test]
fn lagging_node_returns_drained() {
    let mut lan = Lan::serving(&generation(1));
    lan.step(2, Event::Drain);
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation(2))));
    lan.run(Duration::from_secs(70));
    lan.step(2, Event::Loaded(generation(2)));
    lan.run(Duration::from_secs(30));
    assert_eq!((lan.runs(2), lan.held[2].len()), ("edition 2", 0));
}

/// A view is not settled until the disk of a new node has the next voters. After a minute the
/// others go on without it, and it returns when it can write.
#[test]
fn full_disk_blocks_for_a_minute() {
    let mut lan = Lan::serving(&generation_of(1, &["edge-a", "edge-b"]));
    lan.fill_disk(2, true);
    (0..3).for_each(|node| lan.step(node, Event::Loaded(generation(2))));
    lan.run(Duration::from_secs(80));
    assert_eq!(lan.served(), VIPS);
    assert!(lan.held[2].is_empty(), "{:?}", lan.held);
    // VIPs move only in a settled view, and there is one without the third node.
    lan.step(0, Event::Drain);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
    lan.step(0, Event::Resume);

    lan.fill_disk(2, false);
    lan.run(Duration::from_secs(30));
    assert!(!lan.held[2].is_empty(), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(250), "a VIP was unserved for {:?}", lan.gap);
}

/// Nothing may start in a view that is not settled, so nothing may move in it either.
#[test]
#[ignore = "long: needs much simulated time"]
fn full_disk_delays_moves_without_gap() {
    let old = generation_of(1, &NAMES);
    let mut lan = Lan::serving_among(5, &old);
    lan.fill_disk(4, true);
    (0..5).for_each(|node| lan.step(node, Event::Loaded(generation_of(2, &MORE[..5]))));
    // The fourth node is up, and can carry its share after ten seconds.
    lan.run(Duration::from_secs(30));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    // A commit moves nothing either.
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], prefer: [edge-a]}\n";
    (0..5).for_each(|node| lan.step(node, Event::Loaded(generation_with(3, &MORE[..5], pool))));
    lan.run(Duration::from_secs(15));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    lan.run(Duration::from_secs(60));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(20), "a VIP was unserved for {:?}", lan.gap);
}

/// A drained node keeps its VIPs while nobody may start them: the disk of a removed node is full,
/// so the view is not settled.
#[test]
fn full_disk_delays_a_drain() {
    let mut lan = Lan::serving(&generation(1));
    lan.fill_disk(2, true);
    (0..3).for_each(|node| lan.step(node, Event::Loaded(generation_of(2, &NAMES[..2]))));
    lan.run(Duration::from_secs(5));
    lan.step(0, Event::Drain);
    lan.run(Duration::from_secs(5));
    assert!(!lan.held[0].is_empty(), "{:?}", lan.held);
    lan.run(Duration::from_secs(70));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(250), "a VIP was unserved for {:?}", lan.gap);
}

/// The change that removes the node waits for new nodes, so it is still a member. Then it can no
/// longer fetch.
#[test]
fn removed_lagging_node_blocks_a_minute() {
    let mut lan = Lan::serving_among(MORE.len(), &generation(1));
    (3..MORE.len()).for_each(|node| lan.kill(node));
    let first = generation_of(2, &[&MORE[..2], &MORE[3..]].concat());
    (0..3).for_each(|node| lan.step(node, Event::Loaded(first.clone())));
    lan.run(Duration::from_secs(5));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation_of(3, &NAMES[..2]))));
    lan.run(Duration::from_secs(80));
    assert_eq!([0, 1].map(|node| lan.runs(node)), ["edition 3"; 2]);
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
}

/// The first node of a cluster hangs while it writes its voters, and nobody knows of them. Nodes
/// that are declared later must not form a cluster beside it.
#[test]
fn cluster_awaits_a_first_write() {
    let mut lan = Lan::new();
    lan.fill_disk(0, true);
    let (one, all) = (generation_of(1, &["edge-a"]), generation(2));
    for generation in [one, all] {
        for node in 0..3 {
            lan.step(node, Event::MayForm(generation.names(), Forming::All));
            lan.step(node, Event::Loaded(generation.clone()));
        }
        lan.run(Duration::from_secs(15));
        assert_eq!(lan.served(), 0);
    }
    lan.fill_disk(0, false);
    lan.run(Duration::from_secs(30));
    assert!(lan.held.iter().all(|held| !held.is_empty()), "{:?}", lan.held);
}

/// One node becomes two, and the disk of the second hangs. The first loses its interface for a
/// moment.
#[test]
fn newcomer_disk_does_not_block_owner() {
    let mut lan = Lan::serving(&generation_of(1, &NAMES[..1]));
    lan.fill_disk(1, true);
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation_of(2, &NAMES[..2]))));
    lan.run(Duration::from_secs(5));
    lan.interface(0, false);
    lan.run(Duration::from_secs(2));
    lan.interface(0, true);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
}

/// A commit removes a node that an operator drained, and the next one declares it again.
#[test]
fn redeclared_node_stays_drained() {
    let mut lan = Lan::serving(&generation(1));
    lan.step(2, Event::Drain);
    for (edition, names) in [(2, &NAMES[..2]), (3, &NAMES[..])] {
        (0..3).for_each(|node| lan.step(node, Event::Loaded(generation_of(edition, names))));
        lan.run(Duration::from_secs(30));
    }
    assert_eq!(
        (lan.runs(2), lan.held[2].len(), lan.served()),
        ("edition 3", 0, VIPS),
        "{:?}",
        lan.held
    );
}

/// The next voters are on their way to disk, and until then no view can move the VIP elsewhere
/// (found by seed 0x29020ce, after 18 h).
#[test]
fn refused_vip_is_retried_in_place() {
    let mut lan = Lan::serving(&generation_of(1, &NAMES[..1]));
    lan.fill_disk(0, true);
    (0..3).for_each(|node| lan.step(node, Event::Loaded(generation(2))));
    lan.run(Duration::from_secs(5));
    let vip = *lan.held[0].first().unwrap();
    lan.refuse(0, vip);
    lan.run(Duration::from_secs(15));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
}

/// The node was cut off when the commit came, and cannot fetch it. It has a view of the commit
/// before.
#[test]
fn returning_node_does_not_revert_commit() {
    let mut lan = Lan::serving(&generation(1));
    lan.isolate(2);
    lan.run(Duration::from_secs(1));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation(2))));
    lan.run(Duration::from_secs(5));
    lan.join(2);
    for _ in 0..1_000 {
        lan.run(Duration::from_millis(10));
        assert_eq!([0, 1].map(|node| lan.runs(node)), ["edition 2"; 2]);
    }
}

/// The lagging node has left, and keeps a view of a commit that the others no longer have.
#[test]
fn restarted_majority_ignores_lagging_node() {
    let second = generation(2);
    let mut lan = with_lagging_node(&second);
    (0..2).for_each(|node| lan.kill(node));
    (0..2).for_each(|node| lan.boot(node, &second));
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.served(), lan.runs(0)), (VIPS, "edition 2"), "{:?}", lan.held);
}

/// One of three nodes cannot fetch, and another dies. The two go on with the newest commit that
/// both have, whoever restarted.
#[test]
#[ignore = "long: repeats its story many times"]
fn lagging_node_replaces_a_dead_one() {
    for (commits, restarts) in [(1, false), (1, true), (9, false)] {
        let mut lan = Lan::serving(&generation(1));
        for edition in 2..2 + commits {
            (0..2).for_each(|node| lan.step(node, Event::Loaded(generation(edition))));
            lan.run(Duration::from_secs(70));
        }
        if restarts {
            lan.kill(2);
            lan.boot(2, &generation(1));
            lan.run(Duration::from_secs(10));
        }
        lan.kill(1);
        lan.run(Duration::from_secs(20));
        assert_eq!(lan.served(), VIPS, "{commits} commits, restarts {restarts}: {:?}", lan.held);
    }
}

/// A lagging node returns to replace a dead one, but not one that is only restarting.
#[test]
fn restart_does_not_revert_commit() {
    let second = generation(2);
    let mut lan = with_lagging_node(&second);
    restart_unnoticed(&mut lan, &second);
    assert!((0..2).all(|node| !lan.held[node].is_empty()), "{:?}", lan.held);
}

/// Every node has loaded the old commit before. A node that cannot fetch the revert lags behind all
/// the same.
#[test]
fn revert_passes_a_lagging_node() {
    let (first, second) = (generation(1), generation(2));
    let mut lan = Lan::serving(&first);
    (0..3).for_each(|node| lan.step(node, Event::Loaded(second.clone())));
    lan.run(Duration::from_secs(5));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(first.clone())));
    lan.run(Duration::from_secs(100));
    assert_eq!([0, 1, 2].map(|node| lan.runs(node)), ["edition 1"; 3]);
    assert!(
        lan.held.iter().all(|held| !held.is_empty()),
        "the third node still has that commit, and is back: {:?}",
        lan.held
    );
    assert!(lan.gap < Duration::from_millis(250), "a VIP was unserved for {:?}", lan.gap);
}

/// Each retry moves the VIP to the node and away again, so the delay doubles.
#[test]
#[ignore = "long: repeats its story many times"]
fn refused_vip_moves_ever_less() {
    let mut lan = Lan::serving(&generation(1));
    let vip = *lan.held[0].first().unwrap();
    let mut refusals = 0;
    for _ in 0..12_000 {
        if lan.held[0].contains(&vip) {
            lan.refuse(0, vip);
            refusals += 1;
        }
        lan.run(Duration::from_millis(100));
    }
    assert!((4..=8).contains(&refusals), "{refusals} times in 20 minutes");
}

/// The lagging node has a loose cable, which is also why it cannot fetch.
#[test]
fn loose_cable_does_not_revert_commit() {
    let second = generation(2);
    let mut lan = with_lagging_node(&second);
    for _ in 0..3 {
        lan.isolate(2);
        lan.run(Duration::from_millis(300));
        lan.join(2);
        for _ in 0..50 {
            lan.run(Duration::from_millis(100));
            assert_eq!(lan.runs(0), "edition 2");
        }
    }
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// An operator cordons one node after the other, which declares older states again.
#[test]
fn repeated_reverts_pass_a_lagging_node() {
    let editions: Vec<_> = (1..=3).map(generation).collect();
    let mut lan = Lan::serving(&editions[0]);
    for edition in &editions[1..] {
        (0..3).for_each(|node| lan.step(node, Event::Loaded(edition.clone())));
        lan.run(Duration::from_secs(5));
    }
    for (at, name) in [(0, "edition 1"), (1, "edition 2"), (0, "edition 1")] {
        (0..2).for_each(|node| lan.step(node, Event::Loaded(editions[at].clone())));
        lan.run(Duration::from_secs(100));
        assert_eq!([0, 1].map(|node| lan.runs(node)), [name; 2]);
    }
}

/// A restarted node has only the newest commit, and the lagging node lacks it. A view with both was
/// proposed for a minute.
#[test]
fn view_names_no_node_without_its_commit() {
    let second = generation(2);
    for (dead, last) in sample([(0, 1), (1, 0)]) {
        let mut lan = with_lagging_node(&second);
        lan.kill(dead);
        lan.run(Duration::from_secs(5));
        assert_eq!((lan.served(), lan.runs(last)), (VIPS, "edition 1"), "{:?}", lan.held);
        lan.boot(dead, &second);
        lan.run(Duration::from_secs(1));
        lan.isolate(last);
        lan.run(Duration::from_millis(200));
        lan.join(last);
        lan.run(Duration::from_secs(10));
        assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    }
}

/// It returned while one of the others was down. It must not take another minute to leave again.
#[test]
fn lagging_node_yields_to_returning_peers() {
    for millis in sample([400, 5_000]) {
        let second = generation(2);
        let mut lan = with_lagging_node(&second);
        lan.kill(0);
        lan.run(Duration::from_millis(millis));
        lan.boot(0, &second);
        lan.run(Duration::from_secs(10));
        assert_eq!([0, 1].map(|node| lan.runs(node)), ["edition 2"; 2], "down for {millis} ms");
        assert_eq!((lan.served(), lan.held[2].len()), (VIPS, 0), "{:?}", lan.held);
    }
}

/// The lagging node misses some heartbeats of the others during that minute.
#[test]
fn short_silence_does_not_restart_patience() {
    let mut lan = Lan::serving(&generation(1));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation(2))));
    for _ in 0..3 {
        lan.run(Duration::from_secs(25));
        lan.cut(0, 2);
        lan.run(Duration::from_millis(250));
        lan.mend(0, 2);
    }
    lan.run(Duration::from_secs(5));
    assert_eq!([0, 1].map(|node| lan.runs(node)), ["edition 2"; 2]);
}

/// No node may start the VIPs before the disk of the third node has the next voters.
#[test]
fn failing_check_waits_for_voter_change() {
    let mut lan = Lan::serving(&generation_with(1, &NAMES, CHECKED));
    lan.fill_disk(2, true);
    (0..3).for_each(|node| lan.step(node, Event::Loaded(generation_with(2, &NAMES[..2], CHECKED))));
    lan.run(Duration::from_secs(5));
    lan.step(0, nginx(false));
    lan.run(Duration::from_secs(80));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(250), "a VIP was unserved for {:?}", lan.gap);
}

/// The others added a node after the lagging one left. It must count by the new voters when it
/// decides whether it is needed.
#[test]
fn lagging_node_counts_newer_voters() {
    let mut lan = Lan::serving_among(4, &generation(1));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation(2))));
    lan.run(Duration::from_secs(70));
    [0, 1, 3]
        .into_iter()
        .for_each(|node| lan.step(node, Event::Loaded(generation_of(3, &MORE[..4]))));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    lan.kill(3);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The lagging node restarts as well. It is then out of the view because it lacks the commit.
#[test]
fn two_restarts_do_not_revert_commit() {
    let second = generation(2);
    let mut lan = with_lagging_node(&second);
    lan.kill(2);
    lan.boot(2, &generation(1));
    lan.run(Duration::from_secs(10));
    restart_unnoticed(&mut lan, &second);
}

/// Two pools have the same failing check. Only the pool that another node can carry moves.
#[test]
fn failing_check_keeps_irreplaceable_pool() {
    let pool = |name, vips, node| {
        format!(
            "kind: VipPool\nmetadata: {{name: {name}}}\nspec: {{addresses: [{vips}], health: [nginx], prefer: [{node}]}}\n"
        )
    };
    let pools = [
        pool("web", "10.99.1.1-10.99.1.3", "edge-a"),
        pool("api", "10.99.1.4-10.99.1.6", "edge-b"),
        pool("mail", "10.99.1.7-10.99.1.9", "edge-c"),
    ]
    .join("---\napiVersion: rendezvip/v1\n");
    let mut lan = Lan::serving_among(5, &generation_with(1, &NAMES, &pools));
    lan.fill_disk(4, true);
    (0..5).for_each(|node| lan.step(node, Event::Loaded(generation_with(2, &MORE[..5], &pools))));
    lan.run(Duration::from_secs(5));
    lan.step(0, nginx(false));
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The current view is settled, but the next one will count by voters that no disk has yet.
#[test]
fn failing_check_waits_for_voter_write() {
    let mut lan = Lan::serving(&generation_with(1, &NAMES, CHECKED));
    (0..3).for_each(|node| lan.fill_disk(node, true));
    (0..3).for_each(|node| lan.step(node, Event::Loaded(generation_with(2, &NAMES[..2], CHECKED))));
    lan.run(Duration::from_secs(1));
    lan.step(0, nginx(false));
    lan.run(Duration::from_millis(100));
    (0..2).for_each(|node| lan.fill_disk(node, false));
    lan.run(Duration::from_secs(20));
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// One of four nodes is down and another is removed. The others need its vote until they have
/// written the next voters.
#[test]
fn departed_node_votes_while_needed() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.2.1-10.99.2.9]}\n";
    let mut lan = Lan::serving_among(4, &generation_with(1, &MORE[..4], pool));
    lan.kill(3);
    lan.run(Duration::from_secs(2));
    lan.gap = Duration::ZERO;
    let fewer = generation_with(2, &["edge-a", "edge-b", "edge-d"], pool);
    (0..3).for_each(|node| lan.step(node, Event::Loaded(fewer.clone())));
    while (0..3).any(|node| lan.number(node) == 0) {
        lan.run(Duration::from_micros(50));
    }
    (0..2).for_each(|node| lan.fill_disk(node, true));
    lan.run(Duration::from_millis(600));
    (0..2).for_each(|node| lan.fill_disk(node, false));
    lan.run(Duration::from_secs(5));
    assert!(lan.gap < Duration::from_millis(1), "a VIP was unserved for {:?}", lan.gap);
}

/// A restarted node is to replace another one and has only the newest commit, which the third node
/// lacks.
#[test]
fn lagging_voter_causes_no_view_churn() {
    let third = |text: &str| text.replace("10.99.0.12:7847\"", "10.99.0.12:7847\", weight: 0");
    let mut lan = Lan::formed_among(3, &generation_where(1, &NAMES, WEB, third));
    let next = generation_where(2, &NAMES[1..], WEB, third);
    (0..2).for_each(|node| lan.step(node, Event::Loaded(next.clone())));
    lan.run(Duration::from_secs(1));
    lan.kill(1);
    lan.run(Duration::from_secs(1));
    lan.boot(1, &next);
    lan.run(Duration::from_secs(10));
    let view = lan.view(0);
    lan.run(Duration::from_secs(20));
    assert_eq!((lan.view(0), lan.held[0].len()), (view, VIPS));
    lan.run(Duration::from_secs(60));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
}

/// A share was due to return to a node in the same view that changes the voters. That view is
/// settled only when the slowest disk has written.
#[test]
fn voter_change_moves_nothing() {
    let mut lan = Lan::serving_among(4, &generation(1));
    lan.interface(1, false);
    lan.run(Duration::from_secs(1));
    lan.interface(1, true);
    lan.run(Duration::from_millis(9_500));
    lan.gap = Duration::ZERO;
    (0..4).for_each(|node| lan.fill_disk(node, true));
    (0..4).for_each(|node| lan.step(node, Event::Loaded(generation_of(2, &MORE[..4]))));
    lan.run(Duration::from_secs(1));
    [0, 1, 3].iter().for_each(|node| lan.fill_disk(*node, false));
    lan.run(Duration::from_secs(5));
    lan.fill_disk(2, false);
    lan.run(Duration::from_secs(20));
    assert!(lan.gap < Duration::from_millis(20), "a VIP was unserved for {:?}", lan.gap);
    assert!(!lan.held[1].is_empty(), "{:?}", lan.held);
}

/// The node has loaded a commit without the pool, which waits for a lagging node; and the others
/// drain.
#[test]
fn forbidden_pool_waits_for_next_commit() {
    let mut lan = Lan::serving(&generation(1));
    let prefixes = Some(vec!["10.98.0.0/16".parse().unwrap()]);
    lan.step(0, Event::Limits(Limits { prefixes, ..Limits::default() }));
    lan.run(Duration::from_secs(5));
    let other = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.98.1.1-10.98.1.9]}\n";
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation_with(2, &NAMES, other))));
    lan.run(Duration::from_secs(5));
    (1..3).for_each(|node| lan.step(node, Event::Drain));
    for _ in 0..100 {
        lan.run(Duration::from_millis(100));
        assert!(lan.held[0].is_empty(), "{:?}", lan.held);
    }
    assert_eq!(lan.runs(0), "edition 1");
}
