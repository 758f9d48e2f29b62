//! Measurements: one line per round, stored as text beside the report, so that anybody can
//! recalculate it.
//!
//! In: rows as they are measured. Out: a file of tab-separated lines under a few `# fact: value`
//! lines.
//! Not here: their interpretation (`report`).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use rendezvip_lab::namespace::BINARY;

const HEADER: &str = "who\tcase\tvips\tfamily\tround\tload\tfigures\tearlier run";

/// One measurement.
#[derive(Debug, Clone, Default)]
pub(crate) struct Row {
    /// The contender.
    pub who: String,
    /// The fault or the subject.
    pub case: String,
    /// Number of VIPs.
    pub vips: usize,
    /// Their address family.
    pub family: String,
    /// Counted from 1.
    pub round: usize,
    /// The machine's load average over the minute before.
    pub load: String,
    /// Integers with their unit in the name: `outage_us`, `frames`.
    pub figures: BTreeMap<String, u64>,
    /// The build, the kernel and the day, if they are not those of the book's facts.
    pub earlier_run: String,
}

impl Row {
    /// A row without figures, with the current load.
    pub(crate) fn new(who: &str, case: &str, vips: usize, family: &str, round: usize) -> Self {
        let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let load = load.split(' ').next().unwrap_or_default().to_owned();
        let figures = BTreeMap::new();
        Self {
            who: who.to_owned(),
            case: case.to_owned(),
            vips,
            family: family.to_owned(),
            round,
            load,
            figures,
            earlier_run: String::new(),
        }
    }

    /// Adds a figure.
    pub(crate) fn with(mut self, name: &str, value: u64) -> Self {
        self.figures.insert(name.to_owned(), value);
        self
    }

    fn line(&self) -> String {
        let figures: Vec<String> =
            self.figures.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let Self { who, case, vips, family, round, load, earlier_run, .. } = self;
        let line =
            format!("{who}\t{case}\t{vips}\t{family}\t{round}\t{load}\t{}", figures.join(" "));
        if earlier_run.is_empty() { line } else { format!("{line}\t{earlier_run}") }
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split('\t');
        let mut word = || words.next().map(str::to_owned);
        let (who, case, vips, family) = (word()?, word()?, word()?.parse().ok()?, word()?);
        let (round, load) = (word()?.parse().ok()?, word()?);
        let figures = word()?;
        let figures = figures.split_whitespace().filter_map(|one| one.split_once('='));
        let figures = figures
            .filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?)))
            .collect();
        let earlier_run = word().unwrap_or_default();
        Some(Self { who, case, vips, family, round, load, figures, earlier_run })
    }
}

/// A path relative to the folder in which the user started `cargo bench`: cargo runs benchmarks in
/// that of the package.
pub(crate) fn folder(path: &str) -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.join("../..").join(path)
}

/// All rows of one benchmark, and its environment.
#[derive(Debug, Default)]
pub(crate) struct Book {
    path: Option<PathBuf>,
    /// Machine, versions, times.
    pub facts: BTreeMap<String, String>,
    /// The rows, in the order in which they were measured.
    pub rows: Vec<Row>,
    /// The rounds of this run that have reached their time limit.
    unfinished: Vec<String>,
}

impl Book {
    /// Reads the results `name` in `folder`, or returns an empty book if there are none.
    pub(crate) fn read(folder: &Path, name: &str) -> Self {
        let path = folder.join(name);
        let text = fs::read_to_string(&path).unwrap_or_default();
        let facts = text.lines().filter_map(|line| line.strip_prefix("# ")?.split_once(": "));
        let facts = facts.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let rows = text.lines().filter_map(Row::parse).collect();
        Self { path: Some(path), facts, rows, unfinished: Vec::new() }
    }

    /// Removes the rows for which `again` is true, to measure them anew.
    pub(crate) fn forget(&mut self, again: impl Fn(&Row) -> bool) -> io::Result<()> {
        self.rows.retain(|row| !again(row));
        self.save()
    }

    /// Adds a fact.
    pub(crate) fn fact(&mut self, name: &str, value: impl Into<String>) -> io::Result<()> {
        self.facts.insert(name.to_owned(), value.into());
        self.save()
    }

    /// Adds a row and writes it to the disk, so that an interrupted run loses nothing. The row
    /// replaces its case of an earlier run, so that no comparison mixes two runs.
    pub(crate) fn add(&mut self, row: Row) -> io::Result<()> {
        self.forget(|old| {
            !old.earlier_run.is_empty() && (&old.case, old.vips) == (&row.case, row.vips)
        })?;
        eprintln!("  {}", row.line().replace('\t', "  "));
        if let Some(path) = &self.path {
            writeln!(File::options().append(true).open(path)?, "{}", row.line())?;
        }
        if row.figures.contains_key("never") {
            self.unfinished.push(format!("{}, {}, round {}", row.who, row.case, row.round));
        }
        self.rows.push(row);
        Ok(())
    }

    /// Fails if a round of this run has never ended.
    pub(crate) fn check_finished(&self) -> io::Result<()> {
        if self.unfinished.is_empty() {
            return Ok(());
        }
        Err(io::Error::other(format!("these never ended: {}", self.unfinished.join("; "))))
    }

    fn save(&self) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let mut text = String::new();
        for (name, value) in &self.facts {
            let _ = writeln!(text, "# {name}: {value}");
        }
        let _ = writeln!(text, "{HEADER}");
        for row in &self.rows {
            let _ = writeln!(text, "{}", row.line());
        }
        fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
        fs::write(path, text)
    }

    /// Adds the build, the machine, the kernel and the date. The rows of another build keep theirs.
    pub(crate) fn machine(&mut self) -> io::Result<()> {
        let version = Command::new(BINARY).arg("--version").output()?.stdout;
        let version = String::from_utf8_lossy(&version).trim().to_owned();
        if self.facts.get("build") != Some(&version) {
            let facts = std::mem::take(&mut self.facts);
            let known = ["build", "kernel", "measured"].iter().filter_map(|name| facts.get(*name));
            let run = known.cloned().collect::<Vec<_>>().join(", ");
            for row in self.rows.iter_mut().filter(|row| row.earlier_run.is_empty()) {
                row.earlier_run.clone_from(&run);
            }
        }
        self.fact("build", version)?;
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let (processor, kernel) = (read("/proc/cpuinfo"), read("/proc/sys/kernel/osrelease"));
        let model =
            processor.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
        let model = model
            .map_or_else(|| "unknown processor".to_owned(), |(_, model)| model.trim().to_owned());
        let guest = if processor.contains(" hypervisor") { ", a virtual machine" } else { "" };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let memory = read("/proc/meminfo");
        let memory: Option<u64> =
            memory.lines().next().and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
        let memory = memory.unwrap_or_default() / 1_048_576;
        self.fact("machine", format!("{model}, {cores} cores, {memory} GiB{guest}"))?;
        let kernel = kernel.trim();
        self.fact(
            "kernel",
            format!("Linux {}", kernel.split_once('-').map_or(kernel, |(version, _)| version)),
        )?;
        let day = jiff::Timestamp::now().strftime("%Y-%m-%d").to_string();
        self.fact("measured", day)
    }
}
