//! `rendezvip keygen`: prints a new gossip key.

use std::io::Write as _;

use clap::Args;

use crate::shared::exit::Exit;
use rendezvip_types::failure::Failure;
use rendezvip_wire::key::Key;

/// Print a new gossip key: one line for the key file of every node
///
/// All nodes of a cluster have the same key file (gossip.keyFile, by default
/// /etc/rendezvip/gossip.key). A node encrypts with the key on the first line and accepts all keys.
/// To rotate without a gap: append the new line on all nodes, move it to the top on all nodes, then
/// remove the old line. Run `rendezvip reload` after each change.
#[derive(Debug, Args)]
pub(crate) struct Keygen {}

/// Runs the command.
pub(crate) fn run(_: &Keygen) -> Exit {
    let line = match new_line() {
        Ok(line) => line,
        Err(failure) => {
            eprintln!("error[{}]: {}", failure.code, failure.message);
            return Exit::Bad;
        }
    };
    match writeln!(std::io::stdout(), "{line}") {
        Ok(()) => Exit::Fine,
        Err(error) => {
            eprintln!("error[RV0707]: the key cannot be written to stdout: {error}");
            Exit::Bad
        }
    }
}

/// A new key, as a line of the key file.
pub(crate) fn new_line() -> Result<String, Failure> {
    let mut secret = [0; 32];
    getrandom::fill(&mut secret).map_err(|error| {
        Failure::new(
            "RV0706",
            format!("the system gives no random bytes: {error}"),
            "run the command outside the sandbox",
        )
    })?;
    Ok(Key::new(secret).line())
}
