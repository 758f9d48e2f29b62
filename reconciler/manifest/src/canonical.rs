//! The digest of a desired state: the same for every spelling, layout and order of files and keys.
//!
//! In: checked values. Out: a [`Digest`] over their canonical form. Each field's line is in the
//! table of its kind (`kinds`). Not here: checking. Nobody reads the text, and its bytes never
//! change: nodes of different builds compare digests.

use std::collections::BTreeMap;

use super::desired::{Cluster, Desired, Node, Pool};
use super::kinds::{cluster, node, vip_pool};
use super::release_0_7::Readings;
use super::table::Lines;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{NodeName, PoolName};

impl Desired {
    /// A desired state of checked values, with its digest.
    pub fn new(
        cluster: Cluster,
        nodes: BTreeMap<NodeName, Node>,
        pools: BTreeMap<PoolName, Pool>,
    ) -> Self {
        let digest = digest_of(&lines_of(&cluster, &nodes, &pools));
        let mut desired = Self { cluster, nodes, pools, digest, readings: Readings::One };
        if desired.has_roster() {
            desired.digest = desired.manifests_digest().with_seats(digest);
        }
        desired
    }

    /// These manifests with the nodes of a roster. Labels that no pool selects are left out, so
    /// that their changes cause no new generation.
    #[must_use]
    pub fn with_nodes(&self, mut nodes: BTreeMap<NodeName, Node>) -> Self {
        for node in nodes.values_mut() {
            node.labels.retain(|key, value| {
                self.pools.values().any(|pool| pool.selector.get(key) == Some(&*value))
            });
        }
        Self::new(self.cluster.clone(), nodes, self.pools.clone())
    }

    /// The digest without the nodes of a roster.
    pub fn manifests_digest(&self) -> Digest {
        if !self.has_roster() {
            return self.digest;
        }
        digest_of(&lines_of(&self.cluster, &BTreeMap::new(), &self.pools))
    }
}

/// The canonical form of a cluster, its nodes and its pools.
pub(crate) fn lines_of(
    cluster: &Cluster,
    nodes: &BTreeMap<NodeName, Node>,
    pools: &BTreeMap<PoolName, Pool>,
) -> Lines {
    let mut lines = Lines { main: String::from("rendezvip/v1\n"), appendix: String::new() };
    for row in cluster::FIELDS {
        (row.digest)(cluster, &mut lines);
    }
    for (name, value) in nodes {
        lines.add("node", name);
        for row in node::FIELDS {
            (row.digest)(value, &mut lines);
        }
    }
    for (name, value) in pools {
        lines.add("pool", name);
        for row in vip_pool::FIELDS {
            (row.digest)(value, &mut lines);
        }
    }
    lines
}

fn digest_of(lines: &Lines) -> Digest {
    let main = Digest::of(lines.main.as_bytes());
    if lines.appendix.is_empty() {
        return main;
    }
    Digest::of(format!("{main}\n{}", lines.appendix).as_bytes())
}

#[cfg(test)]
mod tests {
    use crate::release_0_7::Defaults;
    use crate::{SourceFile, load};

    /// Nodes of different builds go over to a generation together only if they name it alike. 0.7.0
    /// computed these digests: `rendezvip plan DIR --format json`.
    #[test]
    fn released_digests_stay() {
        for (text, digest) in [
            (
                include_str!("../../../tests/vectors/manifests/every-field.yaml"),
                "9ce24d1ff3f0af99f6bf7ae99b2b31545259f74aa335fc8f46ea274f1c626bb0",
            ),
            (
                concat!(
                    include_str!("../../../examples/minimal-lab/cluster.yaml"),
                    "---\n",
                    include_str!("../../../examples/minimal-lab/nodes/edge-a.yaml"),
                    "---\n",
                    include_str!("../../../examples/minimal-lab/nodes/edge-b.yaml"),
                    "---\n",
                    include_str!("../../../examples/minimal-lab/nodes/edge-c.yaml"),
                    "---\n",
                    "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
                     spec: {addresses: [10.99.0.100-10.99.0.105]}\n",
                ),
                "3889b4e999176fc1c50f6c92e295041467730675f760789c48d1970f18dcd326",
            ),
            (
                "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n---\n\
                 apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-a}\nspec: {address: 10.99.0.10}\n---\n\
                 apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
                 spec: {addresses: [10.99.0.100], handover: {linger: 10h}}\n",
                "002f1b66131317caf241e7e09e3c468f13a01709f3d79c138bc064b0250aa9c3",
            ),
        ] {
            let loaded = load(&[SourceFile { path: "all.yaml".into(), text: text.into() }]);
            let desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
            let former = desired.read_with(Defaults::Former);
            assert_eq!(former.digest.to_string(), format!("sha256:{digest}"));
        }
    }
}
