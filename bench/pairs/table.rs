//! Collects the outcomes of all rounds, and writes them as Markdown.

use std::collections::BTreeMap;
use std::fmt::Display;

use clap::ValueEnum;

use crate::contender::Contender;
use crate::events::Event;
use crate::pair::Outcome;

const LEGEND: &str = "\
Each cell has the longest outage in ms / the broken TCP connections of ten / the owners at the end.
Figures are medians, with the range where rounds differ. \"Down\" means no service after 15 s.
After a power failure, the outage counts from the start of the daemon.
";

#[derive(Default)]
pub struct Table {
    /// The outcome of each round; `None` if its lab failed.
    cells: BTreeMap<(Event, Contender), Vec<Option<Outcome>>>,
}

impl Table {
    pub fn add(&mut self, event: Event, contender: Contender, outcome: Option<Outcome>) {
        self.cells.entry((event, contender)).or_default().push(outcome);
    }

    pub fn is_complete(&self) -> bool {
        self.cells.values().flatten().all(Option::is_some)
    }

    pub fn markdown(&self, events: &[Event], contenders: &[Contender]) -> String {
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
    let owner = summary(outcomes.iter().map(|outcome| outcome.packets[0]));
    let standby = summary(outcomes.iter().map(|outcome| outcome.packets[1]));
    format!("{owner} and {standby}")
}

fn effects(outcomes: &[Outcome]) -> String {
    let served = summary(outcomes.iter().filter_map(|outcome| outcome.outage_ms));
    let outage = match outcomes.iter().filter(|outcome| outcome.outage_ms.is_none()).count() {
        0 => served,
        down if down == outcomes.len() => "**down**".to_owned(),
        down => format!("{served}, **down** in {down} of {}", outcomes.len()),
    };
    let broken = summary(outcomes.iter().map(|outcome| outcome.broken));
    let owners = summary(outcomes.iter().map(|outcome| outcome.owners));
    let mut text = format!("{outage} / {broken} / {owners}");
    let healed = outcomes.iter().filter(|outcome| outcome.owners < 2);
    if let Some(longest @ 1..) = healed.map(|outcome| outcome.split_ms).max() {
        text += &format!(", two for up to {longest} ms");
    }
    text
}

/// The median, and the range if the values differ.
fn summary<T: Ord + Display>(values: impl Iterator<Item = T>) -> String {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    match &values[..] {
        [] => "-".to_owned(),
        [least, .., most] if least != most => {
            format!("{} ({least} to {most})", values[values.len() / 2])
        }
        [only, ..] => only.to_string(),
    }
}
