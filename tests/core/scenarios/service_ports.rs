//! Nodes whose heartbeats use another network card than their clients. The switch port of that
//! service card keeps its carrier and passes nothing.

use rendezvip_manifest::desired::Failback;
use rendezvip_sim::{Firewall, Options, Script, StatusBranch};
use rendezvip_types::note::Reason;

use crate::everyday::{MANAGED, available_pair, ms, strict_pair};
use crate::sweep::sample;

/// The simulator's second segment has no heartbeats, and the VIP with this index.
const SEGMENT: usize = 1;
const VIP: usize = 4;

/// A cluster at rest, and the owner of the VIP. The seed shifts the time of the fault.
fn cluster(options: &Options, failback: Failback) -> (Script, usize) {
    let mut script = Script::at_site(&Options { vips: 6, ..options.clone() }, MANAGED);
    script.change_pools(|pool| pool.failback = failback);
    script.use_vips();
    script.run(ms(options.seed * 130));
    let owner = script.server(VIP).unwrap();
    (script, owner)
}

fn reports_port(script: &Script, node: usize) -> bool {
    let notes = &script.engine(node).unwrap().protocol().sender().record().notes;
    notes.iter().any(|note| note.reason == Reason::PathDown && note.message.contains("eth1"))
}

#[test]
fn vips_leave_a_dead_service_port() {
    for seed in sample(1..=8) {
        for options in [strict_pair(seed), available_pair(seed)] {
            let (mut script, owner) = cluster(&options, Failback::After(ms(2_000)));
            let on_first_segment = script.server(0);
            script.block_port(owner, SEGMENT, true);
            script.run(ms(3_000));
            assert_eq!(script.server(VIP), Some(1 - owner), "seed {seed}");
            assert_eq!(script.server(0), on_first_segment);
            script.run(ms(20_000));
            assert!(reports_port(&script, owner) && !reports_port(&script, 1 - owner));
            script.block_port(owner, SEGMENT, false);
            script.run(ms(5_000));
            assert_eq!(script.server(VIP), Some(owner), "seed {seed}");
            assert!(!reports_port(&script, owner));
        }
    }
}

/// The client waits for the verdict on the port, which no heartbeat shows.
#[test]
fn log_states_no_length_for_a_dead_port() {
    let (mut script, owner) = cluster(&strict_pair(1), Failback::Manual);
    let mut branch = StatusBranch::default();
    branch.run(&mut script, ms(30_000));
    branch.events.clear();
    script.block_port(owner, SEGMENT, true);
    branch.run(&mut script, ms(200_000));
    let log = branch.events.join("\n");
    assert!(
        log.contains("eth1") && !log.contains("at most") && !log.contains("no outage"),
        "{log}"
    );
    assert_eq!(branch.flaws, [].into());
}

#[test]
fn repaired_port_waits_for_failback() {
    let (mut script, owner) = cluster(&strict_pair(1), Failback::Manual);
    for is_blocked in [true, false] {
        script.block_port(owner, SEGMENT, is_blocked);
        script.run(ms(15_000));
        assert_eq!(script.server(VIP), Some(1 - owner));
    }
    // The node still watches the card that it withholds.
    script.block_port(1 - owner, SEGMENT, true);
    script.run(ms(3_000));
    assert_eq!(script.server(VIP), Some(owner));
}

#[test]
fn standby_with_dead_port_is_no_successor() {
    let (mut script, owner) = cluster(&strict_pair(1), Failback::Manual);
    assert!(script.may_stop(owner));
    script.block_port(1 - owner, SEGMENT, true);
    script.run(ms(4_000));
    assert_eq!(script.server(VIP), Some(owner));
    assert!(reports_port(&script, 1 - owner) && !script.may_stop(owner));
}

#[test]
fn dead_service_switch_moves_nothing() {
    for nodes in sample([2, 4]) {
        let (mut script, owner) = cluster(&Options { nodes, ..strict_pair(1) }, Failback::Manual);
        script.forbid_moves();
        for is_blocked in [true, false] {
            for node in 0..nodes {
                script.block_port(node, SEGMENT, is_blocked);
            }
            script.run(ms(10_000));
            assert_eq!(script.owner(VIP), Some(owner));
            assert_eq!(script.is_ready(owner), !is_blocked);
        }
    }
}

