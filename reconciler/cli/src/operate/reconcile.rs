//! `rendezvip reconcile`: makes the node fetch its source now, or accept a rewritten history.

use clap::Args;

use crate::shared::args::Format;
use crate::shared::control;
use crate::shared::exit::Exit;
use crate::shared::node_client::NodeArgs;
use rendezvip_agent::shared::message::ControlCommand;

/// Fetch the source now instead of at the next poll
///
/// Nodes only follow a branch forward. After a force-push they keep the old revision until you
/// accept the new history with --accept-history on one node. The other nodes follow that one.
#[derive(Debug, Args)]
pub(crate) struct Reconcile {
    #[command(flatten)]
    node: NodeArgs,
    /// Accept a rewritten history that contains this commit (full or short hash)
    #[arg(long, value_name = "REV")]
    accept_history: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(crate) fn run(args: &Reconcile) -> Exit {
    let command = ControlCommand::Reconcile { accept_history: args.accept_history.clone() };
    control::send(&args.node, &command, args.format)
}
