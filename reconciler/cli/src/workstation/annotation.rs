//! Workflow commands of GitHub Actions, which shows them beside the lines of a pull request.
//!
//! `terminal` lets these lines pass, and disarms all others of this form. Source: docs.github.com,
//! "Workflow commands for GitHub Actions"; escapes as in actions/toolkit, `command.ts`.

use std::fmt::{self, Display};

use crate::terminal::Own;

/// One command.
pub(crate) struct Annotation<'a> {
    /// `error`, `warning` or `notice`.
    pub level: &'static str,
    /// Such as `file` and `title`.
    pub properties: &'a [(&'static str, &'a dyn Display)],
    /// The text.
    pub message: &'a str,
}

impl Display for Annotation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let property =
            |value: &dyn Display| data(&value.to_string()).replace(':', "%3A").replace(',', "%2C");
        let properties: Vec<String> = self
            .properties
            .iter()
            .map(|(key, value)| format!("{key}={}", property(value)))
            .collect();
        writeln!(
            f,
            "{}{} {}::{}",
            Own::Command,
            self.level,
            properties.join(","),
            data(self.message)
        )
    }
}

fn data(text: &str) -> String {
    text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A")
}