/// Spanning tree blocks the port for longer than the failback delay.
#[test]
fn late_service_port_gets_no_vip() {
    let (mut script, owner) = cluster(&strict_pair(1), Failback::After(ms(2_000)));
    script.block_port(owner, SEGMENT, true);
    script.power_cycle(owner, ms(5_000));
    script.run(ms(4_000));
    for _ in 0..100 {
        script.run(ms(100));
        assert_eq!(script.server(VIP), Some(1 - owner));
    }
}

/// The card's first VIP changes, and the dead port must not get VIPs back for that.
#[test]
fn verdict_outlasts_a_commit() {
    let (mut script, owner) = cluster(&strict_pair(1), Failback::Manual);
    script.block_port(owner, SEGMENT, true);
    script.run(ms(5_000));
    script.forbid_moves();
    script.change_pools(|pool| {
        pool.addresses.push("10.2.0.1".parse().unwrap());
        pool.addresses.sort();
    });
    assert_eq!(script.server(VIP), Some(1 - owner));
}

/// The peer has stopped before the verdict, so the node has announced the VIP behind its dead port.
#[test]
fn repaired_port_announces_its_vips() {
    let (mut script, owner) = cluster(&available_pair(1), Failback::Manual);
    script.block_port(1 - owner, SEGMENT, true);
    script.stop(owner, ms(60_000));
    script.run(ms(10_000));
    script.block_port(1 - owner, SEGMENT, false);
    script.run(ms(2_500));
    assert_eq!(script.server(VIP), Some(1 - owner));
}

/// The owner gets no answer to its report, because a firewall drops heartbeats and beacons.
#[test]
fn deaf_owner_with_dead_service_port_is_replaced() {
    let (mut script, owner) = cluster(&available_pair(1), Failback::Manual);
    script.set_firewall(owner, Some(Firewall::HeartbeatsAndBeacons));
    script.run(ms(5_000));
    script.block_port(owner, SEGMENT, true);
    script.run(ms(3_000));
    assert_eq!(script.server(VIP), Some(1 - owner));
}

/// No peer can take over, but the status must show the outage.
#[test]
fn survivor_reports_its_dead_port() {
    let (mut script, owner) = cluster(&strict_pair(1), Failback::Manual);
    script.kill(1 - owner);
    script.run(ms(10_000));
    script.block_port(owner, SEGMENT, true);
    script.run(ms(4_000));
    assert!(!script.is_ready(owner));
    script.block_port(owner, SEGMENT, false);
    script.run(ms(2_000));
    assert_eq!(script.server(VIP), Some(owner));
}

/// The port of the owner dies, or that of any standby. Six nodes ask only every other second.
#[test]
fn larger_clusters_notice_each_dead_port() {
    for (nodes, limit) in sample([(3, 3_000), (6, 4_000)]) {
        let (mut script, _) = cluster(&Options { nodes, ..strict_pair(1) }, Failback::After(ms(0)));
        for dead in 0..nodes {
            script.block_port(dead, SEGMENT, true);
            script.run(ms(limit));
            assert!(script.server(VIP).is_some(), "node {dead} of {nodes}");
            for node in 0..nodes {
                assert_eq!(reports_port(&script, node), node == dead, "node {dead} of {nodes}");
            }
            script.block_port(dead, SEGMENT, false);
            script.run(ms(2_100));
        }
    }
}

#[test]
fn last_working_port_gets_the_vip() {
    let (mut script, owner) = cluster(&Options { nodes: 3, ..strict_pair(1) }, Failback::Manual);
    script.block_port(owner, SEGMENT, true);
    script.block_port((owner + 1) % 3, SEGMENT, true);
    script.run(ms(3_000));
    assert_eq!(script.server(VIP), Some((owner + 2) % 3));
}
