//! A commit replaces all nodes that carry a pool. It waits for the new ones, which may be down or
//! unhealthy.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_lease::{Configuration, Forming};
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::NodeName;

use crate::lan::{
    CHECKED, Lan, MORE, NAMES, VIPS, WEB, every, generation, generation_of, generation_where,
    generation_with, mac, nginx,
};
use crate::sweep::sample;

/// A commit replaces all nodes, and the new ones are down.
#[test]
fn replaced_nodes_serve_until_successors_come() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    let next = generation_of(2, &MORE[3..]);
    (3..6).for_each(|node| lan.kill(node));
    lan.load(&next);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    (3..6).for_each(|node| lan.boot(node, &next));
    lan.run(Duration::from_secs(30));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!((0..3).all(|node| lan.held[node].is_empty()), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(500), "a VIP was unserved for {:?}", lan.gap);
}

/// The voters were changing when the next commit replaced all nodes. Those that were to leave had
/// to serve until the successor came, and it had no vote in that change.
#[test]
fn successor_joins_a_change_that_waits_for_it() {
    let named =
        |nodes: &[usize]| nodes.iter().map(|node| NodeName::new(MORE[*node]).unwrap()).collect();
    let (before, next) = (generation_of(1, &MORE[..3]), generation_of(2, &MORE[3..4]));
    let mut lan = Lan::new_among(4);
    for node in 0..3 {
        lan.kill(node);
        lan.remembers(node, Configuration::first(named(&[0, 1])).towards(named(&[0, 2])));
        lan.boot(node, &before);
    }
    lan.load(&next);
    lan.run(Duration::from_secs(60));
    assert_eq!(lan.held[3].len(), VIPS, "{:?}", lan.held);
}

/// The voters were changing from edge-a to edge-c when a commit declared edge-a again, with a
/// witness that has only this commit.
#[test]
fn change_is_given_up_beside_new_witness() {
    let named =
        |nodes: &[usize]| nodes.iter().map(|node| NodeName::new(MORE[*node]).unwrap()).collect();
    let before = generation_of(1, &[MORE[0], MORE[2]]);
    let next = generation_where(2, &MORE[..2], WEB, |text| with(text, 1, "weight: 0"));
    let mut lan = Lan::new();
    for (node, generation) in [&before, &next, &before].into_iter().enumerate() {
        lan.kill(node);
        lan.remembers(node, Configuration::first(named(&[0])).towards(named(&[2])));
        lan.boot(node, generation);
    }
    lan.load(&next);
    lan.run(Duration::from_secs(60));
    assert_eq!((lan.runs(0), lan.held[0].len()), ("edition 2", VIPS), "{:?}", lan.voters(0));
}

/// The text of a commit, with more fields for a node.
fn with(text: &str, node: usize, fields: &str) -> String {
    let address = format!("10.99.0.{}:7847\"", node + 10);
    text.replace(&address, &format!("{address}, {fields}"))
}

/// These nodes, of which the second and the third only vote.
fn beside_two_witnesses(edition: u32, nodes: [usize; 3]) -> Arc<Generation> {
    pool_beside_two_witnesses(edition, nodes, WEB)
}

fn pool_beside_two_witnesses(edition: u32, nodes: [usize; 3], pool: &str) -> Arc<Generation> {
    let witnesses = |text: &str| with(&with(text, 1, "weight: 0"), 2, "weight: 0");
    generation_where(edition, &nodes.map(|node| MORE[node]), pool, witnesses)
}

/// A witness, which votes and carries no VIP, stays.
#[test]
fn replaced_nodes_serve_beside_witness() {
    let witness = |text: &str| with(text, 2, "weight: 0");
    let of = |edition, nodes: [usize; 3]| {
        generation_where(edition, &nodes.map(|node| MORE[node]), WEB, witness)
    };
    let new = of(2, [2, 3, 4]);
    let mut lan = Lan::formed_among(5, &of(1, [0, 1, 2]));
    (3..5).for_each(|node| lan.kill(node));
    lan.load(&new);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[0].len() + lan.held[1].len(), VIPS, "{:?}", lan.held);
    (3..5).for_each(|node| lan.boot(node, &new));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[3].len() + lan.held[4].len(), VIPS, "{:?}", lan.held);
}

