//! Finds the nodes and clusters that a file declares, whether or not the file would be valid today.
//!
//! In: the bytes of a file of any commit. Out: [`Declared`].
//! Not here: which commits are asked about (`agent`), whether a file is valid (`kinds`, `cross`).
//!
//! This module uses the same YAML parser as validation (`tree`), so it can read every valid file.

use std::collections::BTreeSet;

use super::diagnostic::Span;
use super::foreign::Content;
use super::kinds;
use super::tree::{self, Node, Value};

/// A Cluster document, as far as it decides which files belong to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterOutline {
    /// Its name, valid or not.
    pub name: String,
    /// The position of its `kind` in the file.
    pub span: Span,
    /// The entries of `include`.
    pub include: Vec<String>,
    /// The clusters in `rollout.after`, each with its position in the file.
    pub after: Vec<(String, Span)>,
    /// Whether it has `nodesFrom`.
    pub has_roster: bool,
    /// Whether it has `borders`.
    pub has_borders: bool,
}

/// The Node and Cluster documents of one file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Declared {
    /// The names of the nodes.
    pub nodes: BTreeSet<String>,
    /// The clusters, in the order of the file.
    pub clusters: Vec<ClusterOutline>,
    /// False where a part of the file cannot be read as YAML, unless the file belongs to another
    /// program. No such file was ever part of a valid revision.
    pub is_whole: bool,
}

/// Reads the nodes and clusters that a file declares.
pub fn read(bytes: &[u8]) -> Declared {
    let file = "".into();
    let Ok(text) = tree::text(&file, bytes) else {
        let is_whole = !Content::of_unreadable(&file, bytes).is_ours();
        return Declared { is_whole, ..Declared::default() };
    };
    let tree = tree::read(&file, &text);
    let node_documents = tree.documents.iter().filter(|document| is_node_document(&document.root));
    let names = node_documents
        .flat_map(|document| values(&document.root, "metadata"))
        .flat_map(|metadata| values(metadata, "name"));
    let clusters = tree.documents.iter().filter_map(|document| cluster(&document.root));
    Declared {
        nodes: names.filter_map(scalar).map(str::to_owned).collect(),
        clusters: clusters.collect(),
        is_whole: tree.broken.is_none() || !Content::of_tree(&file, &text, &tree).is_ours(),
    }
}

/// Reads a Cluster document of the current API version. Of duplicate keys, only the first counts.
fn cluster(root: &Node) -> Option<ClusterOutline> {
    let kind = root.get("kind")?;
    if scalar(kind)? != "Cluster" || scalar(root.get("apiVersion")?)? != kinds::API_VERSION {
        return None;
    }
    let name =
        root.get("metadata").and_then(|it| scalar(it.get("name")?)).unwrap_or_default().to_owned();
    let include = list_at(root, &["spec", "include"]).into_iter().map(|(entry, _)| entry).collect();
    let after = list_at(root, &["spec", "rollout", "after"]);
    let has = |key: &str| root.get("spec").is_some_and(|spec| spec.get(key).is_some());
    let (has_roster, has_borders) = (has("nodesFrom"), has("borders"));
    Some(ClusterOutline { name, span: kind.span, include, after, has_roster, has_borders })
}

/// The scalars of the list at a path of keys, each with its position. Empty if there is no list.
fn list_at(root: &Node, keys: &[&str]) -> Vec<(String, Span)> {
    let Some(list) = keys.iter().try_fold(root, |node, key| node.get(key)) else {
        return Vec::new();
    };
    let Value::List(items) = &list.value else { return Vec::new() };
    items.iter().filter_map(|item| Some((scalar(item)?.to_owned(), item.span))).collect()
}

/// Whether a document declares a rendezvip node, in any API version. Kubernetes has a kind `Node`
/// too.
fn is_node_document(root: &Node) -> bool {
    values(root, "kind").filter_map(scalar).any(|kind| kind == "Node")
        && values(root, "apiVersion")
            .filter_map(scalar)
            .any(|version| kinds::group_of(version) == kinds::GROUP)
}

/// All values of a key. A duplicate key is an error in a manifest, but here both values count.
fn values<'n>(node: &'n Node, key: &'n str) -> impl Iterator<Item = &'n Node> {
    let entries = match &node.value {
        Value::Mapping(entries) => entries.as_slice(),
        _ => &[],
    };
    entries.iter().filter(move |(found, _)| found.text == key).map(|(_, value)| value)
}

fn scalar(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar { text, .. } => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-a}\nspec: {address: 10.0.0.1}\n";

    #[test]
    fn valid_files_are_understood() {
        let foreign = "apiVersion: apps/v1\nkind: Thing\nspec: {number: 123456789012345678901234567890, a: 1, a: 2}\n";
        for text in [NODE.to_owned(), format!("\u{feff}{NODE}"), format!("{NODE}---\n{foreign}")] {
            let utf16 =
                format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [text.clone().into_bytes(), utf16] {
                let declared = read(&bytes);
                assert_eq!(
                    (declared.nodes, declared.is_whole),
                    (["edge-a".to_owned()].into(), true),
                    "{text}"
                );
            }
        }
        let kubernetes = read(b"apiVersion: v1\nkind: Node\nmetadata: {name: worker-1}\n");
        assert_eq!((kubernetes.nodes.len(), kubernetes.is_whole), (0, true));
    }

    #[test]
    fn broken_file_keeps_what_stands_before_the_fault() {
        let declared = read(format!("{NODE}---\nkind: [Node\n").as_bytes());
        assert_eq!((declared.nodes, declared.is_whole), (["edge-a".to_owned()].into(), false));
        assert!(!read(b"kind: VipPool\n\xff").is_whole);
    }
}
