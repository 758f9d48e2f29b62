//! The installed release of the Helm chart.

use std::collections::{BTreeMap, BTreeSet};

use super::kubectl::{self, Kubectl, text};
use rendezvip_manifest::agent_file::{AgentFile, parse_agent};
use rendezvip_status::snapshot::Snapshot;

const SELECTOR: &str = "--selector=app.kubernetes.io/name=rendezvip";

/// A release whose nodes run in pods.
pub(crate) struct Release {
    pub name: String,
    pub namespace: String,
    /// The node configuration of all pods.
    pub config: AgentFile,
    /// The manifests that the values give. Empty if the nodes follow git.
    pub manifests: String,
}

impl Release {
    /// The cluster's release, if it has exactly one.
    pub(crate) fn find(kubectl: &Kubectl) -> Result<Option<Self>, kubectl::Error> {
        let mut releases = Vec::new();
        for map in &kubectl.list(&["configmaps", "--all-namespaces", SELECTOR])? {
            if let Ok(config) = parse_agent(text(&map["data"]["node.yaml"]).as_bytes(), "node.yaml")
            {
                let name = kubectl::name(map).to_owned();
                releases.push(Self {
                    name,
                    namespace: kubectl::namespace(map).to_owned(),
                    config,
                    manifests: text(&map["data"]["manifests.yaml"]).to_owned(),
                });
            }
        }
        Ok(if releases.len() == 1 { releases.pop() } else { None })
    }

    /// The Nodes on which a pod of the release runs.
    pub(crate) fn running_nodes(
        &self,
        kubectl: &Kubectl,
    ) -> Result<BTreeSet<String>, kubectl::Error> {
        Ok(self.running_pods(kubectl)?.into_keys().collect())
    }

    /// The status of a pod that belongs to a quorum, or why there is none.
    pub(crate) fn status(&self, kubectl: &Kubectl) -> Result<Snapshot, String> {
        let mut pods = self.running_pods(kubectl).map_err(|_| "kubectl cannot list the pods")?;
        let mut cause = "no pod runs".to_owned();
        while let Some((_, pod)) = pods.pop_first() {
            let words = ["rendezvip", "status", "--format", "json"];
            let status = kubectl.exec(&self.namespace, &pod, &words).and_then(|json| {
                serde_json::from_slice::<Snapshot>(&json).map_err(|error| error.to_string())
            });
            match status {
                Ok(status) if status.view.as_ref().is_some_and(|view| view.established) => {
                    return Ok(status);
                }
                Ok(status) => {
                    cause = format!("{pod} has no quorum");
                    if let Some(roster) = &status.roster {
                        pods.retain(|node, _| roster.seats.keys().any(|it| it.as_str() == node));
                    }
                }
                Err(error) => cause = format!("{pod}: {error}"),
            }
        }
        Err(cause)
    }

    /// The names of the running pods, by Node.
    fn running_pods(&self, kubectl: &Kubectl) -> Result<BTreeMap<String, String>, kubectl::Error> {
        let mut pods = BTreeMap::new();
        for pod in &kubectl.list(&["pods", "--namespace", &self.namespace, SELECTOR])? {
            if pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null()
            {
                pods.insert(
                    text(&pod["spec"]["nodeName"]).to_owned(),
                    kubectl::name(pod).to_owned(),
                );
            }
        }
        Ok(pods)
    }
}
