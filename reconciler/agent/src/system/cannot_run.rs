//! Why the daemon cannot start.
//!
//! In: errors of the host, of git, and of the node's files. Out: [`CannotRun`], as lines with a
//! code and a remedy. Not here: the errors themselves.

use thiserror::Error;

use super::error::HostError;
use rendezvip_manifest::diagnostic::Diagnostic;
use rendezvip_source::problem::Problem;
use rendezvip_types::failure::Failure;
use rendezvip_wire::key::KeyFileError;

/// Why the daemon cannot start. Each is printed as lines that start with `error[RV….]`.
#[derive(Debug, Error)]
pub enum CannotRun {
    /// The node configuration has errors.
    #[error("{}", report(.0))]
    File(Vec<Diagnostic>),
    /// The host refuses an operation.
    #[error("{}\n  = help: {}", .0, .0.help())]
    Host(#[from] HostError),
    /// The state directory or git cannot be used.
    #[error("{}", .0.report())]
    Problem(#[from] Problem),
    /// The key file has an error.
    #[error("{}", .error.report(path))]
    Keys {
        /// The path of the file.
        path: String,
        /// The line and the error.
        error: KeyFileError,
    },
    /// Any other error.
    #[error(transparent)]
    Failure(#[from] Failure),
}

/// Diagnostics with their remedies, each in lines of its own.
fn report(diagnostics: &[Diagnostic]) -> String {
    let mut text = String::new();
    for diagnostic in diagnostics {
        text += &format!("{diagnostic}\n");
        if let Some(help) = &diagnostic.help {
            text += &format!("  = help: {help}\n");
        }
    }
    text
}
