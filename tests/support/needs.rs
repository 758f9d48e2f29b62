//! Skips tests that need more than Rust, gcc and git: a program, or a right that the host denies.
//!
//! `cargo test` passes without these, and ends with the number of skipped tests
//! (`what_was_skipped.rs`). CI provides them all, and counts a skipped test as a failure.

use std::env;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;

#[path = "skip_list.rs"]
mod skip_list;

/// The reason for skipping a test that needs namespaces.
pub(crate) const NO_NAMESPACES: &str = "this host denies namespaces (docs/errors.md#rv0380)";

/// PATH, with the `sbin` next to each `bin`. Debian leaves `sbin` out of an ordinary user's PATH.
///
/// Tests in namespaces get this value as their PATH, so they and their scripts can run by name
/// whatever [`program`] finds.
pub(crate) fn search_path() -> OsString {
    let mut directories: Vec<PathBuf> =
        env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    for directory in directories.clone() {
        let sbin = directory.with_file_name("sbin");
        if directory.ends_with("bin") && !directories.contains(&sbin) {
            directories.push(sbin);
        }
    }
    env::join_paths(directories).expect("the directories come from PATH")
}

/// Returns the path of `program`. If it is missing, prints `skipped: needs PACKAGE (PROGRAM)` and
/// returns None. `package` is the name in Debian.
pub(crate) fn program(package: &str, program: &str) -> Option<PathBuf> {
    let found = env::split_paths(&search_path())
        .map(|directory| directory.join(program))
        .find(|path| path.is_file());
    if found.is_none() {
        skip(format_args!("needs {package} ({program})"));
    }
    found
}

/// Prints the name of a skipped test and the reason. Without `--nocapture`, only the first test
/// with each reason shows.
pub(crate) fn skip(reason: impl Display) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // A single write keeps the lines of parallel tests apart.
    let line = format!("{test} skipped: {reason}\n");
    let is_repeated = add_to_list(test, &reason.to_string()).unwrap_or(false);
    if is_repeated {
        eprint!("{line}");
    } else {
        // The harness captures only the output of `print!` and similar macros.
        io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    }
}

/// Adds a test to the list of this run. Returns whether the list had the reason already.
fn add_to_list(test: &str, reason: &str) -> io::Result<bool> {
    let path = skip_list::path().ok_or(io::ErrorKind::NotFound)?;
    let mut file = File::options().create(true).read(true).append(true).open(path)?;
    file.lock()?;
    let is_repeated = io::read_to_string(&file)?.contains(&format!("\t{reason}\n"));
    writeln!(file, "{test}\t{reason}")?;
    Ok(is_repeated)
}
