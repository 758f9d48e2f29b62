//! The comparison that fails when this build is worse: each event meets keepalived, the last
//! release and the build under test. docs/internals/benchmark-method.md describes it.

mod clients;
pub(crate) mod death;
mod events;
mod hooks;
mod lab;
mod release;
mod rules;
mod server;
mod settings;
mod trial;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use crate::{Fallible, labs};
use release::Release;
use rules::accepted::{self, Peer};
use rules::counts::Cost;
use rules::rows::{self, Row, Service};
use rules::verdict::{Doubts, judge};
use trial::Outcome;
pub(crate) use trial::Trial;

#[derive(Debug, Args)]
pub(crate) struct Options {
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
    /// How often a row may run again because the machine stalled while it failed, and a peer's
    /// lab because it gave no result.
    #[arg(long, default_value_t = 2)]
    repeats: usize,
    /// The directory for the logs of daemons and hooks.
    #[arg(long, default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/comparison"))]
    logs: PathBuf,
}

pub(crate) fn run(binary: &Path, options: &Options) -> Fallible<()> {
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
    let attempts = labs::side_by_side(&runs, options.jobs, Run::attempts);
    let mut passed = 0;
    for (run, attempts) in runs.iter().zip(&attempts) {
        for failure in &attempts.during_stalls {
            println!("during a stall, {}: {failure}", run.title());
        }
        for failure in &attempts.last {
            println!("FAILED {}: {failure}", run.title());
        }
        passed += usize::from(attempts.last.is_empty());
    }
    let repeated = attempts.iter().filter(|it| !it.during_stalls.is_empty()).count();
    println!("{passed} of {} rows passed; {repeated} ran again after a stall", runs.len());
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

/// The failures of a row.
#[derive(Default)]
struct Attempts {
    /// The failures that led to a repeat.
    during_stalls: Vec<String>,
    /// The failures of the attempt that counts.
    last: Vec<String>,
}

/// The result of running the three labs once.
#[derive(Default)]
struct Attempt {
    failures: Vec<String>,
    /// The costs that exceed those of the last release, perhaps by chance.
    doubtful: BTreeSet<(Service, Cost)>,
    /// The stall that may have caused the failures.
    excuse: Option<Duration>,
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
    /// for, so a row that fails during one runs again. No stall excuses split brain. A row also
    /// runs again while only chance may have favoured the last release.
    fn attempts(&self) -> Attempts {
        let mut attempts = Attempts::default();
        let mut doubts = Doubts::default();
        let mut stalls = 0;
        for repeat in 0.. {
            let Attempt { failures, doubtful, excuse } = self.attempt(repeat);
            let number = repeat + 1;
            match excuse {
                Some(stall) if !failures.is_empty() && stalls < self.options.repeats => {
                    let millis = stall.as_millis();
                    println!("repeat {number}: {}, after a stall of {millis} ms", self.title());
                    attempts.during_stalls.extend(failures);
                    stalls += 1;
                }
                _ => {
                    doubts.add_run(doubtful);
                    if !failures.is_empty() || !doubts.need_another_run() {
                        attempts.last = [failures, doubts.failures()].concat();
                        break;
                    }
                    println!("repeat {number}: {}, as the last release did better", self.title());
                }
            }
        }
        attempts
    }

    /// A peer without a result fails the row, and the build is still judged by the limits and by
    /// the other peer.
    fn attempt(&self, repeat: usize) -> Attempt {
        let contenders = [None, Some(Peer::Release), Some(Peer::Keepalived)];
        let mut outcomes = labs::side_by_side(&contenders, 3, |&it| self.measure(it, repeat));
        let build = match outcomes.remove(0) {
            Ok(build) => build,
            Err(error) => {
                let failures = vec![format!("the lab of this build failed: {error}")];
                return Attempt { failures, ..Attempt::default() };
            }
        };
        let mut peers = Vec::new();
        let mut failures = Vec::new();
        for (peer, outcome) in contenders.into_iter().flatten().zip(outcomes) {
            match outcome {
                Ok(outcome) => peers.push((peer, outcome)),
                Err(error) => failures.push(format!("not compared with {}: {error}", peer.name())),
            }
        }
        let has_split_brain = build.counts.values().any(|it| it.of(Cost::SplitBrain) > 0);
        let excuse = if has_split_brain || !failures.is_empty() { None } else { build.stall };
        let mut attempt = Attempt { failures, excuse, ..Attempt::default() };
        self.report(&build, &peers, &mut attempt);
        attempt
    }

    /// Runs the lab of a peer, or else of the build under test, and saves its logs. A peer's lab
    /// that gives no result says nothing about the build, so it runs again.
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
        let directory = self.options.logs.join(self.row.name());
        fs::create_dir_all(&directory)?;
        let stem = format!("{name}-{}.{repeat}", self.round + 1);
        let mut mishaps = 0;
        loop {
            let error = match labs::run(binary, &trial) {
                Ok(outcome) => {
                    fs::write(directory.join(format!("{stem}.log")), &outcome.logs)?;
                    return Ok(outcome);
                }
                Err(error) => error.to_string(),
            };
            mishaps += 1;
            fs::write(directory.join(format!("{stem}.failed-{mishaps}.log")), &error)?;
            let cause = error.trim().lines().next().unwrap_or("it printed no error");
            let may_repeat = peer.is_some() || cause == lab::MISPLACED;
            if !may_repeat || mishaps > self.options.repeats {
                return Err(cause.into());
            }
            println!("repeat {mishaps}: {}, only the lab `{name}`: {cause}", self.title());
        }
    }

    /// Prints the counts of all contenders, and adds the verdicts to the attempt.
    fn report(&self, build: &Outcome, peers: &[(Peer, Outcome)], attempt: &mut Attempt) {
        let mut text = format!("{}\n", self.title());
        let Attempt { failures, doubtful, .. } = attempt;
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
            doubtful.extend(verdict.doubtful.iter().map(|cost| (service, *cost)));
        }
        for (peer, outcome) in peers {
            if let Some(stall) = outcome.stall {
                let (name, millis) = (peer.name(), stall.as_millis());
                text += &format!("  a stall of {millis} ms may have raised the counts of {name}\n");
            }
        }
        println!("{text}");
    }
}
