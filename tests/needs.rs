//! Programs that a test needs beyond Rust, gcc and git.
//!
//! `cargo test` passes on a machine without them: the test prints one line and returns. CI installs
//! them all and counts that line as a failure (`.ci/run`).

use std::env;
use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write as _;
use std::path::PathBuf;

/// PATH, with the `sbin` next to each `bin`. Debian leaves `sbin` out of an ordinary user's PATH.
///
/// Tests in namespaces get this value as their PATH, so they and their scripts can run by name
/// whatever [`program`] finds.
pub fn search_path() -> OsString {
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
pub fn program(package: &str, program: &str) -> Option<PathBuf> {
    let found = env::split_paths(&search_path())
        .map(|directory| directory.join(program))
        .find(|path| path.is_file());
    if found.is_none() {
        skip(format_args!("needs {package} ({program})"));
    }
    found
}

/// Prints the name of a skipped test and the reason. The line reaches the terminal although the
/// test passes, because the harness captures only the output of `print!` and similar macros.
pub fn skip(reason: impl Display) {
    // A single write keeps the lines of parallel tests apart.
    let line = format!("{} skipped: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}
