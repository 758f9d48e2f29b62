//! Pools with `services`, whose addresses the nodes assign and announce as Services need them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::objects::{Objects, Pool, Used, ends};
use super::pool::Imported;
use super::selector::plain;
use super::{NAMESPACE, allocation};
use crate::draft::{Draft, Fate, Unsolved};
use crate::kubernetes::KubernetesDraft;

/// The largest range that is imported whole. Nodes rank every address of a pool, used or not.
const MAX_RANGE: u32 = 1024;

/// The minimum number of free addresses in a shortened range.
const SPARE: u32 = 256;

const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// Replaces each large range, such as an IPv6 /64, with its first addresses and those in use.
pub(crate) fn shorten_ranges(pool: &mut Pool, objects: &Objects, draft: &mut Draft) {
    for (entry, place) in std::mem::take(&mut pool.entries) {
        let Some((head, used_in_tail)) = shortened(&entry, objects) else {
            pool.entries.push((entry, place));
            continue;
        };
        let message = format!(
            "{entry}: shortened to {head} and the addresses in use, because large pools slow \
             the nodes down; extend the pool when it is full"
        );
        draft.note(Fate::Differs, place.at(), message);
        if !objects.has_all_services {
            let reason =
                "Services may use them; add the output of `kubectl get services -A -o yaml`";
            draft.leave_out(&format!("other addresses of {entry}"), place.at(), reason);
        }
        pool.entries.push((head, place.clone()));
        pool.entries
            .extend(used_in_tail.iter().map(|address| (address.to_string(), place.clone())));
    }
}

/// The first part of a large range, and the used addresses after that part.
fn shortened(entry: &str, objects: &Objects) -> Option<(String, Vec<IpAddr>)> {
    let range = ends(entry)?;
    let is_mixed = range.first.is_ipv4() != range.last.is_ipv4();
    if is_mixed || after(range.first, MAX_RANGE)? > range.last {
        return None;
    }
    let mut used: Vec<IpAddr> =
        objects.used.range(range.first..=range.last).map(|(address, _)| *address).collect();
    let size = SPARE.checked_add(u32::try_from(used.len()).ok()?)?;
    let last = after(range.first, size - 1)?.min(range.last);
    used.retain(|address| *address > last);
    Some((format!("{}-{last}", range.first), used))
}

fn after(address: IpAddr, steps: u32) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits().checked_add(steps)?).into(),
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits().checked_add(steps.into())?).into(),
    })
}

/// Adds `services` to the imported pools, and `kubernetes` to the nodes.
pub(crate) fn complete(
    all: &[Pool],
    imported: &[Imported<'_>],
    objects: &Objects,
    draft: &mut Draft,
) {
    for Imported { from, names } in imported {
        let (services, lost_rule) = allocation::services(from, all, objects, draft);
        for name in names {
            if let Some(pool) = draft.pools.get_mut(name) {
                pool.services = Some(services.clone());
                pool.unsolved.extend(unsolved(from, objects).into_iter().chain(lost_rule.clone()));
            }
        }
    }
    // A free address has no owner. With `externalTrafficPolicy: Local`, the owner depends on the
    // endpoints of the Service.
    draft.owners.retain(|vip, _| objects.used.get(&vip.address()).is_some_and(|it| !it.is_local));
    let has_other_addresses =
        objects.used.keys().any(|address| !imported.iter().any(|it| it.from.contains(*address)));
    let ignores_exclude_label = draft.nodes.iter().any(|(name, node)| {
        node.labels.contains_key(EXCLUDE_LABEL) && !objects.without_speaker.contains(name)
    });
    draft.kubernetes = Some(KubernetesDraft {
        class: used_addresses(imported, objects).find_map(|used| used.class.clone()),
        ignores_exclude_label,
        namespace: plain(all.first().map_or(NAMESPACE, |pool| &pool.namespace)),
        keeps_controller: imported.len() < all.len() || has_other_addresses,
    });
    note_other_classes(imported, objects, draft);
}

/// The used addresses of the imported pools.
fn used_addresses<'a>(
    imported: &'a [Imported<'_>],
    objects: &'a Objects,
) -> impl Iterator<Item = &'a Used> {
    imported.iter().flat_map(|pool| objects.used_in(pool.from))
}

/// Nodes serve one class of Services, so those of any other would lose their announcer.
fn note_other_classes(imported: &[Imported<'_>], objects: &Objects, draft: &mut Draft) {
    let class = draft.kubernetes.as_ref().and_then(|kubernetes| kubernetes.class.clone());
    for used in used_addresses(imported, objects).filter(|used| used.class != class) {
        let reason = "its Service has another loadBalancerClass than the others, and a cluster of \
                      rendezvip serves one class; import each installation of MetalLB by itself";
        draft.leave_out(&used.first.to_string(), used.place.at(), reason);
    }
}

fn unsolved(pool: &Pool, objects: &Objects) -> Option<Unsolved> {
    let mut covering = objects.advertisements.iter().filter(|it| it.covers(pool));
    let selective = covering.find(|it| !it.service_selectors.is_empty())?;
    let reason = format!(
        "L2Advertisement {} announces only some Services, and a pool with `services` announces \
         all alike; split the pool by addresses, or import without --services",
        selective.name
    );
    Some(Unsolved { lacks: "selector", reason })
}
