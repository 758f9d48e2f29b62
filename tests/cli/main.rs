//! Tests of the command line. A snapshot contains stdout, stderr and the exit code.

mod ask;
mod clones;
mod doctor;
mod edits;
mod errors;
mod examples;
#[path = "../support/executable.rs"]
mod executable;
mod explain;
mod foreign_text;
mod help;
mod home;
mod import;
mod init;
mod ipam;
mod join;
mod keygen;
mod kubernetes;
mod lab;
#[allow(dead_code, reason = "the scenarios of the core use the rest")]
#[path = "../core/scenarios/lan.rs"]
mod lan;
mod limits;
mod names;
#[path = "../support/needs.rs"]
mod needs;
mod packaging;
mod pipelines;
mod plan;
mod released;
mod replay;
mod report;
mod schema;
mod secrets;
#[path = "../support/sections.rs"]
mod sections;
mod shared_repository;
mod sites;
mod teams;
mod validate;
mod validator;
mod version;

use std::path::{Path, PathBuf};
use std::process::Command;

/// The top of the repository.
pub fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the crate is in a workspace")
}

/// The binary, to be run at the top of the repository, without colours.
pub fn rendezvip() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rendezvip"));
    command.current_dir(top()).env_remove("NO_COLOR");
    command
}

/// Exit code, stdout and stderr of the binary with these arguments.
pub fn run(arguments: &[&str]) -> String {
    let output = rendezvip().args(arguments).output().expect("the binary runs");
    let stdout = String::from_utf8(output.stdout).expect("stdout is UTF-8");
    let stderr = String::from_utf8(output.stderr).expect("stderr is UTF-8");
    let code = output.status.code().expect("it ends by itself");
    format!("exit: {code}\n----- stdout -----\n{stdout}----- stderr -----\n{stderr}")
}
