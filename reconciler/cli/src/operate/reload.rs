//! `rendezvip reload`: makes the daemon read its key file again.

use clap::Args;

use crate::shared::args::Format;
use crate::shared::control;
use crate::shared::exit::Exit;
use crate::shared::node_client::NodeArgs;
use rendezvip_agent::shared::message::ControlCommand;

/// Read the gossip keys again, without a restart
///
/// The node encrypts with the first key of the file and accepts all of them. A file with an error
/// changes nothing. To replace a key: append the new one on every node, move it to the top on every
/// node, then remove the old one.
///
/// A node that reads a directory switches to git if its configuration now has `source.git`. Any
/// other change of the node configuration, such as a new check, needs a restart.
#[derive(Debug, Args)]
pub(crate) struct Reload {
    #[command(flatten)]
    node: NodeArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(crate) fn run(args: &Reload) -> Exit {
    control::send(&args.node, &ControlCommand::Reload, args.format)
}
