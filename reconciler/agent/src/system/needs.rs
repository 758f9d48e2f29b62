//! Lets unit tests skip themselves on a machine that lacks a program.

use std::env;
use std::io::Write as _;

/// Whether `program` is in PATH. Otherwise prints the line by which CI recognises a skipped test.
/// `package` is the name in Debian.
pub(crate) fn is_installed(package: &str, program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    if env::split_paths(&path).any(|directory| directory.join(program).is_file()) {
        return true;
    }
    // The test harness would hide the output of `eprintln!`.
    let thread = std::thread::current();
    let line =
        format!("{} skipped: needs {package} ({program})\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    false
}
