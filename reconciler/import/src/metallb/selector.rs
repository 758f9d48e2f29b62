//! Reads the label selectors in MetalLB's objects, and writes them for manifests and `kubectl`.

use super::yaml::{get, items, mapping, text, texts};
use rendezvip_manifest::field::Word;
use rendezvip_manifest::selector::{Labels, Operator, Selector, Term};
use rendezvip_manifest::tree::Node;

/// The label by which Kubernetes selects one node.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// Reads one selector.
pub(crate) fn read(node: &Node) -> Selector {
    let labels = mapping(get(node, "matchLabels")).into_iter();
    let labels = labels.map(|(key, value)| Term::equal(key, value));
    Selector(labels.chain(items(get(node, "matchExpressions")).iter().map(read_term)).collect())
}

/// A malformed expression becomes an invalid term that matches nothing.
fn read_term(node: &Node) -> Term {
    let word = |key| get(node, key).and_then(text).unwrap_or_default();
    let key = word("key").to_owned();
    match Operator::WORDS.iter().find(|(name, ..)| *name == word("operator")) {
        Some((_, operator, _)) => {
            let values = texts(get(node, "values")).into_iter().collect();
            Term { key, operator: *operator, values }
        }
        None => Term { key, operator: Operator::In, values: [].into() },
    }
}

/// Reads a list of selectors.
pub(crate) fn list(node: Option<&Node>) -> Vec<Selector> {
    items(node).iter().map(read).collect()
}

/// The terms that fit into `matchLabels`.
pub(crate) fn labels(selector: &Selector) -> Labels {
    let terms = selector.0.iter();
    terms.filter_map(|term| Some((term.key.clone(), term.only_value()?.clone()))).collect()
}

/// Whether the selector needs other labels than a node's name.
pub(crate) fn asks_for_more_than_the_name(selector: &Selector) -> bool {
    selector.0.iter().any(|term| term.key != HOSTNAME)
}

/// The same selector, but only for objects without the label `key`.
pub(crate) fn without(selector: &Selector, key: &str) -> Selector {
    let mut terms = selector.0.clone();
    terms.insert(Term { key: key.to_owned(), operator: Operator::DoesNotExist, values: [].into() });
    Selector(terms)
}

/// The selector in JSON. Keys and values in Kubernetes need no escapes.
pub(crate) fn json(selector: &Selector) -> String {
    let labels = labels(selector);
    let mut fields = Vec::new();
    if !labels.is_empty() {
        let pair =
            |(key, value): (&String, &String)| [key, value].map(|it| json_string(it)).join(":");
        let pairs: Vec<String> = labels.iter().map(pair).collect();
        fields.push(format!(r#""matchLabels":{{{}}}"#, pairs.join(",")));
    }
    let is_label = |term: &Term| term.only_value().is_some_and(|it| labels[&term.key] == *it);
    let others: Vec<String> = selector.0.iter().filter(|it| !is_label(it)).map(term_json).collect();
    if !others.is_empty() {
        fields.push(format!(r#""matchExpressions":[{}]"#, others.join(",")));
    }
    format!("{{{}}}", fields.join(","))
}

fn term_json(Term { key, operator, values }: &Term) -> String {
    let mut fields = format!(r#""key":{},"operator":"{}""#, json_string(key), operator.word());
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
