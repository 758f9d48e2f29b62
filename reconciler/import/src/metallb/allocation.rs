//! Carries `serviceAllocation` over, so that no Service gets an address that MetalLB would refuse.

use std::collections::BTreeSet;

use super::objects::{Objects, Pool};
use super::selector;
use super::yaml::{get, items, text, texts};
use crate::draft::{Draft, Fate, Unsolved};
use rendezvip_manifest::selector::{Operator, Selector, Term};
use rendezvip_manifest::services::{MAX_PRIORITY, Services};
use rendezvip_manifest::tree::{Key, Node, Value};

/// The label in which Kubernetes repeats the name of each namespace.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The only namespace of a pool that must admit no Service. An empty list would admit all.
const NO_NAMESPACE: &str = "replace-with-your-namespaces";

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

/// `services` of a pool among `all`, and the part of its rules that an operator must write.
pub(crate) fn services(
    pool: &Pool,
    all: &[Pool],
    objects: &Objects,
    draft: &mut Draft,
) -> (Services, Option<Unsolved>) {
    let mut services = Services { auto_assign: pool.auto_assign, ..Services::default() };
    let Some(allocation) = &pool.allocation else { return (services, None) };
    services.selectors = allocation.selectors();
    services.priority = priority(allocation, all);
    let is_open = |other: &Pool| {
        other.auto_assign && other.allocation.as_ref().is_none_or(Allocation::is_open)
    };
    if !services.selectors.is_empty() && pool.auto_assign && all.iter().any(is_open) {
        let message = format!(
            "serviceSelectors of pool {}: while the pool is full, its Services stay pending; \
             MetalLB gives them an address of an open pool, which here needs a request",
            pool.name
        );
        draft.note(Fate::Differs, pool.place.at(), message);
    }
    let cause = match allocation.namespaces() {
        _ if allocation.is_unclear => "its serviceAllocation has a typo or a placeholder",
        None => "pools cannot select namespaces by label",
        Some(namespaces) => return (Services { namespaces, ..services }, None),
    };
    if allocation.is_unclear {
        services.auto_assign = false;
    } else {
        services.namespaces.extend(allocation.namespaces.iter().cloned());
    }
    services.namespaces.extend(objects.used_in(pool).flat_map(|it| it.namespaces.iter().cloned()));
    if services.namespaces.is_empty() {
        services.namespaces.insert(NO_NAMESPACE.to_owned());
    }
    let reason = format!(
        "{cause}, so pool {} admits only the namespaces that use it today, and other Services \
         would get another pool; complete `services.namespaces`",
        pool.name
    );
    (services, Some(Unsolved { lacks: "selector", reason }))
}

/// MetalLB tries every pool with `serviceAllocation` before those without. If an open one has no
/// priority, it needs one for that, and the restricted ones must stay ahead of it.
fn priority(allocation: &Allocation, all: &[Pool]) -> Option<u32> {
    let allocations = || all.iter().filter_map(|pool| pool.allocation.as_ref());
    let given: BTreeSet<u32> = allocations().filter_map(|it| it.priority).collect();
    let last = given.last().copied().unwrap_or_default();
    // Only the order counts, so numbers beyond the field's range become their ranks.
    let fitted = |priority: u32| {
        if last <= MAX_PRIORITY - 2 { priority } else { given.range(..=priority).count() as u32 }
    };
    if let Some(priority) = allocation.priority {
        return Some(fitted(priority));
    }
    let needs_priorities = allocations().any(|it| it.priority.is_none() && it.is_open())
        && all.iter().any(|pool| pool.allocation.is_none());
    needs_priorities.then(|| fitted(last) + if allocation.is_open() { 2 } else { 1 })
}
