//! Compares the declared nodes with the Nodes of Kubernetes.
//!
//! A watch of all Nodes on each node would cost a large cluster dearly. So one node lists their
//! names now and then, and its notes reach the status of the others.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1;
use kube::Client;
use kube::api::ListParams;

use crate::client;
use crate::watch::PAGE_SIZE;
use rendezvip_agent::kubernetes::protocol::Declared;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;

/// The time between two lists.
pub(crate) const INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of names in a note, which heartbeats carry.
const MAX_NAMED: usize = 3;
const REMEDY: &str = "run `rendezvip node sync --from-kubernetes` with your --node-selector, if \
                      any, or edit Helm's declaredNodes";

/// The names of all Nodes, or `None` after an error. The watches report a lasting one.
pub(crate) async fn list_names(client: Client) -> Option<BTreeSet<String>> {
    let api = client::all::<v1::Node>(&client);
    let mut parameters = ListParams::default().limit(PAGE_SIZE);
    let mut names = BTreeSet::new();
    loop {
        let page = api.list_metadata(&parameters).await.ok()?;
        names.extend(page.items.into_iter().filter_map(|node| node.metadata.name));
        parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if parameters.continue_token.is_none() {
            return Some(names);
        }
    }
}

/// The notes for the status. A node that announces no Service, such as a witness, needs no Node.
pub(crate) fn notes(declared: &Declared, existing: &BTreeSet<String>) -> Vec<Note> {
    let announcers: BTreeSet<String> =
        declared.pools.iter().flat_map(|pool| &pool.nodes).cloned().collect();
    let mut notes = Vec::new();
    let missing = some(announcers.difference(existing), MAX_NAMED);
    if !missing.is_empty() {
        let message = format!("Kubernetes has no Node for {missing}; {REMEDY}");
        notes.push(Note::new(Reason::NodesMissing, message));
    }
    let undeclared = some(existing.difference(&declared.nodes), MAX_NAMED);
    if !undeclared.is_empty() {
        let message =
            format!("undeclared Nodes announce nothing: {undeclared}; to add them, {REMEDY}");
        notes.push(Note::new(Reason::NodesUndeclared, message));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::pool;

    #[test]
    fn witness_needs_no_node() {
        let nodes = ["here", "witness"].map(str::to_owned).into();
        let declared = Declared { pools: vec![pool("lan", "10.0.0.1")], nodes };
        assert_eq!(notes(&declared, &["here".to_owned()].into()), []);
        let found = notes(&declared, &["new", "witness"].map(str::to_owned).into());
        assert!(found[0].message.contains("no Node for here;"), "{found:?}");
        assert!(found[1].message.contains("nothing: new;"), "{found:?}");
    }
}