/// Two witnesses stay. The successor of the only owner has loaded only the last commit.
#[test]
fn late_successor_of_sole_owner_joins() {
    let new = beside_two_witnesses(2, [1, 2, 3]);
    let mut lan = Lan::formed_among(4, &beside_two_witnesses(1, [0, 1, 2]));
    lan.kill(3);
    lan.load(&new);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    lan.boot(3, &new);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[3].len(), VIPS, "{:?}", lan.held);
}

/// The successor never comes, and the next commit names another one.
#[test]
fn commit_with_missing_successor_is_correctable() {
    let mut lan = Lan::formed_among(5, &beside_two_witnesses(1, [0, 1, 2]));
    lan.kill(3);
    lan.load(&beside_two_witnesses(2, [1, 2, 3]));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    lan.load(&beside_two_witnesses(3, [1, 2, 4]));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[4].len(), VIPS, "{:?}", lan.held);
}

/// All load a commit, and its new nodes are drained at the moment at which they join: the voters
/// change, and the commit waits.
fn drained_as_they_come(lan: &mut Lan, next: &Arc<Generation>, newcomers: std::ops::Range<usize>) {
    lan.load(next);
    assert!((0..100_000).any(|_| {
        lan.run(Duration::from_micros(50));
        lan.number(newcomers.start) == 1
    }));
    newcomers.for_each(|node| lan.step(node, Event::Drain));
    lan.run(Duration::from_secs(20));
}

/// The successor is up and drained, and the next commit names another one.
#[test]
fn commit_with_drained_successor_is_correctable() {
    let mut lan = Lan::formed_among(5, &beside_two_witnesses(1, [0, 1, 2]));
    drained_as_they_come(&mut lan, &beside_two_witnesses(2, [1, 2, 3]), 3..4);
    assert_eq!((lan.held[0].len(), lan.number(0)), (VIPS, 1), "{:?}", lan.held);
    lan.load(&beside_two_witnesses(3, [1, 2, 4]));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[4].len(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(5), "a VIP was unserved for {:?}", lan.gap);
}

/// All nodes are replaced, the new ones are drained, and the commit is reverted. The new nodes may
/// then go.
#[test]
fn reverted_replacement_frees_successors() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    drained_as_they_come(&mut lan, &generation_of(2, &MORE[3..]), 3..6);
    lan.load(&generation_of(3, &MORE[..3]));
    lan.run(Duration::from_secs(20));
    (3..6).for_each(|node| lan.kill(node));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(5), "a VIP was unserved for {:?}", lan.gap);
}

/// The successor is up, but its health check fails. It may have loaded only the last commit.
#[test]
fn sole_owner_awaits_healthy_successor() {
    for starts_late in sample([false, true]) {
        let mut lan = Lan::formed_among(4, &pool_beside_two_witnesses(1, [0, 1, 2], CHECKED));
        let next = pool_beside_two_witnesses(2, [1, 2, 3], CHECKED);
        lan.step(3, nginx(false));
        if starts_late {
            lan.kill(3);
        }
        lan.load(&next);
        if starts_late {
            lan.run(Duration::from_secs(5));
            lan.boot(3, &next);
            lan.step(3, nginx(false));
        }
        lan.run(Duration::from_secs(20));
        assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
        let expected = "WaitsForSuccessor the newest manifests replace all nodes that have pool web, and wait until one of the new can: edge-d";
        assert_eq!(lan.ready(1), expected);
        lan.step(3, nginx(true));
        lan.run(Duration::from_secs(20));
        assert_eq!(lan.held[3].len(), VIPS, "{:?}", lan.held);
        let max = Duration::from_millis(if starts_late { 500 } else { 5 });
        assert!(lan.gap < max, "a VIP was unserved for {:?}", lan.gap);
    }
}

/// The check of the only owner fails, and its successor is still off.
#[test]
fn unhealthy_owner_awaits_successor() {
    let mut lan = Lan::formed_among(4, &pool_beside_two_witnesses(1, [0, 1, 2], CHECKED));
    lan.kill(3);
    lan.step(0, nginx(false));
    lan.load(&pool_beside_two_witnesses(2, [1, 2, 3], CHECKED));
    lan.run(Duration::from_secs(10));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
}

