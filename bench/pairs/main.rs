//! Everyday events on two or three hosts, beside keepalived and the last release.
//!
//! `times` is a benchmark, and `compare` fails if this build is worse.

mod compare;
#[path = "../keepalived.rs"]
mod keepalived;
mod labs;
mod site;
mod times;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use labs::Trial as _;
use rendezvip_lab::namespace;

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Measures a pair of hosts beside keepalived, and prints a Markdown table.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    /// The rendezvip binary under test.
    #[arg(long, global = true, default_value = env!("CARGO_BIN_EXE_rendezvip"))]
    binary: PathBuf,
    #[command(flatten)]
    times: times::Options,
    #[command(subcommand)]
    command: Option<Command>,
    /// cargo passes this flag to every benchmark.
    #[arg(long = "bench", global = true, hide = true)]
    _bench: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Count what each event costs, and fail if keepalived or the last release does better.
    Compare(compare::Options),
    /// Time a host's death in a default pool, and fail if the last release is faster.
    Death(compare::death::Options),
}

fn main() -> ExitCode {
    let result = if namespace::inside() { measure() } else { run(Arguments::parse()) };
    if let Err(error) = result {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(arguments: Arguments) -> Fallible<()> {
    let binary = &arguments.binary;
    match arguments.command {
        None => times::print_table(binary, arguments.times),
        Some(Command::Compare(options)) => compare::run(binary, &options),
        Some(Command::Death(options)) => compare::death::run(binary, &options),
    }
}

/// Runs the trial that [`labs::run`] has passed into this lab.
fn measure() -> Fallible<()> {
    let kind = std::env::args().nth(1).unwrap_or_default();
    let trial = std::env::args().nth(2).unwrap_or_default();
    match kind.as_str() {
        times::Trial::KIND => labs::print_outcome::<times::Trial>(&trial),
        compare::Trial::KIND => labs::print_outcome::<compare::Trial>(&trial),
        compare::death::Trial::KIND => labs::print_outcome::<compare::death::Trial>(&trial),
        _ => Err("this benchmark creates its own labs: run it outside a lab".into()),
    }
}
