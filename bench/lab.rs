//! Into the lab: a benchmark runs itself again inside namespaces of its own.
//!
//! In: a benchmark's options. Out: its exit code. Not here: what it measures.

use std::io;
use std::process::{Command, ExitCode};

use rendezvip_lab::{LabError, namespace};

/// Reads the options, enters the lab and runs `bench` there.
pub(crate) fn main<O>(
    usage: &str,
    options: impl Fn(&[String]) -> Result<O, String>,
    bench: impl Fn(O) -> Result<(), LabError>,
) -> ExitCode {
    // cargo hands `--bench` to every benchmark.
    let words: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    let options = match options(&words) {
        Ok(options) => options,
        Err(problem) => {
            eprintln!("{problem}\n{usage}");
            return ExitCode::from(64);
        }
    };
    inside(|| bench(options))
}

/// Enters the lab and runs `bench` there.
pub(crate) fn inside(bench: impl FnOnce() -> Result<(), LabError>) -> ExitCode {
    if namespace::inside() { exit(bench()) } else { outside() }
}

/// Prints the error of a benchmark, and returns its exit code.
pub(crate) fn exit(result: Result<(), LabError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Creates the lab. Its nodes run the binary that `RENDEZVIP_BINARY` names, or else cargo's.
fn outside() -> ExitCode {
    let binary = std::env::var_os("RENDEZVIP_BINARY")
        .unwrap_or_else(|| env!("CARGO_BIN_EXE_rendezvip").into());
    let inner = std::env::current_exe().and_then(|program| {
        Command::new(binary)
            .args(["lab-enter", "--"])
            .arg(program)
            .args(std::env::args_os().skip(1))
            .status()
    });
    match inner {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("the lab did not start: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Names the step that failed.
pub(crate) fn step<T>(what: &str, result: io::Result<T>) -> Result<T, LabError> {
    result.map_err(|source| LabError::Step { what: what.to_owned(), source })
}
