//! `rendezvip rollout`: what the newest commit waits for, and the orders to hold new commits or to
//! let one pass.
//!
//! In: a node's snapshot, or the status branch of a clone; for an order, the node configuration.
//! Out: a line. Not here: whether a commit has to wait (`source::rollout`), the connection to the
//! node (`node_client`).

use std::io::IsTerminal as _;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::observe::status_source::StatusSourceArgs;
use crate::shared::args::Format;
use crate::shared::control;
use crate::shared::exit::Exit;
use crate::shared::node_client::NodeArgs;
use crate::terminal;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::rollout::Rollout;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_status::wall_time::WallTime;

/// Show what the newest commit waits for, hold new commits, or let one pass
///
/// A Cluster with `rollout` loads a commit only after other clusters have run it. VIPs never wait:
/// the cluster keeps the previous commit. `hold` and `pass` apply to the whole cluster.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct RolloutCommand {
    #[command(subcommand)]
    order: Option<OrderCommand>,
    #[command(flatten)]
    source: StatusSourceArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

#[derive(Debug, Subcommand)]
enum OrderCommand {
    /// Load the commit that waits now, and end `hold` or `undo`. Later commits wait as usual
    Pass(OrderArgs),
    /// Load no new commit until `pass`
    Hold(OrderArgs),
}

#[derive(Debug, Args)]
struct OrderArgs {
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    reason: control::Reason,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The answer for programs.
#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    rollout: Option<&'a Rollout>,
    message: &'a str,
}

/// Runs the command.
pub(crate) fn run(args: &RolloutCommand) -> Exit {
    let (hold, order) = match &args.order {
        None => return show(args),
        Some(OrderCommand::Pass(order)) => (false, order),
        Some(OrderCommand::Hold(order)) => (true, order),
    };
    if !hold && !may_end_undo(&order.node) {
        return control::print(Ok(Err(control::CANCELLED.to_owned())), order.format);
    }
    control::send(
        &order.node,
        &ControlCommand::Rollout { hold, reason: order.reason.text() },
        order.format,
    )
}

/// Warns if `pass` would end an undo, and asks for a confirmation on a terminal.
fn may_end_undo(node: &NodeArgs) -> bool {
    let Ok(node) = node.client() else { return true };
    let Ok((snapshot, _)) = node.status() else { return true };
    let Some(undo) = snapshot.undo() else { return true };
    eprintln!("warning: {}", printable(&undo.sentence()));
    eprintln!("`rollout pass` ends the undo, and the newest commit may still contain that change");
    !std::io::stdin().is_terminal() || control::is_confirmed()
}

fn show(args: &RolloutCommand) -> Exit {
    let source = match args.source.open() {
        Ok(source) => source,
        Err(error) => return terminal::fail(&error),
    };
    match source.status() {
        Ok((snapshot, _)) => {
            let runs =
                snapshot.revision.as_ref().map_or_else(|| "no commit".to_owned(), |it| it.short());
            let message = waits(&snapshot, source.now(snapshot.at)).unwrap_or_else(|| {
                format!("no commit waits: the cluster runs {}", printable(&runs))
            });
            terminal::print(&match args.format {
                Format::Human => format!("{message}\n"),
                Format::Json => {
                    let shown = Shown { rollout: snapshot.rollout.as_ref(), message: &message };
                    serde_json::to_string(&shown).unwrap_or_default() + "\n"
                }
            });
            Exit::Fine
        }
        Err(failure) => terminal::fail(&failure),
    }
}

/// `main@sha1:0123456789ab waits for staging: 12 of 30 min without an incident`. An undo has a line
/// of its own before that.
pub(crate) fn waits(snapshot: &Snapshot, now: WallTime) -> Option<String> {
    let rollout = snapshot.rollout.as_ref()?;
    let mut lines = Vec::new();
    if let Some(undo) = &rollout.undo {
        lines.push(printable(&undo.sentence()).into_owned());
    }
    lines.extend(rollout.waits(now).iter().map(|line| printable(line).into_owned()));
    if lines.is_empty() { None } else { Some(lines.join("\n")) }
}