/// A commit waits for a successor. The old owner is isolated, unplugged or drained for a while, and
/// then back.
#[test]
#[ignore = "long: repeats its story many times"]
fn absent_owner_does_not_release_commit() {
    type Order = fn(&mut Lan);
    let cases: [(u64, Order, Order); 3] = [
        (1, |lan| lan.isolate(0), |lan| lan.join(0)),
        (100, |lan| lan.interface(0, false), |lan| lan.interface(0, true)),
        (100, |lan| lan.step(0, Event::Drain), |lan| lan.step(0, Event::Resume)),
    ];
    for (seconds, goes, comes) in cases {
        let mut lan = Lan::formed_among(4, &beside_two_witnesses(1, [0, 1, 2]));
        lan.kill(3);
        lan.load(&beside_two_witnesses(2, [1, 2, 3]));
        lan.run(Duration::from_secs(5));
        goes(&mut lan);
        lan.run(Duration::from_secs(seconds));
        comes(&mut lan);
        lan.run(Duration::from_secs(10));
        assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    }
}

/// Its disk keeps the commit that was in force.
#[test]
fn restarted_owner_serves_while_commit_waits() {
    let (old, next) = (generation_of(1, &MORE[..3]), generation_of(2, &MORE[3..]));
    let mut lan = Lan::serving_among(6, &old);
    (3..6).for_each(|node| lan.kill(node));
    lan.load(&next);
    for node in 0..3 {
        lan.run(Duration::from_secs(5));
        lan.kill(node);
        lan.run(Duration::from_secs(2));
        lan.boot(node, &old);
        lan.step(node, Event::Loaded(next.clone()));
        lan.run(Duration::from_secs(15));
        assert_eq!(
            (lan.held[node].is_empty(), lan.served()),
            (false, VIPS),
            "{node}: {:?}",
            lan.held
        );
    }
}

/// The commit that replaces all nodes is not in force. By the one in force another node can take
/// over from an unhealthy one.
#[test]
fn checks_count_while_commit_waits() {
    let pool = CHECKED.replace("health", "failback: {after: 1s}, health");
    let mut lan = Lan::serving_among(6, &generation_with(1, &MORE[..3], &pool));
    (3..6).for_each(|node| lan.kill(node));
    lan.load(&generation_with(2, &MORE[3..], &pool));
    lan.run(Duration::from_secs(5));
    lan.step(0, nginx(false));
    lan.run(Duration::from_secs(2));
    assert_eq!((lan.held[0].len(), lan.served()), (0, VIPS), "{:?}", lan.held);
    lan.step(0, nginx(true));
    lan.run(Duration::from_millis(500));
    assert!(lan.held[0].is_empty(), "it has to wait for `failback`: {:?}", lan.held);
    lan.run(Duration::from_secs(5));
    assert!(!lan.held[0].is_empty(), "{:?}", lan.held);
}

/// The commit that waits no longer has the check.
#[test]
fn removed_check_counts_until_in_force() {
    let mut lan = Lan::serving_among(6, &generation_with(1, &MORE[..3], CHECKED));
    (3..6).for_each(|node| lan.kill(node));
    lan.load(&generation_of(2, &MORE[3..]));
    lan.run(Duration::from_secs(5));
    lan.step(0, nginx(false));
    lan.run(Duration::from_secs(2));
    assert_eq!((lan.held[0].len(), lan.served()), (0, VIPS), "{:?}", lan.held);
}

/// The old nodes stay, and the commit that waits cordons them.
#[test]
fn checks_count_while_cordon_waits() {
    let cordoned =
        |text: &str| (0..3).fold(text.to_owned(), |text, node| with(&text, node, "cordon: true"));
    let mut lan = Lan::serving_among(4, &generation_with(1, &NAMES, CHECKED));
    lan.kill(3);
    lan.load(&generation_where(2, &MORE[..4], CHECKED, cordoned));
    lan.run(Duration::from_secs(5));
    lan.step(0, nginx(false));
    lan.run(Duration::from_secs(2));
    assert_eq!((lan.held[0].len(), lan.served()), (0, VIPS), "{:?}", lan.held);
}

/// The check fails on one node, and another node cannot fetch the commit that adds it.
#[test]
fn pending_check_changes_no_view() {
    let mut lan = Lan::serving(&generation(1));
    lan.step(0, nginx(false));
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation_with(2, &NAMES, CHECKED))));
    lan.run(Duration::from_secs(5));
    let view = lan.view(0);
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.view(0), lan.served(), lan.ready(0).as_str()), (view, VIPS, "Running "));
}

