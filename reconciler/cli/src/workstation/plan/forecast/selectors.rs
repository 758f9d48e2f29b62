//! Notes the Services that keep addresses which new `selectors` would no longer give them. Such a
//! change stops nothing, so it is no risk.

use std::collections::BTreeMap;

use super::Plan;
use crate::workstation::plan::risks::NAMED;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::some;

/// A sentence for each pool whose new selectors exclude, or may exclude, Services that it serves.
pub(super) fn notes(plan: &Plan) -> Vec<String> {
    let Some((before, _)) = &plan.base else { return Vec::new() };
    let after = &plan.after;
    let facts = &after.results.services;
    let mut by_pool: BTreeMap<(&PoolName, bool), Vec<&str>> = BTreeMap::new();
    for service in &facts.assigned {
        let vip = service.addresses[0];
        let Some(name) = after.ranking.declaring(vip) else { continue };
        let Some(new) = &after.desired.pools[name].services else { continue };
        let old = before.ranking.declaring(vip).map(|name| &before.desired.pools[name].services);
        let is_same = old.and_then(Option::as_ref).is_some_and(|it| it.selectors == new.selectors);
        if is_same || !new.serves(&service.name) {
            continue;
        }
        // The status has only the labels that the running pools select.
        let is_known = new.label_keys().all(|key| facts.label_keys.contains(key));
        if !is_known || !new.admits(&service.name, &service.labels) {
            by_pool.entry((name, is_known)).or_default().push(&service.name);
        }
    }
    by_pool.into_iter().map(|((pool, is_known), names)| note(pool, is_known, &names)).collect()
}

fn note(pool: &PoolName, is_known: bool, services: &[&str]) -> String {
    let names = some(services.iter().map(|name| printable(name)), NAMED);
    let (subject, object) = match services.len() {
        1 => ("1 Service keeps an address".to_owned(), "it"),
        count => (format!("{count} Services keep addresses"), "them"),
    };
    if is_known {
        format!("{subject} that pool {pool} would no longer give {object}: {names}")
    } else {
        format!(
            "{subject} that pool {pool} may no longer give {object}, as the status lacks the \
             newly selected labels: {names}"
        )
    }
}
