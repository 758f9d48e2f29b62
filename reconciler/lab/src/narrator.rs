//! Writes the report of a scripted lab: a few lines for each event, the broken promises, the log of
//! the status branch, and the verdict.

use std::io::Write;
use std::ops::Range;
use std::time::Duration;

use anstyle::{AnsiColor, Style};

use super::repository::Repository;
use super::stalls::Stall;
use super::{LabError, Step};
use rendezvip_types::phrase::count;
use rendezvip_types::time::Instant;

/// The step that fails if the reader has closed the pipe.
pub const WRITE: &str = "write the report";

/// The outcome of a promise.
#[derive(Debug, Clone, Default)]
struct Promise {
    kept: bool,
    /// The period in which a stall of the machine can break this promise. None if the promise is
    /// not about time.
    sensitive: Option<Range<Instant>>,
}

/// The report of one run.
pub struct Narrator<'a> {
    out: &'a mut dyn Write,
    colour: bool,
    is_verbose: bool,
    /// Whether a missed time breaks a promise.
    is_strict: bool,
    promises: Vec<Promise>,
    /// The number of times that were missed without breaking a promise.
    slow: usize,
}

impl<'a> Narrator<'a> {
    /// A narrator that shows only the broken promises.
    pub fn new(out: &'a mut dyn Write, colour: bool) -> Self {
        Self { out, colour, is_verbose: false, is_strict: true, promises: Vec::new(), slow: 0 }
    }

    /// Sets whether the report also shows the promises that were kept.
    pub fn verbose(self, is_verbose: bool) -> Self {
        Self { is_verbose, ..self }
    }

    /// Sets whether a missed time breaks a promise. Otherwise only a wrong result does.
    pub fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
    }

    pub(crate) const fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Whether a time was missed without breaking a promise.
    pub(crate) const fn has_missed_a_time(&self) -> bool {
        self.slow > 0
    }

    pub(crate) fn write(&mut self, text: &str) -> Result<(), LabError> {
        let written = self.out.write_all(text.as_bytes()).and_then(|()| self.out.flush());
        written.step(|| WRITE.to_owned())
    }

    /// Writes the heading of an event.
    pub(crate) fn open(&mut self, event: &str) -> Result<(), LabError> {
        self.write(&format!("\n{}\n", self.paint(Style::new().bold(), event)))
    }

    /// Writes text below a heading.
    pub(crate) fn line(&mut self, text: &str) -> Result<(), LabError> {
        text.lines().try_for_each(|line| self.write(&format!("   {line}\n")))
    }

    /// Writes the first line of a node's message, wrapped.
    pub(crate) fn quote(&mut self, node: &str, message: &str) -> Result<(), LabError> {
        const WIDTH: usize = 96;
        let mut line = format!("{node} reports:");
        for word in message.lines().next().unwrap_or_default().split(' ') {
            if line.len() + word.len() >= WIDTH {
                self.line(&line)?;
                line = " ".to_owned();
            }
            line = format!("{line} {word}");
        }
        self.line(&line)
    }

    /// Notes a promise about a figure.
    pub(crate) fn promise(
        &mut self,
        what: &str,
        promised: &str,
        measured: &str,
        kept: bool,
    ) -> Result<(), LabError> {
        self.judge(kept, &format!("{what}: {measured} (promised: {promised})"))
    }

    /// Notes a promise about a figure that depends on the speed of this machine.
    pub(crate) fn timed(
        &mut self,
        what: &str,
        promised: &str,
        measured: &str,
        kept: bool,
    ) -> Result<(), LabError> {
        if kept || self.is_strict {
            return self.promise(what, promised, measured, kept);
        }
        self.slow += 1;
        if !self.is_verbose {
            return Ok(());
        }
        self.line(&format!("slow    {what}: {measured} (on an idle machine: {promised})"))
    }

    /// Notes a promise about a fact. The error is the evidence against it.
    pub(crate) fn check(&mut self, what: &str, result: Result<(), String>) -> Result<(), LabError> {
        match result {
            Ok(()) => self.judge(true, what),
            Err(evidence) => {
                self.judge(false, &format!("promised: {what}\n        found: {evidence}"))
            }
        }
    }

    fn judge(&mut self, kept: bool, text: &str) -> Result<(), LabError> {
        self.promises.push(Promise { kept, sensitive: None });
        if kept && !self.is_verbose {
            return Ok(());
        }
        let verdict = if kept {
            self.paint(AnsiColor::Green.on_default(), "kept  ")
        } else {
            self.paint(AnsiColor::Red.on_default().bold(), "BROKEN")
        };
        self.line(&format!("{verdict}  {text}"))
    }

    /// Notes that a stall of the machine in this period can break the latest promise.
    pub(crate) fn allow_for_stalls(&mut self, period: Range<Instant>) {
        if self.is_strict
            && let Some(promise) = self.promises.last_mut()
        {
            promise.sensitive = Some(period);
        }
    }

    /// The number of broken promises so far.
    pub(crate) fn broken(&self) -> usize {
        self.promises.iter().filter(|promise| !promise.kept).count()
    }

    /// Ends the report, and returns whether every promise was kept.
    pub(crate) fn end(
        &mut self,
        repository: &Repository,
        stalls: &[Stall],
    ) -> Result<bool, LabError> {
        self.open("The nodes' own record of this run, in git")?;
        self.write(&repository.review())?;
        let all = self.promises.len();
        let verdict = match self.broken() {
            0 if self.slow > 0 => format!(
                "No result was wrong. This machine missed {}, which only --script judges.",
                count(self.slow, "time limit")
            ),
            0 => format!("All {all} promises were kept, such as one owner for each VIP."),
            broken => format!("{broken} of {all} promises were broken."),
        };
        let hint = if self.is_verbose { "" } else { " --verbose lists all." };
        self.write(&format!("\n{verdict}{hint}\n"))?;
        if let Some(stall) = excuse(&self.promises, stalls) {
            let stall = stall.as_millis();
            self.write(&format!(
                "This machine stalled for up to {stall} ms, and every node with it. Run the lab \
                 again when the machine is less busy.\n"
            ))?;
        }
        Ok(self.broken() == 0)
    }

    fn paint(&self, style: Style, text: &str) -> String {
        if self.colour { format!("{style}{text}{style:#}") } else { text.to_owned() }
    }
}

