//! `rendezvip node`: adds, removes, drains and resumes a node by editing the manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use clap::{Args, Subcommand};

use super::edit::{Edit, HostWork, Kind, Target, refusal};
use super::exit::Exit;
use super::init::{Host, host};
use super::terminal;
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::desired::Node;
use rendezvip_core::manifest::kinds::API_VERSION;
use rendezvip_core::manifest::kinds::node::DEFAULT_PORT;
use rendezvip_core::name::NodeName;
use rendezvip_core::yaml::scalar;

/// Add, remove, drain or resume a node, as a change to commit
///
/// Edits the manifests and keeps their comments. Prints the moves, and the commands that apply the
/// change.
#[derive(Debug, Args)]
pub struct NodeCommand {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Declare a new node
    Add(Add),
    /// Remove a node's document, and its name from `prefer` of all pools
    Remove(Named),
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

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE, such as rack=r1")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Runs the command.
pub fn run(args: &NodeCommand) -> Exit {
    let open = |node| Edit::open(&args.target, node);
    let result = match &args.action {
        Action::Add(new) => open(&new.node.name).and_then(|edit| add(edit, new)),
        Action::Remove(Named { node }) => open(node).and_then(|edit| remove(edit, node)),
        Action::Drain(Named { node }) => open(node).and_then(|edit| cordon(edit, node, true)),
        Action::Resume(Named { node }) => open(node).and_then(|edit| cordon(edit, node, false)),
    };
    match result {
        Ok(()) => Exit::Fine,
        Err(failure) => terminal::fail(&failure),
    }
}

/// Follows the layout of the last node: a file of its own beside that node's, or another document
/// in the same file.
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
    let address =
        args.node.resolve().map_err(|why| refusal(why, "write the node as NAME=ADDRESS"))?.address;
    // If all nodes use one port, firewalls allow only that one.
    let ports: BTreeSet<u16> =
        edit.desired.nodes.values().map(|node| node.address.port()).collect();
    let port = match ports.first() {
        Some(port) if ports.len() == 1 => *port,
        _ => DEFAULT_PORT,
    };
    let labels: BTreeMap<String, String> = args.label.iter().cloned().collect();
    let node = Node {
        labels,
        weight: u8::from(!args.witness),
        ..Node::at(SocketAddr::new(address, port))
    };
    let text = document(name, &node);

    let last = edit.desired.nodes.keys().next_back().map(NodeName::to_string).unwrap_or_default();
    let (path, neighbour) = edit.read(Kind::Node, &last)?;
    if neighbour.is_alone() {
        let schema = neighbour
            .text
            .split_inclusive('\n')
            .find(|line| line.starts_with("# yaml-language-server:"));
        let path = Path::new(&path).with_file_name(format!("{name}.yaml"));
        edit.create(
            path.to_string_lossy().into_owned(),
            format!("{}{text}", schema.unwrap_or_default()),
        )?;
    } else {
        edit.change(Kind::Node, &last, |neighbour| neighbour.append(&text))?;
    }
    edit.desired.nodes.insert(name.clone(), node);
    edit.finish(&format!("Add node {name}"), &[], &HostWork::Install(name.clone()))
}

fn document(name: &NodeName, node: &Node) -> String {
    let labels: Vec<String> =
        node.labels.iter().map(|(key, it)| format!("{}: {}", scalar(key), scalar(it))).collect();
    let labels = if labels.is_empty() {
        String::new()
    } else {
        format!(", labels: {{{}}}", labels.join(", "))
    };
    let address = node.address.to_string();
    let address = scalar(address.strip_suffix(&format!(":{DEFAULT_PORT}")).unwrap_or(&address));
    let weight =
        if node.weight == 0 { "  weight: 0 # a witness: votes and owns no VIP\n" } else { "" };
    let name = scalar(name.as_str());
    format!(
        "apiVersion: {API_VERSION}\nkind: Node\nmetadata: {{name: {name}{labels}}}\nspec:\n  address: {address}\n{weight}"
    )
}

fn remove(mut edit: Edit, name: &NodeName) -> Result<(), Failure> {
    let address = edit.node(name)?.address;
    let mut preferring = Vec::new();
    for (pool, fields) in &mut edit.desired.pools {
        if let Some(at) = fields.prefer.iter().position(|node| node == name) {
            fields.prefer.remove(at);
            preferring.push(pool.to_string());
        }
    }
    edit.change_each(Kind::Pool, &preferring, |pool| {
        const PREFER: &[&str] = &["spec", "prefer"];
        let at = pool.names(PREFER).iter().position(|node| node == name.as_str())?;
        pool.remove(PREFER, at..at + 1)
    })?;
    // Last, because this renumbers the other documents of the file.
    edit.delete(Kind::Node, name.as_str())?;
    edit.desired.nodes.remove(name);
    let left = &edit.desired.nodes;
    let survivor = if left.len() == 1 { left.keys().next().cloned() } else { None };
    let work = HostWork::Uninstall { node: name.clone(), address, survivor };
    edit.finish(&format!("Remove node {name}"), &[], &work)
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
