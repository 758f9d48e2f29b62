//! Sends a control command to the running node and prints its answer: `drain`, `resume`,
//! `reconcile`, `reload`, `form`.
//!
//! In: a [`ControlCommand`]. Out: the node's answer, and an exit code. Not here: the connection
//! (`node_client`), the arguments of each command.

use super::answer;
use super::args::Format;
use super::exit::Exit;
use super::node_client::NodeArgs;
use super::terminal;
use rendezvip_agent::shared::message::ControlCommand;

/// Sends the command and prints the answer.
pub fn send(node: &NodeArgs, command: &ControlCommand, format: Format) -> Exit {
    let node = match node.client() {
        Ok(node) => node,
        Err(error) => return terminal::fail(&error),
    };
    match node.send(command) {
        Ok(Ok(text)) => {
            answer::print(format, true, &text);
            Exit::Fine
        }
        Ok(Err(text)) => {
            match format {
                Format::Human => eprintln!("{text}"),
                Format::Json => answer::print(format, false, &text),
            }
            Exit::Bad
        }
        Err(failure) => answer::fail(format, &failure),
    }
}
