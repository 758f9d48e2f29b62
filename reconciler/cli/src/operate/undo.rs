//! `rendezvip undo`: shows the way back to the previous manifests, asks, and gives the order. The
//! node decides whether an undo is possible (`source::undo`).

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::Args;

use crate::shared::args::Format;
use crate::shared::exit::Exit;
use crate::shared::node_client::{NodeArgs, NodeClient, POLL_INTERVAL};
use crate::shared::{answer, control};
use crate::terminal;
use crate::workstation::plan;
use rendezvip_agent::shared::message::{Answer, ControlCommand, UndoPreview};
use rendezvip_agent::system::clock;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_source::served::Summary;
use rendezvip_source::undo::{Proposal, REFUSED};
use rendezvip_status::rollout::Undo;
use rendezvip_types::columns::columns;
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::some;

/// Maximum time that the command waits for the cluster.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Return the cluster to the manifests that it ran before, without git
///
/// The command lists the last revisions, shows what will move, and asks. It applies to the whole
/// cluster and survives restarts. New commits wait until one reverts the change, or until
/// `rendezvip rollout pass`.
#[derive(Debug, Args)]
pub(crate) struct UndoCommand {
    #[command(flatten)]
    node: NodeArgs,
    /// The revision from the list to return to, instead of the previous one
    #[arg(long, value_name = "COMMIT")]
    to: Option<String>,
    #[command(flatten)]
    reason: control::Reason,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(crate) fn run(args: &UndoCommand) -> Exit {
    match args.node.client() {
        Ok(node) => control::print(undo(args, &node), args.format),
        Err(error) => terminal::fail(&error),
    }
}

fn undo(args: &UndoCommand, node: &NodeClient) -> Result<Answer, Failure> {
    node.check_seat()?;
    // The list comes first, because it also helps after a refusal.
    let served = served_revisions(node)?;
    if served.len() > 1 {
        eprintln!("{}", list(&served));
    }
    let request = match args.to.clone() {
        Some(to) => ControlCommand::PreviewUndoTo { to },
        None => ControlCommand::PreviewUndo,
    };
    let preview = match node.send(&request)? {
        Ok(json) => {
            serde_json::from_str(&json).map_err(|error| node.unexpected(&error.to_string()))?
        }
        Err(refusal) => return Ok(Err(refusal)),
    };
    let proposal = match preview {
        UndoPreview::Possible(proposal) => *proposal,
        UndoPreview::InForce(undo) => {
            wait(node, &undo)?;
            return Ok(Ok(format!("already undone: {}", printable(&undo.sentence()))));
        }
    };
    let undo = proposal.undo.clone();
    let moves = moves(node, proposal)?;
    match args.format {
        Format::Human => answer::print(Format::Human, true, &moves),
        Format::Json => eprintln!("{moves}"),
    }
    if !args.yes {
        if !io::stdin().is_terminal() {
            let message = "`undo` needs a confirmation, and stdin is not a terminal";
            return Err(Failure::new(REFUSED, message, "run it on a terminal, or add --yes"));
        }
        if !control::is_confirmed() {
            return Ok(Err(control::CANCELLED.to_owned()));
        }
    }
    let from = undo.from_digest;
    let reason = args.reason.text();
    let answer = node.send(&match args.to.clone() {
        Some(to) => ControlCommand::UndoTo { from, to, reason },
        None => ControlCommand::Undo { from, reason },
    })?;
    if answer.is_ok() {
        wait(node, &undo)?;
        if undo.from.commit().is_none() {
            eprintln!(
                "note: an undo changes no file; restore the earlier manifests on every node, \
                 because later edits wait until then"
            );
        }
    }
    Ok(answer)
}

/// The revisions that the node has served.
fn served_revisions(node: &NodeClient) -> Result<Vec<Summary>, Failure> {
    let json = node.send(&ControlCommand::ListServed)?.map_err(|text| node.unexpected(&text))?;
    serde_json::from_str(&json).map_err(|error| node.unexpected(&error.to_string()))
}

fn list(served: &[Summary]) -> String {
    let mut rows = Vec::new();
    for (age, run) in served.iter().enumerate() {
        let state = match age {
            0 => "running",
            _ if run.is_undone => "undone",
            _ => "earlier",
        };
        let since = run.since.map_or_else(|| "-".to_owned(), |it| it.whole_second().to_string());
        rows.push([
            run.revision.hex()[..12].to_owned(),
            state.to_owned(),
            since,
            printable(&run.subject).into_owned(),
        ]);
    }
    columns("", ["REVISION", "STATE", "SINCE", "SUBJECT"], &rows)
}

/// The plan of the undo, as text.
fn moves(node: &NodeClient, proposal: Proposal) -> Result<String, Failure> {
    let Proposal { undo, mut running, mut previous, .. } = proposal;
    // The change may have added the first VIP. Both sides agree, so that the plan shows no change.
    running.cluster.allow_empty = true;
    previous.cluster.allow_empty = true;
    let (snapshot, _) = node.status()?;
    let plan = plan::against_status(previous, running, &snapshot)?;
    Ok(format!(
        "undo returns the cluster from {} to {}\n{}",
        snapshot.revision.as_ref().unwrap_or(&undo.from).short(),
        undo.to.short(),
        plan::human(&plan, false)
    ))
}

/// Waits until the cluster runs the manifests that the undo names.
fn wait(node: &NodeClient, undo: &Undo) -> Result<(), Failure> {
    let deadline = clock::now() + TIMEOUT;
    loop {
        let (snapshot, _) = node.status()?;
        if snapshot.digest == Some(undo.to_digest) {
            return Ok(());
        }
        if clock::now() >= deadline {
            if snapshot.undo().is_none() {
                let message = "the undo ended before it took effect, because a later commit runs";
                return Err(Failure::new("RV0613", message, "see `rendezvip status`"));
            }
            let mut message = format!(
                "the undo is ordered, but the cluster does not run {} yet",
                undo.to.short()
            );
            let behind = snapshot.members.iter().filter(|it| it.digest != Some(undo.to_digest));
            let behind: Vec<_> = behind.map(|member| &member.node).collect();
            if !behind.is_empty() {
                message += &format!("; it is not loaded on {}", some(behind, 5));
            }
            let help = "the order needs a quorum, and lapses if the other nodes run a later commit first; \
                        see `rendezvip status`";
            return Err(Failure::new("RV0613", message, help));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
