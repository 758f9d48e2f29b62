//! `rendezvip resume`: ends a drain.

use clap::Args;

use crate::shared::args::Format;
use crate::shared::control;
use crate::shared::exit::Exit;
use crate::shared::node_client::NodeArgs;
use rendezvip_agent::shared::message::ControlCommand;

/// Let this node take its share of the VIPs again after `drain`
#[derive(Debug, Args)]
pub(crate) struct Resume {
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    reason: control::Reason,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(crate) fn run(args: &Resume) -> Exit {
    control::send(&args.node, &ControlCommand::Resume { reason: args.reason.text() }, args.format)
}
