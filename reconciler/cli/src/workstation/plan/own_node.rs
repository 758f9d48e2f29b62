//! The running state for a plan on a node that reads a directory, and so has no status branch.

use std::path::Path;

use super::Running;
use crate::shared::node_client::{NodeClient, node_file};
use rendezvip_agent::host_name::node_name;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_manifest::agent_file::{DEFAULT_PATH, Source, StatusTarget};
use rendezvip_manifest::desired::Desired;
use rendezvip_types::failure::Failure;

/// The node on this host, if it has no status branch and belongs to the cluster of `desired`.
pub(super) fn find(desired: &Desired) -> Option<NodeClient> {
    let file = node_file(Path::new(DEFAULT_PATH)).ok()?;
    let uses_git =
        matches!(file.source, Source::Git(_)) || matches!(file.status, Some(StatusTarget::Git(_)));
    if uses_git {
        return None;
    }
    let node = NodeClient::of(&file);
    let belongs = if desired.has_roster() {
        node.status().ok()?.0.cluster.as_ref() == Some(&desired.cluster.name)
    } else {
        desired.nodes.contains_key(&node_name(&file).ok()?)
    };
    belongs.then_some(node)
}

/// The manifests that the node serves, its status, and whether an operator holds changes.
pub(super) fn running(node: &NodeClient) -> Result<Running, Failure> {
    node.check_seat()?;
    let json = node.send(&ControlCommand::ShowRunning)?.map_err(|why| {
        let message = format!("the node does not show its manifests: {why}");
        Failure::new("RV0606", message, "compare with a copy of the files instead: --base DIR")
    })?;
    let (runs, is_held) =
        serde_json::from_str(&json).map_err(|error| node.unexpected(&error.to_string()))?;
    Ok(Running { runs, snapshot: node.status()?.0, is_held, lag: None })
}
