//! Prints the first paragraph of `rendezvip status`: the answer, the causes and the next step.

use crate::shared::paint::Paint;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::condition::{Condition, Truth};
use rendezvip_status::finding::{Assessment, Finding};
use rendezvip_status::redundancy::Redundant;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::note::Grade;
use rendezvip_types::phrase::count;

/// Maximum number of findings without `--verbose`.
const MAX_FINDINGS: usize = 8;

/// The paragraph.
pub(super) fn text(assessment: &Assessment, is_verbose: bool, paint: Paint) -> String {
    let headline = printable(&assessment.headline);
    let mut lines = vec![match assessment.grade {
        Grade::Ok => paint.good(&headline),
        Grade::Warning => paint.fair(&headline),
        Grade::Critical => paint.bad(&headline),
    }];
    let limit = if is_verbose { usize::MAX } else { MAX_FINDINGS };
    lines.extend(assessment.findings.iter().take(limit).map(|finding| line(finding, paint)));
    let omitted = assessment.findings.len().saturating_sub(limit);
    if omitted > 0 {
        lines.push(format!("--verbose shows {}.", count(omitted, "more finding")));
    }
    lines.extend(assessment.next.iter().map(|step| format!("Next: {}.", printable(step))));
    lines.join("\n") + "\n"
}

/// A problem ends with its reason, which `rendezvip explain` and the manual know.
fn line(Finding { reason, message, .. }: &Finding, paint: Paint) -> String {
    let message = printable(message);
    if reason.grade() == Grade::Ok || reason.is_absence() {
        return message.into_owned();
    }
    format!("{message} {}", paint.quiet(&format!("[{}]", printable(reason.as_str()))))
}

/// A line for each condition, with full hashes.
pub(super) fn conditions(snapshot: &Snapshot, paint: Paint) -> String {
    let mut text = "\n".to_owned();
    for condition in &snapshot.conditions {
        let Condition { status, reason, message, .. } = condition;
        let kind = paint.condition(condition);
        let message = printable(message.trim_end());
        text += &format!("{kind}={status} {}: {message}\n", printable(reason));
    }
    if let Some(Redundant { status, reason, message }) = Redundant::of_cluster(&snapshot.redundant)
    {
        let kind = match status {
            Truth::True => paint.good("Redundant"),
            Truth::Unknown => paint.fair("Redundant"),
            Truth::False => paint.bad("Redundant"),
        };
        text += &format!("{kind}={status} {}: {}\n", printable(&reason), printable(&message));
    }
    text
}
