//! Turns the `serviceAllocation` of a pool into its `services`.

use std::collections::BTreeSet;

use super::Allocation;
use crate::draft::{Draft, Fate, Unsolved};
use crate::metallb::objects::{Objects, Pool};
use rendezvip_manifest::services::{MAX_PRIORITY, Services};

/// The only namespace of a pool that must admit no Service. An empty list would admit all.
const NO_NAMESPACE: &str = "replace-with-your-namespaces";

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