/// Only the new nodes are to have the check. It fails on the old ones, which must not negotiate
/// about it.
#[test]
fn pending_check_causes_no_churn() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    (3..6).for_each(|node| lan.kill(node));
    (0..3).for_each(|node| lan.step(node, nginx(false)));
    lan.load(&generation_with(2, &MORE[3..], CHECKED));
    lan.run(Duration::from_secs(5));
    let view = lan.view(0);
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.view(0), lan.served()), (view, VIPS));
}

/// No node has an interface in the subnet of the pool.
#[test]
fn unplaceable_pool_does_not_block_change() {
    let pools = format!(
        "{WEB}---\napiVersion: rendezvip/v1\n{}",
        WEB.replace("web", "later").replace("10.99", "172.16")
    );
    let mut lan = Lan::formed_among(4, &generation_with(1, &NAMES, &pools));
    lan.run(Duration::from_secs(60));
    lan.load(&generation_with(2, &MORE[..4], &pools));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.runs(0), "edition 2");
    assert!(!lan.held[3].is_empty(), "{:?}", lan.held);
}

/// The only healthy node for the pool is dead. Its successor need not be healthy, since others are
/// to carry the pool too.
#[test]
fn unhealthy_pool_does_not_block_replacement() {
    let pools = format!(
        "{WEB}---\napiVersion: rendezvip/v1\n{}",
        CHECKED.replace("web", "db").replace("10.99.1", "10.99.2")
    );
    let mut lan = Lan::new_among(4);
    (1..4).for_each(|node| lan.step(node, nginx(false)));
    let old = generation_with(1, &NAMES, &pools);
    (0..3).for_each(|node| lan.step(node, Event::MayForm(old.names(), Forming::All)));
    lan.load(&old);
    lan.run(Duration::from_secs(20));
    lan.kill(0);
    lan.run(Duration::from_secs(5));
    lan.load(&generation_with(2, &MORE[1..4], &pools));
    lan.run(Duration::from_secs(80));
    assert_eq!(lan.runs(1), "edition 2");
    assert!(!lan.held[3].is_empty(), "{:?}", lan.held);
}

/// A witness does not hear the only owner. Later all restart, the owner last.
#[test]
fn deaf_witness_does_not_release_commit() {
    let (old, next) = (beside_two_witnesses(1, [0, 1, 2]), beside_two_witnesses(2, [1, 2, 3]));
    let mut lan = Lan::formed_among(4, &old);
    lan.kill(3);
    lan.load(&next);
    lan.cut(0, 1);
    lan.cut(1, 0);
    lan.run(Duration::from_secs(100));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    (0..3).for_each(|node| lan.kill(node));
    for node in [1, 2, 0] {
        lan.join(node);
        lan.boot(node, &old);
        lan.step(node, Event::Loaded(next.clone()));
        lan.run(Duration::from_secs(15));
    }
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
}

/// Nodes without VIPs stay as well: one of them takes over when the owner dies.
#[test]
fn idle_node_stays_until_replaced() {
    let pool = WEB.replace("spec: {", "spec: {together: true, ");
    let mut lan = Lan::formed_among(6, &generation_with(1, &MORE[..3], &pool));
    drained_as_they_come(&mut lan, &generation_with(2, &MORE[3..], &pool), 3..6);
    let owner = (0..3).find(|node| !lan.held[*node].is_empty()).unwrap();
    lan.kill(owner);
    lan.run(Duration::from_secs(2));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The successor has only the last commit. That comes into force after the voters have changed, not
/// with them.
#[test]
fn late_successor_awaits_no_slow_disk() {
    let pools = "kind: VipPool\nmetadata: {name: db}\nspec: {addresses: [10.99.1.1], nodeSelector: {matchLabels: {edition: e1}}, prefer: [edge-a]}\n\
                 ---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.2-10.99.1.9]}\n";
    let only = |nodes: &'static [usize]| {
        move |text: &str| {
            let others = MORE.iter().enumerate().filter(|(at, _)| !nodes.contains(at));
            others.fold(text.to_owned(), |text, (_, name)| {
                let text = text.replace(
                    &format!("{{name: {name}, labels: {{edition: e1}}}}"),
                    &format!("{{name: {name}}}"),
                );
                text.replace(
                    &format!("{{name: {name}, labels: {{edition: e2}}}}"),
                    &format!("{{name: {name}}}"),
                )
            })
        }
    };
    let next = generation_where(
        2,
        &MORE[1..4],
        &pools.replace("e1", "e2").replace(", prefer: [edge-a]", ""),
        only(&[3]),
    );
    let mut lan = Lan::formed_among(4, &generation_where(1, &NAMES, pools, only(&[0])));
    lan.kill(3);
    lan.load(&next);
    lan.run(Duration::from_secs(5));
    lan.fill_disk(2, true);
    lan.boot(3, &next);
    lan.run(Duration::from_secs(10));
    lan.fill_disk(2, false);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_secs(1), "a VIP was unserved for {:?}", lan.gap);
}

