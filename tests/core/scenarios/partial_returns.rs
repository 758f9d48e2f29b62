//! A pool has VIPs on two interfaces, and a node has a reason to serve only some of them.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, Pool, TieBreaker};
use rendezvip_sim::{Options, Port, Script, Site};

use crate::everyday::{MANAGED, available_pair};

const SECOND: Duration = Duration::from_secs(1);

/// The indices of one VIP on each segment.
const ON_FIRST: usize = 0;
const ON_SECOND: usize = 4;

fn prefer(pool: &mut Pool, nodes: &[&str]) {
    pool.prefer = nodes.iter().map(|node| node.parse().unwrap()).collect();
}

fn three_nodes() -> Script {
    Script::at_site(&Options { vips: 6, available: Some(0), ..Options::default() }, MANAGED)
}

/// The owner keeps its VIP on the second segment, which must not bring the others back.
#[test]
fn returned_heartbeat_link_waits_for_failback() {
    let options = Options { vips: 6, tie_breaker: Some(TieBreaker::Gateway), ..available_pair(1) };
    let mut script = Script::at_site(&options, MANAGED);
    script.change_pools(|pool| {
        prefer(pool, &["a"]);
        pool.failback = Failback::After(SECOND * 5);
    });
    script.use_vips();
    for port in [Port::Down, Port::Forwarding] {
        script.set_port(0, port);
        script.run(SECOND * 3);
        assert_eq!(
            [script.server(ON_FIRST), script.server(ON_SECOND)],
            [Some(1), Some(0)],
            "{port:?}"
        );
    }
    script.run(SECOND * 3);
    assert_eq!(script.server(ON_FIRST), Some(0));
}

/// Two nodes wait for their failback when the third loses a link.
#[test]
fn stand_in_takes_only_the_lost_vips() {
    let mut script = three_nodes();
    script.change_pools(|pool| {
        prefer(pool, &["a", "b"]);
        pool.failback = Failback::After(SECOND * 60);
    });
    for node in [0, 1] {
        script.power_cycle(node, SECOND * 4);
        script.run(SECOND * 16);
    }
    script.unplug(2, 1);
    script.run(SECOND * 5);
    assert_eq!([script.server(ON_FIRST), script.server(ON_SECOND)], [Some(2), Some(0)]);
    script.run(SECOND * 35);
    assert_eq!(script.server(ON_FIRST), Some(0));
}

/// Both standbys report a working interface as down, to prevent a failback.
#[test]
fn withheld_interface_counts_for_a_standby() {
    let mut script = three_nodes();
    script.change_pools(|pool| {
        prefer(pool, &["a", "b"]);
        pool.failback = Failback::Manual;
    });
    script.use_vips();
    for node in [0, 1] {
        for is_blocked in [true, false] {
            script.block_port(node, 1, is_blocked);
            script.run(SECOND * 15);
        }
    }
    assert_eq!(script.server(ON_SECOND), Some(2));
    assert!(script.may_stop(2));
    script.stop(2, SECOND * 10);
    script.run(SECOND / 5);
    assert!(script.is_reachable(ON_SECOND));
}

/// Node 0 withholds its second interface, so node 2 seems to be the only one that can take over.
#[test]
fn returning_spare_takes_nothing_back() {
    let mut script = three_nodes();
    script.change_pools(|pool| {
        prefer(pool, &["a", "b"]);
        pool.failback = Failback::Manual;
    });
    script.use_vips();
    for is_blocked in [true, false] {
        script.block_port(0, 1, is_blocked);
        script.run(SECOND * 15);
    }
    for node in [2, 1] {
        script.power_cycle(node, SECOND * 4);
        script.run(SECOND * 16);
    }
    assert_eq!([script.server(ON_FIRST), script.server(ON_SECOND)], [Some(0), Some(2)]);
}

/// Node 0 withholds its first interface. The owner behind the dead port has another successor.
#[test]
fn dead_port_of_a_peer_causes_no_failback() {
    let options = Options { nodes: 4, vips: 20, available: Some(0), ..Options::default() };
    let mut script = Script::at_site(&options, Site { has_second_path: true, ..MANAGED });
    script.change_pools(|pool| pool.failback = Failback::Manual);
    script.use_vips();
    let served_by = |script: &Script, node| {
        (0..options.vips).filter(|index| script.server(*index) == Some(node)).count()
    };
    for port in [Port::Down, Port::Forwarding] {
        script.set_port(0, port);
        script.run(SECOND * 12);
    }
    let before = served_by(&script, 0);
    script.set_port(1, Port::Blocked);
    script.run(SECOND * 5);
    assert!((0..options.vips).all(|index| script.is_reachable(index)));
    assert!(served_by(&script, 0) <= before);
}
