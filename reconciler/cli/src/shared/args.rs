//! Arguments that several commands share: the output format, and time limits.

use std::time::Duration;

use clap::ValueEnum;

use rendezvip_manifest::reader::duration;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Human,
    /// JSON for scripts.
    Json,
}

/// Parses a time limit, written as durations are in manifests: `60s`.
pub fn time_limit(text: &str) -> Result<Duration, String> {
    duration(text)
        .map_err(|why| format!("`{text}` {why}: write an integer and ms, s, m or h, such as `60s`"))
}
