//! Two hosts beside keepalived: a Markdown table of the outage, the broken connections and the
//! owners in each everyday event.
//!
//! Each measurement has a lab of its own, in which this program runs again. The labs are mostly
//! idle, so several run at the same time.

mod contender;
mod events;
mod pair;
mod table;

use std::error::Error;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;

use clap::Parser;

use contender::Contender;
use events::Event;
use pair::Outcome;
use rendezvip_lab::namespace;
use serde::{Deserialize, Serialize};
use table::Table;

type Fallible<T> = Result<T, Box<dyn Error>>;

/// Measures a pair of hosts beside keepalived, and prints a Markdown table.
#[derive(Debug, Parser)]
struct Options {
    /// The rendezvip binary to measure.
    #[arg(long, default_value = env!("CARGO_BIN_EXE_rendezvip"))]
    binary: PathBuf,
    /// The rows of the table, separated by commas; all by default.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Event>,
    /// The columns of the table, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "available,strict,keepalived,tuned")]
    contenders: Vec<Contender>,
    /// Measurements for each cell. The hosts swap their roles in every second round.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Labs that run at the same time. Use 1 to compare milliseconds.
    #[arg(long, default_value_t = 5)]
    jobs: usize,
    /// cargo passes this flag to every benchmark.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

/// One measurement.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Trial {
    event: Event,
    contender: Contender,
    round: usize,
}

fn main() -> ExitCode {
    let result = if namespace::inside() { measure() } else { print_table(Options::parse()) };
    if let Err(error) = result {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs the trial that the first argument describes, and prints its outcome as JSON.
fn measure() -> Fallible<()> {
    let trial: Trial = serde_json::from_str(&std::env::args().nth(1).unwrap_or_default())?;
    let outcome = trial.event.measure(trial.contender, trial.round)?;
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(())
}

fn print_table(mut options: Options) -> Fallible<()> {
    if options.rows.is_empty() {
        options.rows = <Event as clap::ValueEnum>::value_variants().to_vec();
    }
    let version = Command::new(&options.binary).arg("--version").output();
    let version =
        version.map_err(|error| format!("cannot run {}: {error}", options.binary.display()))?;
    let mut trials = Vec::new();
    for round in 0..options.rounds {
        for &event in &options.rows {
            for &contender in &options.contenders {
                trials.push(Trial { event, contender, round });
            }
        }
    }
    let table = run_all(&trials, &options);
    println!(
        "{}; rounds: {}; labs at a time: {}.\n",
        String::from_utf8_lossy(&version.stdout).trim(),
        options.rounds,
        options.jobs
    );
    print!("{}", table.markdown(&options.rows, &options.contenders));
    if table.is_complete() { Ok(()) } else { Err("some labs failed; see above".into()) }
}

/// Runs the trials side by side, and reports each on standard error.
fn run_all(trials: &[Trial], options: &Options) -> Table {
    let next = AtomicUsize::new(0);
    let (sender, results) = channel();
    std::thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            scope.spawn(|| {
                while let Some(&trial) = trials.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = run_in_a_lab(trial, options);
                    match &result {
                        Ok(outcome) => eprintln!("{trial:?}: {outcome:?}"),
                        Err(error) => eprintln!("{trial:?} failed: {error}"),
                    }
                    let _ = sender.send((trial, result.ok()));
                }
            });
        }
    });
    let mut table = Table::default();
    for (trial, outcome) in results.try_iter() {
        table.add(trial.event, trial.contender, outcome);
    }
    table
}

/// The nodes of a lab run the binary that has created the lab.
fn run_in_a_lab(trial: Trial, options: &Options) -> Fallible<Outcome> {
    let output = Command::new(&options.binary)
        .args([namespace::ENTER, "--"])
        .arg(std::env::current_exe()?)
        .arg(serde_json::to_string(&trial)?)
        .output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
