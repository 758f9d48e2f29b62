//! The installed release of the Helm chart.

use std::collections::BTreeSet;

use super::kubectl::{self, Kubectl, text};
use rendezvip_core::manifest::agent_file::{AgentFile, parse_agent};

const SELECTOR: &str = "--selector=app.kubernetes.io/name=rendezvip";

/// A release whose nodes run in pods.
pub struct Release {
    pub name: String,
    pub namespace: String,
    /// The node configuration of all pods.
    pub config: AgentFile,
}

impl Release {
    /// The cluster's release, if it has exactly one.
    pub fn find(kubectl: &Kubectl) -> Result<Option<Self>, kubectl::Error> {
        let mut releases = Vec::new();
        for map in &kubectl.list(&["configmaps", "--all-namespaces", SELECTOR])? {
            if let Ok(config) = parse_agent(text(&map["data"]["node.yaml"]).as_bytes(), "node.yaml")
            {
                let name = kubectl::name(map).to_owned();
                releases.push(Self { name, namespace: kubectl::namespace(map).to_owned(), config });
            }
        }
        Ok(if releases.len() == 1 { releases.pop() } else { None })
    }

    /// The Nodes on which a pod of the release runs.
    pub fn running_nodes(&self, kubectl: &Kubectl) -> Result<BTreeSet<String>, kubectl::Error> {
        let mut nodes = BTreeSet::new();
        for pod in &kubectl.list(&["pods", "--namespace", &self.namespace, SELECTOR])? {
            if pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null()
            {
                nodes.insert(text(&pod["spec"]["nodeName"]).to_owned());
            }
        }
        Ok(nodes)
    }
}
