//! Scripts that lead to the moments at which the simulator judges `Ready`, `may-stop`, hooks and
//! failbacks.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, TieBreaker};
use rendezvip_sim::{Breach, Finding, Options, Script};

use crate::everyday::MANAGED;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Three nodes with one strict pool.
fn cluster() -> Script {
    Script::new(&Options { available: Some(0), ..Options::default() })
}

/// Three nodes with one single-instance pool, and the owner of its first VIP.
fn single_instance() -> (Script, usize) {
    let mut script = cluster();
    script.change_pools(|pool| pool.linger = Some(Duration::ZERO));
    let owner = script.owner(0).unwrap();
    (script, owner)
}

fn has_resting_vips(script: &Script, node: usize) -> bool {
    !script.engine(node).unwrap().host().expected_back.is_empty()
}

#[test]
fn unowned_vip_ends_readiness() {
    let mut script = cluster();
    for node in 0..3 {
        assert!(script.is_ready(node));
        script.unplug(node, 0);
    }
    script.run(seconds(10));
    assert!(!script.is_reachable(0));
}

/// One of four nodes still hears a quorum, but its peers do not. No view replaces the dead owner.
#[test]
fn dead_owner_without_a_new_view_ends_readiness() {
    let mut script = Script::new(&Options { nodes: 4, available: Some(0), ..Options::default() });
    let owner = script.owner(0).unwrap();
    let [one, other, middle] = [1, 2, 3].map(|offset| (owner + offset) % 4);
    script.change_pools(|pool| pool.prefer = vec![["a", "b", "c", "d"][owner].parse().unwrap()]);
    script.cut(one, owner);
    script.cut(one, other);
    script.run(seconds(15));
    script.expect(Breach::Unavailable);
    script.kill(owner);
    script.run(seconds(10));
    assert!(!script.is_reachable(0));
    assert!(!script.is_ready(middle));
    script.expect_open_fault("dead_owner_without_a_new_view_ends_readiness");
}

#[test]
fn approved_stop_causes_no_outage() {
    let mut script = cluster();
    script.stop(0, seconds(60));
    script.run(seconds(10));
    // The second stop ends the quorum, so `may-stop` must not approve it.
    script.stop(1, seconds(60));
    script.run(seconds(10));
    assert!(!script.is_reachable(0));
    assert_eq!(script.report().approved_stops, 1);
}

/// Of three nodes, the one in the middle holds the quorum together. Five have a voter to spare.
#[test]
fn may_stop_sees_a_cut_between_peers() {
    for (nodes, is_safe) in [(3, false), (5, true)] {
        let mut script = Script::new(&Options { nodes, available: Some(0), ..Options::default() });
        script.cut(1, 2);
        script.run(seconds(15));
        assert!(script.is_reachable(0));
        assert_eq!(script.may_stop(0), is_safe, "{nodes} nodes");
        script.stop(0, seconds(60));
        script.run(seconds(5));
        assert_eq!(script.is_reachable(0), is_safe, "{nodes} nodes");
    }
}

/// Only node 3 would keep its lease, so the others would not serve alone.
#[test]
fn cut_endangers_available_pools_too() {
    let mut script =
        Script::new(&Options { nodes: 4, vips: 6, available: Some(1), ..Options::default() });
    script.cut(1, 2);
    script.run(seconds(5));
    assert!(!script.may_stop(0));
    script.reconnect(1, 2);
    script.run(seconds(5));
    assert!(script.may_stop(0));
}

#[test]
fn short_pause_runs_no_hook() {
    let (mut script, owner) = single_instance();
    script.pause(owner, seconds(2));
    script.run(Duration::from_millis(2_050));
    let has_rested = has_resting_vips(&script, owner);
    script.run(seconds(5));
    assert!(has_rested);
}

#[test]
fn isolated_owner_runs_its_hook_first() {
    let (mut script, owner) = single_instance();
    script.isolate(owner);
    script.run(seconds(2));
    assert!(has_resting_vips(&script, owner));
    script.run(seconds(5));
    assert_ne!(script.owner(0).unwrap(), owner);
}

#[test]
fn failback_explains_its_moves() {
    let mut script = cluster();
    script.change_pools(|pool| pool.failback = Failback::After(seconds(20)));
    let owner = script.owner(0).unwrap();
    script.stop(owner, seconds(3));
    script.run(seconds(2));
    assert_ne!(script.owner(0), Some(owner));
    script.forbid_moves();
    script.run(seconds(25));
    assert_eq!(script.owner(0), Some(owner));
}

/// The hiccup ends between the lapses of the two leases, which are a few milliseconds apart.
#[test]
fn one_sided_lapse_moves_nothing() {
    let options = Options {
        nodes: 2,
        tie_breaker: Some(TieBreaker::Gateway),
        available: Some(0),
        ..Options::default()
    };
    let mut one_sided = 0;
    for phase in (0..100).step_by(4) {
        let mut script = Script::new(&options);
        script.run(Duration::from_millis(phase));
        script.hiccup(Duration::from_millis(76));
        script.run(seconds(4));
        let lapses = [0, 1].map(|node| script.engine(node).unwrap().protocol().lapses());
        if lapses[0] != lapses[1] {
            one_sided += 1;
        }
    }
    assert!(one_sided > 0, "no hiccup ended only one lease");
}

/// The former majority boots behind a cut, announces the VIPs, and loses its quorum.
#[test]
fn client_returns_after_a_mistaken_form() {
    let options = Options { vips: 4, available: Some(0), ..Options::default() };
    let mut script = Script::at_site(&options, MANAGED);
    script.change_pools(|pool| pool.failback = Failback::Manual);
    script.kill(1);
    script.kill(2);
    script.run(seconds(3));
    script.form(&[0]);
    script.run(seconds(20));
    script.isolate(0);
    for node in [1, 2] {
        script.cut_from_git(node);
        script.power_cycle(node, Duration::from_millis(10));
    }
    script.run(seconds(6));
    script.expect(Finding::SplitBrain);
    script.cut(1, 2);
    script.run(seconds(3));
    assert_eq!(script.server(0), None);
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        script.reconnect(one, other);
    }
    script.run(seconds(5));
    assert!((0..options.vips).all(|index| script.server(index) == Some(0)));
}

/// A commit has removed the former majority, so the owner sees neither a peer return nor a second
/// lease.
#[test]
fn client_returns_from_a_removed_majority() {
    let options = Options { vips: 4, available: Some(0), ..Options::default() };
    let mut script = Script::at_site(&options, MANAGED);
    for node in [1, 2] {
        script.kill(node);
        script.cut_from_git(node);
    }
    script.run(seconds(3));
    script.form(&[0]);
    script.declare(&[0]);
    script.isolate(0);
    for node in [1, 2] {
        script.power_cycle(node, Duration::from_millis(10));
    }
    script.run(seconds(6));
    script.expect(Finding::SplitBrain);
    script.kill(2);
    script.run(seconds(3));
    assert_eq!(script.server(0), None);
    script.reconnect(0, 1);
    script.run(seconds(1));
    assert_eq!([0, 1, 2, 3].map(|index| script.server(index)), [Some(0); 4]);
}
