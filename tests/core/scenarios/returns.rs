//! A host that has been out becomes a backup before it becomes the owner again, unless no other
//! host can serve. The pool has a replicated service, whose data the simulator judges.

use std::time::Duration;

use rendezvip_engine::{BackupOrder, BackupTask};
use rendezvip_manifest::desired::{Failback, IfAllFail, Pool, TieBreaker};
use rendezvip_sim::{Breach, Finding, Options, Outing, Script};
use rendezvip_types::note::Reason;

use crate::sweep::sample;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The backup script takes up to this long, which is more than the pools' failback delay.
const SLOWEST_SCRIPT: Duration = seconds(20);

/// The clusters that an import writes for a database.
#[derive(Debug, Clone, Copy)]
enum Hosts {
    AvailablePair,
    PairWithTicket,
    Three,
}

fn options(hosts: Hosts, seed: u64) -> Options {
    let one_vip = Options { vips: 1, available: Some(0), seed, ..Options::default() };
    match hosts {
        Hosts::AvailablePair => Options { nodes: 2, available: Some(1), ..one_vip },
        Hosts::PairWithTicket => {
            Options { nodes: 2, tie_breaker: Some(TieBreaker::Git), ..one_vip }
        }
        Hosts::Three => one_vip,
    }
}

/// A cluster at rest, in which all hosts have the data.
fn cluster(options: &Options, change: impl Fn(&mut Pool)) -> Script {
    let mut script = Script::with_replicas(options, SLOWEST_SCRIPT);
    script.change_pools(|pool| {
        pool.linger = Some(Duration::ZERO);
        change(pool);
    });
    repair(&mut script, options.nodes);
    script
}

/// An operator retries the scripts that have failed, until all hosts have the data.
fn repair(script: &mut Script, nodes: usize) {
    for _ in 0..8 {
        script.run(SLOWEST_SCRIPT + seconds(5));
        if (0..nodes).all(|node| script.has_current_data(node) && reasons(script, node).is_empty())
        {
            return;
        }
        for node in 0..nodes {
            script.set_drained(node, false);
        }
    }
    panic!("a host never becomes a backup");
}

/// The reasons of the node's notes about its backup script.
fn reasons(script: &Script, node: usize) -> Vec<Reason> {
    let Some(engine) = script.engine(node) else { return Vec::new() };
    let notes = engine.protocol().sender().record().notes.iter().map(|note| note.reason.clone());
    notes.filter(|it| matches!(it, Reason::BackupPending | Reason::BackupFailed)).collect()
}

fn take_out(script: &mut Script, node: usize, outing: Outing) {
    script.begin_outing(node, outing, seconds(8));
    script.run(seconds(8));
    script.end_outing(node, outing);
}

/// The failback of a seed, and whether its check is a weighted one.
fn vary(pool: &mut Pool, seed: u64) {
    pool.failback = match seed % 3 {
        0 => Failback::Manual,
        1 => Failback::After(Duration::ZERO),
        _ => Failback::After(seconds(5)),
    };
    if seed.is_multiple_of(4) {
        pool.if_all_fail = IfAllFail::TakeOver;
    }
}

fn survives_random_outings(hosts: Hosts, seed: u64, count: usize) {
    // The verification takes most of the time, so only one seed has it.
    let options = Options { verify_routine_steps: seed == 3, ..options(hosts, seed) };
    let mut script = cluster(&options, |pool| vary(pool, seed));
    script.draw_outings(count);
    repair(&mut script, options.nodes);
}

#[test]
fn random_outings_cost_no_data() {
    for seed in sample(1..=3) {
        for hosts in [Hosts::AvailablePair, Hosts::PairWithTicket, Hosts::Three] {
            survives_random_outings(hosts, seed, 8);
        }
    }
}

#[test]
#[ignore = "long: needs much simulated time"]
fn many_outings_cost_no_data() {
    for seed in 4..28 {
        for hosts in [Hosts::AvailablePair, Hosts::PairWithTicket, Hosts::Three] {
            survives_random_outings(hosts, seed, 20);
        }
    }
}

#[test]
fn judge_finds_a_skipped_script() {
    let mut script = cluster(&options(Hosts::AvailablePair, 1), |_| {});
    script.hide_backup_script();
    let owner = script.owner(0).unwrap();
    script.power_cycle(owner, seconds(30));
    script.run(seconds(90));
    script.expect(Breach::StaleOwner);
    assert!(script.report().findings().contains_key(&Finding::from(Breach::StaleOwner)));
}

#[test]
fn failback_waits_for_the_script() {
    for outing in sample([Outing::Maintenance].into_iter().chain(Outing::ALL)) {
        let mut script = cluster(&options(Hosts::AvailablePair, 2), |_| {});
        let owner = script.owner(0).unwrap();
        take_out(&mut script, owner, outing);
        repair(&mut script, 2);
        // An earlier failback may have damped this one.
        script.set_drained(owner, false);
        script.run(seconds(5));
        assert_eq!(script.owner(0), Some(owner), "{outing:?}");
    }
}

/// Each run of the script restarts a service that needs 8 s. The pool guards data, so the script
/// runs once more.
#[test]
fn script_that_restarts_its_service_ends() {
    for if_all_fail in [IfAllFail::TakeOver, IfAllFail::default()] {
        let mut script = cluster(&options(Hosts::AvailablePair, 3), |pool| {
            pool.failback = Failback::Manual;
            pool.if_all_fail = if_all_fail;
        });
        let standby = 1 - script.owner(0).unwrap();
        take_out(&mut script, standby, Outing::Drain);
        let mut runs = Vec::new();
        for _ in 0..3_000 {
            script.run(Duration::from_millis(50));
            let order = script.engine(standby).unwrap().backup_orders().into_values().next();
            if let Some(order) = order.filter(|order| !runs.contains(order)) {
                runs.push(order);
                take_out(&mut script, standby, Outing::ServiceOutage);
            }
        }
        assert!(
            matches!(runs[..], [_, BackupOrder { task: BackupTask::RepeatScript, .. }]),
            "{runs:?}"
        );
        assert!(!reasons(&script, standby).contains(&Reason::BackupPending));
    }
}

