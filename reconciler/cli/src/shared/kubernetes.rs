//! The command line's access to Kubernetes. Only this file depends on the feature `kubernetes`.

pub(crate) mod kubectl;
pub(crate) mod nodes;
pub(crate) mod platform;
pub(crate) mod release;
pub(crate) mod services;

use std::path::Path;
use std::sync::Arc;

use rendezvip_manifest::agent_file::AgentFile;
use rendezvip_manifest::diagnostic::{Code, Diagnostic, Span};

const UNSUPPORTED: &str = "this binary was built without Kubernetes support";
const REMEDY: &str = "use a package or the image, or build with `--features kubernetes`";

/// Refuses a node configuration with `kubernetes` unless this binary has the feature.
pub(crate) fn require_support(file: AgentFile, path: &Path) -> Result<AgentFile, Vec<Diagnostic>> {
    if cfg!(feature = "kubernetes") || file.kubernetes.is_none() {
        return Ok(file);
    }
    let path = Arc::from(&*path.to_string_lossy());
    let message = format!("the file has `kubernetes`, but {UNSUPPORTED}");
    Err(vec![Diagnostic::new(Code::UnknownKey, &path, Span::FIRST, message).help(REMEDY)])
}

/// Lists the Nodes with the daemon's client, which reads only their addresses and exclude labels.
#[cfg(feature = "kubernetes")]
pub(crate) fn nodes_without_kubectl(
    kubeconfig: Option<&Path>,
    selector: Option<&str>,
) -> Result<Vec<nodes::Node>, kubectl::Error> {
    let listed = rendezvip_kubernetes::nodes::list(kubeconfig, selector).map_err(|error| {
        kubectl::Error::Failed(format!(
            "kubectl is not in PATH, and the built-in client failed: {error}"
        ))
    })?;
    let mut nodes = Vec::new();
    for found in listed {
        let mut node =
            nodes::Node { name: found.name, addresses: found.addresses, ..Default::default() };
        if found.has_exclude_label {
            node.labels.insert(nodes::EXCLUDE_LABEL.to_owned(), String::new());
        }
        nodes.push(node);
    }
    Ok(nodes)
}

/// Fails, because this binary has no client of its own.
#[cfg(not(feature = "kubernetes"))]
pub(crate) fn nodes_without_kubectl(
    _: Option<&Path>,
    _: Option<&str>,
) -> Result<Vec<nodes::Node>, kubectl::Error> {
    Err(kubectl::Error::NotInstalled)
}
