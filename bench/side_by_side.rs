//! Comparison of rendezvip, keepalived and ucarp on the same segment, with the same faults and the
//! same client.
//!
//! In: `cargo bench --bench side-by-side [-- OPTION…]`, see [`USAGE`]; keepalived and ucarp in
//! PATH. Out: a line per round, and the report with its plots. Contenders take turns, each time on
//! a new segment, so that other load on the machine affects them alike.
//! Not here: faults and measurements (`rendezvip_lab`, `round`), the report (`report`).

mod contender;
mod gateway;
mod keepalived;
mod lab;
mod pauses;
mod plot;
mod processes;
mod report;
mod results;
mod round;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use rendezvip_lab::LabError;

use contender::{Contender, Family, Fault, Runner};
use pauses::Disturbance;
use results::{Book, Row};
use round::PATIENCE;

const USAGE: &str = "\
usage: side-by-side [--rounds N] [--others N] [--many N] [--parts LIST] [--only NAMES] [--out FOLDER] [--keep]
  --rounds N    rounds of host death for each contender (100; at most 20 for those that take seconds each time)
  --others N    rounds of every other fault (10; at most 5 for those; half as many for pauses and cpu)
  --many N      rounds of host death with 500 VIPs (20; a quarter of them for other programs)
  --parts LIST  of death,others,pauses,rest,cpu,many,gateway,report; default: all (report alone measures nothing)
  --only NAMES  contenders whose name begins so; several with `+`, and `=` before a whole name: `=rendezvip+keepalived, tuned`
  --out FOLDER  writes the page and the rounds there (`docs`, seen from the workspace); else the page goes to stdout
  --keep        adds to the rounds of these parts; else they are measured anew";

/// Rounds per segment, so that starting clusters takes less time than the rounds.
const TURN: usize = 2;

/// Rounds of host death for a contender that takes seconds. The first already tells it from the
/// others.
///
/// The others need a hundred. If outages are spread evenly from 70 to 170 ms, the median of twenty
/// is off by 10 ms one time in three, which is too much for the ratio to keepalived.
const SLOW: usize = 20;

/// Rounds of each other fault for a contender that takes seconds.
const SLOW_OTHERS: usize = 5;

/// VIPs of the rounds.
const FEW: usize = 6;

/// VIPs of the larger row of `cpu`.
const MOST: usize = 10_000;

/// VIPs of `many`.
const MANY: usize = 500;

struct Options {
    rounds: usize,
    others: usize,
    many: usize,
    parts: String,
    only: String,
    out: Option<PathBuf>,
    keep: bool,
}

impl Options {
    fn has(&self, part: &str) -> bool {
        self.parts.split(',').any(|one| one == part)
    }

    /// Whether a contender takes part.
    fn admits(&self, name: &str) -> bool {
        self.only.split('+').any(|only| {
            only.strip_prefix('=').map_or_else(|| name.starts_with(only), |whole| name == whole)
        })
    }

    /// Whether to measure this row now.
    fn covers(&self, row: &Row) -> bool {
        let part = match row.case.as_str() {
            case if case == Fault::HostDeath.name() => {
                if row.vips > FEW {
                    "many"
                } else {
                    "death"
                }
            }
            report::STARTED | report::REST => "rest",
            report::GATEWAY => "gateway",
            report::CPU => "cpu",
            case if report::DISTURBANCES.contains(&case) => "pauses",
            _ => "others",
        };
        self.has(part) && self.admits(&row.who)
    }
}

fn main() -> ExitCode {
    lab::main(USAGE, options, bench)
}

fn options(words: &[String]) -> Result<Options, String> {
    let parts = "death,others,pauses,rest,cpu,many,gateway".to_owned();
    let mut options = Options {
        rounds: 100,
        others: 10,
        many: 20,
        parts,
        only: String::new(),
        out: None,
        keep: false,
    };
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{word} needs a value"));
        let number = |value: &String| {
            value.parse().map_err(|_| format!("{word} needs a number, not `{value}`"))
        };
        match word.as_str() {
            "--rounds" => options.rounds = number(value()?)?,
            "--others" => options.others = number(value()?)?,
            "--many" => options.many = number(value()?)?,
            "--parts" => options.parts.clone_from(value()?),
            "--only" => options.only.clone_from(value()?),
            "--out" => options.out = Some(results::folder(value()?)),
            "--keep" => options.keep = true,
            _ => return Err(format!("unknown option {word}")),
        }
    }
    Ok(options)
}

/// A benchmark in progress.
struct Bench {
    options: Options,
    contenders: Vec<Contender>,
    book: Book,
}

