//! Health checks fail: some owners hand over their VIPs, some keep them.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_placement::generation::Generation;

use crate::lan::{Lan, NAMES, WEB, generation_where, generation_with, nginx};

/// A pool with a health check and these addresses.
fn checked(addresses: &str) -> Arc<Generation> {
    checked_with(addresses, "keep")
}

fn checked_with(addresses: &str, if_all_fail: &str) -> Arc<Generation> {
    let pool = format!(
        "kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [{addresses}], health: [app], ifAllFail: {if_all_fail}, \
         failback: {{after: 1s}}}}\n"
    );
    generation_with(1, &NAMES, &pool)
}

fn serving(generation: &Arc<Generation>) -> Lan {
    let mut lan = Lan::new();
    (0..3).for_each(|node| lan.step(node, Event::MayForm(generation.names(), Forming::All)));
    (0..3).for_each(|node| lan.step(node, Event::Loaded(generation.clone())));
    lan.run(Duration::from_secs(20));
    lan
}

fn check(lan: &mut Lan, node: usize, passes: bool) {
    lan.step(node, Event::Check { check: "app".parse().unwrap(), passes });
}

fn owners(lan: &Lan) -> Vec<usize> {
    (0..3).filter(|node| !lan.held[*node].is_empty()).collect()
}

/// The VIP moves while another node is healthy. When all checks fail, it stays where it is.
#[test]
fn last_healthy_owner_keeps_vip() {
    let mut lan = serving(&checked("10.99.1.1"));
    let first = owners(&lan)[0];
    check(&mut lan, first, false);
    lan.run(Duration::from_secs(1));
    let second = owners(&lan)[0];
    assert_ne!(first, second);
    let third = 3 - first - second;
    check(&mut lan, third, false);
    lan.run(Duration::from_secs(5));
    assert_eq!(owners(&lan), [second], "it is healthy");
    assert_eq!(lan.ready(first), "Running ");

    check(&mut lan, second, false);
    lan.run(Duration::from_secs(5));
    assert_eq!(owners(&lan), [second], "the last owner keeps it");
    for node in 0..3 {
        let told = format!(
            "AllChecksFailing {}: all checks fail everywhere: web stays at its last owner",
            NAMES[second]
        );
        assert_eq!(lan.ready(node), told);
    }

    check(&mut lan, third, true);
    lan.run(Duration::from_secs(1));
    assert_eq!(owners(&lan), [third], "another node is healthy again");
    assert_eq!(lan.ready(third), "Running ");
}

/// All checks fail, one after the other or at once.
#[test]
fn failing_checks_leave_no_vip_unowned() {
    for at_once in [false, true] {
        let mut lan = serving(&checked("10.99.1.1-10.99.1.9"));
        assert_eq!(owners(&lan), [0, 1, 2]);
        for node in [1, 0, 2] {
            check(&mut lan, node, false);
            lan.run(Duration::from_millis(if at_once { 0 } else { 1_000 }));
        }
        lan.run(Duration::from_secs(10));
        assert_eq!(lan.served(), 9, "{:?}", lan.held);
        (0..3).for_each(|node| check(&mut lan, node, true));
        lan.run(Duration::from_secs(10));
        assert_eq!(lan.served(), 9, "{:?}", lan.held);
        assert_eq!(owners(&lan), [0, 1, 2]);
    }
}

/// The checks of the pool fail on all nodes.
#[test]
fn renamed_unhealthy_pool_stays() {
    let web = checked("10.99.1.1-10.99.1.9");
    let mut lan = serving(&web);
    (0..3).for_each(|node| check(&mut lan, node, false));
    lan.run(Duration::from_secs(10));
    let before = lan.held.clone();
    let pool = "kind: VipPool\nmetadata: {name: www}\nspec: {addresses: [10.99.1.1-10.99.1.9], health: [app]}\n";
    lan.load(&generation_with(2, &NAMES, pool));
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.runs(0), lan.served(), &lan.held), ("edition 2", 9, &before));
}

/// The check passes on the primary of a database alone. After its death a hook promotes the service
/// of the next owner.
#[test]
fn check_of_a_dead_primary_lets_another_take_over() {
    let mut lan = serving(&checked_with("10.99.1.1", "takeOver"));
    let primary = owners(&lan)[0];
    let others: Vec<usize> = (0..3).filter(|node| *node != primary).collect();
    others.iter().for_each(|node| check(&mut lan, *node, false));
    lan.run(Duration::from_secs(5));
    assert_eq!(owners(&lan), [primary]);
    lan.kill(primary);
    lan.run(Duration::from_secs(1));
    let promoted = owners(&lan)[0];
    assert!(others.contains(&promoted));
    check(&mut lan, promoted, true);
    lan.run(Duration::from_secs(5));
    assert_eq!(owners(&lan), [promoted]);
    // The former primary returns as a standby.
    lan.boot(primary, &checked_with("10.99.1.1", "takeOver"));
    check(&mut lan, primary, false);
    lan.run(Duration::from_secs(20));
    assert_eq!(owners(&lan), [promoted]);
    // A switchover: for a moment there is no primary, and the VIP waits where it is.
    check(&mut lan, promoted, false);
    lan.run(Duration::from_secs(3));
    assert_eq!(owners(&lan), [promoted]);
    check(&mut lan, primary, true);
    lan.run(Duration::from_millis(500));
    assert_eq!(owners(&lan), [primary]);
}

