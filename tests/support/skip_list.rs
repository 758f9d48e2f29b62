//! The list of the tests that one run of `cargo test` has skipped. All its test binaries share a
//! file, in which each line has the name of a test, a tab and the reason.

use std::fs;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};

/// The file of this run. `None` unless cargo has started this process.
pub(super) fn path() -> Option<PathBuf> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", parent_id())).ok()?;
    let (pid, fields) = stat.split_once(" (cargo) ")?;
    // Containers use the same PIDs again, so the name also has the start time (proc_pid_stat(5)).
    let started_at = fields.split(' ').nth(19)?;
    Some(Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("skipped-{pid}-{started_at}")))
}
