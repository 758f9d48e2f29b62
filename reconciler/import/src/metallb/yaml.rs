//! Access to values of a YAML tree, and their places.

use std::collections::BTreeMap;
use std::sync::Arc;

use rendezvip_manifest::tree::{Node, Value};

/// A file and a line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Location {
    /// The file.
    pub file: Arc<str>,
    /// The line, counted from 1.
    pub line: u32,
}

impl Location {
    /// The location in the form that notes take.
    pub(crate) fn at(&self) -> (&str, u32) {
        (&self.file, self.line)
    }
}

/// Where a tree comes from. A configuration may be a text within another document.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    /// The file.
    pub file: Arc<str>,
    /// Lines before the first one of the tree.
    pub offset: u32,
}

impl Origin {
    /// The place of a value.
    pub(crate) fn of(&self, node: &Node) -> Location {
        Location { file: self.file.clone(), line: self.offset + node.span.start.line }
    }
}

/// The value of a key.
pub(crate) fn get<'n>(node: &'n Node, key: &str) -> Option<&'n Node> {
    match &node.value {
        Value::Mapping(entries) => {
            entries.iter().find(|(found, _)| found.text == key).map(|(_, value)| value)
        }
        _ => None,
    }
}

/// The value below several keys.
pub(crate) fn at<'n>(node: &'n Node, path: &[&str]) -> Option<&'n Node> {
    path.iter().try_fold(node, |node, key| get(node, key))
}

/// A scalar. `null` and `~` are none.
pub(crate) fn text(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar { text, plain }
            if !*plain || !["", "~", "null", "Null", "NULL"].contains(&text.as_str()) =>
        {
            Some(text)
        }
        _ => None,
    }
}

/// Kubernetes reads YAML 1.1, where `yes` is as true as `True`.
pub(crate) fn is_true(node: Option<&Node>) -> bool {
    let word = node.and_then(text).unwrap_or_default().to_lowercase();
    ["true", "yes", "on", "y"].contains(&word.as_str())
}

/// The items of a list. A single value counts as a list with one item.
pub(crate) fn items(node: Option<&Node>) -> &[Node] {
    match node {
        Some(Node { value: Value::List(items), .. }) => items,
        Some(one) if text(one).is_some() => std::slice::from_ref(one),
        _ => &[],
    }
}

/// The texts in a list.
pub(crate) fn texts(node: Option<&Node>) -> Vec<String> {
    items(node).iter().filter_map(text).map(str::to_owned).collect()
}

/// The keys of a mapping that have a text, with that text.
pub(crate) fn mapping(node: Option<&Node>) -> BTreeMap<String, String> {
    match node.map(|node| &node.value) {
        Some(Value::Mapping(entries)) => entries
            .iter()
            .filter_map(|(key, value)| Some((key.text.clone(), text(value)?.to_owned())))
            .collect(),
        _ => BTreeMap::new(),
    }
}
