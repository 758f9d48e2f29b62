//! Defines the error that a failed command prints: a code, a message and a remedy.

use thiserror::Error;

/// A command that failed. `docs/errors.md` has a section for each code.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("error[{code}]: {message}\n  = help: {help}")]
pub struct Failure {
    /// `RVnnnn`.
    pub code: &'static str,
    /// The problem, in one sentence.
    pub message: String,
    /// The remedy.
    pub help: String,
}

impl Failure {
    /// A failure with its remedy.
    pub fn new(code: &'static str, message: impl Into<String>, help: impl Into<String>) -> Self {
        Self { code, message: message.into(), help: help.into() }
    }
}