fn bench(options: Options) -> Result<(), LabError> {
    let mut book =
        options.out.as_deref().map_or_else(Book::default, |out| Book::read(out, report::ROUNDS));
    if !options.has("report") {
        if !options.keep {
            lab::step("begin the book", book.forget(|row| options.covers(row)))?;
        }
        lab::step("write the book", book.machine())?;
        let mut contenders = Vec::new();
        for contender in Contender::ALL {
            if !options.admits(contender.name()) {
                continue;
            }
            let Some(version) = contender.version() else {
                eprintln!("{}: left out, its program is not in PATH", contender.name());
                continue;
            };
            if matches!(contender, Contender::Keepalived | Contender::Ucarp) {
                lab::step("write the book", book.fact(contender.name(), version))?;
            }
            contenders.push(contender);
        }
        let mut bench = Bench { options, contenders, book };
        bench.measure()?;
        lab::step("write the page", report::write(bench.options.out.as_deref(), &bench.book))?;
        return lab::step("finish all rounds", bench.book.check_finished());
    }
    lab::step("write the page", report::write(options.out.as_deref(), &book))
}

impl Bench {
    fn measure(&mut self) -> Result<(), LabError> {
        let Options { rounds, others, many, .. } = self.options;
        if self.options.has("death") {
            let everybody = self.contenders.clone();
            for turn in 0..rounds.div_ceil(TURN) {
                if turn == SLOW / TURN {
                    self.contenders.retain(|one| !one.is_slow());
                }
                let numbers = turn * TURN..((turn + 1) * TURN).min(rounds);
                let blows: Vec<(Fault, usize)> =
                    numbers.map(|number| (Fault::HostDeath, number + 1)).collect();
                self.turn(turn, FEW, Family::V4, &blows)?;
            }
            self.contenders = everybody;
        }
        if self.options.has("rest") {
            self.rest()?;
        }
        if self.options.has("cpu") {
            self.cpu(others.div_ceil(2))?;
        }
        if self.options.has("pauses") {
            self.pauses(others.div_ceil(2))?;
        }
        if self.options.has("many") {
            for family in [Family::V4, Family::V6] {
                // One on each segment: the nodes that take over keep their VIPs, and the next to
                // die would have more than a third.
                let everybody = self.contenders.clone();
                for turn in 0..many {
                    if turn == many.div_ceil(4) {
                        self.contenders.retain(|one| one.is_ours());
                    }
                    self.turn(turn, MANY, family, &[(Fault::HostDeath, turn + 1)])?;
                }
                self.contenders = everybody;
            }
        }
        if self.options.has("gateway") {
            let mut contenders = report::GATEWAYS.to_vec();
            contenders.retain(|name| self.options.admits(name));
            gateway::measure(&mut self.book, &contenders, others)?;
        }
        if self.options.has("others") {
            for turn in 0..others {
                let faults = Fault::ALL
                    .into_iter()
                    .filter(|fault| !matches!(fault, Fault::HostDeath | Fault::Move));
                let blows: Vec<(Fault, usize)> = faults.map(|fault| (fault, turn + 1)).collect();
                let everybody = self.contenders.clone();
                if turn >= SLOW_OTHERS {
                    self.contenders.retain(|one| !one.is_slow());
                }
                self.turn(turn, FEW, Family::V4, &blows)?;
                // The move needs a new cluster. With manual failback, `prefer` gives no VIP to a
                // node that has returned from one of the other faults.
                self.contenders.retain(|one| Fault::Move.strikes(*one));
                self.turn(turn, FEW, Family::V4, &[(Fault::Move, turn + 1)])?;
                self.contenders = everybody;
            }
        }
        Ok(())
    }

    /// These faults for every contender, each on a new segment. A different contender starts each
    /// time.
    fn turn(
        &mut self,
        turn: usize,
        vips: usize,
        family: Family,
        blows: &[(Fault, usize)],
    ) -> Result<(), LabError> {
        let mut contenders = self.contenders.clone();
        if vips > FEW {
            // The number of VIPs does not change the outages of the slow defaults.
            contenders.retain(|one| !one.is_slow() && *one != Contender::KeepalivedShort);
        }
        if contenders.is_empty() {
            return Ok(());
        }
        let first = turn % contenders.len();
        contenders.rotate_left(first);
        for contender in contenders {
            let mut runner = self.settled(contender, vips, family)?;
            for (fault, number) in blows.iter().filter(|(fault, _)| fault.strikes(contender)) {
                let Some(well) = &mut runner else { break };
                let (row, is_well) = round::round(well, *fault, *number)?;
                self.add(row)?;
                if !is_well {
                    eprintln!("  after {}: not well again\n{}", fault.name(), well.log_tails());
                    let row =
                        Row::new(contender.name(), "not well again", vips, family.name(), *number);
                    self.add(row.with(&fault.name().replace(' ', "-"), 1).with("never", 1))?;
                    runner = self.settled(contender, vips, family)?;
                }
            }
        }
        Ok(())
    }

