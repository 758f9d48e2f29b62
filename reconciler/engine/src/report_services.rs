//! Decides which addresses of on-demand pools appear in the status. A free address has no row.

use std::collections::{BTreeMap, BTreeSet};

use super::report::Report;
use rendezvip_status::services::{ServiceStatus, Usage};
use rendezvip_status::snapshot::{VipState, VipStatus};
use rendezvip_types::name::PoolName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::vip::Vip;

/// Removes the rows of addresses that nobody needs, and names the Service of each unowned address.
pub(super) fn keep_wanted(report: &Report, services: &[ServiceStatus], vips: &mut Vec<VipStatus>) {
    let mut wanted_by = BTreeMap::new();
    let mut terminating = BTreeSet::new();
    for service in services.iter().filter(|service| service.has_endpoints) {
        for vip in &service.addresses {
            if service.is_terminating {
                terminating.insert(*vip);
            } else {
                wanted_by.entry(*vip).or_insert(&service.name);
            }
        }
    }
    vips.retain_mut(|row| {
        if row.desired.is_some() || row.actual.is_some() || !is_on_demand(report, row.vip) {
            return true;
        }
        let Some(service) = wanted_by.get(&row.vip) else {
            // A drained node still offers the address of its terminating pod.
            return !terminating.contains(&row.vip) && is_offered(report, row.vip);
        };
        if row.state == VipState::Unowned {
            let message = format!("Service {service} has endpoints, but no node serves it");
            row.note = Some(Note::new(Reason::ServiceUnserved, message));
        }
        true
    });
}

fn is_on_demand(report: &Report, vip: Vip) -> bool {
    let mut generations = report.generation.iter().chain(&report.newest);
    generations.find_map(|it| it.pool_of(vip)).is_some_and(|pool| pool.is_on_demand())
}

/// Whether the reporting node or a member of its view offers the address.
fn is_offered(report: &Report, vip: Vip) -> bool {
    let of_members = report.nodes.values().filter_map(|known| known.eligibility.as_ref());
    let mut all = of_members.map(|it| &it.offers).chain(report.own_offers());
    all.any(|offers| offers.get(vip).is_some())
}

/// The use of each on-demand pool, by the Services and the rows of the status.
pub(super) fn usage(
    report: &Report,
    services: &[ServiceStatus],
    vips: &[VipStatus],
) -> BTreeMap<PoolName, Usage> {
    let mut usage = BTreeMap::new();
    let Some(generation) = &report.generation else { return usage };
    for (name, pool) in generation.desired.pools.iter().filter(|(_, pool)| pool.is_on_demand()) {
        usage.insert(name.clone(), Usage { used: 0, size: pool.addresses.len() });
    }
    if usage.is_empty() {
        return usage;
    }
    let mut used: BTreeSet<Vip> = vips.iter().map(|row| row.vip).collect();
    used.extend(services.iter().flat_map(|service| &service.addresses));
    for vip in used {
        if let Some(pool) = generation.ranking.declaring(vip).and_then(|name| usage.get_mut(name)) {
            pool.used += 1;
        }
    }
    usage
}
