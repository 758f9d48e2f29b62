//! Label selectors of Kubernetes.

use std::collections::BTreeMap;

use super::yaml::{get, items, mapping, text, texts};
use rendezvip_manifest::tree::Node;

/// The label by which Kubernetes selects one node.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// A selector.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Selector {
    labels: BTreeMap<String, String>,
    expressions: Vec<Expression>,
}

/// An entry of `matchExpressions`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Expression {
    key: String,
    operator: String,
    values: Vec<String>,
}

impl Expression {
    fn read(node: &Node) -> Option<Self> {
        let key = text(get(node, "key")?)?.to_owned();
        let operator = text(get(node, "operator")?)?.to_owned();
        Some(Self { key, operator, values: texts(get(node, "values")) })
    }

    fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        let value = labels.get(&self.key);
        let is_listed = value.is_some_and(|value| self.values.contains(value));
        match self.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            _ => false,
        }
    }
}

impl Selector {
    /// Reads one selector.
    pub(crate) fn read(node: &Node) -> Self {
        let expressions =
            items(get(node, "matchExpressions")).iter().filter_map(Expression::read).collect();
        Self { labels: mapping(get(node, "matchLabels")), expressions }
    }

    /// Reads a list of selectors.
    pub(crate) fn list(node: Option<&Node>) -> Vec<Self> {
        items(node).iter().map(Self::read).collect()
    }

    /// `matchLabels`.
    pub(crate) const fn labels(&self) -> &BTreeMap<String, String> {
        &self.labels
    }

    /// Whether the selector needs other labels than a node's name.
    pub(crate) fn asks_for_more_than_the_name(&self) -> bool {
        self.labels.keys().any(|key| key != HOSTNAME)
            || self.expressions.iter().any(|expression| expression.key != HOSTNAME)
    }

    /// The same selector, but only for objects without the label `key`.
    pub(crate) fn without(&self, key: &str) -> Self {
        let operator = "DoesNotExist".to_owned();
        let missing = Expression { key: key.to_owned(), operator, values: Vec::new() };
        let mut expressions = self.expressions.clone();
        expressions.retain(|expression| *expression != missing);
        expressions.push(missing);
        Self { labels: self.labels.clone(), expressions }
    }

    /// The selector in JSON. Keys and values in Kubernetes need no escapes.
    pub(crate) fn json(&self) -> String {
        let mut fields = Vec::new();
        if !self.labels.is_empty() {
            let labels: Vec<String> = self
                .labels
                .iter()
                .map(|(key, value)| format!("{}:{}", json_string(key), json_string(value)))
                .collect();
            fields.push(format!(r#""matchLabels":{{{}}}"#, labels.join(",")));
        }
        if !self.expressions.is_empty() {
            let expressions: Vec<String> = self.expressions.iter().map(expression_json).collect();
            fields.push(format!(r#""matchExpressions":[{}]"#, expressions.join(",")));
        }
        format!("{{{}}}", fields.join(","))
    }

    /// Whether the selector matches these labels.
    pub(crate) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.expressions.iter().all(|expression| expression.matches(labels))
    }
}

fn expression_json(Expression { key, operator, values }: &Expression) -> String {
    let mut fields = format!(r#""key":{},"operator":{}"#, json_string(key), json_string(operator));
    if !values.is_empty() {
        let values: Vec<String> = values.iter().map(|value| json_string(value)).collect();
        fields += &format!(r#","values":[{}]"#, values.join(","));
    }
    format!("{{{fields}}}")
}

fn json_string(text: &str) -> String {
    format!("\"{}\"", plain(text))
}

/// A name, key or value that is safe in JSON and in a shell. Those of Kubernetes have no other
/// characters.
pub(crate) fn plain(name: &str) -> String {
    name.chars().filter(|sign| sign.is_ascii_alphanumeric() || "-_./".contains(*sign)).collect()
}
