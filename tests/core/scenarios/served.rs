//! A node keeps the revision that it has served without a quorum, and a returning peer catches up
//! or waits.

use std::time::Duration;

use rendezvip_manifest::desired::{Pool, TieBreaker};
use rendezvip_sim::{Faults, Options, Script, run};
use rendezvip_types::revision::Revision;

use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);
/// Long enough for three commits.
const ABSENCE: Duration = Duration::from_secs(60);

fn stop_pool(pool: &mut Pool) {
    pool.selector.insert("rack".to_owned(), "none".to_owned());
}

fn start_pool(pool: &mut Pool) {
    pool.selector.clear();
}

fn change_linger(pool: &mut Pool) {
    pool.linger = Some(SECOND * 7);
}

fn cluster(nodes: usize) -> Script {
    Script::new(&Options {
        nodes,
        available: Some(1),
        tie_breaker: Some(TieBreaker::None),
        verify_routine_steps: true,
        ..Options::default()
    })
}

fn running(script: &Script, node: usize) -> Revision {
    script.source(node).running().unwrap().clone()
}

/// Turns a node off, and commits a change. The node will boot without access to git.
fn commit_without(script: &mut Script, absent: usize, change: fn(&mut Pool)) {
    script.power_cycle(absent, ABSENCE);
    script.cut_from_git(absent);
    script.run(SECOND * 3);
    script.change_pools(change);
}

/// A pair whose VIPs are served only by a commit that the absent node has missed.
fn pair_without(absent: usize) -> Script {
    let mut script = cluster(2);
    script.change_pools(stop_pool);
    commit_without(&mut script, absent, start_pool);
    script
}

/// Lets time pass, in which the VIP may move, but must not stop.
#[track_caller]
fn keeps_serving(script: &mut Script, span: Duration) {
    const STEP: Duration = Duration::from_millis(50);
    let mut was_served = true;
    for step in 0..span.as_millis() / STEP.as_millis() {
        script.run(STEP);
        let is_served = script.owner(0).is_some();
        assert!(is_served || was_served, "the VIP has stopped in step {step}");
        was_served = is_served;
    }
}

#[track_caller]
fn assert_activated(script: &Script, revision: &Revision) {
    for node in [0, 1] {
        assert_eq!(script.source(node).last_activated().unwrap().revision, *revision);
        assert_eq!(script.source(node).rollback_note(), None);
    }
}

#[test]
fn returning_node_waits_and_catches_up() {
    for (survivor, absent) in sample([(0, 1), (1, 0)]) {
        let mut script = pair_without(absent);
        let served = running(&script, survivor);
        keeps_serving(&mut script, ABSENCE * 2);
        script.reconnect_to_git(absent);
        keeps_serving(&mut script, SECOND * 10);
        assert_activated(&script, &served);
    }
}

#[test]
fn waiting_node_takes_over_at_once() {
    let mut script = cluster(2);
    commit_without(&mut script, 1, change_linger);
    script.run(ABSENCE);
    assert_ne!(running(&script, 0), running(&script, 1));
    script.kill(0);
    script.run(SECOND / 2);
    assert_eq!(script.answering(0), [1]);
    script.run(SECOND);
    assert!(script.source(1).rollback_note().is_some());
    script.reconnect_to_git(1);
    script.run(SECOND * 2);
    assert_eq!(script.source(1).rollback_note(), None);
}

#[test]
fn survivor_without_git_follows_a_revert() {
    for has_good_commit_alone in sample([false, true]) {
        let mut script = cluster(2);
        script.power_cycle(1, ABSENCE);
        if has_good_commit_alone {
            script.change_pools(change_linger);
        }
        let good = running(&script, 0);
        script.change_pools(stop_pool);
        script.cut_from_git(0);
        script.revert_to(&good, start_pool);
        assert!(!script.is_reachable(0));
        script.run(ABSENCE);
        assert!(script.is_ready(0) && script.is_ready(1));
        script.reconnect_to_git(0);
        keeps_serving(&mut script, SECOND * 2);
        assert_activated(&script, &running(&script, 1));
    }
}

/// After its reboot, node 0 has loaded only a commit that the other live node lacks.
#[test]
fn stale_voter_costs_no_quorum() {
    let mut script = Script::new(&Options { available: Some(0), ..Options::default() });
    commit_without(&mut script, 1, change_linger);
    script.run(ABSENCE);
    script.kill(2);
    script.power_cycle(0, SECOND);
    script.run(SECOND * 15);
    assert!(script.is_reachable(0));
    assert!(script.source(0).rollback_note().is_some());
}

#[test]
fn random_operations_include_accepted_undos() {
    let options =
        Options { nodes: 2, faults: Faults::Revisions, span: SECOND * 600, ..Options::default() };
    assert!((1..=20).any(|seed| run(&Options { seed, ..options.clone() }).undos > 0));
}

#[test]
fn random_operations_stop_no_served_vip() {
    for (nodes, available) in sample([(2, 1), (3, 0)]) {
        let report = run(&Options {
            nodes,
            available: Some(available),
            tie_breaker: Some(TieBreaker::None),
            faults: Faults::Revisions,
            span: SECOND * 600,
            ..Options::default()
        });
        assert!(report.is_clean(), "{nodes} nodes: {:?}", report.findings());
        assert!(report.protected_vips > 0 && report.promised_failovers > 0);
    }
}

