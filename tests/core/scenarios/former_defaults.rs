//! Clusters of 0.7.0 whose pools name no kind. The meaning changes once, on all nodes together.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_manifest::desired::{Failback, PoolKind};
use rendezvip_sim::{Options, Script};
use rendezvip_types::note::Reason;
use rendezvip_wire::level::Level;

use crate::everyday::{MANAGED, available_pair, strict_pair};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);

fn trio(seed: u64) -> Options {
    Options { vips: 6, seed, available: Some(0), ..Options::default() }
}

fn install(script: &mut Script, node: usize, level: Level) {
    script.restart_with(node, level, SECOND * 2);
    script.run(SECOND * 12);
}

/// All nodes run 0.7.0, and the pools name no kind.
fn earlier_cluster(options: &Options) -> Script {
    let mut script = Script::at_site(options, MANAGED);
    for node in 0..options.nodes {
        install(&mut script, node, Level::PREVIOUS);
    }
    script.omit_kinds();
    script
}

/// The kind that all these nodes give the pools.
#[track_caller]
fn kind(script: &Script, nodes: impl IntoIterator<Item = usize>) -> PoolKind {
    let mut kinds = BTreeSet::new();
    for node in nodes {
        let generation = script.engine(node).unwrap().in_force().unwrap();
        kinds.extend(generation.desired.pools.values().map(|pool| pool.kind()));
    }
    assert_eq!(kinds.len(), 1, "{kinds:?}");
    kinds.pop_first().unwrap()
}

#[test]
fn meaning_changes_after_the_last_node() {
    for seed in sample(1..=4) {
        for options in [trio(seed), available_pair(seed), strict_pair(seed)] {
            let mut script = earlier_cluster(&options);
            let all = 0..options.nodes;
            for node in all.clone() {
                assert_eq!(kind(&script, all.clone()), PoolKind::ActiveActive);
                // A commit halfway has both readings too.
                script.change_pools(|_| {});
                install(&mut script, node, Level::OWN);
            }
            assert_eq!(kind(&script, all.clone()), PoolKind::ActiveStandby);
            assert!(all.clone().all(|node| script.is_ready(node)));

            install(&mut script, 0, Level::PREVIOUS);
            assert_eq!(kind(&script, all.clone()), PoolKind::ActiveActive);
            assert!(all.clone().all(|node| script.is_ready(node)));
            install(&mut script, 0, Level::OWN);
            assert_eq!(kind(&script, all), PoolKind::ActiveStandby);
        }
    }
}

/// The last node may return with 0.7.0. Its peers remember that across their own restarts, and a
/// reinstalled peer learns it from them.
#[test]
fn absent_node_keeps_the_former_meaning() {
    let mut script = earlier_cluster(&Options { nodes: 5, ..trio(1) });
    for node in 0..4 {
        install(&mut script, node, Level::OWN);
    }
    script.restart_with(4, Level::OWN, SECOND * 100);
    script.run(SECOND * 5);
    install(&mut script, 0, Level::OWN);
    script.reinstall(1, SECOND * 2);
    script.run(SECOND * 20);
    script.change_pools(|_| {});
    assert_eq!(kind(&script, 0..4), PoolKind::ActiveActive);
    let revisions: BTreeSet<_> = (0..4).map(|node| script.source(node).running()).collect();
    assert_eq!(revisions, [script.source(0).attempted()].into(), "commits still take effect");

    script.run(SECOND * 70);
    assert_eq!(kind(&script, 0..5), PoolKind::ActiveStandby);
}

/// The state directory of 0.7.0 has only one reading, so a node without git could not follow.
#[test]
fn change_waits_for_a_node_without_git() {
    let mut script = earlier_cluster(&trio(1));
    script.cut_from_git(2);
    for node in 0..3 {
        install(&mut script, node, Level::OWN);
    }
    script.run(SECOND * 70);
    assert_eq!(kind(&script, 0..3), PoolKind::ActiveActive);
    script.reconnect_to_git(2);
    script.run(SECOND * 5);
    assert_eq!(kind(&script, 0..3), PoolKind::ActiveStandby);
}

/// A new cluster has the safe meaning at once, even while a declared node is off.
#[test]
fn cluster_without_earlier_nodes_does_not_wait() {
    let mut script = Script::at_site(&trio(1), MANAGED);
    script.kill(2);
    script.run(SECOND * 5);
    script.omit_kinds();
    assert_eq!(kind(&script, 0..2), PoolKind::ActiveStandby);
}

/// Each node reaches only one of the pool's two segments.
#[test]
fn change_leaves_no_vip_without_owner() {
    let options = Options { vips: 6, ..available_pair(1) };
    let mut script = earlier_cluster(&options);
    install(&mut script, 0, Level::OWN);
    script.restart_with(1, Level::OWN, SECOND * 2);
    script.cut_from_git(1);
    script.run(SECOND * 12);
    script.unplug(0, 0);
    script.unplug(1, 1);
    script.run(SECOND * 5);
    script.reconnect_to_git(1);
    script.run(SECOND * 10);
    assert!((0..options.vips).all(|vip| script.owner(vip).is_some()));
    assert_eq!(kind(&script, 0..2), PoolKind::ActiveActive);
    assert!(script.source(0).notes().iter().any(|note| note.reason == Reason::FormerDefaults));
}

/// `together` gives a single VIP another hash, which must not move a database.
#[test]
fn single_instance_stays_with_its_owner() {
    for seed in sample(1..=4) {
        let mut script = earlier_cluster(&Options { vips: 1, ..trio(seed) });
        script.change_pools(|pool| {
            pool.single_instance = true;
            pool.failback = Failback::Manual;
        });
        let last = (seed % 3) as usize;
        for node in [(last + 1) % 3, (last + 2) % 3] {
            install(&mut script, node, Level::OWN);
        }
        script.restart_with(last, Level::OWN, SECOND * 5);
        script.run(SECOND * 3);
        let owner = script.owner(0).unwrap();
        script.run(SECOND * 30);
        let generation = script.engine(0).unwrap().in_force().unwrap();
        assert!(generation.desired.pools.values().all(|pool| pool.together));
        assert_eq!(script.owner(0), Some(owner), "seed {seed}");
    }
}

/// Nodes change their builds in both directions, between commits, crashes, pauses and cuts. The
/// judges look for second owners all the time.
#[test]
fn faults_during_the_upgrade_keep_one_owner() {
    for seed in sample(1..=12) {
        let options = if seed % 3 == 0 { strict_pair(seed) } else { trio(seed) };
        let mut script = earlier_cluster(&options);
        let mut state = seed;
        let mut draw = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % below
        };
        for _ in 0..24 {
            let node = draw(options.nodes);
            let other = (node + 1) % options.nodes;
            let span = Duration::from_millis(200 + draw(4_000) as u64);
            match draw(10) {
                0..4 => script.restart_with(node, Level::OWN, span),
                4 => script.restart_with(node, Level::PREVIOUS, span),
                5 => script.change_pools(|_| {}),
                6 => script.power_cycle(node, span),
                7 => script.stall(node, span),
                8 => script.kill_daemon(node, span),
                _ => {
                    script.cut(node, other);
                    script.run(span);
                    script.reconnect(node, other);
                }
            }
            // The next fault may meet the change of the meaning.
            script.run(span + Duration::from_millis(500 + draw(3_000) as u64));
        }
        script.run(SECOND * 20);
        for node in 0..options.nodes {
            install(&mut script, node, Level::OWN);
        }
        assert_eq!(kind(&script, 0..options.nodes), PoolKind::ActiveStandby, "seed {seed}");
    }
}
