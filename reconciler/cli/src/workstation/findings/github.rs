//! Findings as annotations for GitHub Actions.

use super::Report;
use crate::workstation::annotation::Annotation;

/// A command each, and a line that sums up, which GitHub shows as plain log.
pub(super) fn render(report: &Report<'_>) -> String {
    let mut text = String::new();
    for d in report.diagnostics {
        let span = d.place.span;
        let help = d.help.as_ref().map(|help| format!("\nhelp: {help}")).unwrap_or_default();
        let annotation = Annotation {
            level: d.severity.as_str(),
            properties: &[
                ("file", &d.place.file),
                ("line", &span.start.line),
                ("col", &span.start.column),
                ("endLine", &span.end.line),
                ("endColumn", &span.end.column),
                ("title", &d.code),
            ],
            message: &format!("{}{help}", d.full_message()),
        };
        text += &annotation.to_string();
    }
    text + &report.summary() + "\n"
}
