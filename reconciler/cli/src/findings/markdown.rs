//! Findings as Markdown, for a comment on a pull request.
//!
//! In: a report. Out: a list and a line that sums up. Not here: other formats.

use super::Report;
use rendezvip_core::status::markdown::Markdown;

/// An item each: place and code, message, hint.
pub(super) fn render(report: &Report<'_>) -> Markdown {
    let mut page = Markdown::new("**rendezvip validate**:", &[]);
    report.summary().lines().for_each(|line| page.add(" {}\n", &[&line]));
    if !report.diagnostics.is_empty() {
        page.add("\n", &[]);
    }
    for d in report.diagnostics {
        let (place, message) = (Markdown::code(&d.place), Markdown::sentence(&d.full_message()));
        let help = d
            .help
            .as_deref()
            .map(|help| Markdown::new("; {}", &[&Markdown::sentence(help)]))
            .unwrap_or_default();
        page.add(
            "- {} {} **{}**: {}{}\n",
            &[&place, &d.severity.as_str(), &d.code, &message, &help],
        );
    }
    page
}
