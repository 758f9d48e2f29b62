//! Collects the figures, prints them, and judges their growth. Times are only compared with the
//! targets, because they depend on the machine.

use std::fmt::{self, Write as _};
use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use rendezvip_lab::LabError;

use crate::age::Age;
use crate::changes::ORDERS;
use crate::lab::step;
use crate::meter::{Cost, Outcome};

pub(crate) const REST: &str = "the daemon at rest, each second";
pub(crate) const FIRST_SCREEN: &str = "the page's first screen";
pub(crate) const OPEN_PAGE: &str = "an open page, each second";
pub(crate) const TO_THE_WIRE: &str = "a push, until it is on the wire";
pub(crate) const TO_THE_BRANCH: &str = "a push, until it is on the status branch";
/// The end of the name of a route's row with [`CLIENTS`] that leave.
pub(crate) const LEAVING: &str = ", 40 clients that leave";
pub(crate) const CLIENTS: u32 = 40;

/// Ten times the size may cost fifteen times the CPU time.
const MAX_GROWTH: f64 = 1.5;
/// A year of commits may triple the CPU time. So may a full history, unless the call reads it.
const MAX_AGEING: f64 = 3.0;
/// Clients that leave may cost as much as this many that stay.
const MAX_ABANDONED: f64 = 5.0;
/// The share of a core that an open page may take from the daemon.
const MAX_PAGE_SHARE: f64 = 0.1;
/// Smaller CPU times count as this one: a fetch or an audit of the daemon may fall into any call.
const NOISE: Duration = Duration::from_millis(15);
/// The [`NOISE`] of an order, which runs once and is answered while all daemons still work on it.
const ORDER_NOISE: Duration = Duration::from_millis(150);

/// Words in the names of the rows that read or write the history, whose size has a limit.
const WITH_HISTORY: [&str; 12] = [
    "history",
    "why",
    "report",
    "page",
    "run,",
    "push",
    "--running",
    "doctor",
    "undo",
    "pass",
    "hold",
    "drain --wait",
];
/// Words in the names of the rows that wait by design, and so have no target for their time.
const WAITING: [&str; 6] = ["run,", "push", "--wait", "undo", "doctor", LEAVING];

/// A cluster at one age.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Case {
    pub series: String,
    pub vips: usize,
    pub age: Age,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}, {:?}", self.series, self.vips, self.age)
    }
}

#[derive(Serialize, Deserialize)]
struct Figure {
    case: Case,
    row: String,
    cost: Result<Cost, String>,
}

impl Figure {
    /// The CPU time, raised to the noise if it is smaller, and the yardstick.
    fn cpu(&self) -> Option<[Duration; 2]> {
        let cost = self.cost.as_ref().ok()?;
        let noise = if ORDERS.contains(&&*self.row) { ORDER_NOISE } else { NOISE };
        Some([cost.cpu.max(noise), cost.yardstick])
    }

    /// The factor between the CPU times of two figures: as measured, and by their yardsticks.
    fn factors(&self, other: &Self) -> Option<[f64; 2]> {
        let [own, own_yardstick] = self.cpu()?;
        let [its, its_yardstick] = other.cpu()?;
        let measured = own.div_duration_f64(its);
        Some([measured, measured * its_yardstick.div_duration_f64(own_yardstick)])
    }

    fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.row.contains(word))
    }

    fn misses_target(&self) -> bool {
        let target = Duration::from_millis(if self.case.vips <= 1_000 { 100 } else { 1_000 });
        !self.is_any(&WAITING) && self.cost.as_ref().is_ok_and(|cost| cost.time > target)
    }

    /// Time, CPU time and memory.
    fn cell(&self) -> String {
        match &self.cost {
            Ok(Cost { time, cpu, peak_kib, .. }) => format!(
                "{}{} / {} / {}",
                time.as_millis(),
                if self.misses_target() { "!" } else { "" },
                cpu.as_millis(),
                peak_kib / 1024
            ),
            Err(_) => "failed".to_owned(),
        }
    }
}

/// All figures of a run.
pub(crate) struct Table {
    figures: Vec<Figure>,
    file: Option<PathBuf>,
}

/// The values in their order, each once.
fn distinct<T: PartialEq>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for value in values {
        if !found.contains(&value) {
            found.push(value);
        }
    }
    found
}

impl Table {
    /// A table with the figures of a file, if that exists.
    pub(crate) fn open(file: Option<PathBuf>) -> io::Result<Self> {
        let figures = match &file {
            Some(file) if file.exists() => serde_json::from_slice(&fs::read(file)?)?,
            _ => Vec::new(),
        };
        Ok(Self { figures, file })
    }

    pub(crate) fn add(&mut self, case: &Case, row: &str, outcome: Outcome) {
        let cost = outcome.map_err(|error| error.to_string());
        let figure = Figure { case: case.clone(), row: row.to_owned(), cost };
        eprintln!(
            "{case}: {row}: {}",
            figure.cost.as_ref().map_or_else(Clone::clone, |_| figure.cell())
        );
        self.figures.retain(|known| known.case != *case || known.row != row);
        self.figures.push(figure);
    }

