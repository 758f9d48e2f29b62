//! The status says why a VIP is not on the node that the manifests imply.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_sim::{Options, Script};
use rendezvip_status::files;

use crate::everyday::{MANAGED, available_pair};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);

/// A cluster whose VIPs are all planned on the node `a`.
fn cluster(options: Options, change: impl Fn(&mut Pool)) -> Script {
    let mut script = Script::at_site(&Options { vips: 2, ..options }, MANAGED);
    script.change_pools(|pool| pool.prefer = vec!["a".parse().unwrap()]);
    script.run(SECOND * 15);
    script.change_pools(change);
    assert_eq!(cause(&mut script), "");
    script
}

/// The cause for the first VIP a few seconds later, as `b` writes it.
fn cause(script: &mut Script) -> String {
    script.run(SECOND * 6);
    let status = script.status(1);
    let written = files::render(&status, &files::Files::new());
    let read = files::parse(&written, status.node, status.at).unwrap();
    let vip = &read.vips[0];
    assert_eq!(vip.planned, "a".parse().ok());
    let remark = if vip.by_design { ", by design" } else { "" };
    format!("{}{remark}", vip.because.as_deref().unwrap_or_default())
}

#[test]
fn death_and_failback_are_causes() {
    for options in sample([Options::default(), available_pair(1)]) {
        for (failback, wait) in
            [(Failback::Manual, "manual"), (Failback::After(SECOND * 60), "pending")]
        {
            let mut script = cluster(options.clone(), |pool| pool.failback = failback);
            script.power_cycle(0, SECOND * 7);
            // Only a quorum declares a node down.
            let state = if options.nodes == 2 { "unreachable" } else { "down" };
            assert_eq!(cause(&mut script), format!("a is {state}"));
            assert_eq!(cause(&mut script), format!("the failback to a is {wait}, by design"));
        }
    }
}

#[test]
fn drain_is_a_cause() {
    let mut script = cluster(Options::default(), |_| {});
    script.set_drained(0, true);
    assert_eq!(cause(&mut script), "a is drained");
}

#[test]
fn only_a_standby_may_fail_its_check() {
    for is_database in sample([false, true]) {
        let mut script = cluster(Options::default(), |pool| {
            pool.health = ["service".parse().unwrap()].into();
            pool.single_instance = is_database;
        });
        script.break_service(0);
        let cause = cause(&mut script);
        assert!(cause.ends_with(if is_database { ", by design" } else { "fails on a" }), "{cause}");
    }
}
