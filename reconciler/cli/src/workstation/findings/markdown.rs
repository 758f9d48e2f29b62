//! Findings as Markdown, for a comment on a pull request.

use super::Report;
use rendezvip_status::markdown::Markdown;

/// A list item for each finding: place and code, message, hint.
pub(super) fn render(report: &Report<'_>) -> Markdown {
    let mut page = Markdown::new("**rendezvip validate**:", &[]);
    for line in report.summary().lines() {
        page.add(" {}\n", &[&line]);
    }
    if !report.diagnostics.is_empty() {
        page.add("\n", &[]);
    }
    for d in report.diagnostics {
        let place = Markdown::code(&d.place);
        let message = Markdown::sentence(&d.full_message());
        let help = match &d.help {
            Some(help) => Markdown::new("; {}", &[&Markdown::sentence(help)]),
            None => Markdown::default(),
        };
        page.add(
            "- {} {} **{}**: {}{}\n",
            &[&place, &d.severity.as_str(), &d.code, &message, &help],
        );
    }
    page
}
