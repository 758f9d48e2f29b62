//! The parts of `init` for a cluster that runs from the Helm chart.

use std::collections::BTreeMap;

use super::files::{File, PLAYBOOK, file};
use super::keys::TOKEN;
use super::remote::Transport;
use super::settings::{Node, Settings};
use rendezvip_import::kubernetes::VALUES_FILE;
use rendezvip_import::shell::quoted;
use rendezvip_types::yaml::scalar;

const KUSTOMIZATION: &str = "\
# The files in this directory are no Kubernetes objects. This empty list makes Flux skip them.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: []
";

/// The file that keeps Flux out of a new directory. A directory with content gets none, because
/// Flux would prune the user's objects there.
pub(super) fn kustomization(settings: &Settings) -> Option<File> {
    let is_new = match settings.dir.read_dir() {
        Ok(mut entries) => entries.next().is_none(),
        Err(_) => !settings.dir.exists(),
    };
    (settings.kubernetes.is_some() && is_new).then(|| file("kustomization.yaml", KUSTOMIZATION))
}

/// The file that keeps the nodes from reading the chart's values as a manifest.
pub(super) fn ignore_file(settings: &Settings) -> Option<File> {
    const PATH: &str = "helm/.rendezvipignore";
    (settings.kubernetes.is_some() && !settings.dir.join(PATH).exists()).then(|| file(PATH, ""))
}

/// The chart's values for this cluster.
pub(super) fn values(settings: &Settings) -> Option<File> {
    let discovery = settings.kubernetes.as_ref()?;
    let fields = &discovery.fields;
    let mut text = "# Values for the Helm chart.\n".to_owned();
    if let Some(selector) = discovery.selector.as_deref().filter(|it| !it.is_empty()) {
        text += &restriction(selector, &settings.nodes);
    }
    text += "config:\n";
    if let Some(remote) = &settings.remote {
        text += &format!("  source:\n    git:\n      url: {}\n", scalar(&remote.url));
        if remote.transport == Transport::Https {
            text += &format!("      credentialsFile: /etc/rendezvip/{TOKEN}\n");
        }
    }
    text += if fields.is_empty() { "  kubernetes: {}\n" } else { "  kubernetes:\n" };
    for (field, reason) in fields {
        text += &format!("    {field} # {reason}\n");
    }
    let is_taken = settings.dir.join(VALUES_FILE).exists();
    Some(file(if is_taken { "helm/rendezvip.yaml" } else { VALUES_FILE }, text))
}

/// The value that keeps the pods, and with them the keys, on the selected Nodes.
fn restriction(selector: &str, nodes: &[Node]) -> String {
    let labels: Option<BTreeMap<&str, &str>> = selector.split(',').map(required_label).collect();
    // A witness may need a pod, and does not match the selector.
    if let Some(labels) = labels
        && !nodes.iter().any(|node| node.is_witness)
    {
        let mut text = "nodeSelector:\n".to_owned();
        for (key, value) in labels {
            text += &format!("  {}: {}\n", scalar(key), scalar(value));
        }
        return text;
    }
    let names: Vec<String> = nodes.iter().map(|node| scalar(node.name.as_str())).collect();
    format!("nodes: [{}]\n", names.join(", "))
}

/// The label of a term `key=value` or `key==value`. Kubernetes has already checked the syntax.
fn required_label(term: &str) -> Option<(&str, &str)> {
    let (key, value) = term.split_once("==").or_else(|| term.split_once('='))?;
    (!key.ends_with('!')).then_some((key.trim(), value.trim()))
}

/// The commands, indented, to run in the new repository. `values` is the path of [`values`].
pub(super) fn steps(settings: &Settings, values: &str) -> String {
    let mut helm = format!(
        "helm upgrade --install rendezvip CHART -n kube-system -f {values} --set image=IMAGE"
    );
    if settings.remote.is_none() {
        helm = format!("rendezvip init --bundle | {helm} --set-file manifests=-");
    }
    let keys = settings.keys.to_string_lossy();
    format!(
        "  kubectl -n kube-system create secret generic rendezvip --from-file {}\n  {helm} --wait\n\n\
         CHART is the chart of a release, or packaging/helm/rendezvip. IMAGE is the image in your \
         registry.\nTo install on the hosts instead, save a ServiceAccount's kubeconfig as \
         {keys}/kubeconfig,\nand run `ansible-playbook {PLAYBOOK}`.\n",
        quoted(&keys)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_types::name::NodeName;

    fn node(name: &str, is_witness: bool) -> Node {
        Node {
            name: NodeName::new(name).unwrap(),
            address: "10.0.0.1".parse().unwrap(),
            is_witness,
        }
    }

    #[test]
    fn selector_restricts_the_pods() {
        let nodes = [node("a", false), node("b", false)];
        assert_eq!(
            restriction("role=edge, example.org/lb == true,zone=", &nodes),
            "nodeSelector:\n  example.org/lb: \"true\"\n  role: edge\n  zone: \"\"\n"
        );
        for selector in ["role", "!role", "role!=db", "role=edge,id in (a,b)"] {
            assert_eq!(restriction(selector, &nodes), "nodes: [a, b]\n", "{selector}");
        }
    }

    #[test]
    fn witness_keeps_its_pod() {
        let nodes = [node("a", false), node("b", true)];
        assert_eq!(restriction("role=edge", &nodes), "nodes: [a, b]\n");
    }
}