/// The longest stall that explains a broken promise. None unless each broken promise has such a
/// stall.
fn excuse(promises: &[Promise], stalls: &[Stall]) -> Option<Duration> {
    let mut lengths = Vec::new();
    for broken in promises.iter().filter(|promise| !promise.kept) {
        let period = broken.sensitive.as_ref()?;
        let overlapping = stalls.iter().filter(|stall| stall.overlaps(period.start, period.end));
        lengths.push(overlapping.map(|stall| stall.length).max()?);
    }
    lengths.into_iter().max()
}

/// A duration in milliseconds below two seconds, in tenths of a second above. Rounding up keeps a
/// duration above a limit from reading like the limit itself.
pub(crate) fn span(duration: Duration) -> String {
    let millis = duration.as_micros().div_ceil(1_000);
    let tenths = millis.div_ceil(100);
    match millis {
        0..2_000 => format!("{millis} ms"),
        _ if tenths.is_multiple_of(10) => format!("{} s", tenths / 10),
        _ => format!("{}.{} s", tenths / 10, tenths % 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_promises_appear_only_on_request() {
        let report = |is_verbose| {
            let mut out = Vec::new();
            let mut narrator = Narrator::new(&mut out, false).verbose(is_verbose);
            narrator.promise("outage", "at most 50 ms", "12 ms", true).unwrap();
            narrator.promise("probes lost", "none", "3", false).unwrap();
            assert_eq!(narrator.broken(), 1);
            String::from_utf8(out).unwrap()
        };
        let broken = "   BROKEN  probes lost: 3 (promised: none)\n";
        assert_eq!(report(false), broken);
        assert_eq!(
            report(true),
            format!("   kept    outage: 12 ms (promised: at most 50 ms)\n{broken}")
        );
    }

    #[test]
    fn only_strict_narrator_judges_times() {
        for (is_strict, broken) in [(true, 2), (false, 1)] {
            let mut out = Vec::new();
            let mut narrator = Narrator::new(&mut out, false).strict(is_strict);
            narrator.timed("outage", "at most 50 ms", "900 ms", false).unwrap();
            narrator.promise("VIPs with two owners", "none", "1", false).unwrap();
            assert_eq!(narrator.broken(), broken);
        }
    }

    #[test]
    fn stall_excuses_only_times() {
        let second = |number: u64| Instant::from_micros(number * 1_000_000);
        let stall = Stall { at: second(5), length: Duration::from_millis(80) };
        let late = Promise { sensitive: Some(second(4)..second(6)), ..Promise::default() };
        let late_before = Promise { sensitive: Some(second(1)..second(2)), ..Promise::default() };
        let wrong = Promise::default();
        let kept = Promise { kept: true, ..Promise::default() };
        assert_eq!(excuse(&[late.clone(), kept.clone()], &[stall]), Some(stall.length));
        assert_eq!(excuse(&[late.clone(), wrong], &[stall]), None);
        assert_eq!(excuse(&[late, late_before], &[stall]), None);
        assert_eq!(excuse(&[kept], &[stall]), None);
    }

    #[test]
    fn durations_are_rounded_up() {
        let spans = [0, 12_000, 50_001, 1_999_000, 2_000_000, 2_050_000, 12_300_000, 12_900_001]
            .map(|micros| span(Duration::from_micros(micros)));
        assert_eq!(spans, ["0 ms", "12 ms", "51 ms", "1999 ms", "2 s", "2.1 s", "12.3 s", "13 s"]);
    }
}
