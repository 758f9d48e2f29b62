//! The benchmark of two hosts beside keepalived: a Markdown table of the outage, the broken
//! connections and the owners in each everyday event.

mod contender;
mod events;
mod pair;
mod table;

use std::path::Path;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::{Fallible, labs};
use contender::Contender;
use events::Event;
use pair::Outcome;
use table::Table;

#[derive(Debug, Args)]
pub(crate) struct Options {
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
}

/// One measurement.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Trial {
    event: Event,
    contender: Contender,
    round: usize,
}

impl labs::Trial for Trial {
    const KIND: &str = "times";
    type Outcome = Outcome;

    fn measure(&self) -> Fallible<Outcome> {
        self.event.measure(self.contender, self.round)
    }
}

pub(crate) fn print_table(binary: &Path, mut options: Options) -> Fallible<()> {
    if options.rows.is_empty() {
        options.rows = <Event as clap::ValueEnum>::value_variants().to_vec();
    }
    let version = labs::version(binary)?;
    let mut trials = Vec::new();
    for round in 0..options.rounds {
        for &event in &options.rows {
            for &contender in &options.contenders {
                trials.push(Trial { event, contender, round });
            }
        }
    }
    let outcomes = labs::side_by_side(&trials, options.jobs, |trial| {
        let result = labs::run(binary, trial);
        match &result {
            Ok(outcome) => eprintln!("{trial:?}: {outcome:?}"),
            Err(error) => eprintln!("{trial:?} failed: {error}"),
        }
        result.ok()
    });
    let mut table = Table::default();
    for (trial, outcome) in trials.iter().zip(outcomes) {
        table.add(trial.event, trial.contender, outcome);
    }
    println!("{version}; rounds: {}; labs at a time: {}.\n", options.rounds, options.jobs);
    print!("{}", table.markdown(&options.rows, &options.contenders));
    if table.is_complete() { Ok(()) } else { Err("some labs failed; see above".into()) }
}
