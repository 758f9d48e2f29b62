//! Sends a control command to the running node and prints its answer: `drain`, `resume`,
//! `reconcile`, `reload`, `form`.

use clap::Args;

use crate::shared::answer;
use crate::shared::args::Format;
use crate::shared::exit::Exit;
use crate::shared::node_client::NodeArgs;
use crate::terminal;
use rendezvip_agent::shared::message::{Answer, ControlCommand};
use rendezvip_types::failure::Failure;

/// The result of a command that the operator did not confirm.
pub(crate) const CANCELLED: &str = "cancelled: the cluster is unchanged";

/// The reason of an order.
#[derive(Debug, Args)]
pub(crate) struct Reason {
    /// The reason, which the history records with your user name [default: $RENDEZVIP_REASON]
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl Reason {
    /// The text. The playbooks use the variable, which an earlier command ignores.
    pub(crate) fn text(&self) -> String {
        self.reason.clone().or_else(|| std::env::var("RENDEZVIP_REASON").ok()).unwrap_or_default()
    }
}

/// Sends the command and prints the answer.
pub(crate) fn send(node: &NodeArgs, command: &ControlCommand, format: Format) -> Exit {
    let node = match node.client() {
        Ok(node) => node,
        Err(error) => return terminal::fail(&error),
    };
    print(node.send(command), format)
}

/// Asks the operator on the terminal whether to continue.
pub(crate) fn is_confirmed() -> bool {
    eprint!("Type `yes` to continue: ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes"
}

/// Prints the node's answer, or why there is none.
pub(crate) fn print(answer: Result<Answer, Failure>, format: Format) -> Exit {
    match answer {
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
