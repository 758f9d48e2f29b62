//! Exit codes. Scripts rely on them, so they never change.

use std::process::ExitCode;

/// The result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// 0: success.
    Fine,
    /// 1: an error, or a negative result: invalid, different, timed out.
    Bad,
    /// 2: `plan --detailed-exitcode` found changes. No other command uses it.
    Changes,
    /// 64: wrong arguments (`EX_USAGE`, sysexits.h).
    Usage,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Fine => 0,
            Exit::Bad => 1,
            Exit::Changes => 2,
            Exit::Usage => 64,
        })
    }
}
