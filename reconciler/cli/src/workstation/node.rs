//! `rendezvip node`: adds, removes, syncs, drains and resumes nodes by editing the manifests.

mod documents;
mod sync;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use clap::{Args, Subcommand};

use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::edit::{Edit, HostWork, Kind, Target, WithoutNodes, refusal};
use crate::workstation::init::{Host, host};
use rendezvip_manifest::desired::Node;
use rendezvip_manifest::kinds::node::DEFAULT_PORT;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;

/// The help for a cluster with `nodesFrom`.
const WITH_ROSTER: &str = "selected Nodes join and leave by themselves; use `kubectl label`, \
                           `kubectl cordon`, `kubectl uncordon` or `kubectl delete node`";

/// Add, remove, rename, drain or resume a node, as a change to commit
///
/// Edits the manifests and keeps their comments. Prints the moves, and the commands that apply the
/// change.
#[derive(Debug, Args)]
pub(crate) struct NodeCommand {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Declare a new node. In a directory with only pools, also declare the Cluster
    Add(Add),
    /// Remove a node's document, and its name from `prefer` of all pools
    Remove(Named),
    /// Give a node another name, also in `prefer` of all pools
    Rename {
        /// The node's name
        node: NodeName,
        /// Its new name
        new_name: NodeName,
    },
    /// Add, remove and renumber nodes to match the Nodes of Kubernetes
    Sync(sync::SyncArgs),
    /// Move all VIPs off a node until `node resume`, also across restarts (`cordon: true`)
    #[command(visible_alias = "cordon")]
    Drain(Named),
    /// Let a node own VIPs again after `node drain`
    #[command(visible_alias = "uncordon")]
    Resume(Named),
}

#[derive(Debug, Args)]
struct Named {
    /// The node's name
    node: NodeName,
}

#[derive(Debug, Args)]
struct Add {
    /// A host name, or NAME=ADDRESS
    #[arg(value_parser = host)]
    node: Host,
    /// The node votes and owns no VIP
    #[arg(long)]
    witness: bool,
    /// A label for `nodeSelector`; repeat the option for more
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
}

impl Add {
    fn to_node(&self, port: u16) -> Result<Node, Failure> {
        let host =
            self.node.resolve().map_err(|why| refusal(why, "write the node as NAME=ADDRESS"))?;
        let labels: BTreeMap<String, String> = self.label.iter().cloned().collect();
        let address = SocketAddr::new(host.address, port);
        Ok(Node { labels, weight: u8::from(!self.witness), ..Node::at(address) })
    }
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE, such as rack=r1")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Runs the command.
pub(crate) fn run(args: &NodeCommand) -> Exit {
    let open = |node| Edit::open(&args.target, node)?.with_declared_nodes(WITH_ROSTER);
    let result = match &args.action {
        Action::Add(new) => match WithoutNodes::open(&args.target) {
            Some(manifests) => add_first(manifests, new),
            None => open(&new.node.name).and_then(|edit| add(edit, new)),
        },
        Action::Remove(Named { node }) => open(node).and_then(|edit| remove(edit, node)),
        Action::Rename { node, new_name } => {
            open(node).and_then(|edit| rename(edit, node, new_name))
        }
        Action::Sync(sync) => sync::run(&args.target, sync),
        Action::Drain(Named { node }) => open(node).and_then(|edit| cordon(edit, node, true)),
        Action::Resume(Named { node }) => open(node).and_then(|edit| cordon(edit, node, false)),
    };
    match result {
        Ok(()) => Exit::Fine,
        Err(failure) => terminal::fail(&failure),
    }
}

fn add_first(manifests: WithoutNodes<'_>, args: &Add) -> Result<(), Failure> {
    let name = &args.node.name;
    manifests.declare(name, documents::document(name, &args.to_node(DEFAULT_PORT)?))
}

fn add(mut edit: Edit, args: &Add) -> Result<(), Failure> {
    let name = &args.node.name;
    if edit.desired.nodes.contains_key(name) {
        let message =
            format!("{}: node {name} is already declared", edit.place(Kind::Node, name.as_str()));
        return Err(refusal(
            message,
            "choose another name; a reinstalled host needs no change here",
        ));
    }
    let node = args.to_node(documents::common_port(&edit.desired))?;
    documents::declare(&mut edit, &[(name.clone(), node)].into())?;
    edit.finish(&format!("Add node {name}"), &[], &HostWork::Install(name.clone()))
}

fn remove(mut edit: Edit, name: &NodeName) -> Result<(), Failure> {
    let address = edit.node(name)?.address;
    documents::undeclare(&mut edit, name)?;
    let left = &edit.desired.nodes;
    let survivor = if left.len() == 1 { left.keys().next().cloned() } else { None };
    let work = HostWork::Uninstall { node: name.clone(), address, survivor };
    edit.finish(&format!("Remove node {name}"), &[], &work)
}

fn rename(mut edit: Edit, old: &NodeName, new: &NodeName) -> Result<(), Failure> {
    edit.node(old)?;
    if edit.desired.nodes.contains_key(new) {
        return Err(refusal(format!("node {new} is already declared"), "choose another name"));
    }
    // The voters change under the quorums of both names, and one host cannot have both.
    if edit.desired.nodes.len() < 3 {
        return Err(refusal(
            format!("the other nodes have no quorum while {old} changes its name"),
            format!("merge `rendezvip node remove {old}` first, and then add the host as {new}"),
        ));
    }
    documents::rename(&mut edit, old, new)?;
    let work = HostWork::Several {
        before: vec![format!("# On {old}: rendezvip may-stop && rendezvip drain --wait")],
        helm: None,
        after: vec![format!(
            "# On {old}, set `node: {new}` in the node configuration, and restart the daemon."
        )],
    };
    edit.finish(&format!("Rename node {old} to {new}"), &[], &work)
}

fn cordon(mut edit: Edit, name: &NodeName, is_wanted: bool) -> Result<(), Failure> {
    const CORDON: &[&str] = &["spec", "cordon"];
    if std::mem::replace(&mut edit.node(name)?.cordon, is_wanted) == is_wanted {
        let state = if is_wanted { "already" } else { "not" };
        println!(
            "Nothing to change: {name} is {state} cordoned in {}.",
            edit.place(Kind::Node, name.as_str())
        );
        return Ok(());
    }
    edit.change(Kind::Node, name.as_str(), |node| {
        if is_wanted || node.has_comment(CORDON) {
            node.set(CORDON, &is_wanted.to_string())
        } else {
            node.unset(CORDON)
        }
    })?;
    edit.finish(
        &format!("{} node {name}", if is_wanted { "Drain" } else { "Resume" }),
        &[],
        &HostWork::None,
    )
}