    fn settled(
        &mut self,
        contender: Contender,
        vips: usize,
        family: Family,
    ) -> Result<Option<Runner>, LabError> {
        let runner = Runner::new(contender, vips, family)?;
        if runner.settle(PATIENCE * 2) {
            return Ok(Some(runner));
        }
        eprintln!("  {}: never served all {vips} VIPs\n{}", contender.name(), runner.log_tails());
        self.add(
            Row::new(contender.name(), "never served", vips, family.name(), 1).with("never", 1),
        )?;
        Ok(None)
    }

    /// Frames of an idle node, by the number of VIPs.
    fn rest(&mut self) -> Result<(), LabError> {
        /// Long enough to count adverts of one second to a few percent, usually with one refresh of
        /// the switches' tables.
        const OVER: Duration = Duration::from_secs(20);
        /// A node that starts with many VIPs repeats its announcements for up to a minute, and is
        /// idle only after that.
        const ANNOUNCED: Duration = Duration::from_secs(20);
        for vips in [1, FEW, 100, MANY] {
            for contender in self.contenders.clone() {
                let counts = match contender {
                    Contender::Rendezvip | Contender::KeepalivedTuned => vips != FEW,
                    // It needs a process for each VIP on each node.
                    Contender::Ucarp => vips != FEW && vips <= 100,
                    _ => vips == FEW,
                };
                if !counts {
                    continue;
                }
                let Some(runner) = self.settled(contender, vips, Family::V4)? else { continue };
                let announces = contender == Contender::Rendezvip && vips > FEW;
                for case in if announces {
                    [report::STARTED, report::REST].as_slice()
                } else {
                    &[report::REST]
                } {
                    let row = Row::new(contender.name(), case, vips, Family::V4.name(), 1);
                    self.add(
                        row.with("frames", runner.frames(OVER)?).with("seconds", OVER.as_secs()),
                    )?;
                    if *case == report::STARTED {
                        std::thread::sleep(ANNOUNCED);
                    }
                }
            }
        }
        Ok(())
    }

    /// Each disturbance, on a new segment each time.
    fn pauses(&mut self, rounds: usize) -> Result<(), LabError> {
        let mut contenders = self.contenders.clone();
        contenders.retain(|one| {
            matches!(one, Contender::Rendezvip | Contender::KeepalivedTuned | Contender::Keepalived)
        });
        for number in 1..=rounds {
            for (disturbance, case) in Disturbance::ALL.into_iter().zip(report::DISTURBANCES) {
                for contender in &contenders {
                    let Some(mut runner) = self.settled(*contender, FEW, Family::V4)? else {
                        continue;
                    };
                    self.add(pauses::round(&mut runner, disturbance, case, number)?)?;
                }
            }
        }
        Ok(())
    }

    /// CPU time of idle nodes at the same packet rate.
    fn cpu(&mut self, rounds: usize) -> Result<(), LabError> {
        const SETTLE: Duration = Duration::from_secs(15);
        /// The longest interval between two audits. A shorter time could miss them in every round.
        const OVER: Duration = Duration::from_secs(60);
        const TRIES: usize = 6;
        // Two rounds with the same build differ by up to a third.
        for (vips, number) in (1..=rounds).flat_map(|number| [(MOST, number), (FEW, number)]) {
            for contender in self.contenders.clone() {
                if !matches!(contender, Contender::Rendezvip | Contender::KeepalivedTuned) {
                    continue;
                }
                let runner = Runner::resting(contender, vips)?;
                let some = runner.vips.iter().copied().step_by(vips.div_ceil(FEW)).collect();
                runner.focus(&some);
                let row = Row::new(contender.name(), report::CPU, vips, Family::V4.name(), number);
                if !runner.client.answered(&some, PATIENCE * 4) {
                    self.add(row.with("never", 1))?;
                    continue;
                }
                runner.client.pause(true);
                runner.bystander.pause(true);
                std::thread::sleep(SETTLE);
                self.add(match (0..TRIES).find_map(|_| runner.cpu_time_in(OVER)) {
                    Some(spent) => {
                        row.with("cpu_us", spent / 3_000).with("seconds", OVER.as_secs())
                    }
                    None => row.with("never", 1),
                })?;
            }
        }
        Ok(())
    }

    fn add(&mut self, row: Row) -> Result<(), LabError> {
        lab::step("write a round", self.book.add(row))
    }
}
