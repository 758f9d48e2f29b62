//! Random operations on real daemons: docs/internals/random-operations.md.
//!
//! `draw` turns a seed into a `script`. An `episode` performs each step in a `world` of namespaces,
//! and `rules` compare that world with what the `model` predicts.
#![expect(clippy::disallowed_methods, reason = "the tests run beside a real kernel, on its clocks")]

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use known::KNOWN_FAULTS;
use runner::{Report, path_setting, setting};

mod draw;
mod episode;
mod kernel;
mod known;
mod manifests;
mod model;
#[expect(dead_code, reason = "these tests need no optional program")]
#[path = "../../support/needs.rs"]
mod needs;
mod observer;
mod planted;
mod redundancy;
mod rules;
mod runner;
mod script;
mod tcp;
mod world;

fn draw_named(seed: u64) -> (String, String) {
    (format!("seed-{seed}"), draw::script(seed))
}

/// Prints the counts of a run, and fails if it has found something new.
fn conclude(reports: &[Report]) {
    let steps: usize = reports.iter().map(|report| report.outcome.steps).sum();
    println!("{} episodes, {steps} operations", reports.len());
    for fault in KNOWN_FAULTS {
        let count = reports.iter().filter(|it| it.known_fault() == Some(fault.name)).count();
        println!("{count:4} ended at the known fault {}", fault.name);
    }
    let failed: Vec<&str> =
        reports.iter().filter(|it| it.has_new_finding()).map(|it| it.name.as_str()).collect();
    assert!(failed.is_empty(), "these episodes failed, and their scripts are above: {failed:?}");
}

#[test]
#[ignore = "long: takes about 50 s"]
fn few_episodes_keep_the_rules() {
    conclude(&runner::run([0, 1, 2, 4].into_iter().map(draw_named), true));
}

#[test]
#[ignore = "long: starts episodes for RANDOM_SECONDS"]
fn many_episodes_keep_the_rules() {
    let first = setting("RANDOM_SEED", 0);
    let seconds = setting("RANDOM_SECONDS", 10);
    // The time counts from the first episode, because the test may have to wait for its turn.
    let mut began = None;
    let seeds = (first..).take_while(|seed| {
        began.get_or_insert_with(Instant::now).elapsed().as_secs() < seconds || *seed == first
    });
    conclude(&runner::run(seeds.map(draw_named), false));
}

/// Only a script whose name begins with that of a known fault may end at one.
#[test]
#[ignore = "long: takes several minutes"]
fn scripts_end_as_expected() {
    let path = path_setting("RANDOM_SCRIPTS", "tests/lab/random/scripts");
    let files: Vec<PathBuf> = match fs::read_dir(&path) {
        Ok(entries) => entries.map(|entry| entry.unwrap().path()).collect(),
        Err(_) => vec![path],
    };
    let scripts = files.iter().map(|file| {
        (file.file_stem().unwrap().display().to_string(), fs::read_to_string(file).unwrap())
    });
    let reports = runner::run(scripts, false);
    conclude(&reports);
    for report in &reports {
        let may_fail = KNOWN_FAULTS.iter().any(|fault| report.name.starts_with(fault.name));
        assert!(may_fail || report.outcome.finding.is_none(), "{}", report.save());
    }
}
