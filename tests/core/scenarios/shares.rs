//! One node of a pair lacks the later manifests. Each VIP that both versions declare stays where it
//! is, until a fault, a failback or the later manifests move it.

use rendezvip_manifest::desired::{Failback, Pool, TieBreaker};
use rendezvip_sim::{Faults, Options, Port, Script, run};
use rendezvip_status::{ConditionType, Truth};

use crate::everyday::{MANAGED, available_pair, ms};
use crate::sweep::sample;

/// The node with the later manifests, which all pools prefer.
const CURRENT: usize = 0;
/// The node that cannot fetch them.
const STALE: usize = 1;

/// The first manifests declare the VIPs before this one.
const ADDED: usize = 2;

/// A pool like those that an import of keepalived writes.
fn active_standby(pool: &mut Pool) {
    pool.prefer = vec!["a".parse().unwrap()];
    pool.failback = Failback::Manual;
    pool.linger = Some(ms(0));
    pool.patience = Some(ms(3_000));
}

fn pair(kind: impl Fn(&mut Pool)) -> Script {
    let options = Options { tie_breaker: Some(TieBreaker::None), ..available_pair(1) };
    let mut script = Script::at_site(&options, MANAGED);
    script.declare_vips(ADDED);
    script.change_pools(|pool| {
        active_standby(pool);
        kind(pool);
    });
    script.leave_connections_open();
    script.use_vips();
    assert_eq!(script.answering(0), [CURRENT]);
    script
}

fn harmless_edit(script: &mut Script) {
    script.change_pools(|_| {});
}

/// The stale node is off during the edit, and returns without git.
fn miss(script: &mut Script, edit: impl Fn(&mut Script)) {
    script.power_cycle(STALE, ms(25_000));
    script.cut_from_git(STALE);
    script.run(ms(5_000));
    edit(script);
    script.run(ms(15_000));
    assert_ne!(script.source(CURRENT).running(), script.source(STALE).running());
}

/// The stale node takes over from its dead peer, which boots just when this returns.
fn take_over(script: &mut Script) {
    script.power_cycle(CURRENT, ms(8_000));
    script.run(ms(8_000));
    assert_eq!(script.answering(0), [STALE]);
}

/// Lets time pass, in which only this node answers for the first VIP.
#[track_caller]
fn stays(script: &mut Script, node: usize, millis: u64) {
    for step in 0..millis / 5 {
        script.run(ms(5));
        assert_eq!(script.answering(0), [node], "after {} ms", step * 5);
    }
}

/// The first VIP moves to this node within the time, and never has two owners.
#[track_caller]
fn moves_to(script: &mut Script, node: usize, millis: u64) {
    let mut silent_for = 0;
    for _ in 0..millis {
        script.run(ms(1));
        let owners = script.answering(0);
        assert!(owners.len() < 2);
        silent_for += usize::from(owners.is_empty());
    }
    assert_eq!(script.answering(0), [node]);
    assert!(silent_for < 50, "the move took {silent_for} ms");
}

#[track_caller]
fn catch_up(script: &mut Script, owner: usize) {
    script.reconnect_to_git(STALE);
    stays(script, owner, 8_000);
    assert!(script.is_ready(CURRENT) && script.is_ready(STALE));
}

#[test]
fn boot_takes_no_vip_back() {
    for has_restarted in sample([false, true]) {
        let script = &mut pair(|_| {});
        miss(script, harmless_edit);
        if has_restarted {
            script.stop(STALE, ms(1_000));
            script.run(ms(8_000));
        }
        take_over(script);
        stays(script, STALE, 20_000);
        for node in [CURRENT, STALE] {
            let status = script.status(node);
            assert!(status.bad_condition(ConditionType::Ready).is_some());
            assert_eq!(status.vips[0].actual, Some("b".parse().unwrap()));
        }
        catch_up(script, STALE);
    }
}

/// A port that forwards nothing lets the standby take the VIPs, although no client reaches it.
#[test]
fn lost_link_of_the_standby_moves_nothing() {
    for (port, millis) in [(Port::Down, 1_000), (Port::Blocked, 5_000)] {
        let script = &mut pair(|_| {});
        script.change_pools(|pool| pool.prefer = vec!["b".parse().unwrap()]);
        assert_eq!(script.answering(0), [STALE]);
        script.cut_from_git(STALE);
        harmless_edit(script);
        for _ in 0..2 {
            script.set_port(CURRENT, port);
            script.run(ms(millis));
            script.set_port(CURRENT, Port::Forwarding);
            for _ in 0..1_000 {
                script.run(ms(5));
                assert!(script.answering(0).contains(&STALE), "{port:?}");
            }
            assert_eq!((script.server(0), script.answering(0)), (Some(STALE), vec![STALE]));
        }
        catch_up(script, STALE);
    }
}

