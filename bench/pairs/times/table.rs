//! Collects the outcomes of all rounds, and writes them as Markdown.

use std::collections::BTreeMap;
use std::fmt::Display;

use clap::ValueEnum;

use super::contender::Contender;
use super::events::Event;
use super::pair::Outcome;

const LEGEND: &str = "\
Each cell begins with the longest outage. The client has ten open TCP connections, and a cell says if any break.
A range shows that rounds differ. \"Down\" means no service after 15 s.
After a power failure, the outage counts from the start of the daemon.
";

#[derive(Default)]
pub(super) struct Table {
    /// The outcome of each round; `None` if its lab failed.
    cells: BTreeMap<(Event, Contender), Vec<Option<Outcome>>>,
}

impl Table {
    pub(super) fn add(&mut self, event: Event, contender: Contender, outcome: Option<Outcome>) {
        self.cells.entry((event, contender)).or_default().push(outcome);
    }

    pub(super) fn is_complete(&self) -> bool {
        self.cells.values().flatten().all(Option::is_some)
    }

    pub(super) fn markdown(&self, events: &[Event], contenders: &[Contender]) -> String {
        let titles: Vec<String> = contenders.iter().map(title).collect();
        let mut text = format!("{LEGEND}\n| event | {} |\n", titles.join(" | "));
        text += &format!("| --- |{}\n", " --- |".repeat(contenders.len()));
        for &event in events {
            let cells: Vec<String> = contenders.iter().map(|it| self.cell(event, *it)).collect();
            text += &format!("| {} | {} |\n", title(&event), cells.join(" | "));
        }
        text
    }

    fn cell(&self, event: Event, contender: Contender) -> String {
        let rounds = self.cells.get(&(event, contender)).map(Vec::as_slice).unwrap_or_default();
        let outcomes: Vec<Outcome> = rounds.iter().flatten().copied().collect();
        let mut text = if event == Event::Rest { packets(&outcomes) } else { effects(&outcomes) };
        if outcomes.len() < rounds.len() {
            text += &format!("; {} not measured", rounds.len() - outcomes.len());
        }
        text
    }
}

/// The comment of a variant, which `--help` shows too.
fn title(value: &impl ValueEnum) -> String {
    let Some(value) = value.to_possible_value() else { return String::new() };
    value.get_help().map(ToString::to_string).unwrap_or_default()
}

fn packets(outcomes: &[Outcome]) -> String {
    let owner = range(outcomes.iter().map(|outcome| outcome.packets[0]));
    let standby = range(outcomes.iter().map(|outcome| outcome.packets[1]));
    format!("owner {owner}, standby {standby}")
}

fn effects(outcomes: &[Outcome]) -> String {
    let mut parts = vec![outage(outcomes)];
    if outcomes.iter().any(|outcome| outcome.broken > 0) {
        let broken = range(outcomes.iter().map(|outcome| outcome.broken));
        parts.push(format!("{broken} connections break"));
    }
    let split_rounds = outcomes.iter().filter(|outcome| outcome.owners > 1).count();
    if split_rounds > 0 {
        parts.push(in_rounds("**two owners** at the end", split_rounds, outcomes));
    }
    let healed = outcomes.iter().filter(|outcome| outcome.owners < 2);
    if let Some(longest @ 1..) = healed.map(|outcome| outcome.split_ms).max() {
        parts.push(format!("two owners for up to {longest} ms"));
    }
    parts.join("; ")
}

fn outage(outcomes: &[Outcome]) -> String {
    let mut times: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.outage_ms).collect();
    times.sort_unstable();
    let mut parts = Vec::new();
    match times.iter().max() {
        Some(0) => parts.push("no outage".to_owned()),
        Some(_) if times.len() >= 5 => {
            parts.push(format!("{} ms, median {}", range(times.iter()), times[times.len() / 2]));
        }
        Some(_) => parts.push(format!("{} ms", range(times.iter()))),
        None => {}
    }
    if times.len() < outcomes.len() {
        parts.push(in_rounds("**down**", outcomes.len() - times.len(), outcomes));
    }
    parts.join(", ")
}

/// Adds the number of rounds to an effect that only some of them had.
fn in_rounds(effect: &str, rounds: usize, outcomes: &[Outcome]) -> String {
    if rounds == outcomes.len() {
        return effect.to_owned();
    }
    format!("{effect} in {rounds} of {} rounds", outcomes.len())
}

fn range<T: Ord + Display>(values: impl Iterator<Item = T>) -> String {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    match &values[..] {
        [] => "-".to_owned(),
        [least, .., most] if least != most => format!("{least} to {most}"),
        [only, ..] => only.to_string(),
    }
}
