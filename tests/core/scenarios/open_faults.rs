//! The open faults of docs/internals/evidence.md. Each test asserts that its fault still occurs.
//!
//! A fix makes its test fail. Then assert the right behaviour, move the test to the file of its
//! subject, and update that page.

use std::time::Duration;

use rendezvip_core::manifest::desired::TieBreaker;
use rendezvip_core::sim::{Breach, Options, Script};

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn cluster(nodes: usize, tie_breaker: TieBreaker) -> Script {
    Script::new(&Options {
        nodes,
        tie_breaker: Some(tie_breaker),
        available: Some(0),
        ..Options::default()
    })
}

/// Ends the run, and asserts that exactly this promise was broken.
fn assert_breaks(script: Script, expected: Breach) {
    let report = script.finish();
    let mut kinds: Vec<Breach> = report.breaches.iter().map(|(kind, _)| *kind).collect();
    kinds.dedup();
    assert_eq!(kinds, [expected]);
    assert_eq!(report.violations, []);
}

fn running_revision(script: &Script, node: usize) -> String {
    script.engine(node).unwrap().in_force().unwrap().revision.clone()
}

#[test]
fn reinstalled_winner_runs_rewritten_history() {
    let mut script = cluster(2, TieBreaker::Git);
    let accepted = running_revision(&script, 0);
    script.reinstall(1, seconds(2));
    script.run(Duration::from_millis(2_400));
    assert!(
        script.engine(1).unwrap().in_force().is_none(),
        "the history is rewritten before the first view"
    );
    script.rewrite_history();
    script.run(seconds(15));
    assert_eq!(running_revision(&script, 1), accepted);
    script.kill(0);
    script.run(seconds(10));
    assert!(script.engine(1).unwrap().protocol().won_with().is_some());
    assert_breaks(script, Breach::Premature);
}

#[test]
fn blocked_port_leaves_a_pair_ready() {
    let mut script = cluster(2, TieBreaker::Git);
    let owner = script.owner(0).unwrap();
    script.block_port(owner, 0);
    script.run(seconds(10));
    assert!(script.is_ready(owner) && !script.is_reachable(0));
    assert_breaks(script, Breach::FalseReady);
}

/// `may-stop --wait` tries a push first, and would refuse.
#[test]
fn may_stop_trusts_an_old_push() {
    let mut script = cluster(2, TieBreaker::Git);
    script.cut_from_git(1);
    script.run(seconds(5));
    assert!(script.is_reachable(0) && script.may_stop(0));
    script.stop(0, seconds(60));
    script.run(seconds(10));
    assert!(!script.is_reachable(0));
}