    fn find(&self, case: &Case, row: &str) -> Option<&Figure> {
        self.figures.iter().find(|figure| figure.case == *case && figure.row == row)
    }

    /// The same row at the next smaller size.
    fn smaller(&self, Figure { case, row, .. }: &Figure) -> Option<&Figure> {
        let is_alike = |it: &&Figure| {
            it.row == *row && it.case.series == case.series && it.case.age == case.age
        };
        let smaller = self.figures.iter().filter(is_alike).filter(|it| it.case.vips < case.vips);
        smaller.max_by_key(|it| it.case.vips)
    }

    /// Each figure that bounds this one's CPU time, with the largest factor between them.
    fn bounds(&self, figure: &Figure) -> Vec<(&Figure, f64)> {
        let Figure { case, row, .. } = figure;
        // The daemon's work for a page is as small as the variation of its work at rest.
        if row == OPEN_PAGE {
            return Vec::new();
        }
        let mut bounds = Vec::new();
        if let Some(smaller) = self.smaller(figure) {
            bounds.push((smaller, MAX_GROWTH * (case.vips / smaller.case.vips) as f64));
        }
        let younger = match case.age {
            Age::New => None,
            Age::Full if figure.is_any(&WITH_HISTORY) => None,
            Age::Full => Some(Age::New),
            // At its start, the node fetches the whole year at once.
            Age::Year if figure.is_any(&["run,"]) => None,
            Age::Year => Some(Age::Full),
        };
        if let Some(younger) = younger.and_then(|age| self.find(&Case { age, ..case.clone() }, row))
        {
            bounds.push((younger, MAX_AGEING));
        }
        if let Some(staying) = row.strip_suffix(LEAVING).and_then(|row| self.find(case, row)) {
            // The number of replies that begin before their clients leave is a matter of chance.
            return vec![(staying, MAX_ABANDONED)];
        }
        bounds
    }

    fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for figure in &self.figures {
            let Figure { case, row, cost } = figure;
            match cost {
                Err(error) => faults.push(format!("{case}: {row}: {}", error.trim())),
                Ok(cost) if row == OPEN_PAGE && cost.cpu.as_secs_f64() > MAX_PAGE_SHARE => {
                    faults.push(format!("{case}: an open page keeps the daemon busy"));
                }
                Ok(_) => {}
            }
            for (other, most) in self.bounds(figure) {
                // The machine's speed varies, and so does a yardstick. A fault shows in both factors.
                if let Some([measured, scaled]) = figure.factors(other)
                    && let factor = measured.min(scaled)
                    && factor > most
                {
                    faults.push(format!(
                        "{case}: {row}: {factor:.1} times the CPU time of `{}` in {}; at most {most}",
                        other.row, other.case
                    ));
                }
            }
        }
        faults
    }

    /// A Markdown table for each age.
    fn text(&self) -> String {
        let mut text =
            "Each cell has ms / ms of CPU / MiB, and the growth of the CPU time from the \
                        next smaller size. `!` marks a missed target.\n"
                .to_owned();
        for age in distinct(self.figures.iter().map(|figure| figure.case.age)) {
            let figures = || self.figures.iter().filter(move |figure| figure.case.age == age);
            let cases = distinct(figures().map(|figure| &figure.case));
            let _ = write!(text, "\n| {age:?} |");
            text.extend(cases.iter().map(|case| format!(" {} {} |", case.series, case.vips)));
            let _ = writeln!(text, "\n|{}", " --- |".repeat(cases.len() + 1));
            for row in distinct(figures().map(|figure| &figure.row)) {
                let _ = write!(text, "| {row} |");
                for figure in cases.iter().map(|case| self.find(case, row)) {
                    let _ = write!(text, " {} |", figure.map_or_default(|it| self.cell(it)));
                }
                text += "\n";
            }
        }
        text
    }

    fn cell(&self, figure: &Figure) -> String {
        match self.smaller(figure).and_then(|smaller| figure.factors(smaller)) {
            Some([_, scaled]) => format!("{} ×{scaled:.0}", figure.cell()),
            None => figure.cell(),
        }
    }

    /// Saves and prints the figures. Fails if a call has failed, or if a cost grows too fast.
    pub(crate) fn finish(self) -> Result<(), LabError> {
        if let Some(file) = &self.file {
            let json = serde_json::to_vec(&self.figures).map_err(io::Error::other);
            step("write the table", json.and_then(|json| fs::write(file, json)))?;
        }
        print!("{}", self.text());
        let faults = self.faults();
        if faults.is_empty() {
            return Ok(());
        }
        step("keep the costs in bounds", Err(io::Error::other(format!("\n{}", faults.join("\n")))))
    }
}
