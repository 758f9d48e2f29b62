//! Carries `serviceAllocation` over, so that no Service gets an address that MetalLB would refuse.

mod rules;

use std::collections::BTreeSet;

use super::selector;
use super::yaml::{get, items, text, texts};
use rendezvip_manifest::selector::{Operator, Selector, Term};
use rendezvip_manifest::tree::{Key, Node, Value};
pub(crate) use rules::services;

/// The label in which Kubernetes repeats the name of each namespace.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

const FIELDS: [&str; 4] = ["namespaces", "namespaceSelectors", "serviceSelectors", "priority"];

/// `serviceAllocation` of a pool.
pub(crate) struct Allocation {
    namespaces: Vec<String>,
    namespace_selectors: Vec<Selector>,
    service_selectors: Vec<Selector>,
    /// MetalLB takes 0 for none.
    priority: Option<u32>,
    /// Whether a part is mistyped or still a template, so that its restriction is unknown.
    is_unclear: bool,
}

impl Allocation {
    /// `None` unless the field is a mapping.
    pub(crate) fn read(node: &Node) -> Option<Self> {
        let Value::Mapping(entries) = &node.value else { return None };
        let priority = get(node, "priority").and_then(text).map(str::parse::<u32>);
        let lists = ["namespaceSelectors", "serviceSelectors"].map(|key| get(node, key));
        let is_unclear = entries.iter().any(|(key, _)| !FIELDS.contains(&key.text.as_str()))
            || priority.as_ref().is_some_and(Result::is_err)
            || !lists.into_iter().flatten().all(is_list_of_selectors);
        let [namespace_selectors, service_selectors] = lists.map(selector::list);
        Some(Self {
            namespaces: texts(get(node, "namespaces")),
            namespace_selectors,
            service_selectors,
            priority: priority.and_then(Result::ok).filter(|priority| *priority > 0),
            is_unclear,
        })
    }

    /// The namespaces by name; empty for all. `None` if they depend on other labels.
    fn namespaces(&self) -> Option<BTreeSet<String>> {
        let mut names: BTreeSet<String> = self.namespaces.iter().cloned().collect();
        if self.namespace_selectors.iter().any(|selector| selector.0.is_empty()) {
            return Some(BTreeSet::new());
        }
        for selector in &self.namespace_selectors {
            if selector.0.iter().any(|term| term.key != NAME_LABEL) {
                return None;
            }
            let listed = selector.0.iter().find(|term| term.operator == Operator::In)?;
            let is_selected = |name: &&String| {
                selector.selects(&[(NAME_LABEL.to_owned(), (*name).clone())].into())
            };
            names.extend(listed.values.iter().filter(is_selected).cloned());
        }
        (!names.is_empty() || self.namespace_selectors.is_empty()).then_some(names)
    }

    /// The selectors; empty for any labels.
    fn selectors(&self) -> BTreeSet<Selector> {
        if self.is_unclear || self.service_selectors.iter().any(|it| it.0.is_empty()) {
            return BTreeSet::new();
        }
        self.service_selectors.iter().cloned().collect()
    }

    fn is_open(&self) -> bool {
        self.namespaces().is_some_and(|names| names.is_empty()) && self.selectors().is_empty()
    }
}

fn is_list_of_selectors(node: &Node) -> bool {
    let is_selector = |item: &Node| {
        let Value::Mapping(entries) = &item.value else { return false };
        let is_read = |(key, value): &(Key, Node)| match (key.text.as_str(), &value.value) {
            ("matchLabels", Value::Mapping(labels)) => {
                labels.iter().all(|it| text(&it.1).is_some())
            }
            ("matchExpressions", Value::List(_)) => true,
            _ => false,
        };
        entries.iter().all(is_read) && selector::read(item).0.iter().all(Term::is_valid)
    };
    !matches!(node.value, Value::Mapping(_)) && items(Some(node)).iter().all(is_selector)
}
