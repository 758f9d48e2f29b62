//! The owner cannot fetch a commit that leaves its pool as it is. In every kind of cluster, short
//! faults then move none of its VIPs. `shares` has more cases for `available` pairs.

use rendezvip_manifest::desired::{Failback, TieBreaker};
use rendezvip_sim::{Options, Port, Script, Site};

use crate::everyday::{MANAGED, available_pair, ms, strict_pair};
use crate::sweep::sample;

pub(crate) fn available_trio() -> Options {
    Options { nodes: 3, ..available_pair(1) }
}

/// Only the pair without a ticket, which comes last, can have no view without the owner.
fn layouts() -> [Options; 5] {
    [
        strict_pair(1),
        Options { available: Some(1), ..strict_pair(1) },
        Options { available: Some(0), ..available_trio() },
        available_trio(),
        Options { tie_breaker: Some(TieBreaker::None), ..available_pair(1) },
    ]
}

/// A cluster with an active-standby pool, and the owner, which lacks the newest commit.
pub(crate) fn with_stale_owner(options: &Options) -> (Script, usize) {
    let Options { nodes, available, tie_breaker, .. } = options;
    println!("{nodes} nodes, available {available:?}, tie-breaker {tie_breaker:?}");
    let mut script = Script::at_site(options, Site { has_management_network: false, ..MANAGED });
    script.change_pools(|pool| {
        pool.together = true;
        pool.failback = Failback::Manual;
        pool.linger = Some(ms(0));
        pool.patience = Some(ms(3_000));
    });
    script.use_vips();
    let owner = script.server(0).unwrap();
    script.cut_from_git(owner);
    script.change_pools(|_| {});
    (script, owner)
}

/// Takes the links of these nodes away for 2 s, and lets the cluster recover.
pub(crate) fn interrupt_links(script: &mut Script, nodes: &[usize]) {
    for (port, millis) in [(Port::Down, 2_000), (Port::Forwarding, 8_000)] {
        for node in nodes {
            script.set_port(*node, port);
        }
        script.run(ms(millis));
    }
}

/// A view with the new commit could not admit the owner again.
#[test]
fn commit_waits_for_a_paused_owner() {
    for options in sample(layouts()) {
        let (mut script, owner) = with_stale_owner(&options);
        script.pause(owner, ms(1_000));
        script.run(ms(8_000));
        assert_eq!(script.answering(0), [owner], "after a pause");
        interrupt_links(&mut script, &[owner]);
        assert_eq!(script.answering(0), [owner], "after a lost link");
    }
}

#[test]
fn dead_owner_delays_a_commit_by_one_patience() {
    for options in sample(layouts()) {
        let (mut script, owner) = with_stale_owner(&options);
        let stale = script.source(owner).running().cloned();
        script.kill(owner);
        script.run(ms(3_300));
        let successor = script.server(0).unwrap();
        script.run(ms(1_000));
        assert_ne!(script.source(successor).running(), stale.as_ref());
    }
}

#[test]
fn faults_of_a_standby_move_nothing() {
    for options in sample(layouts()) {
        let (mut script, owner) = with_stale_owner(&options);
        let standby = (owner + 1) % options.nodes;
        interrupt_links(&mut script, &[standby]);
        assert_eq!(script.answering(0), [owner], "after a lost link");
        script.power_cycle(standby, ms(5_000));
        script.run(ms(12_000));
        assert_eq!(script.answering(0), [owner], "after a reboot");
    }
}
