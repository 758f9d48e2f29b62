//! Simulated clusters behave exactly as they did when their traces were recorded.
//!
//! A trace is a digest of every action, host state and deadline, and of some statuses. A
//! refactoring must keep all traces. After an intended change of behaviour,
//! `INSTA_UPDATE=always cargo test --test traces -- --include-ignored` records new ones.
//!
//! For a large refactoring, record more before you begin, and run the same command without
//! `INSTA_UPDATE` afterwards:
//!
//! ```text
//! TRACE_SEEDS=200 TRACE_SECONDS=600 INSTA_UPDATE=always \
//!     cargo test --test traces -- --include-ignored
//! ```

use std::time::Duration;

use rendezvip_manifest::desired::{Spread, TieBreaker};
use rendezvip_sim::{Faults, Options, run};

/// The seed also selects the size, the faults and the tie-breaker. The lengths of the lists share
/// no factor, so all combinations occur.
fn mixed_faults(seed: usize, seconds: usize) -> Options {
    use Faults::{All, Attacks, Cables, Crashes, Leaves, Stalls};
    let nodes = [2, 3, 2, 4, 3, 5, 2, 3, 6, 3][seed % 10];
    let faults =
        [All, All, Attacks(None), All, All, Leaves, All, All, Stalls, All, Cables, All, Crashes]
            [seed % 13];
    let tie_breaker = [None, Some(TieBreaker::Git), Some(TieBreaker::Gateway)][seed % 3];
    Options {
        nodes,
        faults,
        tie_breaker: if nodes == 2 { tie_breaker } else { None },
        spread: if seed % 7 == 5 { Spread::Flows } else { Spread::None },
        seed: seed as u64,
        span: Duration::from_secs(seconds as u64),
        full_trace: true,
        ..Options::default()
    }
}

/// Four of five runs have a pair, and most pairs have `available` pools. Only these runs have
/// firewalls and late switch ports, which beacons and meetings exist for.
fn everyday_faults(seed: usize, seconds: usize) -> Options {
    Options {
        nodes: [2, 2, 2, 2, 3][seed % 5],
        faults: Faults::Everyday,
        available: [Some(1), Some(2), None][seed % 3],
        seed: seed as u64,
        span: Duration::from_secs(seconds as u64),
        full_trace: true,
        ..Options::default()
    }
}

/// Hosts come and go, so the voters change all the time.
fn changes_of_voters(seed: usize, seconds: usize) -> Options {
    Options {
        nodes: [3, 2, 5, 4][seed % 4],
        faults: Faults::Churn,
        seed: seed as u64,
        span: Duration::from_secs(seconds as u64),
        full_trace: true,
        ..Options::default()
    }
}

/// Commits, holds and undos, while hosts are off or lack git.
fn changes_of_revisions(seed: usize, seconds: usize) -> Options {
    Options {
        nodes: [3, 2, 4][seed % 3],
        faults: Faults::Revisions,
        ..changes_of_voters(seed, seconds)
    }
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

/// Each trace is followed by the promises that its run broke. They show whether an intended change
/// has made a run worse.
fn assert_traces_repeat(name: &str, options: fn(usize, usize) -> Options) {
    let seeds = setting("TRACE_SEEDS", 13);
    let seconds = setting("TRACE_SECONDS", 120);
    let mut traces = String::new();
    for seed in 1..=seeds {
        let report = run(&options(seed, seconds));
        traces += &format!("seed {seed}: {}", report.trace.short());
        for (breach, _) in &report.breaches {
            traces += &format!(" {breach:?}");
        }
        traces += "\n";
    }
    insta::assert_snapshot!(format!("{name}_{seeds}_seeds_of_{seconds}_seconds"), traces);
}

#[test]
#[ignore = "long: simulates up to six nodes for minutes"]
fn mixed_faults_repeat_their_traces() {
    assert_traces_repeat("mixed", mixed_faults);
}

#[test]
fn everyday_faults_repeat_their_traces() {
    assert_traces_repeat("everyday", everyday_faults);
}

#[test]
#[ignore = "long: simulates up to five nodes for minutes"]
fn changes_of_voters_repeat_their_traces() {
    assert_traces_repeat("voters", changes_of_voters);
}

#[test]
#[ignore = "long: simulates up to four nodes for minutes"]
fn changes_of_revisions_repeat_their_traces() {
    assert_traces_repeat("revisions", changes_of_revisions);
}

/// Routine steps only save CPU time: a full step in their place would have decided nothing.
#[test]
#[ignore = "long: repeats each routine step as a full one"]
fn routine_steps_miss_no_decision() {
    for seed in 1..=setting("TRACE_SEEDS", 13) {
        let traced = mixed_faults(seed, setting("TRACE_SECONDS", 120));
        let report = run(&Options { full_trace: false, verify_routine_steps: true, ..traced });
        assert_eq!(report.breaches, [], "seed {seed}");
    }
}
