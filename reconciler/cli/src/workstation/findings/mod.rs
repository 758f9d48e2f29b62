//! Findings in files, in formats for people and tools: a file per format.

mod github;
mod gitlab;
mod human;
mod json;
mod markdown;
mod sarif;

use clap::ValueEnum;

use rendezvip_manifest::diagnostic::{Diagnostic, Severity};
use rendezvip_types::phrase;

/// A format for findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text, with the line and a hint
    #[default]
    Human,
    /// JSON for scripts
    Json,
    /// Workflow commands of GitHub Actions
    Github,
    /// A code quality report of GitLab
    Gitlab,
    /// SARIF 2.1.0
    Sarif,
    /// A list for a comment on a pull request
    Markdown,
}

/// Findings with their files.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Report<'a> {
    /// In order of path, line and column.
    pub diagnostics: &'a [Diagnostic],
    /// Path and bytes of the files, sorted by path.
    pub files: &'a [(&'a str, &'a [u8])],
    /// The summary if there are no errors.
    pub success: &'a str,
}

impl Report<'_> {
    /// The report in a format. Only the human one has colours.
    pub(crate) fn render(&self, format: Format, colour: bool) -> String {
        match format {
            Format::Human => human::render(self, colour),
            Format::Json => json::render(self),
            Format::Github => github::render(self),
            Format::Gitlab => gitlab::render(self),
            Format::Sarif => sarif::render(self),
            Format::Markdown => markdown::render(self).into_string(),
        }
    }

    /// Whether one of the findings is an error.
    pub(crate) fn is_bad(&self) -> bool {
        self.diagnostics.iter().any(Diagnostic::is_error)
    }

    /// The summary in one line.
    fn summary(&self) -> String {
        let count = |severity: Severity| {
            let number = self.diagnostics.iter().filter(|d| d.severity == severity).count();
            (number > 0).then(|| phrase::count(number, severity.as_str()))
        };
        match (count(Severity::Error), count(Severity::Warning)) {
            (None, None) => self.success.to_owned(),
            (None, Some(warnings)) => format!("{}, with {warnings}", self.success),
            (Some(errors), None) => errors,
            (Some(errors), Some(warnings)) => format!("{errors}, {warnings}"),
        }
    }
}