/// For a database, a VIP at a former primary is worse than none.
#[test]
fn released_pool_has_no_owner_while_all_checks_fail() {
    let mut lan = serving(&checked_with("10.99.1.1", "release"));
    (0..3).for_each(|node| check(&mut lan, node, false));
    lan.run(Duration::from_secs(1));
    assert!(owners(&lan).is_empty());
    lan.run(Duration::from_secs(10));
    assert!(owners(&lan).is_empty());
    check(&mut lan, 2, true);
    lan.run(Duration::from_millis(500));
    assert_eq!(owners(&lan), [2]);
}

/// All checks fail, and a commit cordons the last owner. It claimed the pool in each settled view
/// and released it in the next one, so the nodes accepted hundreds of views a second (found by the
/// seed 912599 with 3 nodes).
#[test]
fn cordoned_last_owner_leaves_the_view_alone() {
    let mut lan = serving(&checked("10.99.1.1"));
    let owner = owners(&lan)[0];
    (1..=3).for_each(|step| check(&mut lan, (owner + step) % 3, false));
    lan.run(Duration::from_secs(1));
    assert_eq!(owners(&lan), [owner]);
    let pool =
        "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1], health: [app]}\n";
    let address = format!("address: \"10.99.0.{}:7847\"", owner + 10);
    lan.load(&generation_where(2, &NAMES, pool, |text| {
        text.replace(&address, &format!("{address}, cordon: true"))
    }));
    lan.run(Duration::from_secs(2));
    let before = lan.view(0);
    lan.run(Duration::from_secs(2));
    assert_eq!((lan.runs(0), lan.view(0)), ("edition 2", before));
}

/// The only healthy node cannot carry one of two VIPs, so a failing node has that one as a last
/// resort. It must not claim the pool again in each view that is not settled yet.
#[test]
fn last_resort_leaves_the_view_alone() {
    let mut lan = serving(&checked_with("10.99.1.1-10.99.1.2", "takeOver"));
    lan.step(0, Event::Foreign(["10.99.1.2".parse().unwrap()].into()));
    (1..3).for_each(|node| check(&mut lan, node, false));
    lan.run(Duration::from_secs(1));
    let before = lan.view(0);
    lan.run(Duration::from_secs(1));
    assert_eq!((lan.view(0), lan.served(), lan.held[0].len()), (before, 2, 1), "{:?}", lan.held);
}

/// One service ends, and the checks of its 400 pools fail one at a time within 0.4 s.
#[test]
fn results_of_many_checks_share_views() {
    const POOLS: usize = 400;
    let pool = |number: usize| {
        let address = format!("10.99.{}.{}", 1 + number / 200, number % 200 + 1);
        format!(
            "kind: VipPool\nmetadata: {{name: p{number}}}\nspec: {{addresses: [{address}], health: [c{number}]}}\n"
        )
    };
    let pools: Vec<String> = (0..POOLS).map(pool).collect();
    let mut lan =
        serving(&generation_with(1, &NAMES, &pools.join("---\napiVersion: rendezvip/v1\n")));
    let before = lan.view(1);
    for number in 0..POOLS {
        lan.step(0, Event::Check { check: format!("c{number}").parse().unwrap(), passes: false });
        lan.run(Duration::from_millis(1));
    }
    lan.run(Duration::from_secs(1));
    assert_eq!((lan.held[0].len(), lan.served()), (0, POOLS));
    assert!(lan.view(1) - before <= 30, "{} views", lan.view(1) - before);
}

/// A commit has brought a check that fails everywhere. Its undo starts the earlier check again,
/// which counts as failing until its first result.
#[test]
fn waiting_check_resets_no_connection() {
    let mut lan = Lan::serving(&generation_with(1, &NAMES, WEB));
    (0..3).for_each(|node| check(&mut lan, node, false));
    lan.step(0, Event::Drain);
    lan.run(Duration::from_millis(500));
    lan.load(&checked("10.99.1.1-10.99.1.9"));
    lan.run(Duration::from_millis(500));
    let kept = lan.shared[0].kept.clone();
    assert!(!kept.is_empty());
    lan.step(0, nginx(false));
    lan.run(Duration::from_millis(500));
    assert_eq!(lan.shared[0].kept, kept);
}
