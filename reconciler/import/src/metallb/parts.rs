//! The parts of a pool whose Services MetalLB announces from different nodes or interfaces, or only
//! from nodes with an endpoint.
//!
//! In: a pool, the advertisements that cover it, the Services that use it. Out: parts, each of
//! which becomes a `VipPool`. Not here: the `VipPool` (`pool`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::objects::{Advertisement, Objects, Pool, Used, ends};
use crate::draft::{Draft, Fate};
use rendezvip_core::phrase::some;

/// Addresses of a pool with the same advertisements and the same checks.
pub struct Part<'a> {
    /// The name of the pool, and those of the advertisements if the pool has several parts.
    pub name: String,
    /// Its advertisements.
    pub advertisements: Vec<&'a Advertisement>,
    /// Ports on which a node must answer to own them.
    pub health_ports: BTreeSet<u16>,
    /// The addresses in use. `None` stands for the whole pool.
    used: Option<BTreeSet<IpAddr>>,
}

impl Part<'_> {
    /// Does the address belong to it?
    pub fn has(&self, address: IpAddr) -> bool {
        self.used.as_ref().is_none_or(|used| used.contains(&address))
    }
}

/// The parts of a pool. `has_services` says whether the files tell which of its addresses are in
/// use.
pub fn of<'a>(
    found: &Pool,
    has_services: bool,
    objects: &'a Objects,
    draft: &mut Draft,
) -> Vec<Part<'a>> {
    let all: Vec<&Advertisement> =
        objects.advertisements.iter().filter(|it| it.covers(found)).collect();
    let whole = |used| Part {
        name: found.name.clone(),
        advertisements: all.clone(),
        health_ports: BTreeSet::new(),
        used,
    };
    if !has_services {
        return vec![whole(None)];
    }
    let mut groups: BTreeMap<(Vec<usize>, BTreeSet<u16>), BTreeSet<IpAddr>> = BTreeMap::new();
    let ranges: Vec<_> = found.entries.iter().filter_map(|(entry, _)| ends(entry)).collect();
    for (address, used) in &objects.used {
        if !ranges.iter().any(|range| (range.first..=range.last).contains(address)) {
            continue;
        }
        let serving: BTreeSet<usize> = all
            .iter()
            .filter(|one| one.serves(used))
            // The first of those that differ in their Services only.
            .filter_map(|one| all.iter().position(|other| other.is_like(one)))
            .collect();
        if serving.is_empty() && !all.is_empty() && !found.is_announced() {
            let message = format!(
                "{address}: no serviceSelectors of an L2Advertisement match its Service, so MetalLB does not announce it"
            );
            draft.note(Fate::Lost, (&used.place.0, used.place.1), message);
            continue;
        }
        let key = (serving.into_iter().collect(), used.health_ports.clone());
        groups.entry(key).or_default().insert(*address);
    }
    if groups.is_empty() {
        return vec![whole(Some(BTreeSet::new()))];
    }
    let is_single = groups.len() == 1;
    let is_uniform = groups
        .keys()
        .all(|(serving, _)| Some(serving) == groups.keys().next().map(|(first, _)| first));
    let part =
        |((serving, health_ports), used): ((Vec<usize>, BTreeSet<u16>), BTreeSet<IpAddr>)| {
            let advertisements: Vec<&'a Advertisement> =
                serving.iter().map(|at| all[*at]).collect();
            let mut name = found.name.clone();
            if !is_uniform {
                advertisements.iter().for_each(|one| name += &format!("-{}", one.name));
            }
            let service = used
                .first()
                .and_then(|address| objects.used.get(address))
                .filter(|_| !health_ports.is_empty());
            if let Some(Used { service: (namespace, service), .. }) = service.filter(|_| !is_single)
            {
                name += &format!("-{namespace}-{service}");
            }
            Part { name, advertisements, health_ports, used: Some(used) }
        };
    let parts: Vec<Part<'a>> = groups.into_iter().map(part).collect();
    if !is_single {
        let names: Vec<String> = parts.iter().map(|part| part.name.clone()).collect();
        let message = format!(
            "pool {}: MetalLB announces its Services from different nodes or interfaces, so it became the pools {}",
            found.name,
            some(&names, 6)
        );
        draft.note(Fate::Differs, (&found.place.0, found.place.1), message);
    }
    parts
}
