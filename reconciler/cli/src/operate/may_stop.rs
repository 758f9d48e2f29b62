//! `rendezvip may-stop`: whether this node can stop now without an outage.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::shared::answer;
use crate::shared::args::{Format, time_limit};
use crate::shared::exit::Exit;
use crate::shared::node_client::{NodeArgs, NodeClient, POLL_INTERVAL, node_file};
use crate::terminal;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_agent::system::clock;
use rendezvip_engine::may_stop::Outlook;
use rendezvip_manifest::agent_file::AgentFile;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_membership::ticket::TicketTimes;
use rendezvip_status::capacity::Obstacle;
use rendezvip_status::capacity::StopReason;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

/// Tell whether this node can stop now without an outage
///
/// The answer is yes if the other nodes keep a quorum and can take over every VIP of this one.
/// Exits with 0 for yes, and with 1 for no or if the daemon does not answer. Changes nothing. Ask
/// before you drain, stop or reboot a node.
#[derive(Debug, Args)]
pub(crate) struct MayStop {
    #[command(flatten)]
    node: NodeArgs,
    /// Accept an outage for these reasons: NoQuorum, TooFewVoters, Unsettled, NoSuccessor,
    /// OnlyOwner
    #[arg(long, value_name = "REASON", value_delimiter = ',', value_parser = reason)]
    #[allow(clippy::doc_markdown, reason = "this is help text")]
    ignore: Vec<StopReason>,
    /// Wait until the answer is yes. With `tieBreaker: git`, both nodes first try a push
    #[arg(long)]
    wait: bool,
    /// Time limit for --wait
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time_limit, requires = "wait")]
    timeout: Duration,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

fn reason(word: &str) -> Result<StopReason, String> {
    match StopReason::from(word) {
        StopReason::Unknown(_) => {
            Err(format!("write one of {}", words(StopReason::ALL.iter(), ", ")))
        }
        known => Ok(known),
    }
}

fn words<'a>(reasons: impl Iterator<Item = &'a StopReason>, separator: &str) -> String {
    reasons.map(StopReason::as_str).collect::<Vec<_>>().join(separator)
}

#[derive(Serialize)]
struct JsonAnswer<'a> {
    ok: bool,
    message: &'a str,
    node: &'a NodeName,
    obstacles: &'a [Obstacle],
    ignored: &'a [Obstacle],
}

/// Runs the command.
pub(crate) fn run(args: &MayStop) -> Exit {
    let file = match node_file(&args.node.config) {
        Ok(file) => file,
        Err(error) => return terminal::fail(&error),
    };
    let is_ignored = |obstacle: &Obstacle| args.ignore.contains(&obstacle.reason);
    let client = NodeClient::of(&file);
    if args.wait {
        try_tickets(&client);
    }
    let start = clock::now();
    let Outlook { node, obstacles: found, vips, successors } = loop {
        let answer = ask(&file);
        let is_yes = answer.as_ref().is_ok_and(|outlook| outlook.obstacles.iter().all(is_ignored));
        if is_yes || !args.wait || clock::now().since(start) >= args.timeout {
            match answer {
                Ok(answer) => break answer,
                Err(failure) => return answer::fail(args.format, &failure),
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    let (ignored, obstacles): (Vec<Obstacle>, Vec<Obstacle>) =
        found.into_iter().partition(is_ignored);
    let ok = obstacles.is_empty();
    let message = match (ok, ignored.is_empty()) {
        (true, true) => format!("{node} may stop: {}", handover(vips, &successors)),
        (true, false) => format!("{node} may stop, with an outage: {}", sentences(&ignored)),
        (false, _) => refusal(&node, &obstacles),
    };
    match args.format {
        Format::Human if ok => answer::print(args.format, ok, &message),
        Format::Human => {}
        Format::Json => {
            let json = JsonAnswer {
                ok,
                message: &message,
                node: &node,
                obstacles: &obstacles,
                ignored: &ignored,
            };
            terminal::print(&(serde_json::to_string(&json).unwrap_or_default() + "\n"));
        }
    }
    if ok {
        return Exit::Fine;
    }
    let reasons = words(obstacles.iter().map(|obstacle| &obstacle.reason), ",");
    let help = format!(
        "`rendezvip status` shows the other nodes; `--ignore {reasons}` accepts the outage"
    );
    terminal::fail(&Failure::new("RV0630", message, help))
}

/// Lets both nodes of a pair push a trial ticket, and waits until a failure would show. The last
/// trial may be an hour old.
fn try_tickets(client: &NodeClient) {
    let ties = client
        .status()
        .into_iter()
        .flat_map(|(status, _)| status.members)
        .filter_map(|member| member.tie);
    if let Some(millis) = ties.filter_map(|tie| tie.push_millis).max()
        && client.send(&ControlCommand::Reconcile { accept_history: None }).is_ok()
    {
        /// The time in which the peer's verdict reaches the status.
        const REPORTED: Duration = Duration::from_millis(500);
        std::thread::sleep(TicketTimes::overdue(Duration::from_millis(millis.into())) + REPORTED);
    }
}

/// The warning for a command that prepares a stop, if the node may not stop. The command itself
/// reports a daemon that does not answer.
pub(crate) fn warning(node: &NodeArgs) -> Option<String> {
    let Outlook { node, obstacles: found, .. } = ask(&node_file(&node.config).ok()?).ok()?;
    (!found.is_empty()).then(|| format!("warning[RV0630]: {}", refusal(&node, &found)))
}

fn ask(file: &AgentFile) -> Result<Outlook, Failure> {
    match NodeClient::of(file).outlook()? {
        Some(outlook) => Ok(outlook),
        None => crate::release_0_7::outlook(file),
    }
}

fn handover(vips: usize, successors: &BTreeSet<NodeName>) -> String {
    let takers = some(successors, 3);
    match vips {
        0 => "it serves no VIP".to_owned(),
        1 => format!("{takers} can take its VIP"),
        _ => format!("{takers} can take its VIPs"),
    }
}

fn refusal(node: &NodeName, obstacles: &[Obstacle]) -> String {
    format!("{node} may not stop now: {}", sentences(obstacles))
}

/// Peers supply parts of these messages.
fn sentences(obstacles: &[Obstacle]) -> String {
    let messages: Vec<&str> = obstacles.iter().map(|obstacle| obstacle.message.as_str()).collect();
    printable(&messages.join("; ")).into_owned()
}
