//! Pools that stick to their owners keep them through restarts and a lost majority.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_placement::generation::Generation;

use crate::lan::{Lan, NAMES, VIPS, every, generation_where, generation_with, nginx};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);

fn pool(fields: &str) -> String {
    format!(
        "kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [10.99.1.1-10.99.1.9], {fields}}}\n"
    )
}

fn web(fields: &str) -> Arc<Generation> {
    generation_with(1, &NAMES, &pool(fields))
}

/// The switch carries nothing for this long.
fn hiccup(lan: &mut Lan, millis: u64) {
    (0..3).for_each(|node| lan.isolate(node));
    lan.run(Duration::from_millis(millis));
    (0..3).for_each(|node| lan.join(node));
}

/// A cluster whose check has failed on one node after the other. Returns it with the node that has
/// all VIPs.
fn failing_everywhere(web: &Arc<Generation>) -> (Lan, usize) {
    let mut lan = Lan::formed_among(3, web);
    for node in [0, 2, 1] {
        lan.step(node, nginx(false));
        lan.run(SECOND);
    }
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
    lan.gap = Duration::ZERO;
    (lan, 1)
}

fn boot_failing(lan: &mut Lan, node: usize, web: &Arc<Generation>) {
    lan.boot(node, web);
    lan.step(node, nginx(false));
}

/// A cluster in which edge-b has returned and got nothing back.
fn frozen(web: &Arc<Generation>) -> Lan {
    let mut lan = Lan::serving(web);
    lan.kill(1);
    lan.run(SECOND * 2);
    lan.boot(1, web);
    lan.run(SECOND * 15);
    assert_eq!((lan.held[1].len(), lan.served()), (0, VIPS));
    lan
}

#[test]
fn hiccup_keeps_frozen_owners() {
    for setting in sample(["failback: manual", "suspend: true"]) {
        let mut lan = frozen(&web(setting));
        let before = lan.held.clone();
        for millis in (300..400).step_by(every(20)).chain([5_000]) {
            hiccup(&mut lan, millis);
            lan.run(SECOND * 12);
            assert_eq!(lan.held, before, "{setting}, {millis} ms");
        }
    }
}

#[test]
fn power_failure_keeps_frozen_owners() {
    for setting in ["failback: manual", "suspend: true"] {
        let web = web(setting);
        let mut lan = frozen(&web);
        let before = lan.held.clone();
        (0..3).for_each(|node| lan.kill(node));
        lan.run(SECOND);
        (0..3).for_each(|node| lan.boot(node, &web));
        lan.run(SECOND * 15);
        assert_eq!(lan.held, before, "{setting}");
    }
}

/// A hook promotes the database on whichever node gets the VIPs, so the replica must not have them
/// for an instant.
#[test]
fn hiccup_promotes_no_replica() {
    let pool = pool("health: [nginx], ifAllFail: takeOver, failback: manual, together: true");
    for [primary, replica, witness] in
        sample([[0, 1, 2], [1, 0, 2], [2, 0, 1], [0, 2, 1], [1, 2, 0], [2, 1, 0]])
    {
        let address = format!("10.99.0.{}:7847\"", witness + 10);
        let db = generation_where(1, &NAMES, &pool, |text| {
            text.replace(&address, &format!("{address}, weight: 0"))
        });
        let mut lan = Lan::formed_among(3, &db);
        lan.step(replica, nginx(false));
        lan.run(SECOND);
        for millis in (200..300).step_by(every(20)) {
            hiccup(&mut lan, millis);
            for _ in 0..400 {
                lan.run(SECOND / 100);
                assert!(
                    lan.held[replica].is_empty(),
                    "primary {primary}, replica {replica}, {millis} ms"
                );
            }
            assert_eq!(lan.held[primary].len(), VIPS);
        }
    }
}

/// A check is wrong and fails everywhere. Then the daemons restart one at a time, as in an upgrade.
#[test]
fn rolling_restart_keeps_a_failing_pool() {
    let web = web("health: [nginx]");
    let (mut lan, _) = failing_everywhere(&web);
    for node in [1, 0, 2, 1] {
        lan.step(node, Event::Leave);
        lan.run(SECOND);
        assert_eq!((lan.held[node].len(), lan.served()), (0, VIPS), "{:?}", lan.held);
        lan.kill(node);
        boot_failing(&mut lan, node, &web);
        lan.run(SECOND * 5);
    }
    assert!(
        lan.served() == VIPS && lan.gap < SECOND / 100,
        "{:?} after a gap of {:?}",
        lan.held,
        lan.gap
    );
}

#[test]
fn last_owner_outlives_its_crash() {
    let web = web("health: [nginx]");
    for crashing in [&[1][..], &[0, 1, 2]] {
        let (mut lan, owner) = failing_everywhere(&web);
        crashing.iter().for_each(|node| lan.crash(*node));
        lan.run(SECOND * 5);
        assert_eq!(lan.served(), 0, "`keep` leaves the VIPs of a dead node unserved");
        crashing.iter().for_each(|node| boot_failing(&mut lan, *node, &web));
        lan.run(SECOND * 8);
        assert_eq!(lan.held[owner].len(), VIPS, "{:?}", lan.held);
    }
}

/// The last owner returns with an empty disk.
#[test]
fn forgotten_vips_find_an_owner() {
    let web = web("health: [nginx]");
    let (mut lan, owner) = failing_everywhere(&web);
    lan.kill(owner);
    lan.wipe(owner);
    lan.run(SECOND);
    boot_failing(&mut lan, owner, &web);
    lan.run(SECOND * 10);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
}

/// While the last owner was off, another node was healthy for a while.
#[test]
fn outdated_memory_takes_nothing_back() {
    let web = web("health: [nginx]");
    let (mut lan, owner) = failing_everywhere(&web);
    lan.kill(owner);
    for passes in [true, false] {
        lan.step(2, nginx(passes));
        lan.run(SECOND);
    }
    lan.starts = 0;
    boot_failing(&mut lan, owner, &web);
    lan.run(SECOND * 15);
    assert_eq!((lan.held[2].len(), lan.starts), (VIPS, 0), "{:?}", lan.held);
}

/// keepalived's weights -50 and -5: the small check fails everywhere, and then the owner's proxy.
#[test]
fn fewest_failing_checks_win() {
    let (mut lan, owner) =
        failing_everywhere(&web("health: [nginx, proxy], ifAllFail: takeOver, together: true"));
    let proxy = |passes| Event::Check { check: "proxy".parse().unwrap(), passes };
    lan.step(owner, proxy(false));
    lan.run(SECOND / 2);
    assert_eq!((&lan.held[owner], lan.served()), (&BTreeSet::new(), VIPS));
    let before = lan.held.clone();
    lan.step(owner, proxy(true));
    lan.run(SECOND * 15);
    assert_eq!(lan.held, before, "an equal node takes nothing back");
}
