//! The parts of the command line that depend on the cargo feature `kubernetes`.

use std::path::Path;
use std::sync::Arc;

use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::agent_file::AgentFile;
use rendezvip_core::manifest::diagnostic::{Code, Diagnostic, Span};

const UNSUPPORTED: &str = "this binary was built without Kubernetes support";
const REMEDY: &str = "use a package or the image, or build with `--features kubernetes`";

/// Refuses a node configuration with `kubernetes` unless this binary has the feature.
pub fn require_support(file: AgentFile, path: &Path) -> Result<AgentFile, Vec<Diagnostic>> {
    if cfg!(feature = "kubernetes") || file.kubernetes.is_none() {
        return Ok(file);
    }
    let path = Arc::from(&*path.to_string_lossy());
    let message = format!("the file has `kubernetes`, but {UNSUPPORTED}");
    Err(vec![Diagnostic::new(Code::UnknownKey, &path, Span::FIRST, message).help(REMEDY)])
}

/// The Nodes of a cluster, each as `NAME=ADDRESS`, and whether it has the exclude label.
#[cfg(feature = "kubernetes")]
pub fn nodes(
    kubeconfig: Option<&Path>,
    selector: Option<&str>,
) -> Result<Vec<(String, bool)>, Failure> {
    let nodes = rendezvip_kubernetes::nodes::list(kubeconfig, selector).map_err(|error| {
        let help = "check that `kubectl get nodes` works, or add --kubeconfig FILE";
        Failure::new("RV0680", format!("cannot list the Nodes of Kubernetes: {error}"), help)
    })?;
    let mut hosts = Vec::new();
    for node in nodes {
        let Some(address) = node.addresses.first() else {
            let message = format!("the Node {} has no address", node.name);
            return Err(Failure::new("RV0680", message, "leave it out with --node-selector"));
        };
        hosts.push((format!("{}={address}", node.name), node.has_exclude_label));
    }
    Ok(hosts)
}

/// Fails, because this binary cannot reach a cluster.
#[cfg(not(feature = "kubernetes"))]
pub fn nodes(_: Option<&Path>, _: Option<&str>) -> Result<Vec<(String, bool)>, Failure> {
    Err(Failure::new("RV0680", UNSUPPORTED, REMEDY))
}
