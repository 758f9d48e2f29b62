//! Faults of the product that are not fixed yet. A run counts them, and does not fail.
//!
//! Each has a script in `scripts/` that is named after it. With the fix, delete the entry. The
//! script then has to pass. An entry whose fault no longer occurs fails no run.

use crate::model::Moment;
use crate::rules::Problem;

pub(crate) struct KnownFault {
    pub name: &'static str,
    /// The rules that the fault breaks.
    rules: &'static [&'static str],
    /// Whether the fault explains a problem. Also gets the last step, and all steps so far.
    explains: fn(&Problem, &Moment, &[Moment]) -> bool,
}

pub(crate) const KNOWN_FAULTS: &[KnownFault] = &[];

/// The known fault behind the first problem, if known faults explain every problem.
pub(crate) fn explain(rule: &str, problems: &[Problem], past: &[Moment]) -> Option<&'static str> {
    let last = past.last()?;
    let mut names = Vec::new();
    for problem in problems {
        let mut faults = KNOWN_FAULTS.iter().filter(|fault| fault.rules.contains(&rule));
        names.push(faults.find(|fault| (fault.explains)(problem, last, past))?.name);
    }
    names.first().copied()
}
