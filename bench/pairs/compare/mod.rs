//! The comparison that fails when this build is worse: each event meets keepalived, the last
//! release and the build under test. docs/internals/benchmark-method.md describes it.

mod clients;
pub mod death;
mod events;
mod hooks;
mod lab;
mod release;
mod rules;
mod server;
mod settings;
mod trial;

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::{Fallible, labs};
use release::Release;
use rules::accepted::{self, Peer};
use rules::counts::Cost;
use rules::rows::{self, Row};
use rules::verdict::judge;
use trial::Outcome;
pub use trial::Trial;

#[derive(Debug, Args)]
pub struct Options {
    /// Run only the rows whose names contain one of these texts, such as pair/ or pause.
    filters: Vec<String>,
    /// Run only a few rows, for about three minutes.
    #[arg(long)]
    sample: bool,
    /// Only print the names of the rows.
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    release: Release,
    /// Runs of each row. Each round has another host as the owner.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Rows that run at the same time. Each has three labs.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// How often a row may run again because the machine stalled while it failed.
    #[arg(long, default_value_t = 2)]
    repeats: usize,
    /// The directory for the logs of daemons and hooks.
    #[arg(long, default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/comparison"))]
    logs: PathBuf,
}

pub fn run(binary: &Path, options: &Options) -> Fallible<()> {
    let rows = selected_rows(options)?;
    if options.list {
        rows.iter().for_each(|row| println!("{}", row.name()));
        return Ok(());
    }
    let keepalived = labs::version(Path::new("keepalived"))?;
    println!("{} beside {} and {keepalived}\n", labs::version(binary)?, options.release.version()?);
    println!("Accepted differences:\n\n{}", accepted::table());
    let mut runs = Vec::new();
    for round in 0..options.rounds.into() {
        runs.extend(rows.iter().map(|row| Run { binary, options, row, round }));
    }
    let failures = labs::side_by_side(&runs, options.jobs, |run| {
        run.failures().unwrap_or_else(|error| vec![format!("a lab failed: {error}")])
    });
    for (run, failures) in runs.iter().zip(&failures) {
        for failure in failures {
            println!("FAILED {}: {failure}", run.title());
        }
    }
    let passed = failures.iter().filter(|failures| failures.is_empty()).count();
    println!("{passed} of {} rows passed", runs.len());
    if passed < runs.len() {
        return Err(format!("the logs are in {}", options.logs.display()).into());
    }
    Ok(())
}

fn selected_rows(options: &Options) -> Fallible<Vec<Row>> {
    let mut rows = rows::all();
    if options.sample {
        rows.retain(|row| rows::SAMPLE.contains(&row.name().as_str()));
    }
    for filter in &options.filters {
        if !rows.iter().any(|row| row.name().contains(filter)) {
            return Err(format!("no row matches `{filter}`; --list prints the rows").into());
        }
    }
    if !options.filters.is_empty() {
        rows.retain(|row| options.filters.iter().any(|filter| row.name().contains(filter)));
    }
    Ok(rows)
}

/// One round of a row.
struct Run<'a> {
    binary: &'a Path,
    options: &'a Options,
    row: &'a Row,
    round: usize,
}

impl Run<'_> {
    fn title(&self) -> String {
        format!("{}, round {}", self.row.name(), self.round + 1)
    }

    /// Runs the three labs. A stall of the machine is a further fault that the row does not allow
    /// for, so a row that fails during one runs again. No stall excuses split brain.
    fn failures(&self) -> Fallible<Vec<String>> {
        let contenders = [None, Some(Peer::Release), Some(Peer::Keepalived)];
        let mut repeat = 0;
        loop {
            let mut outcomes = labs::side_by_side(&contenders, 3, |&it| self.measure(it, repeat));
            let build = outcomes.remove(0)?;
            let mut peers = Vec::new();
            for (peer, outcome) in contenders.into_iter().flatten().zip(outcomes) {
                peers.push((peer, outcome?));
            }
            let failures = self.report(&build, &peers);
            let Some(stall) = build.stall else { return Ok(failures) };
            let has_split_brain = build.counts.values().any(|it| it.of(Cost::SplitBrain) > 0);
            if failures.is_empty() || has_split_brain || repeat == self.options.repeats {
                return Ok(failures);
            }
            repeat += 1;
            let millis = stall.as_millis();
            println!("repeat {repeat}: {}, after a stall of {millis} ms", self.title());
        }
    }

    /// Runs the lab of a peer, or else of the build under test, and saves its logs.
    fn measure(&self, peer: Option<Peer>, repeat: usize) -> Fallible<Outcome> {
        let (name, binary) = match peer {
            None => ("build", self.binary),
            Some(Peer::Release) => ("release", self.options.release.path.as_path()),
            Some(Peer::Keepalived) => ("keepalived", self.binary),
        };
        let trial = Trial {
            hosts: self.row.hosts,
            event: self.row.event,
            round: self.round,
            has_keepalived: peer == Some(Peer::Keepalived),
        };
        let mut result = labs::run(binary, &trial);
        if result.as_ref().is_err_and(|error| error.to_string().starts_with(lab::MISPLACED)) {
            println!("repeat 1: {}, because a VIP of {name} moved too early", self.title());
            result = labs::run(binary, &trial);
        }
        let outcome = result.map_err(|error| format!("{name}: {error}"))?;
        let directory = self.options.logs.join(self.row.name());
        fs::create_dir_all(&directory)?;
        fs::write(
            directory.join(format!("{name}-{}.{repeat}.log", self.round + 1)),
            &outcome.logs,
        )?;
        Ok(outcome)
    }

    /// Prints the counts of all contenders, and returns the failures.
    fn report(&self, build: &Outcome, peers: &[(Peer, Outcome)]) -> Vec<String> {
        let mut text = format!("{}\n", self.title());
        let mut failures = Vec::new();
        for (&service, counts) in &build.counts {
            let others: Vec<_> =
                peers.iter().map(|(peer, outcome)| (*peer, &outcome.counts[&service])).collect();
            let verdict = judge(self.row, service, counts, &others);
            let word = if verdict.failures.is_empty() { "ok" } else { "FAILED" };
            text += &format!("  {}: {word}", service.name());
            for number in verdict.accepted {
                text += &format!(", accepted difference {number}");
            }
            text += &format!("\n    {:18}{counts}\n", "this build");
            for (peer, counts) in others {
                text += &format!("    {:18}{counts}\n", peer.name());
            }
            failures.extend(verdict.failures.iter().map(|it| format!("{}: {it}", service.name())));
        }
        println!("{text}");
        failures
    }
}