/// The owner dies while the standby's script runs.
#[test]
fn pending_script_blocks_no_takeover() {
    let mut script = cluster(&options(Hosts::AvailablePair, 3), |_| {});
    let owner = script.owner(0).unwrap();
    let standby = 1 - owner;
    assert!(script.may_stop(owner));
    take_out(&mut script, standby, Outing::ServiceOutage);
    script.run(Duration::from_millis(500));
    assert_eq!(reasons(&script, standby), [Reason::BackupPending]);
    assert!(!script.may_stop(owner));

    script.kill(owner);
    script.run(seconds(4));
    assert_eq!(script.owner(0), Some(standby));
    assert_eq!(reasons(&script, standby), []);
}

/// Both standbys of a manual pool are spares, and only one has the data.
#[test]
fn replica_precedes_a_host_that_is_out() {
    for out in sample([1, 2]) {
        let mut script = cluster(&options(Hosts::Three, 3), |pool| {
            pool.failback = Failback::Manual;
        });
        let owner = script.owner(0).unwrap();
        let [stale, replica] = [out, 3 - out].map(|offset| (owner + offset) % 3);
        take_out(&mut script, replica, Outing::Reboot);
        repair(&mut script, 3);
        take_out(&mut script, stale, Outing::ServiceOutage);
        script.run(Duration::from_millis(200));
        assert_eq!(reasons(&script, stale), [Reason::BackupPending]);
        script.kill(owner);
        script.run(seconds(5));
        assert_eq!(script.owner(0), Some(replica));
    }
}

/// A standby's service returns while the pool waits for its dead owner, so no node has a full claim.
#[test]
fn replica_precedes_a_host_that_returns_in_the_wait() {
    for out in [1, 2] {
        let mut script = cluster(&options(Hosts::Three, 3), |pool| {
            pool.failback = Failback::Manual;
            pool.if_all_fail = IfAllFail::TakeOver;
        });
        let owner = script.owner(0).unwrap();
        let [stale, replica] = [out, 3 - out].map(|offset| (owner + offset) % 3);
        take_out(&mut script, replica, Outing::Reboot);
        repair(&mut script, 3);
        script.break_service(stale);
        script.run(seconds(8));
        script.kill(owner);
        script.run(seconds(2));
        script.fix_service(stale);
        script.run(seconds(3));
        assert_eq!(script.owner(0), Some(replica));
    }
}

/// The first owner dies. Its successor stops, so the third node gets the VIP and loses the quorum.
/// Then the first one boots, and its disk still says that it is the last owner.
#[test]
fn booted_owner_yields_to_its_successor() {
    let mut script = cluster(&options(Hosts::Three, 3), |pool| {
        pool.prefer = vec!["a".parse().unwrap()];
    });
    assert_eq!(script.owner(0), Some(0));
    script.begin_outing(0, Outing::Reboot, Duration::from_millis(11_600));
    script.run(Duration::from_millis(11_200));
    let successor = script.owner(0).unwrap();
    script.begin_outing(successor, Outing::DaemonRestart, seconds(60));
    script.run(seconds(5));
    assert_eq!(script.owner(0), Some(3 - successor));
}

/// The owner dies while a standby is down, and the boot of that standby brings the quorum back. The
/// replica is only a spare, because it has returned to a manual pool.
#[test]
fn replica_precedes_a_host_that_restores_the_quorum() {
    let mut script = cluster(&options(Hosts::Three, 3), |pool| {
        pool.failback = Failback::Manual;
    });
    let owner = script.owner(0).unwrap();
    // The hash ranks the stale host before the replica.
    let [stale, replica] = [2, 1].map(|offset| (owner + offset) % 3);
    take_out(&mut script, replica, Outing::Reboot);
    repair(&mut script, 3);
    script.begin_outing(stale, Outing::Reboot, seconds(12));
    script.run(seconds(8));
    script.kill(owner);
    script.run(seconds(12));
    assert_eq!(script.owner(0), Some(replica));
}

/// After a power failure, all hosts are out, and only the disks tell which has the newest data.
#[test]
fn last_owner_returns_after_a_power_failure() {
    let mut script = cluster(&options(Hosts::AvailablePair, 1), |pool| {
        pool.failback = Failback::Manual;
    });
    let preferred = script.owner(0).unwrap();
    take_out(&mut script, preferred, Outing::Drain);
    script.run(seconds(1));
    for node in 0..2 {
        script.begin_outing(node, Outing::Reboot, seconds(5));
    }
    script.run(seconds(15));
    assert_eq!(script.owner(0), Some(1 - preferred));
}

/// Pools without a backup script. Only an operator moves a manual pool back.
#[test]
fn resume_obeys_manual_failback() {
    for (failback, returns) in [(Failback::Manual, false), (Failback::After(seconds(10)), true)] {
        let mut script = Script::new(&options(Hosts::AvailablePair, 1));
        script.change_pools(|pool| pool.failback = failback);
        let owner = script.owner(0).unwrap();
        take_out(&mut script, owner, Outing::Drain);
        script.run(seconds(1));
        assert_eq!(script.owner(0) == Some(owner), returns, "{failback:?}");
        take_out(&mut script, 1 - owner, Outing::Drain);
        script.run(seconds(1));
        assert_eq!(script.owner(0), Some(owner), "{failback:?}");
    }
}
