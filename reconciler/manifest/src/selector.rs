//! Reads and evaluates the label selectors of Kubernetes, by which a pool chooses its Services.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::diagnostic::{Code, quoted};
use super::field::Word;
use super::reader::{Reader, is_label, is_label_key, labels};
use super::tree::Node;

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;

/// A selector matches if all of its terms do. `matchLabels` is short for terms with `In`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Selector(pub BTreeSet<Term>);

/// A condition on one label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Term {
    /// The label's key.
    pub key: String,
    /// The comparison.
    pub operator: Operator,
    /// Empty with `Exists` and `DoesNotExist`.
    pub values: BTreeSet<String>,
}

/// `operator` of an entry of `matchExpressions`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Operator {
    /// The label has one of the values.
    In,
    /// The label is missing, or has none of the values.
    NotIn,
    /// The label has any value.
    Exists,
    /// The label is missing.
    DoesNotExist,
}

impl Word for Operator {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("In", Self::In, "The label has one of the values."),
        ("NotIn", Self::NotIn, "The label is missing, or has none of the values."),
        ("Exists", Self::Exists, "The label has any value."),
        ("DoesNotExist", Self::DoesNotExist, "The label is missing."),
    ];
}

impl Operator {
    const fn takes_values(self) -> bool {
        matches!(self, Self::In | Self::NotIn)
    }
}

impl Term {
    /// The term for an entry of `matchLabels`.
    pub fn equal(key: String, value: String) -> Self {
        Self { key, operator: Operator::In, values: [value].into() }
    }

    /// The value, if the term could be an entry of `matchLabels`.
    pub fn only_value(&self) -> Option<&String> {
        let is_equality = self.operator == Operator::In && self.values.len() == 1;
        if is_equality { self.values.first() } else { None }
    }

    /// Whether Kubernetes accepts the term.
    pub fn is_valid(&self) -> bool {
        is_label_key(&self.key)
            && self.values.iter().all(|value| is_label(value))
            && self.values.is_empty() != self.operator.takes_values()
    }

    /// Whether these labels meet the condition.
    pub fn matches(&self, labels: &Labels) -> bool {
        let value = labels.get(&self.key);
        let is_listed = value.is_some_and(|value| self.values.contains(value));
        match self.operator {
            Operator::In => is_listed,
            Operator::NotIn => !is_listed,
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
        }
    }
}

/// The syntax of `kubectl --selector`. It is part of the digest, so it never changes.
impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        if let Some(value) = self.only_value() {
            return write!(f, "{key}={value}");
        }
        let values = self.values.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        match self.operator {
            Operator::In => write!(f, "{key} in ({values})"),
            Operator::NotIn => write!(f, "{key} notin ({values})"),
            Operator::Exists => f.write_str(key),
            Operator::DoesNotExist => write!(f, "!{key}"),
        }
    }
}

impl Selector {
    /// The first term that these labels do not meet.
    pub fn unmet_term(&self, labels: &Labels) -> Option<&Term> {
        self.0.iter().find(|term| !term.matches(labels))
    }

    /// Whether these labels meet all terms.
    pub fn selects(&self, labels: &Labels) -> bool {
        self.unmet_term(labels).is_none()
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Term::to_string).collect::<Vec<_>>().join(","))
    }
}

/// Reads a list of selectors. An empty list or entry would open a pool that looks restricted.
pub(super) fn read_list(r: &mut Reader<'_>, node: &Node) -> BTreeSet<Selector> {
    let Some(items) = r.list(node, "selectors") else { return BTreeSet::new() };
    if items.is_empty() {
        let help = "add an entry such as `matchLabels: {exposure: internal}`, or remove the field";
        r.error(Code::BadServices, node.span, "`selectors` is empty", help);
    }
    items.iter().filter_map(|item| read(r, item)).collect()
}

fn read(r: &mut Reader<'_>, node: &Node) -> Option<Selector> {
    let problems = r.out.len();
    let fields = r.mapping(node, "a selector", &["matchLabels", "matchExpressions"])?;
    let mut terms = BTreeSet::new();
    if let Some(node) = fields.get("matchLabels") {
        let labels = labels(r, node, "matchLabels");
        terms.extend(labels.into_iter().map(|(key, value)| Term::equal(key, value)));
    }
    if let Some(node) = fields.get("matchExpressions") {
        for item in r.list(node, "matchExpressions").unwrap_or_default() {
            terms.extend(read_term(r, item));
        }
    }
    if terms.is_empty() && r.out.len() == problems {
        let message = "this selector is empty, so it would admit every Service";
        r.error(Code::BadServices, node.span, message, "name a label in `matchLabels`");
    }
    Some(Selector(terms))
}

fn read_term(r: &mut Reader<'_>, node: &Node) -> Option<Term> {
    const WHAT: &str = "an expression";
    let fields = r.mapping(node, WHAT, &["key", "operator", "values"])?;
    let key = r.require(&fields, "key", WHAT).and_then(|node| r.text(node, "key"));
    let operator = r.require(&fields, "operator", WHAT).and_then(|node| r.word(node, "operator"));
    let mut values = BTreeSet::new();
    if let Some(node) = fields.get("values") {
        for item in r.list(node, "values")? {
            values.insert(r.text(item, "a label's value")?.to_owned());
        }
    }
    let term = Term { key: key?.to_owned(), operator: operator?, values };
    if term.values.is_empty() == term.operator.takes_values() {
        let message = format!("`values` does not fit the operator {}", term.operator.word());
        let help = "`In` and `NotIn` need at least one value, and the other operators take none";
        r.error(Code::BadServices, node.span, message, help);
    } else if !term.is_valid() {
        let message = format!("{} has an invalid key or value", quoted(&term.to_string()));
        let help = "at most 63 letters, digits, `-`, `_` and `.`, a letter or digit first and last";
        r.error(Code::BadLabel, node.span, message, help);
    }
    Some(term)
}