/// The successor takes nothing, and the corrected commit names nodes that are down. The old node
/// goes on.
#[test]
fn replacement_is_undone_without_successors() {
    let mut lan = Lan::serving_among(4, &generation_of(1, &MORE[..1]));
    drained_as_they_come(&mut lan, &generation_of(2, &MORE[3..4]), 3..4);
    (1..3).for_each(|node| lan.kill(node));
    lan.load(&generation_of(3, &MORE[..3]));
    lan.run(Duration::from_secs(20));
    lan.kill(3);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
}

/// The successor takes nothing. The next commit declares both nodes, and the one after that a
/// further one.
#[test]
fn replacement_can_become_an_addition() {
    let mut lan = Lan::formed_among(5, &beside_two_witnesses(1, [0, 1, 2]));
    drained_as_they_come(&mut lan, &beside_two_witnesses(2, [1, 2, 3]), 3..4);
    for nodes in [4, 5] {
        lan.load(&generation_of(nodes, &MORE[..nodes as usize]));
        lan.run(Duration::from_secs(20));
    }
    assert!(!lan.held[4].is_empty(), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(5), "a VIP was unserved for {:?}", lan.gap);
}

/// A replacement is reverted and made again while the voters change, and the successor takes
/// nothing.
#[test]
#[ignore = "long: repeats its story many times"]
fn repeated_replacement_leaves_no_gap() {
    for millis in [1, 30, 60, 90, 150, 400, 2_050, 2_100, 2_150, 2_300] {
        let mut lan = Lan::formed_among(4, &beside_two_witnesses(1, [0, 1, 2]));
        drained_as_they_come(&mut lan, &beside_two_witnesses(2, [1, 2, 3]), 3..4);
        for (edition, nodes, span) in [(3, [0, 1, 2], millis), (4, [1, 2, 3], 20_000)] {
            lan.load(&beside_two_witnesses(edition, nodes));
            lan.run(Duration::from_millis(span));
        }
        assert_eq!(lan.held[0].len(), VIPS, "{millis} ms: {:?}", lan.held);
        assert!(
            lan.gap < Duration::from_millis(5),
            "{millis} ms: a VIP was unserved for {:?}",
            lan.gap
        );
    }
}

/// The commit that replaces all nodes also renames the pool.
#[test]
fn replaced_nodes_serve_a_renamed_pool() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    let next = generation_with(2, &MORE[3..], &WEB.replace("web", "www"));
    (3..6).for_each(|node| lan.kill(node));
    lan.load(&next);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    (3..6).for_each(|node| lan.boot(node, &next));
    lan.run(Duration::from_secs(30));
    assert!((0..3).all(|node| lan.held[node].is_empty()), "{:?}", lan.held);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// The owner loads the commit that removes it before the others do. By the one in force no other
/// node may have its VIPs.
#[test]
fn removed_owner_waits_for_commit() {
    let old = generation_where(1, &NAMES, WEB, |text| {
        with(&with(text, 1, "cordon: true"), 2, "weight: 0")
    });
    let new = generation_where(2, &NAMES[1..], WEB, |text| with(text, 2, "weight: 0"));
    let mut lan = Lan::formed_among(3, &old);
    lan.step(0, Event::Loaded(new.clone()));
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    (1..3).for_each(|node| lan.step(node, Event::Loaded(new.clone())));
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(5), "a VIP was unserved for {:?}", lan.gap);
}