/// Two of four nodes serve without a quorum, and the owner is the last to get a further commit.
#[test]
fn minority_takes_a_commit_together() {
    let mut script = cluster(4);
    for node in [2, 3] {
        script.kill(node);
        script.run(SECOND * 15);
    }
    script.change_pools(change_linger);
    let owner = script.owner(0).unwrap();
    let shared = running(&script, owner);
    script.cut_from_git(owner);
    script.change_pools(|pool| pool.linger = Some(SECOND * 8));
    assert_eq!(script.answering(0), [owner]);
    script.reconnect_to_git(owner);
    keeps_serving(&mut script, SECOND * 10);
    assert_ne!(running(&script, owner), shared);
    assert_eq!(running(&script, 0), running(&script, 1));
}

#[test]
fn needed_peer_serves_and_says_so() {
    let unplug: fn(&mut Script) = |script| script.unplug(0, 0);
    let drain: fn(&mut Script) = |script| script.set_drained(0, true);
    for fault in sample([unplug, drain]) {
        let mut script = cluster(2);
        commit_without(&mut script, 1, change_linger);
        let served = running(&script, 0);
        script.run(ABSENCE);
        fault(&mut script);
        script.run(SECOND / 2);
        assert_eq!(script.answering(0), [1]);
        script.run(SECOND * 5);
        assert!(script.source(1).rollback_note().is_some());
        assert_eq!(running(&script, 0), served);
        script.reconnect_to_git(1);
        keeps_serving(&mut script, SECOND * 10);
        assert_activated(&script, &served);
    }
}

#[test]
fn hold_and_restart_keep_served_vips() {
    let mut script = pair_without(1);
    let served = running(&script, 0);
    script.hold(0);
    keeps_serving(&mut script, SECOND * 2);
    script.change_pools(stop_pool);
    script.cut_from_git(0);
    script.stop(0, SECOND);
    script.run(SECOND * 10);
    script.reconnect_to_git(1);
    keeps_serving(&mut script, ABSENCE);
    assert_activated(&script, &served);
}

#[test]
fn survivor_undoes_only_the_last_commit() {
    let mut script = pair_without(1);
    let good = running(&script, 0);
    script.change_pools(stop_pool);
    script.undo(0).unwrap();
    script.run(SECOND * 2);
    script.reconnect_to_git(1);
    keeps_serving(&mut script, ABSENCE);
    assert_activated(&script, &good);
}

#[test]
fn returning_node_brings_no_harm_back() {
    let mut script = cluster(2);
    let good = running(&script, 0);
    script.change_pools(stop_pool);
    commit_without(&mut script, 1, change_linger);
    script.undo_to(0, &good).unwrap();
    script.run(SECOND * 2);
    keeps_serving(&mut script, ABSENCE);
    assert_activated(&script, &good);
}

/// Node 0 misses the order, and serves a later commit that still has the harm.
#[test]
fn node_without_quorum_ends_no_undo() {
    let mut script = cluster(2);
    let good = running(&script, 0);
    script.change_pools(stop_pool);
    script.cut(0, 1);
    script.run(SECOND * 3);
    script.undo(1).unwrap();
    script.run(SECOND);
    script.change_pools(change_linger);
    script.reconnect(0, 1);
    script.run(SECOND * 5);
    assert_activated(&script, &good);
    assert!(script.is_reachable(0));
}

/// Node 2 serves a commit alone. The others run a later one, and boot when it is reachable again.
#[test]
fn quorum_waits_for_no_earlier_commit() {
    let mut script = cluster(3);
    script.isolate(2);
    script.change_pools(stop_pool);
    script.cut_from_git(2);
    script.change_pools(start_pool);
    for node in [0, 1] {
        script.power_cycle(node, SECOND * 5);
        script.reconnect(node, 2);
    }
    script.run(SECOND * 20);
    keeps_serving(&mut script, SECOND);
}

/// With three nodes the boot restores the quorum, and with five it does not.
#[test]
fn booting_node_interrupts_no_minority() {
    for nodes in sample([5, 3]) {
        let mut script = cluster(nodes);
        script.change_pools(|pool| pool.prefer = vec!["b".parse().unwrap()]);
        for node in 2..nodes {
            script.kill(node);
        }
        script.power_cycle(1, SECOND * 8);
        script.run(SECOND);
        script.power_cycle(0, SECOND);
        script.run(SECOND * 6);
        keeps_serving(&mut script, SECOND * 10);
        assert_eq!(script.owner(0), Some(1));
    }
}

/// Without a quorum, the nodes would go back to the commit of the stale one.
#[test]
fn stale_voter_forbids_a_stop() {
    let mut script = cluster(3);
    commit_without(&mut script, 1, change_linger);
    script.run(ABSENCE);
    assert!(!script.may_stop(0));
    assert!(script.may_stop(1));
    script.reconnect_to_git(1);
    script.run(SECOND * 5);
    assert!(script.may_stop(0));
}

#[test]
fn stop_beside_dead_voter_interrupts_nothing() {
    for nodes in sample([3, 4]) {
        let mut script = cluster(nodes);
        script.kill(2);
        script.run(SECOND * 12);
        assert!(script.may_stop(1));
        script.stop(1, SECOND * 3);
        keeps_serving(&mut script, SECOND * 8);
    }
}

/// The returning node seems healthier only because it does not run the new check yet.
#[test]
fn new_failing_check_waits_for_a_fetch() {
    for can_fetch in sample([true, false]) {
        let mut script = cluster(2);
        script.change_pools(|pool| pool.health.clear());
        commit_without(&mut script, 1, |pool| pool.health = vec!["service".parse().unwrap()]);
        script.break_service(0);
        while script.engine(1).is_none() {
            script.run(SECOND / 10);
        }
        script.run(SECOND * 3);
        assert_eq!(script.answering(0), [0]);
        if can_fetch {
            script.reconnect_to_git(1);
        }
        script.run(SECOND * 8);
        assert_eq!(script.source(1).rollback_note().is_none(), can_fetch);
    }
}
