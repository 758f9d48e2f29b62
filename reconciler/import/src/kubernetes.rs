//! The parts of a draft that make its nodes serve Kubernetes Services.

use std::collections::BTreeMap;

use crate::draft::{Draft, URL, list, scalar};
use crate::metallb::selector;
use rendezvip_manifest::services::Services;
use rendezvip_types::name::{NodeName, PoolName};

/// The file with the values for the Helm chart.
pub const VALUES_FILE: &str = "helm/values.yaml";

/// The settings that all nodes share.
#[derive(Debug, Clone)]
pub struct KubernetesDraft {
    /// `kubernetes.class`.
    pub class: Option<String>,
    /// `kubernetes.ignoreExcludeLabel`.
    pub ignores_exclude_label: bool,
    /// The namespace of MetalLB's controller.
    pub namespace: String,
    /// Whether MetalLB's controller has work that rendezvip cannot take over.
    pub keeps_controller: bool,
}

/// The differences between the chart's plain values and the manifests of a draft.
#[derive(Debug, Default)]
pub struct HelmDraft {
    /// The labels of Kubernetes by which each pool selects its Nodes.
    pub selectors: BTreeMap<PoolName, BTreeMap<String, String>>,
    /// The commands that give the Nodes those labels that they lack.
    pub label_commands: Vec<String>,
}

impl KubernetesDraft {
    /// The lines for the configuration of a node that runs on the host.
    pub(crate) fn host_lines(&self) -> String {
        format!("kubernetes:\n  kubeconfig: /etc/rendezvip/kubeconfig\n{}", self.fields("  "))
    }

    /// The text of [`VALUES_FILE`].
    pub(crate) fn values(&self, draft: &Draft) -> String {
        let url = match &draft.url {
            Some(url) => scalar(url).to_string(),
            None => format!("{URL}   # placeholder: enter the URL of this repository"),
        };
        let nodes = list(draft.nodes.keys().map(NodeName::as_str));
        format!(
            "# Values for the Helm chart.\nnodes: {nodes}\n\
             config:\n  source:\n    git:\n      url: {url}\n  kubernetes:\n{}",
            self.fields("    ")
        )
    }

    pub(crate) fn fields(&self, indent: &str) -> String {
        let mut text = format!("{indent}allocate: false   # never beside MetalLB's controller\n");
        if let Some(class) = &self.class {
            text += &format!("{indent}class: {}\n", scalar(class));
        }
        if self.ignores_exclude_label {
            text += &format!("{indent}ignoreExcludeLabel: true\n");
        }
        text
    }
}

/// The line for `services` in a pool's `spec`.
pub(crate) fn services_line(rules: &Services) -> String {
    let mut fields = Vec::new();
    if !rules.auto_assign {
        fields.push("autoAssign: false".to_owned());
    }
    if !rules.namespaces.is_empty() {
        fields.push(format!("namespaces: {}", list(rules.namespaces.iter().map(String::as_str))));
    }
    if !rules.selectors.is_empty() {
        let selectors: Vec<String> = rules.selectors.iter().map(selector::json).collect();
        fields.push(format!("selectors: [{}]", selectors.join(", ")));
    }
    fields.extend(rules.priority.map(|priority| format!("priority: {priority}")));
    format!("  services: {{{}}}\n", fields.join(", "))
}
