//! Lists the hosts that run with the cluster's key and are not declared. They are no fault: the Helm
//! chart puts an idle pod on each Node.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::document::{Document, Files, document};
use super::wall_time::WallTime;
use rendezvip_types::name::NodeName;

/// The file of the status branch. It exists only while there are such hosts.
pub(super) const FILE: &str = "undeclared.yaml";

/// A list stays on the branch for this time, so that hosts which come and go cause few commits.
const HOLD_MILLIS: u64 = 600_000;

/// A running host that the manifests do not declare.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeclaredHost {
    /// The host's node name.
    pub node: NodeName,
    /// The host's gossip address.
    pub address: SocketAddr,
    /// The command that declares the host, in a clone of the repository.
    pub command: String,
}

impl UndeclaredHost {
    /// A host with the command that adds it.
    pub fn new(node: NodeName, address: SocketAddr) -> Self {
        let command = format!("rendezvip node add {node}={}", address.ip());
        Self { node, address, command }
    }
}

#[derive(Serialize, Deserialize)]
struct Body {
    since: WallTime,
    hosts: Vec<UndeclaredHost>,
}

fn read(files: &Files) -> Option<Body> {
    let mut body = rendezvip_types::yaml::read::<Document<Body>>(files.get(FILE)?)?.status;
    // An operator pastes the command, so no edit of the branch may choose it.
    for host in &mut body.hosts {
        *host = UndeclaredHost::new(host.node.clone(), host.address);
    }
    Some(body)
}

/// The hosts in the files of the status branch.
pub(super) fn parse(files: &Files) -> Vec<UndeclaredHost> {
    read(files).map(|body| body.hosts).unwrap_or_default()
}

/// The hosts in the previous files, while that list is too young to be replaced.
pub(super) fn held(previous: &Files, now: WallTime) -> Option<Vec<UndeclaredHost>> {
    let Body { since, hosts } = read(previous)?;
    (now.as_millis().abs_diff(since.as_millis()) < HOLD_MILLIS).then_some(hosts)
}

/// The content of [`FILE`], if there are hosts.
pub(super) fn render(hosts: &[UndeclaredHost], previous: &Files, now: WallTime) -> Option<String> {
    if hosts.is_empty() {
        return None;
    }
    let since = match read(previous) {
        Some(earlier) if earlier.hosts == hosts => earlier.since,
        _ => now,
    };
    Some(document("UndeclaredHosts", "undeclared", Body { since, hosts: hosts.to_vec() }))
}
