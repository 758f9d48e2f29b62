//! The nodes on which MetalLB's speakers run. No other node announces.

use std::collections::BTreeMap;

use super::objects::{Objects, Pool};
use super::yaml::{Location, get, text};
use crate::draft::{Draft, Fate};
use rendezvip_manifest::tree::Node;

/// The label that excludes a node from MetalLB since 0.14. kubeadm sets it on control planes.
pub(crate) const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The first minor version that heeds [`EXCLUDED`].
const HEEDS_EXCLUDED: u32 = 14;

/// The labels with the operating system of a node.
pub(crate) const OS: [&str; 2] = ["kubernetes.io/os", "beta.kubernetes.io/os"];

/// Taints of control planes, which MetalLB's own manifests tolerate.
const CONTROL_PLANE: [&str; 2] =
    ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// The DaemonSet that announces.
#[derive(Default)]
pub(crate) struct Speakers {
    /// The DaemonSet's namespace and name, if the files tell.
    pub daemon_set: Option<(String, String)>,
    /// The DaemonSet's node selectors, each with the field and the place.
    pub selectors: Vec<(String, Location, BTreeMap<String, String>)>,
    /// The DaemonSet's tolerations.
    pub tolerations: Vec<Toleration>,
    /// Whether the files have the DaemonSet itself, and so all of its tolerations.
    pub is_complete: bool,
    /// `speaker.tolerateMaster: false`.
    pub avoids_control_plane: bool,
    /// `--ignore-exclude-lb`.
    pub ignores_excluded: bool,
    /// The minor version of MetalLB.
    pub minor: Option<u32>,
}

/// A taint of a node.
pub(crate) struct Taint {
    key: String,
    value: String,
    effect: String,
}

impl Taint {
    /// Reads a taint.
    pub(crate) fn read(node: &Node) -> Self {
        let word = |key| get(node, key).and_then(text).unwrap_or_default().to_owned();
        Self { key: word("key"), value: word("value"), effect: word("effect") }
    }
}

/// A toleration of the speakers. A field that is `None` matches every taint.
pub(crate) struct Toleration {
    key: Option<String>,
    value: Option<String>,
    effect: Option<String>,
}

impl Toleration {
    /// Reads a toleration.
    pub(crate) fn read(node: &Node) -> Self {
        let field = |key| get(node, key).and_then(text).map(str::to_owned);
        let value = match field("operator").as_deref() {
            Some("Exists") => None,
            _ => Some(field("value").unwrap_or_default()),
        };
        Self { key: field("key"), value, effect: field("effect") }
    }

    fn matches(&self, taint: &Taint) -> bool {
        self.key.as_ref().is_none_or(|key| *key == taint.key)
            && self.value.as_ref().is_none_or(|value| *value == taint.value)
            && self.effect.as_ref().is_none_or(|effect| *effect == taint.effect)
    }
}

impl Speakers {
    fn tolerates(&self, taint: &Taint) -> bool {
        let is_default =
            !self.is_complete && !self.avoids_control_plane && CONTROL_PLANE.contains(&&*taint.key);
        // Kubernetes lets every DaemonSet tolerate the conditions of a node.
        let is_condition = taint.key.starts_with("node.kubernetes.io/");
        taint.effect == "PreferNoSchedule"
            || is_default
            || is_condition
            || self.tolerations.iter().any(|toleration| toleration.matches(taint))
    }

    /// Why a node has no speaker.
    fn obstacle(
        &self,
        labels: &BTreeMap<String, String>,
        taints: &[Taint],
        is_old: bool,
    ) -> Option<String> {
        let matches = |wanted: &BTreeMap<String, String>| {
            wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
        };
        if !labels.is_empty() && !self.selectors.iter().all(|(.., wanted)| matches(wanted)) {
            return Some("the speakers' node selector does not match it".to_owned());
        }
        if let Some(Taint { key, .. }) = taints.iter().find(|taint| !self.tolerates(taint)) {
            let remedy = if self.is_complete {
                ""
            } else {
                " (if they do, add their DaemonSet to the files)"
            };
            return Some(format!("the speakers do not tolerate its taint {key}{remedy}"));
        }
        if is_old || self.ignores_excluded || !labels.contains_key(EXCLUDED) {
            return None;
        }
        let remedy = if self.minor.is_some() {
            ""
        } else {
            " (before MetalLB 0.14, remove the label from this file)"
        };
        Some(format!("it has the label {EXCLUDED}{remedy}"))
    }
}

/// Finds the nodes without a speaker, and notes the reason.
pub(crate) fn find(objects: &mut Objects, draft: &mut Draft) {
    let speakers = &objects.speakers;
    // Pools that need no advertisement exist only in versions that ignore the label.
    let is_old = objects.pools.iter().any(Pool::is_announced)
        || speakers.minor.is_some_and(|it| it < HEEDS_EXCLUDED);
    for (name, (taints, place)) in &objects.taints {
        let Some(node) = objects.nodes.get(name) else { continue };
        if let Some(reason) = speakers.obstacle(&node.labels, taints, is_old) {
            let message = format!(
                "Node {name}: MetalLB does not announce from it, and it owns no VIP here: {reason}"
            );
            draft.note(Fate::Differs, place.at(), message);
            objects.without_speaker.insert(name.clone());
        }
    }
    if objects.nodes.values().any(|node| node.labels.is_empty()) {
        for (field, place, _) in &speakers.selectors {
            draft.note(Fate::Lost, place.at(), some_nodes(field));
        }
    }
}

/// The note about a field that keeps the speakers from some nodes.
pub(crate) fn some_nodes(field: &str) -> String {
    format!(
        "{field}: MetalLB runs on some nodes only; select them with `nodeSelector` in the pools"
    )
}
