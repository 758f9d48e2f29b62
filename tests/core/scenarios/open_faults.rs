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

#[test]
fn dead_service_port_moves_no_vip_among_three() {
    let mut script = cluster(3, TieBreaker::None);
    let owner = script.owner(0).unwrap();
    script.block_port(owner, 0, true);
    script.run(seconds(10));
    assert!(script.is_ready(owner) && !script.is_reachable(0));
    assert_breaks(script, Breach::FalseReady);
}
