//! The last release, which the build under test must not fall behind.

use std::path::PathBuf;

use clap::Args;

use crate::{Fallible, labs};

const DEFAULT: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/../released/7fca61b/rendezvip");

#[derive(Debug, Args)]
pub(super) struct Release {
    /// The binary of the last release.
    #[arg(long = "release", default_value = DEFAULT)]
    pub path: PathBuf,
}

impl Release {
    pub(super) fn version(&self) -> Fallible<String> {
        let help = "run `tests/support/released target/released`, or pass --release";
        Ok(labs::version(&self.path).map_err(|error| format!("{error}; {help}"))?)
    }
}
