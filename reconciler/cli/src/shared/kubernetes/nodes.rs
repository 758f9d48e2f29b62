//! The Nodes of a cluster that can run rendezvip.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::Value;

use super::kubectl::{self, Kubectl, items, text};

pub(crate) const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// A Node of Kubernetes.
#[derive(Debug, Default)]
pub(crate) struct Node {
    pub name: String,
    /// The internal addresses, then the external ones.
    pub addresses: Vec<IpAddr>,
    pub labels: BTreeMap<String, String>,
    /// The output of `uname -r`.
    pub kernel: String,
    /// The command line of k3s or RKE2, which includes their configuration files.
    pub arguments: Vec<String>,
    pub is_k3s: bool,
    /// Whether the condition Ready is false or unknown.
    pub is_down: bool,
    pub is_network_unavailable: bool,
}

/// The Nodes that match a label selector, apart from those with Windows.
pub(crate) fn list(kubectl: &Kubectl, selector: Option<&str>) -> Result<Vec<Node>, kubectl::Error> {
    let selector = selector.map(|labels| format!("--selector={labels}"));
    let mut arguments = vec!["nodes"];
    arguments.extend(selector.as_deref());
    let mut nodes: Vec<Node> = kubectl.list(&arguments)?.iter().map(Node::read).collect();
    nodes.retain(|node| node.labels.get("kubernetes.io/os").is_none_or(|os| os == "linux"));
    Ok(nodes)
}

impl Node {
    fn read(object: &Value) -> Self {
        let metadata = &object["metadata"];
        let status = &object["status"];
        let mut addresses = Vec::new();
        for kind in ["InternalIP", "ExternalIP"] {
            for entry in items(&status["addresses"]).filter(|entry| entry["type"] == kind) {
                addresses.extend(text(&entry["address"]).parse::<IpAddr>().ok());
            }
        }
        let mut arguments = Vec::new();
        for key in ["k3s.io/node-args", "rke2.io/node-args"] {
            let list = serde_json::from_str::<Vec<String>>(text(&metadata["annotations"][key]));
            arguments.extend(list.unwrap_or_default());
        }
        let condition = |kind: &str| {
            let found = items(&status["conditions"]).find(|entry| entry["type"] == kind);
            found.map(|entry| entry["status"] == "True")
        };
        Self {
            name: kubectl::name(object).to_owned(),
            addresses,
            labels: serde_json::from_value(metadata["labels"].clone()).unwrap_or_default(),
            kernel: text(&status["nodeInfo"]["kernelVersion"]).to_owned(),
            arguments,
            is_k3s: text(&status["nodeInfo"]["kubeletVersion"]).contains("+k3s"),
            is_down: condition("Ready") == Some(false),
            is_network_unavailable: condition("NetworkUnavailable") == Some(true),
        }
    }

    pub(crate) fn has_exclude_label(&self) -> bool {
        self.labels.contains_key(EXCLUDE_LABEL)
    }

    /// The first address in the family of `peer`. Heartbeats use one family.
    pub(crate) fn address_like(&self, peer: IpAddr) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|address| address.is_ipv4() == peer.is_ipv4())
    }

    /// The major and minor version of the kernel.
    pub(crate) fn kernel_version(&self) -> Option<(u32, u32)> {
        let mut numbers = self.kernel.split(|sign: char| !sign.is_ascii_digit());
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }
}
