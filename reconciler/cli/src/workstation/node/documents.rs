//! Adds, changes and removes the documents of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use crate::workstation::edit::pool::PREFER;
use crate::workstation::edit::{Edit, Kind};
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_manifest::kinds::API_VERSION;
use rendezvip_manifest::kinds::node::DEFAULT_PORT;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::yaml::scalar;

/// The port for a new node. If all nodes use one port, firewalls allow only that one.
pub(super) fn common_port(desired: &Desired) -> u16 {
    let ports: BTreeSet<u16> = desired.nodes.values().map(|node| node.address.port()).collect();
    match ports.first() {
        Some(port) if ports.len() == 1 => *port,
        _ => DEFAULT_PORT,
    }
}

/// Follows the layout of the last node: files beside that node's, or documents in the same file.
pub(super) fn declare(edit: &mut Edit, nodes: &BTreeMap<NodeName, Node>) -> Result<(), Failure> {
    let last = edit.desired.nodes.keys().next_back().map(NodeName::to_string).unwrap_or_default();
    let (path, neighbour) = edit.read(Kind::Node, &last)?;
    // Each document goes directly after the neighbour.
    for (name, node) in nodes.iter().rev() {
        let text = document(name, node);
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
            edit.find_documents(&path);
        }
        edit.desired.nodes.insert(name.clone(), node.clone());
    }
    Ok(())
}

/// The text of a node's document.
pub(super) fn document(name: &NodeName, node: &Node) -> String {
    let labels: Vec<String> =
        node.labels.iter().map(|(key, it)| format!("{}: {}", scalar(key), scalar(it))).collect();
    let labels = if labels.is_empty() {
        String::new()
    } else {
        format!(", labels: {{{}}}", labels.join(", "))
    };
    let address = address_text(node.address);
    let weight =
        if node.weight == 0 { "  weight: 0 # a witness: votes and owns no VIP\n" } else { "" };
    let name = scalar(name.as_str());
    format!(
        "apiVersion: {API_VERSION}\nkind: Node\nmetadata: {{name: {name}{labels}}}\nspec:\n  address: {address}\n{weight}"
    )
}

fn address_text(address: SocketAddr) -> String {
    let address = address.to_string();
    scalar(address.strip_suffix(&format!(":{DEFAULT_PORT}")).unwrap_or(&address))
}

/// Gives a node another address, with the same port.
pub(super) fn renumber(edit: &mut Edit, name: &NodeName, address: IpAddr) -> Result<(), Failure> {
    let node = edit.node(name)?;
    node.address.set_ip(address);
    let text = address_text(node.address);
    edit.change(Kind::Node, name.as_str(), |node| node.set(&["spec", "address"], &text))
}

/// Removes a node's document, and its name from `prefer` of all pools.
pub(super) fn undeclare(edit: &mut Edit, name: &NodeName) -> Result<(), Failure> {
    let mut preferring = Vec::new();
    for (pool, fields) in &mut edit.desired.pools {
        if let Some(at) = fields.prefer.iter().position(|node| node == name) {
            fields.prefer.remove(at);
            preferring.push(pool.to_string());
        }
    }
    edit.change_each(Kind::Pool, &preferring, |pool| {
        let at = pool.names(PREFER).iter().position(|node| node == name.as_str())?;
        pool.remove(PREFER, at..at + 1)
    })?;
    edit.delete(Kind::Node, name.as_str())?;
    edit.desired.nodes.remove(name);
    Ok(())
}

/// Renames a node in its document, and in `prefer` of all pools.
pub(super) fn rename(edit: &mut Edit, old: &NodeName, new: &NodeName) -> Result<(), Failure> {
    let mut preferring = Vec::new();
    for (pool, fields) in &mut edit.desired.pools {
        if let Some(node) = fields.prefer.iter_mut().find(|node| *node == old) {
            node.clone_from(new);
            preferring.push(pool.to_string());
        }
    }
    edit.change_each(Kind::Pool, &preferring, |pool| {
        let at = pool.names(PREFER).iter().position(|node| node == old.as_str())?;
        pool.replace(PREFER, at, &[new.to_string()])
    })?;
    edit.change(Kind::Node, old.as_str(), |node| {
        node.set(&["metadata", "name"], &scalar(new.as_str()))
    })?;
    let node = edit.desired.nodes.remove(old);
    edit.desired.nodes.extend(node.map(|node| (new.clone(), node)));
    Ok(())
}