#[test]
fn drain_resets_waiting_clients() {
    let script = &mut pair(|_| {});
    miss(script, harmless_edit);
    script.set_drained(CURRENT, true);
    moves_to(script, STALE, 300);
    assert!(script.has_closed_sockets(CURRENT, 0));
}

#[test]
fn drain_and_failback_keep_connections() {
    let script = &mut pair(|pool| {
        pool.linger = Some(ms(60_000));
        pool.failback = Failback::After(ms(5_000));
    });
    miss(script, harmless_edit);
    script.set_drained(CURRENT, true);
    moves_to(script, STALE, 300);
    assert!(script.spares_connections(CURRENT, 0) && !script.has_closed_sockets(CURRENT, 0));
    script.set_drained(CURRENT, false);
    moves_to(script, CURRENT, 7_000);
    assert!(script.spares_connections(STALE, 0) && !script.has_closed_sockets(STALE, 0));
}

#[test]
fn failback_waits_as_declared() {
    let script = &mut pair(|pool| pool.failback = Failback::After(ms(10_000)));
    miss(script, harmless_edit);
    take_over(script);
    stays(script, STALE, 9_000);
    moves_to(script, CURRENT, 4_000);
    stays(script, CURRENT, 5_000);
    assert!(script.has_closed_sockets(STALE, 0));
}

#[test]
fn failed_checks_move_the_vip_once_each() {
    let script = &mut pair(|_| {});
    miss(script, harmless_edit);
    for (failing, successor) in [(CURRENT, STALE), (STALE, CURRENT)] {
        script.break_service(failing);
        moves_to(script, successor, 2_000);
        assert!(script.has_closed_sockets(failing, 0));
        script.fix_service(failing);
        stays(script, successor, 5_000);
    }
}

/// The last view names the other node as the owner.
#[test]
fn failure_on_both_nodes_moves_nothing() {
    let script = &mut pair(|_| {});
    miss(script, harmless_edit);
    take_over(script);
    stays(script, STALE, 4_000);
    script.break_service(CURRENT);
    stays(script, STALE, 200);
    script.break_service(STALE);
    stays(script, STALE, 3_000);
    script.fix_service(CURRENT);
    moves_to(script, CURRENT, 3_000);
}

#[test]
fn stale_owner_gets_the_patience() {
    let script = &mut pair(|_| {});
    miss(script, harmless_edit);
    take_over(script);
    stays(script, STALE, 5_000);
    script.pause(STALE, ms(1_000));
    for _ in 0..800 {
        script.run(ms(5));
        assert!(!script.answering(0).contains(&CURRENT));
    }
    stays(script, STALE, 1_000);
    script.kill(STALE);
    script.run(ms(3_500));
    assert_eq!(script.answering(0), [CURRENT]);
}

#[test]
fn added_vip_runs_beside_the_stale_owner() {
    for (is_together, owners) in [(false, vec![CURRENT]), (true, vec![])] {
        let script = &mut pair(|pool| pool.together = is_together);
        miss(script, |script| script.declare_vips(ADDED + 1));
        take_over(script);
        stays(script, STALE, 8_000);
        assert_eq!(script.answering(ADDED), owners);
        assert!(script.status(CURRENT).redundant.values().all(|it| it.status != Truth::True));
        catch_up(script, STALE);
        assert_eq!(script.answering(ADDED).len(), 1);
    }
}

#[test]
fn dropped_vip_stops_on_the_stale_owner() {
    let script = &mut pair(|_| {});
    miss(script, |script| script.declare_vips(1));
    take_over(script);
    assert_eq!(script.answering(1), [STALE]);
    stays(script, STALE, 5_000);
    assert_eq!(script.owner(1), None);
    script.set_drained(CURRENT, true);
    stays(script, STALE, 3_000);
    assert_eq!(script.owner(1), None);
}

#[test]
fn later_manifests_can_order_the_move() {
    let script = &mut pair(|_| {});
    miss(script, |script| script.cordon(STALE));
    take_over(script);
    moves_to(script, CURRENT, 4_000);
    stays(script, CURRENT, 3_000);
}

#[test]
#[ignore = "long: simulates two hours"]
fn random_starts_take_no_vip() {
    for seed in 1..=8 {
        let report = run(&Options {
            seed,
            nodes: 2,
            tie_breaker: Some(TieBreaker::None),
            faults: Faults::Revisions,
            span: ms(900_000),
            ..Options::default()
        });
        assert!(report.is_clean(), "seed {seed}: {:?}", report.findings());
    }
}
