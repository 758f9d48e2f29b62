//! Lists the Nodes of a cluster, for `rendezvip init --from-kubernetes`.

use std::path::Path;

use k8s_openapi::api::core::v1;
use kube::api::ListParams;

use crate::client;
pub use crate::objects::Node;

/// The Nodes that match a label selector. Without `kubeconfig`, that of kubectl applies.
pub fn list(kubeconfig: Option<&Path>, selector: Option<&str>) -> Result<Vec<Node>, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(async {
        let client = client::with_kubeconfig(kubeconfig).await?;
        let parameters = ListParams::default().labels(selector.unwrap_or_default());
        let nodes = client::all::<v1::Node>(&client).list(&parameters).await;
        Ok(nodes.map_err(|error| client::describe(&error))?.iter().map(Node::read).collect())
    })
}