/// The new nodes are down. The old ones still recover from an isolation and obey a drain.
#[test]
fn removed_member_takes_part_until_replaced() {
    let mut lan = Lan::serving_among(6, &generation_of(1, &MORE[..3]));
    (3..6).for_each(|node| lan.kill(node));
    lan.load(&generation_of(2, &MORE[3..]));
    lan.run(Duration::from_secs(5));
    lan.isolate(1);
    lan.run(Duration::from_secs(1));
    lan.join(1);
    lan.run(Duration::from_secs(20));
    assert!((0..3).all(|node| !lan.held[node].is_empty()), "{:?}", lan.held);
    lan.step(0, Event::Drain);
    lan.run(Duration::from_secs(5));
    assert_eq!((lan.held[0].len(), lan.served()), (0, VIPS), "{:?}", lan.held);
}

/// The disk of the successor is full.
#[test]
fn last_node_awaits_successor_disk() {
    let mut lan = Lan::serving(&generation_of(1, &NAMES[..1]));
    lan.fill_disk(1, true);
    (0..2).for_each(|node| lan.step(node, Event::Loaded(generation_of(2, &NAMES[1..2]))));
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[0].len(), VIPS, "{:?}", lan.held);
    lan.fill_disk(1, false);
    lan.run(Duration::from_secs(10));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
}

/// The interfaces of the other nodes are down.
#[test]
fn removed_node_serves_while_others_cannot() {
    let mut lan = Lan::serving(&generation(1));
    (0..2).for_each(|node| lan.interface(node, false));
    lan.run(Duration::from_secs(2));
    lan.load(&generation_of(2, &NAMES[..2]));
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[2].len(), VIPS, "{:?}", lan.held);
    lan.interface(1, true);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
}

/// A commit replaces one of three nodes by a host that is installed only after another node has
/// died.
#[test]
fn late_replacement_restores_the_majority() {
    let mut lan = Lan::serving_among(4, &generation_of(1, &MORE[..3]));
    let next = generation_of(2, &MORE[1..4]);
    lan.kill(3);
    lan.load(&next);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    lan.kill(2);
    lan.run(Duration::from_secs(5));
    lan.wipe(3);
    lan.boot(3, &next);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// A commit replaces one of three nodes. The new one fetches it half a second after the others, and
/// one host dies in between.
#[test]
#[ignore = "long: repeats its story many times"]
fn death_during_a_replacement_stops_nothing() {
    let next = generation_of(2, &MORE[..3]);
    let instants = || (0..800).step_by(every(100));
    for (victim, after) in
        [1, 2].into_iter().flat_map(|victim| instants().map(move |after| (victim, after)))
    {
        let mut lan = Lan::serving_among(4, &generation_of(1, &MORE[1..4]));
        (1..4).for_each(|node| lan.step(node, Event::Loaded(next.clone())));
        // Until the death and until the fetch.
        let mut events = [(after, victim), (500, 0)];
        events.sort_unstable();
        let mut passed = 0;
        for (at, node) in events {
            lan.run(Duration::from_millis(at - passed));
            passed = at;
            if node == 0 { lan.step(0, Event::Loaded(next.clone())) } else { lan.kill(node) }
        }
        lan.run(Duration::from_secs(20));
        assert_eq!(lan.served(), VIPS, "{} died after {after} ms: {:?}", MORE[victim], lan.held);
    }
}

/// The pool has VIPs in two subnets, and the successor has the link of only one.
#[test]
fn commit_waits_for_each_subnet() {
    let new = beside_two_witnesses(2, [1, 2, 3]);
    let mut lan = Lan::formed_among(4, &beside_two_witnesses(1, [0, 1, 2]));
    let eth0 = LocalInterface {
        subnets: ["10.99.1.0/29".parse().unwrap()].into(),
        ..LocalInterface::with_mac(mac(3))
    };
    lan.step(3, Event::Interfaces([("eth0".parse().unwrap(), eth0)].into()));
    lan.load(&new);
    lan.run(Duration::from_secs(20));
    assert_eq!((lan.served(), lan.runs(1)), (VIPS, "edition 1"), "{:?}", lan.held);
    lan.interface(3, true);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.held[3].len(), VIPS, "{:?}", lan.held);
}
