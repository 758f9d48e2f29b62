//! Finds the nodes that a change renames. Their hosts need an edit that git cannot make.

use rendezvip_manifest::desired::Desired;

/// A note for each node that leaves while a new one gets its address.
pub(super) fn notes(before: &Desired, after: &Desired) -> Vec<String> {
    let mut notes = Vec::new();
    for (old, node) in before.nodes.iter().filter(|(name, _)| !after.nodes.contains_key(*name)) {
        let mut added = after.nodes.iter().filter(|(name, _)| !before.nodes.contains_key(*name));
        if let Some((new, _)) = added.find(|(_, it)| it.address == node.address) {
            notes.push(format!(
                "{new} has the address of {old}; if it is the same host, set `node: {new}` in its \
                 node configuration, and restart its daemon"
            ));
        }
    }
    notes
}
