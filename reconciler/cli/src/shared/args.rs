//! Arguments that several commands share: the directory, the output format, and time limits.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};

use rendezvip_types::duration;

// The directory with the manifests, as `DIR` or as `--repo DIR`. A doc comment would replace the
// description of the command.
#[derive(Debug, Default, Args)]
pub(crate) struct ManifestDir {
    /// The directory with the manifests [default: .]
    dir: Option<PathBuf>,
    /// The same as DIR
    #[arg(long, value_name = "DIR", conflicts_with = "dir")]
    repo: Option<PathBuf>,
}

impl ManifestDir {
    /// Replaces the directory of a team by that of its Cluster, without which nothing is valid.
    pub(crate) fn include_cluster(&mut self) {
        if let Some((above, _)) = super::clusters::around_team(self) {
            *self = Self { dir: Some(above), repo: None };
        }
    }
    /// The directory, if the command line names one.
    pub(crate) fn given(&self) -> Option<&Path> {
        self.dir.as_deref().or(self.repo.as_deref())
    }
}

impl Deref for ManifestDir {
    type Target = Path;

    fn deref(&self) -> &Path {
        self.given().unwrap_or(Path::new("."))
    }
}

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text.
    #[default]
    Human,
    /// JSON for scripts.
    Json,
}

/// Parses a time limit, written as durations are in manifests: `60s`.
pub(crate) fn time_limit(text: &str) -> Result<Duration, String> {
    duration::parse(text).map_err(|why| format!("`{text}` {why}: {}", duration::HELP))
}
