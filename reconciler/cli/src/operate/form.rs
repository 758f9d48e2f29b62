//! `rendezvip form`: forms the cluster again from the named nodes, after a confirmation.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, IsTerminal as _, Write as _};

use clap::Args;

use crate::shared::args::Format;
use crate::shared::control;
use crate::shared::exit::Exit;
use crate::shared::node_client::NodeArgs;
use crate::terminal;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;

/// Form the cluster again from the named nodes
///
/// Use it for a first start while declared nodes are missing, or after a majority is lost for good.
/// Nodes that you do not name no longer count. If one of them still runs, a VIP can have two
/// owners: make sure that they are off.
///
/// One node is enough, unless more than half of the named nodes have no state. The answer then
/// names the other nodes on which to run the command.
#[derive(Debug, Args)]
pub(crate) struct Form {
    #[command(flatten)]
    node: NodeArgs,
    /// The members of the new cluster, as in `--nodes edge-a,edge-b,edge-c`
    #[arg(long, value_delimiter = ',', required = true, value_name = "NAMES", value_parser = NodeName::new)]
    nodes: Vec<NodeName>,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    reason: control::Reason,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(crate) fn run(args: &Form) -> Exit {
    let nodes: BTreeSet<NodeName> = args.nodes.iter().cloned().collect();
    if let Some(failure) = undeclared(&args.node, &nodes) {
        return terminal::fail(&failure);
    }
    if !args.yes {
        match is_confirmed(&nodes) {
            Ok(true) => {}
            Ok(false) => {
                eprintln!("cancelled: the cluster is unchanged");
                return Exit::Bad;
            }
            Err(failure) => return terminal::fail(&failure),
        }
    }
    control::send(
        &args.node,
        &ControlCommand::Form { nodes: nodes.into_iter().collect(), reason: args.reason.text() },
        args.format,
    )
}

/// A misspelt name would count as a member that never starts. A node that does not answer, or has
/// loaded no revision yet, cannot check the names, and the command continues: it is needed exactly
/// when things are broken.
fn undeclared(node: &NodeArgs, nodes: &BTreeSet<NodeName>) -> Option<Failure> {
    let (snapshot, _) = node.client().ok()?.status().ok()?;
    snapshot.cluster.as_ref()?;
    if !nodes.contains(&snapshot.node) {
        let message = format!("--nodes must include {}, which forms the cluster", snapshot.node);
        return Some(Failure::new(
            "RV0640",
            message,
            "run the command on one of the nodes that it names",
        ));
    }
    let declared: Vec<&str> = snapshot.members.iter().map(|member| member.node.as_str()).collect();
    let unknown = nodes.iter().find(|node| !declared.contains(&node.as_str()))?;
    let help = format!("declared: {}", declared.join(", "));
    Some(Failure::new(
        "RV0640",
        format!("--nodes names {unknown}, which is no declared node"),
        help,
    ))
}

fn is_confirmed(nodes: &BTreeSet<NodeName>) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        let help = "run the command on a terminal, or add --yes";
        return Err(Failure::new(
            "RV0611",
            "`form` needs a confirmation, and stdin is not a terminal",
            help,
        ));
    }
    eprint!("{}", question(nodes));
    let _ = io::stderr().flush();
    let mut answer = String::new();
    let _ = io::stdin().lock().read_line(&mut answer);
    Ok(answer.trim() == "yes")
}

fn question(nodes: &BTreeSet<NodeName>) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    format!(
        "This forms the cluster again from {}.\n\
         Make sure that every other node is off, and stays off until the status branch names the new voters.\n\
         If one runs, a VIP can have two owners (split brain).\n\
         Type `yes` to continue: ",
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_names_the_risk() {
        let nodes = ["edge-b", "edge-a"].iter().map(|name| NodeName::new(name).unwrap()).collect();
        insta::assert_snapshot!(question(&nodes), @r"
        This forms the cluster again from edge-a, edge-b.
        Make sure that every other node is off, and stays off until the status branch names the new voters.
        If one runs, a VIP can have two owners (split brain).
        Type `yes` to continue: 
        ");
    }
}
